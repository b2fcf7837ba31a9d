//! Keeps a reserve of free disk space by rejecting writes that would use it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::files::block_in_place;
use crate::interface::disk_space::{DiskProbe, DiskReserve};

/// Within this margin above the reserve, every command requests a measurement.
const NEAR_BYTES: u64 = 16 * 1024 * 1024;

/// How long a command that is about to be refused waits for a new measurement. After a slower measurement, no command
/// waits until the disk answers promptly again.
const RECHECK_WAIT_MAX: Duration = Duration::from_millis(100);

/// How much of the reserve a command may use when the disk is nearly full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Importance {
    /// The command may not use the reserve.
    Ordinary,
    /// The command may use half of the reserve. Applies to client connects and disconnects.
    Essential,
}

/// Keeps a reserve of free space. Between two measurements the accepted bytes are subtracted from the last one.
///
/// `statvfs` blocks on a hanging network file system, so regular measurements run on the thread `disk-space`.
pub(crate) struct DiskGuard {
    space: Arc<MeasuredSpace>,
    /// Wakes the measuring thread, which ends when this sender is dropped.
    requests: SyncSender<()>,
    reserve_bytes: u64,
    /// The size of the newest snapshot. The queues leave as much room for the next one.
    pub(crate) snapshot_bytes: Arc<AtomicU64>,
}

/// The last known space of a file system.
struct MeasuredSpace {
    probe: Arc<dyn DiskProbe>,
    path: PathBuf,
    free_bytes: AtomicU64,
    total_bytes: AtomicU64,
    progress: Mutex<MeasurementCounts>,
    measured: Condvar,
}

/// The work of the measuring thread.
#[derive(Default)]
struct MeasurementCounts {
    started: u64,
    finished: u64,
    is_slow: bool,
}

impl MeasuredSpace {
    fn answer_request(&self) {
        self.progress.lock().started += 1;
        let since = Instant::now();
        self.update();
        let mut progress = self.progress.lock();
        progress.finished += 1;
        progress.is_slow = since.elapsed() > RECHECK_WAIT_MAX;
        self.measured.notify_all();
    }

    /// When measuring fails the last value stays, because a failing `statvfs` says nothing about space and the next
    /// write will show a real problem.
    fn update(&self) {
        match self.probe.measure(&self.path) {
            Ok(space) => {
                self.free_bytes.store(space.free_bytes, Ordering::Relaxed);
                self.total_bytes.store(space.total_bytes, Ordering::Relaxed);
            }
            Err(error) => {
                tracing::warn!(path = %self.path.display(), %error, "cannot measure free disk space");
            }
        }
    }
}

/// Free space is below the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BelowReserve {
    pub(crate) free_bytes: u64,
    pub(crate) reserve_bytes: u64,
}

impl DiskGuard {
    /// Measures `path` once and fixes the reserve.
    pub(crate) fn new(
        probe: Arc<dyn DiskProbe>,
        path: &Path,
        reserve_bytes: Option<u64>,
    ) -> std::io::Result<DiskGuard> {
        let first = probe.measure(path)?;
        let space = Arc::new(MeasuredSpace {
            probe,
            path: path.to_owned(),
            free_bytes: AtomicU64::new(first.free_bytes),
            total_bytes: AtomicU64::new(first.total_bytes),
            progress: Mutex::default(),
            measured: Condvar::new(),
        });
        let ((requests, requested), measured) = (sync_channel(1), Arc::clone(&space));
        std::thread::Builder::new()
            .name("disk-space".to_owned())
            .spawn(move || requested.iter().for_each(|()| measured.answer_request()))?;
        Ok(DiskGuard {
            space,
            requests,
            reserve_bytes: DiskReserve::new(first.total_bytes, reserve_bytes, None, 0).catalog_bytes,
            snapshot_bytes: Arc::default(),
        })
    }

    /// Bytes that must stay free.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    /// Free bytes as last known.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.space.free_bytes.load(Ordering::Relaxed)
    }

    /// The size of the file system as last known; a volume may be enlarged.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.space.total_bytes.load(Ordering::Relaxed)
    }

    /// Measures again, and returns the free bytes. The calling task waits for the disk.
    pub(crate) fn refresh(&self) -> u64 {
        block_in_place(|| self.space.update());
        self.free_bytes()
    }

    /// Requests a measurement without waiting for the result.
    pub(crate) fn refresh_in_background(&self) {
        let _already_requested = self.requests.try_send(());
    }

    /// Measures again if the disk answers promptly, so that space that was just freed counts.
    fn recheck(&self) {
        let mut progress = self.space.progress.lock();
        let wanted = progress.started + 1;
        self.refresh_in_background();
        if !progress.is_slow {
            self.space.measured.wait_while_for(&mut progress, |it| it.finished < wanted, RECHECK_WAIT_MAX);
            progress.is_slow |= progress.finished < wanted;
        }
    }

    /// Fails if the last known free space is below the reserve.
    pub(crate) fn check(&self) -> Result<(), BelowReserve> {
        self.check_for(Importance::Ordinary)
    }

    fn check_for(&self, importance: Importance) -> Result<(), BelowReserve> {
        let free_bytes = self.free_bytes();
        let reserve_bytes = match importance {
            Importance::Ordinary => self.reserve_bytes,
            Importance::Essential => self.reserve_bytes / 2,
        };
        if free_bytes >= reserve_bytes { Ok(()) } else { Err(BelowReserve { free_bytes, reserve_bytes }) }
    }

    /// Accepts or rejects a write of `bytes`. Only a rejection waits for the disk, and only briefly.
    pub(crate) fn admit(&self, bytes: u64, importance: Importance) -> Result<(), BelowReserve> {
        if self.reserve_bytes == 0 {
            return Ok(());
        }
        if self.check_for(importance).is_err() {
            self.recheck();
        } else if self.free_bytes() < self.reserve_bytes.saturating_add(NEAR_BYTES) {
            self.refresh_in_background();
        }
        self.check_for(importance)?;
        let take = |free: u64| Some(free.saturating_sub(bytes));
        let _previous = self.space.free_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, take);
        Ok(())
    }
}
