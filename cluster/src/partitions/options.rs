//! The settings of a node's partitions.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use rookery_thresholds::Threshold;

use super::salvage::SalvageMachine;
use super::storage_metrics::StorageMetrics;
use crate::interface::options::{SCRUB_INTERVAL, SyncObserver};

const SEGMENT_BYTES: Threshold<u64> = Threshold::new(8 << 20, 16 * 1024);
const CHECKPOINT_BYTES: Threshold<u64> = Threshold::new(32 << 20, 256 * 1024);
pub(super) const CACHE_BYTES: Threshold<u64> = Threshold::new(16 << 20, 128 << 10);

/// The settings of a node's partitions.
#[derive(Clone)]
pub struct PartitionOptions {
    /// A segment of the log ends after this many bytes. Default 8 MiB.
    pub segment_bytes: u64,
    /// A checkpoint begins after this many bytes. Default 32 MiB. A small disk lowers this and the segment size.
    pub checkpoint_bytes: u64,
    /// The cache for the blocks of tables. Default 16 MiB.
    pub cache_bytes: u64,
    /// Overrides the default of [`crate::DiskReserve::queue_bytes`].
    pub disk_reserve_bytes: Option<u64>,
    /// The rate limit for incoming snapshots. Default: no limit.
    pub move_bytes_per_second: u64,
    /// See [`crate::NodeOptions::commit_interval`], which a node copies here.
    pub commit_interval: Option<Duration>,
    /// See [`crate::NodeOptions::scrub_interval`], which a node copies here.
    pub scrub_interval: Duration,
    /// Called with the duration of each log write, including the fsync.
    pub sync_observer: SyncObserver,
    /// Repairs a state machine whose only replica is damaged. By default, such a recovery fails.
    pub salvage_machine: SalvageMachine,
    /// Receives the storage metrics.
    pub metrics: Arc<StorageMetrics>,
    /// When replicas are compared.
    pub verify: VerifyOptions,
}

impl Default for PartitionOptions {
    fn default() -> PartitionOptions {
        PartitionOptions {
            segment_bytes: SEGMENT_BYTES.get(),
            checkpoint_bytes: CHECKPOINT_BYTES.get(),
            cache_bytes: CACHE_BYTES.get(),
            disk_reserve_bytes: None,
            move_bytes_per_second: u64::MAX,
            commit_interval: None,
            scrub_interval: SCRUB_INTERVAL,
            sync_observer: Arc::new(|_| {}),
            salvage_machine: Arc::new(|_| Err(std::io::ErrorKind::Unsupported.into())),
            metrics: Arc::default(),
            verify: VerifyOptions {
                interval: None,
                is_supported: Arc::new(|| true),
                metrics: Arc::default(),
            },
        }
    }
}

/// The settings for comparing replicas by their digests.
#[derive(Clone)]
pub struct VerifyOptions {
    /// The pause between two comparisons of a partition. With `None`, the default, replicas are compared only on
    /// request.
    pub interval: Option<Duration>,
    /// Whether all nodes of the cluster compute digests.
    pub is_supported: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Receives the results.
    pub metrics: Arc<VerifyMetrics>,
}

/// The results of the comparisons that this node's replicas took part in.
#[derive(Debug, Default)]
pub struct VerifyMetrics {
    /// Finished comparisons.
    pub comparisons: AtomicU64,
    /// Replicas on this node that differed from the majority and were deleted to be rebuilt.
    pub mismatches: AtomicU64,
    /// Partitions whose replicas currently differ without a majority.
    pub conflicts: AtomicU64,
}
