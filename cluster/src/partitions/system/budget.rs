//! How much disk space compactions may use.
//!
//! A node has no room for new messages once its free space is below its [`DiskReserve`]. Checkpoints and tables are
//! sized so that a regular compaction fits between that threshold and the catalog's reserve. A compaction that nears
//! the catalog's reserve is aborted.

use std::io;
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};
use parking_lot::Mutex;

use crate::interface::disk_space::{
    DiskProbe, DiskReserve, DiskSpace, TABLE_BYTES_MAX, TABLES_PER_CHECKPOINT,
};
use crate::partitions::environment::QueueSpace;
use crate::partitions::storage_metrics::StorageMetrics;

/// A compaction measures the free space each time it has written this much. A smaller compaction always runs, so that
/// a full disk gets its space back after a purge.
pub(super) const UNCHECKED_BYTES: u64 = 512 * 1024;

/// The cause of an aborted compaction.
#[derive(Debug, thiserror::Error)]
#[error("not enough free disk space")]
pub(super) struct OutOfRoom;

/// The disk of one node. Clones share their state.
#[derive(Clone)]
pub(super) struct SpaceBudget {
    path: PathBuf,
    probe: Arc<dyn DiskProbe>,
    reserve_bytes: u64,
    /// The configured reserve of the queues.
    queue_reserve_bytes: Option<u64>,
    /// The size of the catalog's newest snapshot.
    snapshot_bytes: Arc<AtomicU64>,
    output: Arc<CompactionOutput>,
    pub(super) metrics: Arc<StorageMetrics>,
}

/// The files that the running compaction has written.
#[derive(Default)]
struct CompactionOutput {
    measure: Mutex<Option<Box<dyn Fn() -> u64 + Send>>>,
    /// The last result of `measure`. Only the compaction's thread measures, because that can wait for the disk.
    bytes: AtomicU64,
}

/// Ends the tracking of a compaction's output when dropped.
pub(super) struct OutputGuard<'a>(&'a CompactionOutput);

impl Drop for OutputGuard<'_> {
    fn drop(&mut self) {
        *self.0.measure.lock() = None;
        self.0.bytes.store(0, Ordering::Relaxed);
    }
}

// A probe only measures, so a panic leaves no broken state behind.
impl RefUnwindSafe for SpaceBudget {}

impl SpaceBudget {
    pub(super) fn new(
        path: &Path,
        probe: Arc<dyn DiskProbe>,
        reserve_bytes: u64,
        metrics: Arc<StorageMetrics>,
    ) -> SpaceBudget {
        SpaceBudget {
            path: path.to_owned(),
            probe,
            reserve_bytes,
            queue_reserve_bytes: None,
            snapshot_bytes: Arc::default(),
            output: Arc::default(),
            metrics,
        }
    }

    pub(super) fn with_queue_reserve(
        self,
        configured: Option<u64>,
        snapshot_bytes: Arc<AtomicU64>,
    ) -> SpaceBudget {
        SpaceBudget { queue_reserve_bytes: configured, snapshot_bytes, ..self }
    }

    pub(super) fn reserve(&self, space: DiskSpace) -> DiskReserve {
        let snapshot_bytes = self.snapshot_bytes.load(Ordering::Relaxed);
        DiskReserve::new(
            space.total_bytes,
            Some(self.reserve_bytes),
            self.queue_reserve_bytes,
            snapshot_bytes,
        )
    }

    fn measure(&self) -> Option<DiskSpace> {
        self.probe.measure(&self.path).ok()
    }

    /// The output of a running compaction counts as free, because that much space returns when the compaction completes
    /// or is aborted.
    pub(super) fn space(&self) -> Option<QueueSpace> {
        let output_bytes = self.output.bytes.load(Ordering::Relaxed);
        let uncompacted_bytes = self.uncompacted_bytes();
        let space = self.measure()?;
        let credit_bytes = output_bytes.min(uncompacted_bytes + self.headroom_bytes(space));
        let disk = DiskSpace { free_bytes: space.free_bytes.saturating_add(credit_bytes), ..space };
        Some(QueueSpace { disk, compaction_bytes: uncompacted_bytes })
    }

    /// The space below the full threshold that compaction may use. Counting more output than this as free would let
    /// messages into the catalog's reserve while a compaction hangs.
    fn headroom_bytes(&self, space: DiskSpace) -> u64 {
        self.room_in(DiskSpace { free_bytes: self.reserve(space).queue_bytes, ..space })
    }

    fn uncompacted_bytes(&self) -> u64 {
        self.metrics.uncompacted_bytes.load(Ordering::Relaxed)
    }

    /// Tracks the compaction that starts next. `measure` returns the size of its output on disk.
    pub(super) fn track_output(&self, measure: impl Fn() -> u64 + Send + 'static) -> OutputGuard<'_> {
        *self.output.measure.lock() = Some(Box::new(measure));
        OutputGuard(&self.output)
    }

    /// Stops measuring once the result makes no difference, because a major compaction can write thousands of files.
    fn measure_output(&self, space: DiskSpace) {
        if self.output.bytes.load(Ordering::Relaxed) < self.uncompacted_bytes() + self.headroom_bytes(space)
            && let Some(measure) = &*self.output.measure.lock()
        {
            self.output.bytes.store(measure(), Ordering::Relaxed);
        }
    }

    pub(super) fn set_uncompacted_bytes(&self, bytes: u64) {
        self.metrics.uncompacted_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The target size of a table.
    pub(super) fn table_bytes(&self) -> u64 {
        self.measure().map_or(TABLE_BYTES_MAX, |space| self.reserve(space).table_bytes)
    }

    /// The largest checkpoint that suits this disk.
    pub(super) fn checkpoint_bytes(&self) -> u64 {
        TABLES_PER_CHECKPOINT * self.table_bytes()
    }

    /// Bytes that a compaction may write now: the free space, less the catalog's reserve and room for one checkpoint.
    pub(super) fn room_bytes(&self) -> u64 {
        self.measure().map_or(u64::MAX, |space| self.room_in(space))
    }

    fn room_in(&self, space: DiskSpace) -> u64 {
        let checkpoint_bytes = TABLES_PER_CHECKPOINT * self.reserve(space).table_bytes;
        space.free_bytes.saturating_sub(self.reserve_bytes).saturating_sub(checkpoint_bytes)
    }

    /// A new check for the output of one compaction.
    pub(super) fn space_check(&self) -> SpaceCheck {
        SpaceCheck { budget: self.clone(), unchecked_bytes: 0 }
    }
}

impl Factory for SpaceBudget {
    fn name(&self) -> &str {
        "space budget"
    }

    fn make_filter(&self, _context: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.space_check())
    }
}

/// Sees each value that a compaction writes, and fails with [`OutOfRoom`] when the budget is used up.
pub(super) struct SpaceCheck {
    budget: SpaceBudget,
    unchecked_bytes: u64,
}

impl SpaceCheck {
    /// Counts an item that is about to be written.
    pub(super) fn admit(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.unchecked_bytes += (key.len() + value.len()) as u64;
        if self.unchecked_bytes <= UNCHECKED_BYTES {
            return Ok(());
        }
        let needed_bytes = std::mem::take(&mut self.unchecked_bytes);
        let Some(space) = self.budget.measure() else { return Ok(()) };
        self.budget.measure_output(space);
        if self.budget.room_in(space) < needed_bytes {
            return Err(io::Error::other(OutOfRoom));
        }
        Ok(())
    }
}

impl CompactionFilter for SpaceCheck {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _context: &Context) -> lsm_tree::Result<Verdict> {
        self.admit(item.key(), &item.value()?)?;
        Ok(Verdict::Keep)
    }
}
