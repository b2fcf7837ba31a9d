//! What is counted of queues.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;

use super::census::WaitingQueues;
use crate::domain::queue::QueueId;
use crate::domain::timestamp::Timestamp;
use crate::observe::histogram::Histogram;

/// Of the partitions that this node leads, so that sums over all nodes count everything once.
#[derive(Debug, Default)]
pub struct QueueMetrics {
    /// Messages that wait, as of a second ago.
    pub queued_messages: AtomicU64,
    /// Their bytes.
    pub queued_bytes: AtomicU64,
    /// The age of the oldest. Of a queue that is being read it may be that of the message before.
    pub oldest_seconds: AtomicU64,
    /// By partition. Looking up whose they are is left to the reader, so that it does not hold up the partitions.
    pub waiting: Mutex<Vec<WaitingQueues>>,
    /// Messages, bytes and age for each group that has queues.
    pub groups: Mutex<BTreeMap<QueueId, GroupBacklog>>,
    /// The same for the messages and for the dead letters of each output.
    pub outputs: Mutex<BTreeMap<QueueId, GroupBacklog>>,
    /// By output, the messages and dead letters that its queues have dropped at their limits.
    pub dropped_of_outputs: Mutex<BTreeMap<QueueId, u64>>,
    /// Messages with QoS 0, and lifecycle events, that found no room on their way to a queue.
    pub dropped_congested: AtomicU64,
    /// Messages dropped because their queue had too many, or too many bytes.
    pub dropped_full: AtomicU64,
    /// Messages dropped because they had waited for too long.
    pub dropped_age: AtomicU64,
    /// Messages that an operator has purged.
    pub dropped_purged: AtomicU64,
    /// Messages that waited when their session ended.
    pub dropped_session_ended: AtomicU64,
    /// Messages that a client of this node had no right to read any more.
    pub dropped_forbidden: AtomicU64,
    /// Partitions whose voters have changed.
    pub moves: AtomicU64,
    /// How long this node's messages took until a majority had them on disk.
    pub commit_times: Histogram,
    /// How long this node's log of the partitions waited for the disk.
    pub sync_times: Arc<Histogram>,
}

/// What waits in some queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GroupBacklog {
    /// Messages that are not acknowledged.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The age of the oldest.
    pub oldest_seconds: u64,
}

impl GroupBacklog {
    pub(super) fn add(
        &mut self,
        (messages, bytes): (u64, u64),
        oldest_at: Option<Timestamp>,
        now: Timestamp,
    ) {
        let age_s = oldest_at.map_or(0, |at| now.seconds().saturating_sub(at.seconds()));
        self.messages += messages;
        self.bytes += bytes;
        self.oldest_seconds = self.oldest_seconds.max(age_s);
    }
}
