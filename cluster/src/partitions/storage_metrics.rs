//! Metrics of a node's partition files.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use tokio::runtime::RuntimeMetrics;

/// Counters and gauges of one node's partition storage.
#[derive(Debug, Default)]
pub struct StorageMetrics {
    /// Whether a file is known to be damaged.
    pub is_damaged: AtomicBool,
    /// How often damaged files were replaced, by a rebuild or a salvage.
    pub repairs: AtomicU64,
    /// Bytes that the scrub has verified.
    pub scrubbed_bytes: AtomicU64,
    /// The free space below which the node has no room for messages.
    pub disk_reserve_bytes: AtomicU64,
    /// The disk space of the tree.
    pub tree_bytes: AtomicU64,
    /// The disk space of the log.
    pub log_bytes: AtomicU64,
    /// The disk space that is set aside for merging the flushed tables.
    pub uncompacted_bytes: AtomicU64,
    /// The memory of the changes that wait for a checkpoint.
    pub unsaved_bytes: AtomicU64,
    /// The memory of the block cache.
    pub cached_bytes: AtomicU64,
    /// Whether a compaction is waiting for free disk space.
    pub is_compaction_postponed: AtomicBool,
    /// The runtime of the partitions' thread, once that has started.
    pub(crate) runtime: OnceLock<RuntimeMetrics>,
}

impl StorageMetrics {
    /// How long the partitions' thread has been busy in total.
    pub fn busy_time(&self) -> Duration {
        self.runtime.get().map_or(Duration::ZERO, |runtime| runtime.worker_total_busy_duration(0))
    }
}
