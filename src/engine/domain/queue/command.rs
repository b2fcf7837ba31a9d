//! The commands of a partition. None can fail, and none has a result.

use std::sync::Arc;

use smol_str::SmolStr;

use super::message::QueuedMessage;
use super::{QueueId, QueuePosition};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

/// Commands that take effect together.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueBatch {
    /// How far the catalog of their author was. A node whose catalog is as far knows the owners of their queues.
    pub stamp: Stamp,
    /// In their order.
    pub commands: Vec<QueueCommand>,
}

/// One step of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueCommand {
    /// Adds a message to these queues, and makes those that are not there.
    Append(Vec<QueueId>, Arc<QueuedMessage>),
    /// Changes one queue.
    Change(QueueId, QueueChange),
    /// The epochs of a node before this stamp are over: their connections have ended, and their messages come too late.
    Fence(u32, Stamp),
    /// The spool is taken up to here.
    Taken(Stamp),
}

impl QueueCommand {
    /// About how large it is, if it carries a message.
    pub fn bytes(&self) -> usize {
        if let Self::Append(queues, message) = self { message.bytes() + 8 * queues.len() } else { 0 }
    }
}

/// A change of one queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueChange {
    /// A connection is about to be sent messages. An older one than the last is ignored.
    Attach {
        /// When it was opened.
        connection: Stamp,
        /// Its node.
        node: u32,
    },
    /// A connection has ended.
    Detach {
        /// When it was opened.
        connection: Stamp,
        /// The number of the first message that it was not sent.
        sent: u64,
    },
    /// The client has acknowledged the messages before a place.
    Progress(NewHead),
    /// The messages before a place are dropped, at this time.
    Trim(NewHead, TrimReason, Timestamp),
    /// The session has ended.
    Drop,
    /// Subscriptions are still to get stored messages. It replaces what was noted for these filters.
    Backfill(Backfill),
    /// They have got them all.
    EndBackfill(Backfill),
}

/// Where a queue begins from now on, unless it is further already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewHead {
    /// The place.
    pub position: QueuePosition,
    /// When the message there was published or, if that is not known, the one before.
    pub oldest_at: Timestamp,
}

/// Why messages are dropped from a queue that stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrimReason {
    /// It has too many messages or bytes.
    Full,
    /// They have waited for too long.
    Age,
    /// An operator has asked for it.
    Purged,
}

/// How far new subscriptions have come in the stored messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backfill {
    /// The filters as sent.
    pub filters: Vec<SmolStr>,
    /// The entry of the catalog and the command in it that began them. What was stored later comes through the spool.
    pub since: (u64, u32),
    /// The last topic that was looked at; empty at first.
    pub after: SmolStr,
}
