//! Queues: the messages that wait for a persistent session, a group or an output.
//!
//! Here are their names and limits. [`copies`] says which queues get a [`message`]. A [`partition`] is the machine that
//! holds the [`state`] of queues and takes each [`command`]; a [`feed`] sends one queue to a client. QoS 2 needs
//! [`once`] and the record of [`exchanges`]. The [`dealer`] of a group's queue hands its messages to each
//! [`group_feed`] that asks. In the queue of an output a message has an [`envelope`].

pub mod command;
pub mod copies;
pub mod dealer;
pub mod envelope;
pub mod exchanges;
pub mod feed;
pub mod group_feed;
pub mod inheritance;
pub mod message;
pub mod once;
pub mod partition;
pub mod state;

use std::fmt;

pub use self::message::QueuedMessage;
use super::session::{EVERY_PARTITION, SessionId};
use super::timestamp::Timestamp;

/// Names a queue for good: it is random, so that no later session inherits the messages of an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QueueId(pub u64);

impl QueueId {
    /// The identifier of the group whose queues have this id, if they are a group's.
    pub const fn group(self) -> SessionId {
        QueueAddress { partition: EVERY_PARTITION, queue: self }.session()
    }

    /// The id of the queues of a group or a persistent session.
    pub const fn of(owner: SessionId) -> Self {
        Self((owner.index as u64) << 32 | owner.generation as u64)
    }
}

impl fmt::Display for QueueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Where a queue is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QueueAddress {
    /// The number of its partition.
    pub partition: u16,
    /// The queue.
    pub queue: QueueId,
}

impl QueueAddress {
    /// The identifier of the persistent session that owns the queue. No node has the identifier 0.
    pub const fn session(self) -> SessionId {
        let (index, generation) = ((self.queue.0 >> 32) as u32, self.queue.0 as u32);
        SessionId { node: 0, shard: self.partition, index, generation }
    }

    /// The queue of a persistent session; `None` for the identifier of a connection. That of a group has
    /// [`EVERY_PARTITION`].
    #[inline]
    pub const fn of(session: SessionId) -> Option<Self> {
        let queue = QueueId::of(session);
        if session.node == 0 { Some(Self { partition: session.shard, queue }) } else { None }
    }
}

/// What one queue may hold. Beyond it the oldest messages are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct QueueLimits {
    /// Messages; `None` leaves it to the other two.
    pub messages_max: Option<u64>,
    /// Bytes of their topics, properties and payloads.
    pub bytes_max: u64,
    /// How long a message may wait, in seconds.
    pub age_max_s: u32,
}

/// Seven days, in seconds.
pub const WEEK_S: u32 = 7 * 24 * 60 * 60;

impl QueueLimits {
    /// For devices and clients of a broker: as for a clean session, so that a burst is not cut sooner.
    pub const DEVICE: Self = Self { messages_max: Some(65_536), bytes_max: 16 << 20, age_max_s: WEEK_S };
    /// For logins of a registry.
    pub const BACKEND: Self = Self { messages_max: None, bytes_max: 1 << 30, age_max_s: WEEK_S };

    /// The limits for each of several queues, given as their messages and bytes, that count together. The largest are
    /// cut first.
    #[must_use]
    pub fn shared_by(self, queues: &[(u64, u64)]) -> Self {
        let level = |max: u64, mut sizes: Vec<u64>| {
            sizes.sort_unstable();
            let mut left = max;
            for (size, sharing) in sizes.iter().zip((1..=sizes.len() as u64).rev()) {
                if *size > left / sharing {
                    return (left / sharing).max(1);
                }
                left -= size;
            }
            max
        };
        let (messages, bytes) = queues.iter().copied().unzip();
        let messages_max = self.messages_max.map(|max| level(max, messages));
        Self { messages_max, bytes_max: level(self.bytes_max, bytes), ..self }
    }
}

/// How far a consumer may be ahead of the acknowledgements that are on record, in messages. So many may come again
/// after its node is lost.
pub const SPAN: u64 = 1000;

/// A session's message has its number modulo this, plus one, as its packet identifier. So every node repeats it with
/// the same (MQTT-4.4.0-1). The higher identifiers are for the messages of groups.
pub const IDENTIFIERS: u64 = 32_768;

/// The place before a message of a queue. Its bytes are part of it, so that moving a queue's head needs no reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct QueuePosition {
    /// The number of the message.
    pub number: u64,
    /// The bytes of all that the queue has had before it.
    pub offset: u64,
}

impl QueuePosition {
    /// The place after `message`, which is at this one.
    #[must_use]
    pub fn after(self, message: &QueuedMessage) -> Self {
        Self { number: self.number + 1, offset: self.offset + message.bytes() as u64 }
    }
}

/// What operators are told of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueReport {
    /// Which.
    pub address: QueueAddress,
    /// Messages that are not acknowledged.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
    /// When the first of them was published.
    pub oldest_at: Option<Timestamp>,
    /// Messages that it has dropped at its limits.
    pub dropped: u64,
    /// When it last did.
    pub last_dropped_at: Option<Timestamp>,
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
