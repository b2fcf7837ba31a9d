//! The accounting of a queue: accepted = delivered + waiting + dropped, with a reason for every drop.
//!
//! Queues have a ledger from format 4 on. A queue without one applies commands exactly as format 3 defines them.

use std::sync::Arc;

use super::command::TrimReason;
use super::message::QueuedMessage;

/// Why a message left a queue without being delivered. The discriminants are stored, so add new reasons at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropReason {
    /// The queue exceeded its message or byte limit.
    Full,
    /// The message exceeded the queue's age limit.
    Age,
    /// An operator purged the queue.
    Purged,
    /// An operator removed this message.
    Removed,
    /// The Message Expiry Interval passed.
    Expired,
    /// The message exceeded the Maximum Packet Size of the client, or of all members of the shared subscription.
    TooLarge,
    /// The client no longer had permission to read the topic.
    Forbidden,
    /// The client answered with an error reason code.
    Rejected,
    /// The message was never acknowledged, and sending it again would have overwritten a newer stored value.
    Superseded,
    /// The message could not be read from disk.
    Damaged,
    /// The queue was deleted with its owner.
    SessionEnded,
    /// The message was dropped at a limit before the queue had a ledger.
    Unrecorded,
}

impl DropReason {
    /// All reasons, in the order of their discriminants.
    pub const ALL: [Self; 12] = [
        Self::Full,
        Self::Age,
        Self::Purged,
        Self::Removed,
        Self::Expired,
        Self::TooLarge,
        Self::Forbidden,
        Self::Rejected,
        Self::Superseded,
        Self::Damaged,
        Self::SessionEnded,
        Self::Unrecorded,
    ];

    /// The name in the API, metrics and logs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Age => "age",
            Self::Purged => "purged",
            Self::Removed => "removed",
            Self::Expired => "expired",
            Self::TooLarge => "too_large",
            Self::Forbidden => "forbidden",
            Self::Rejected => "rejected",
            Self::Superseded => "superseded",
            Self::Damaged => "damaged",
            Self::SessionEnded => "session_ended",
            Self::Unrecorded => "unrecorded",
        }
    }

    /// Whether an operator or a client asked for the drop. Such a drop causes no warning.
    pub const fn is_intended(self) -> bool {
        matches!(self, Self::Purged | Self::Removed | Self::Expired | Self::SessionEnded)
    }
}

impl From<TrimReason> for DropReason {
    fn from(reason: TrimReason) -> Self {
        match reason {
            TrimReason::Full => Self::Full,
            TrimReason::Age => Self::Age,
            TrimReason::Purged => Self::Purged,
        }
    }
}

/// The message counters of one queue, or the sum over several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueTotals {
    /// Messages that were appended.
    pub accepted: u64,
    /// Messages that a client acknowledged, or that were sent with QoS 0.
    pub delivered: u64,
    /// Dropped messages, indexed by [`DropReason`].
    pub dropped: [u64; DropReason::ALL.len()],
}

impl QueueTotals {
    /// The totals of a queue whose earlier deliveries were not counted.
    pub fn opening(waiting: u64, dropped: u64) -> Self {
        let mut totals = Self { accepted: waiting + dropped, ..Self::default() };
        totals.dropped[DropReason::Unrecorded as usize] = dropped;
        totals
    }

    /// The reasons that have occurred, with their counts.
    pub fn drops(&self) -> impl Iterator<Item = (DropReason, u64)> + use<> {
        DropReason::ALL.into_iter().zip(self.dropped).filter(|(_, messages)| *messages > 0)
    }

    /// Adds the totals of another queue.
    pub fn add(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.delivered += other.delivered;
        other.drops().for_each(|(reason, messages)| self.dropped[reason as usize] += messages);
    }

    /// Whether every accepted message is accounted for.
    pub fn is_balanced(&self, waiting: u64) -> bool {
        self.accepted == self.delivered + waiting + self.dropped.iter().sum::<u64>()
    }
}

/// The replicated accounting state of a queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueLedger {
    /// See [`QueueTotals::accepted`].
    pub accepted: u64,
    /// See [`QueueTotals::delivered`].
    pub delivered: u64,
    /// Whether a message with an expiry interval may be waiting.
    pub has_expiring: bool,
    /// Allocated at the first drop, which most queues never have.
    pub drops: Option<Box<DropHistory>>,
}

/// The record of a queue's dropped messages.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DropHistory {
    /// See [`QueueTotals::dropped`].
    pub counts: [u64; DropReason::ALL.len()],
    /// The reason of the latest unintended drop.
    pub last_reason: Option<DropReason>,
    /// Stored values that a limit dropped and that the session must still get, without payload and properties. The
    /// timestamp identifies the value in the catalog.
    pub missed: Vec<Arc<QueuedMessage>>,
    /// Counts the removals from `missed`, so that the leader can tell when its proposal is applied.
    pub resends: u64,
}

impl QueueLedger {
    /// The ledger of a queue whose earlier deliveries were not counted.
    pub(super) fn opening(waiting: u64, dropped: u64) -> Self {
        let QueueTotals { accepted, delivered, dropped: counts } = QueueTotals::opening(waiting, dropped);
        let drops = (dropped > 0).then(|| Box::new(DropHistory { counts, ..DropHistory::default() }));
        Self { accepted, delivered, has_expiring: waiting > 0, drops }
    }

    pub fn totals(&self) -> QueueTotals {
        let dropped = self.drops.as_ref().map(|drops| drops.counts).unwrap_or_default();
        QueueTotals { accepted: self.accepted, delivered: self.delivered, dropped }
    }

    /// Restores the balance after a salvage, which may revive messages that had left the queue.
    pub(super) fn rebalance(&mut self, waiting: u64) {
        let undelivered = waiting + self.totals().dropped.iter().sum::<u64>();
        self.accepted = self.accepted.max(undelivered);
        self.delivered = self.accepted - undelivered;
    }
}

impl DropHistory {
    /// Records missed values. Each replaces an earlier value of its topic.
    pub(super) fn add_missed(&mut self, values: Vec<Arc<QueuedMessage>>) {
        for value in values {
            self.missed.retain(|known| (&known.topic, &known.name) != (&value.topic, &value.name));
            self.missed.push(value);
        }
    }

    pub(super) fn remove_missed(&mut self, values: &[Arc<QueuedMessage>]) {
        self.missed.retain(|known| !values.contains(known));
        self.resends += 1;
    }
}
