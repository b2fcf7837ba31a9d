//! The metrics of queues.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rookery_cluster::partitions::{StorageMetrics, VerifyMetrics};

use super::statistics::{AmountsBySpace, QueuedAmount};
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::queue::ledger::DropReason;
use crate::domain::timestamp::Timestamp;
use crate::observe::histogram::Histogram;

/// Metrics of the partitions that this node leads, so that a sum over all nodes counts everything once.
#[derive(Debug, Default)]
pub struct QueueMetrics {
    /// Queued messages, updated once a second.
    pub queued_messages: AtomicU64,
    /// The bytes of the queued messages.
    pub queued_bytes: AtomicU64,
    /// The age of the oldest message. For a queue that is being consumed, this may be the age of the previous message.
    pub oldest_seconds: AtomicU64,
    /// One item per partition. The reader adds them up, to keep that work off the partitions' thread.
    pub(super) by_space: Mutex<Vec<AmountsBySpace>>,
    /// Messages, bytes and age for each shared subscription that has queues.
    pub groups: Mutex<BTreeMap<QueueId, QueueBacklog>>,
    /// Messages, bytes and age for the queue and the dead-letter queue of each output.
    pub outputs: Mutex<BTreeMap<QueueId, QueueBacklog>>,
    /// The bytes in each partition, for each shared subscription, output and dead-letter queue that has messages.
    pub joint_parts: Mutex<BTreeMap<QueueId, Vec<u64>>>,
    /// The sessions whose `auto` queues exceed their floor.
    pub grown_sessions: Mutex<Vec<SizeClass>>,
    /// Last wills that the spool has discarded, because they were only for stopped partitions.
    pub discarded_wills: AtomicU64,
    /// By output, the messages and dead letters that its queues have dropped at their limits.
    pub dropped_of_outputs: Mutex<BTreeMap<QueueId, u64>>,
    /// QoS 0 messages and lifecycle events that were dropped under backpressure before they reached a queue.
    pub dropped_congested: AtomicU64,
    /// Messages that queues have dropped, indexed by [`DropReason`].
    pub dropped: [AtomicU64; DropReason::ALL.len()],
    /// Partitions whose voters have changed.
    pub moves: AtomicU64,
    /// How long this node's messages took until a majority had them on disk.
    pub commit_times: Histogram,
    /// The fsync times of this node's partition log.
    pub sync_times: Arc<Histogram>,
    /// The state of this node's files.
    pub storage: Arc<StorageMetrics>,
    /// The digest comparisons of all replicas on this node, including followers.
    pub verify: Arc<VerifyMetrics>,
}

impl QueueMetrics {
    /// What is queued for the sessions and shared subscriptions of each space that has messages. Updated once a second.
    pub fn queued_by_space(&self) -> HashMap<SpaceId, QueuedAmount> {
        let partitions = self.by_space.lock().clone();
        let mut sums = HashMap::<SpaceId, QueuedAmount>::new();
        for (space, amount) in partitions.iter().flat_map(|it| it.iter()) {
            *sums.entry(SpaceId::clone(space)).or_default() += *amount;
        }
        sums
    }

    /// Counts dropped messages.
    pub fn count_drop(&self, reason: DropReason, messages: u64) {
        self.dropped[reason as usize].fetch_add(messages, Ordering::Relaxed);
    }
}

/// Queues of one space whose sizes differ by a few percent at most.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SizeClass {
    pub space: SpaceId,
    pub queues: u64,
    /// The total of these queues.
    pub bytes: u64,
}

/// The total backlog of a set of queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueBacklog {
    /// Messages that are not acknowledged.
    pub messages: u64,
    /// The bytes of the unacknowledged messages.
    pub bytes: u64,
    /// The age of the oldest message.
    pub oldest_seconds: u64,
}

impl QueueBacklog {
    pub(super) fn add(&mut self, messages: u64, bytes: u64, oldest_at: Option<Timestamp>, now: Timestamp) {
        let age_s = oldest_at.map_or(0, |at| now.seconds().saturating_sub(at.seconds()));
        self.messages += messages;
        self.bytes += bytes;
        self.oldest_seconds = self.oldest_seconds.max(age_s);
    }
}
