//! Queues: the messages that wait for a persistent session, a shared subscription or an output.
//!
//! This file has the IDs and limits of queues. [`copies`] decides which queues get a [`message`]. A [`partition`] is
//! the state machine that holds the [`state`] of queues in a [`table`] and applies each [`command`]; [`invariants`]
//! checks the result. The [`removal`] of each message is counted in the queue's [`ledger`].
//! A [`feed`] delivers one queue to a client. QoS 2 needs [`once`] and the record of [`exchanges`]. The [`assigner`] of
//! a shared subscription assigns messages to each [`shared_subscription_feed`] that requests them. In the queue of an
//! output, a message has an [`envelope`]. [`inheritance`] adjusts a recovered partition.
//! A [`policy`] gives the range of a queue's limits, and [`pressure`] says where in that range the [`lasting_room`]
//! puts them. [`spool_work`] estimates what a stored message costs the partitions.

pub mod assigner;
pub mod command;
pub mod copies;
pub mod envelope;
pub mod exchanges;
pub mod feed;
pub mod inheritance;
pub mod invariants;
pub mod lasting_room;
pub mod ledger;
pub mod message;
pub mod once;
pub mod partition;
pub mod policy;
pub mod pressure;
mod removal;
pub mod shared_subscription_feed;
pub mod spool_work;
pub mod state;
mod table;

use std::fmt;

use self::ledger::{DropReason, QueueTotals};
pub use self::message::QueuedMessage;
use super::amount::FOREVER_S;
use super::session::{EVERY_PARTITION, SessionId};
use super::timestamp::Timestamp;

/// The permanent ID of a queue. IDs are random, so that no session inherits the messages of an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QueueId(pub u64);

impl QueueId {
    /// The session ID of the shared subscription that owns this queue, assuming that a shared subscription owns it.
    pub const fn shared_subscription_id(self) -> SessionId {
        QueueAddress { partition: EVERY_PARTITION, queue: self }.session()
    }

    /// The queue ID of a shared subscription or a persistent session.
    pub const fn of(owner: SessionId) -> Self {
        Self((owner.index as u64) << 32 | owner.generation as u64)
    }
}

impl fmt::Display for QueueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The location of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QueueAddress {
    /// The partition number.
    pub partition: u16,
    pub queue: QueueId,
}

impl QueueAddress {
    /// The identifier of the persistent session that owns the queue. No node has the identifier 0.
    pub const fn session(self) -> SessionId {
        let index = (self.queue.0 >> 32) as u32;
        let generation = self.queue.0 as u32;
        SessionId { node: 0, shard: self.partition, index, generation }
    }

    /// The queue of a persistent session; `None` for the ID of a connection. A shared subscription's address has
    /// [`EVERY_PARTITION`].
    #[inline]
    pub const fn of(session: SessionId) -> Option<Self> {
        let queue = QueueId::of(session);
        if session.node == 0 { Some(Self { partition: session.shard, queue }) } else { None }
    }
}

/// The limits of one queue. When a limit is exceeded, the oldest messages are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct QueueLimits {
    /// The maximum number of messages; `None` means that only size and age are limited.
    pub messages_max: Option<u64>,
    /// The maximum bytes of topics, properties and payloads.
    pub bytes_max: u64,
    /// How long a message may wait, in seconds.
    pub age_max_s: u32,
}

/// Seven days, in seconds.
pub const WEEK_S: u32 = 7 * 24 * 60 * 60;

impl QueueLimits {
    /// What `auto` guarantees to devices and broker clients. It equals the limit of a clean session, so both absorb
    /// equal bursts.
    pub const DEVICE: Self = Self { messages_max: Some(65_536), bytes_max: 16 << 20, age_max_s: WEEK_S };
    /// What `auto` guarantees to backends, which log in as a registry, and to dead letters.
    pub const BACKEND: Self = Self { messages_max: None, bytes_max: 1 << 30, age_max_s: WEEK_S };
    pub const UNLIMITED: Self = Self { messages_max: None, bytes_max: u64::MAX, age_max_s: FOREVER_S };

    /// The per-queue limits for several queues that share these limits. `queues` has the messages and bytes of each
    /// queue. The largest queues are trimmed first.
    #[must_use]
    pub fn shared_by(self, queues: &[(u64, u64)]) -> Self {
        let (messages, bytes) = queues.iter().map(|(messages, bytes)| ((*messages, 1), (*bytes, 1))).unzip();
        let messages_max = self.messages_max.map(|max| water_level(max, messages));
        Self { messages_max, bytes_max: water_level(self.bytes_max, bytes), ..self }
    }

    /// The limits that are lower than in `before`. The others are unlimited in the result.
    #[must_use]
    pub fn lowered_from(self, before: Self) -> Self {
        let Self { bytes_max, age_max_s, .. } = Self::UNLIMITED;
        Self {
            messages_max: self.messages_max.filter(|max| before.messages_max.is_none_or(|old| *max < old)),
            bytes_max: if self.bytes_max < before.bytes_max { self.bytes_max } else { bytes_max },
            age_max_s: if self.age_max_s < before.age_max_s { self.age_max_s } else { age_max_s },
        }
    }

    /// Whether a queue with this content, whose oldest message has waited `age_s`, would drop a message.
    pub fn is_exceeded_by(self, messages: u64, bytes: u64, age_s: u64) -> bool {
        self.messages_max.is_some_and(|max| messages > max)
            || bytes > self.bytes_max
            || messages > 0 && age_s >= u64::from(self.age_max_s)
    }
}

/// The size to which the largest queues must shrink so that all together fit into `max`. `classes` has sizes, each with
/// its number of queues.
fn water_level(max: u64, mut classes: Vec<(u64, u64)>) -> u64 {
    classes.sort_unstable();
    let (mut left, mut sharing) = (max, classes.iter().map(|(_, queues)| queues).sum::<u64>());
    for (size, queues) in classes.into_iter().filter(|(_, queues)| *queues > 0) {
        if size > left / sharing {
            return (left / sharing).max(1);
        }
        left -= size * queues;
        sharing -= queues;
    }
    max
}

/// How many messages a session may have been sent without a committed acknowledgement. This many messages may be
/// redelivered after the client's node fails.
pub const READ_AHEAD_MAX: u64 = 1000;

/// The number of packet identifiers for a session's own queue. A message's identifier is its number modulo this value,
/// plus one, so every node redelivers with the same identifier (MQTT-4.4.0-1). Higher identifiers are for the messages
/// of shared subscriptions.
pub const SESSION_IDENTIFIERS: u64 = 32_768;

/// The position of a message in a queue. It includes a byte offset, so that moving the head needs no disk read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct QueuePosition {
    /// The number of the message.
    pub number: u64,
    /// The total bytes of all earlier messages of the queue.
    pub offset: u64,
}

impl QueuePosition {
    /// The position that follows `message`, which is at this position.
    #[must_use]
    pub fn after(self, message: &QueuedMessage) -> Self {
        Self { number: self.number + 1, offset: self.offset + message.bytes() as u64 }
    }
}

/// The status of a queue, for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueReport {
    pub address: QueueAddress,
    /// Messages that are not acknowledged.
    pub messages: u64,
    /// The bytes of the unacknowledged messages.
    pub bytes: u64,
    /// The publish time of the oldest unacknowledged message.
    pub oldest_at: Option<Timestamp>,
    /// Messages dropped for a reason that is not [intended](DropReason::is_intended).
    pub dropped: u64,
    /// The time of the latest such drop.
    pub last_dropped_at: Option<Timestamp>,
    /// The reason of the latest such drop, from format 4 on.
    pub last_drop_reason: Option<DropReason>,
    /// The accounting of all messages, from format 4 on.
    pub totals: Option<QueueTotals>,
    /// Set if the session is connected and has messages, but has long acknowledged none.
    pub stalled_since: Option<Timestamp>,
    /// The number of the oldest message that is not acknowledged, and that of the next new message. A node of release
    /// 0.10.0 reports 0 for both.
    pub head_number: u64,
    pub end_number: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_that_count_together_are_cut_only_above_their_limit_and_the_largest_first() {
        let limits = QueueLimits { messages_max: Some(100), bytes_max: 1000, age_max_s: 1 };
        assert_eq!(limits.shared_by(&[(100, 1), (0, 999)]), limits);
        let shared = limits.shared_by(&[(10, 600), (90, 0), (70, 600)]);
        assert_eq!((shared.messages_max, shared.bytes_max), (Some(45), 500));
    }
}
