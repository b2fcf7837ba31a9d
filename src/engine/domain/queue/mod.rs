//! Queues: the messages that wait for a persistent session.
//!
//! Here are their names and limits. [`copies`] says which queues get a [`message`]. A [`partition`] is the machine that
//! holds queues and takes each [`command`]; a [`feed`] sends one queue to a client.

pub mod command;
pub mod copies;
pub mod feed;
pub mod message;
pub mod partition;

use std::fmt;

pub use self::message::QueuedMessage;
use super::session::SessionId;
use super::timestamp::Timestamp;

/// Names a queue for good: it is random, so that no later session inherits the messages of an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct QueueId(pub u64);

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

    /// The queue of a persistent session; `None` for the identifier of a connection.
    #[inline]
    pub const fn of(session: SessionId) -> Option<Self> {
        let queue = QueueId((session.index as u64) << 32 | session.generation as u64);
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
}

/// How far a consumer may be ahead of the acknowledgements that are on record, in messages. So many may come again
/// after its node is lost.
pub const SPAN: u64 = 1000;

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
