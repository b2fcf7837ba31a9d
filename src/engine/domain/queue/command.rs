//! The commands of a partition. None can fail, and none has a result.

use std::ops::Range;
use std::sync::Arc;

use smol_str::SmolStr;

use super::message::QueuedMessage;
use super::once::PublishTag;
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
    /// So many of the next commands append one message with QoS 2. They are skipped if the partition has had it.
    Once(PublishTag, u32),
    /// Takes a message out of one queue and appends it to another, unless it has left already.
    Transfer(Transfer),
    /// Changes one queue.
    Change(QueueId, QueueChange),
    /// The epochs of a node before this stamp are over: their connections have ended, and their messages come too late.
    Fence(u32, Stamp),
    /// The spool is taken up to here.
    Taken(Stamp),
}

/// A message that becomes a dead letter, or stops being one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// The queue that has it.
    pub from: QueueId,
    /// Where.
    pub place: Range<QueuePosition>,
    /// The queue that gets it.
    pub to: QueueId,
    /// What it is there. A partition reads no disk, so it comes with the command.
    pub message: Arc<QueuedMessage>,
}

/// About how large commands are that carry messages. The forms of one message follow each other, and share its bytes.
pub fn appended_bytes(commands: &[QueueCommand]) -> usize {
    let mut before: Option<&QueuedMessage> = None;
    let bytes = commands.iter().map(|command| {
        let QueueCommand::Append(queues, message) = command else { return 0 };
        let is_same = before.replace(message).is_some_and(|before| message.is_form_of(before));
        8 * queues.len() + if is_same { message.name.len() } else { message.bytes() }
    });
    bytes.sum()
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
    /// The client has completed the messages before a place.
    Progress(NewHead),
    /// The client has answered messages. They stay until [`Self::Progress`] passes them.
    Receipt {
        /// With PUBACK or PUBCOMP.
        acknowledged: Vec<Range<QueuePosition>>,
        /// With PUBREC.
        received: Vec<Range<QueuePosition>>,
    },
    /// Members of a group, or an output, have acknowledged these messages, none of which is older than this time.
    Acknowledge(Vec<Range<QueuePosition>>, Timestamp),
    /// The client is about to publish with QoS 2. Ignored if a newer connection may have read the serials.
    Receive {
        /// When its connection was opened.
        connection: Stamp,
        /// The serial of the first identifier; the others follow.
        first_serial: u64,
        /// The packet identifiers.
        identifiers: Vec<u16>,
    },
    /// These packet identifiers are free again. Ignored likewise.
    Release {
        /// When the connection was opened.
        connection: Stamp,
        /// The packet identifiers.
        identifiers: Vec<u16>,
    },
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
