//! What is counted of queues.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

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
