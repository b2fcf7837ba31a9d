//! The Raft log, vote and purge position on disk.
//!
//! One thread ([`writer`]) performs all writes in call order, with one fsync per group of writes. Entries are readable
//! as soon as `append` returns: from [`tail`] until they are durable, and from the [`backend`] afterwards. The log is
//! purged only up to a snapshot on disk. At startup, [`follow`] resets a log that ends before the newest snapshot.
//!
//! The backend is a [`segment_log`]. A log that an earlier release has left in the [`legacy`] format stays in it until
//! its cluster can no longer be rolled back. [`conversion`] then copies it.
//!
//! After [`LogStore::close`] the files are closed even if handles still exist; those return errors.
//!
//! [`raft_storage`] implements openraft's storage traits. [`offline`] opens the log of a stopped node, for recovery.
//! [`salvage`] checks a log without changing it, and copies what is intact.

mod backend;
mod conversion;
mod follow;
mod latency;
mod legacy;
mod offline;
mod raft_storage;
pub(crate) mod salvage;
mod segment_log;
#[cfg(test)]
mod segment_tests;
#[cfg(test)]
mod suite_tests;
mod tail;
mod writer;

use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rookery_thresholds::Threshold;
use tokio::sync::watch;

use crate::entries::raft::{Entry, LogId, Vote};
use crate::interface::error::ClusterStartError;
use crate::interface::options::SyncObserver;
use crate::storage::files::{block_in_place, create_directory, io_error};
use crate::storage::segments::SegmentDirectory;
use backend::{LogBackend, LogError, LogState, next_index};
use legacy::LegacyLog;
use segment_log::SegmentLog;
use tail::Tail;
pub use tail::cached_log_bytes;
use writer::{LogWriter, SharedBackend};

pub(crate) use offline::OfflineLog;

/// Bytes of entries returned by one read for a peer.
const READ_BYTES_MAX: Threshold = Threshold::new(1024 * 1024, 4096);

/// A handle to the log of one node; clones share their state.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<Inner>,
}

struct Inner {
    backend: SharedBackend,
    writer: Mutex<Option<LogWriter>>,
    tail: Arc<Mutex<Tail>>,
    /// Includes writes that are not on disk yet.
    state: Mutex<LogState>,
    failure: Arc<watch::Sender<Option<String>>>,
    /// The index after the last fsynced entry. Closes with the writer.
    synced_next: watch::Receiver<u64>,
    covers: Covers,
}

/// Tells whether a snapshot on disk reaches an index.
pub(crate) type Covers = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// The result of [`open_files`].
struct OpenedLog {
    backend: Arc<dyn LogBackend>,
    state: LogState,
    is_segmented: bool,
}

impl LogStore {
    /// Opens or creates the log in `path`. `covered` is the last entry of the newest snapshot, `covers` is checked
    /// before each purge, and `syncs` is called after each fsync. Blocks on disk.
    ///
    /// # Errors
    /// When the files are damaged, from a newer version, or shorter than they once were.
    pub(crate) fn open(
        path: &Path,
        covered: Option<&LogId>,
        covers: Covers,
        syncs: SyncObserver,
    ) -> Result<LogStore, ClusterStartError> {
        LogStore::start(path, open_files(path, covered)?, covers, syncs)
    }

    /// Call this before a start opens the log. `is_initialized` tells whether the log is known to have held a vote.
    /// If so, the log must exist. If not, a legacy log that was never completely created is deleted.
    ///
    /// # Errors
    /// When the log is missing, or its files cannot be read or deleted.
    pub(crate) fn prepare(path: &Path, is_initialized: bool) -> Result<(), ClusterStartError> {
        let is_absent = conversion::is_absent(path).map_err(io_error("read", path))?;
        if is_initialized && is_absent {
            return Err(ClusterStartError::LogMissing { path: path.to_owned() });
        }
        if !is_initialized && !is_absent && !conversion::is_segmented(path).map_err(io_error("read", path))? {
            legacy::discard_unfinished(path).map_err(io_error("remove", path))?;
        }
        Ok(())
    }

    fn start(
        path: &Path,
        opened: OpenedLog,
        covers: Covers,
        syncs: SyncObserver,
    ) -> Result<LogStore, ClusterStartError> {
        let OpenedLog { backend, state, is_segmented } = opened;
        let backend = Arc::new(RwLock::new(Some(backend)));
        let failure = Arc::new(watch::channel(None).0);
        let tail = Arc::new(Mutex::new(Tail::default()));
        let (synced, synced_next) = watch::channel(next_index(state.last));
        let writer = LogWriter::spawn(
            path,
            Arc::clone(&backend),
            is_segmented,
            Arc::clone(&tail),
            Arc::clone(&failure),
            synced,
            syncs,
        )
        .map_err(io_error("start the writer thread for", path))?;
        let writer = Mutex::new(Some(writer));
        let inner = Inner { backend, writer, tail, state: Mutex::new(state), failure, synced_next, covers };
        Ok(LogStore { inner: Arc::new(inner) })
    }

    /// Opens a log that has no snapshots.
    #[cfg(test)]
    pub(crate) fn open_alone(path: &Path) -> Result<LogStore, ClusterStartError> {
        LogStore::open(path, None, Arc::new(|_| true), Arc::new(|_| {}))
    }

    /// Like [`Self::open_alone`], but creates a missing log as releases up to 0.10.0 do.
    #[cfg(test)]
    pub(crate) fn open_legacy(path: &Path) -> Result<LogStore, ClusterStartError> {
        if !conversion::is_absent(path).unwrap() {
            return LogStore::open_alone(path);
        }
        let backend = Arc::new(LegacyLog::open(path)?);
        let opened = OpenedLog { backend, state: LogState::default(), is_segmented: false };
        LogStore::start(path, opened, Arc::new(|_| true), Arc::new(|_| {}))
    }

    /// Becomes `Some(reason)` when a write has failed. The log takes no further write until it is reopened.
    pub(crate) fn failure(&self) -> watch::Receiver<Option<String>> {
        self.inner.failure.subscribe()
    }

    /// Allows or abandons the conversion of a legacy log to segments. Does not block.
    pub(crate) fn allow_conversion(&self, is_allowed: bool) {
        let _closed = self.with_writer(|writer| writer.allow_conversion(is_allowed));
    }

    /// Whether a vote was ever written.
    pub(crate) fn has_vote(&self) -> bool {
        self.inner.state.lock().vote.is_some()
    }

    /// The stored vote. It was on disk before any other node learned of it.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.inner.state.lock().vote
    }

    /// The last entry that the Raft core has reported as committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.inner.state.lock().committed
    }

    /// The position of the entry at `index`, if it is in the log and can be read.
    pub(crate) fn position(&self, index: u64) -> Option<LogId> {
        let entries = self.read(index, index.saturating_add(1), usize::MAX).ok()?;
        entries.first().map(|entry| entry.log_id).filter(|id| id.index == index)
    }

    /// Last entry of the log, or else the last one purged.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.inner.state.lock().last
    }

    /// Last entry removed from the log.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.inner.state.lock().purged
    }

    /// Finishes the queued writes, stops the writer thread and closes the files. Blocks on disk.
    pub(crate) fn close(&self) {
        let writer = self.inner.writer.lock().take();
        if let Some(writer) = writer {
            writer.stop(self.inner.state.lock().committed);
        }
        let backend = self.inner.backend.write().take();
        drop(backend);
    }

    /// Makes the next write fail, as a full or broken disk would.
    #[cfg(test)]
    pub(crate) fn fail_next_write(&self) {
        if let Some(writer) = self.inner.writer.lock().as_ref() {
            writer.fail_next_write();
        }
    }

    /// Reads `start..end`, up to `bytes_max` but at least one entry. The result begins exactly at `start`, or is empty
    /// if `start` was purged, even concurrently.
    fn read_exactly(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, LogError> {
        let is_removed = || self.inner.state.lock().first.is_none_or(|first| start < first);
        match self.read(start, end, bytes_max) {
            Ok(entries) if entries.first().is_none_or(|entry| entry.log_id.index == start) => Ok(entries),
            Err(error) if !matches!(error, LogError::Hole { .. }) || !is_removed() => Err(error),
            Ok(_) | Err(_) => Ok(Vec::new()),
        }
    }

    /// Entries of `start..end` that are in the log, up to `bytes_max` but at least one.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, LogError> {
        let (first, next) = {
            let state = self.inner.state.lock();
            (state.first.unwrap_or(u64::MAX), state.last.map_or(0, |id| id.index + 1))
        };
        let (start, end) = (start.max(first), end.min(next));
        if start >= end {
            return Ok(Vec::new());
        }
        let tail = self.inner.tail.lock().range(start, end);
        let from_disk_end = tail.first().map_or(end, |entry| entry.log_id.index);
        let mut entries = Vec::new();
        if start < from_disk_end {
            entries = block_in_place(|| {
                let backend = self.inner.backend.read();
                backend.as_ref().ok_or(LogError::Closed)?.entries(start, from_disk_end, bytes_max)
            })?;
        }
        if entries.len() as u64 == from_disk_end.saturating_sub(start) {
            entries.extend(tail);
        }
        Ok(entries)
    }

    fn with_writer<T>(&self, send: impl FnOnce(&LogWriter) -> T) -> Result<T, LogError> {
        let writer = self.inner.writer.lock();
        writer.as_ref().map(send).ok_or(LogError::Closed)
    }
}

/// Checks and opens the log in `path`, or creates it, and reconciles it with the snapshot that ends at `covered`.
fn open_files(path: &Path, covered: Option<&LogId>) -> Result<OpenedLog, ClusterStartError> {
    let failed =
        |error: LogError| ClusterStartError::Log { path: path.to_owned(), reason: error.to_string() };
    let is_new = conversion::is_absent(path).map_err(|error| failed(error.into()))?;
    let is_segmented = is_new || conversion::is_segmented(path).map_err(|error| failed(error.into()))?;
    let backend: Arc<dyn LogBackend> = if is_new {
        create_directory(path).map_err(io_error("create", path))?;
        Arc::new(SegmentLog::create(Arc::new(SegmentDirectory::new(path.to_owned()))))
    } else if is_segmented {
        Arc::new(conversion::open_segments(path).map_err(failed)?)
    } else {
        Arc::new(LegacyLog::open(path)?)
    };
    if let Some(covered) = covered {
        follow::follow(&*backend, covered).map_err(failed)?;
    }
    let state = backend.state().map_err(failed)?;
    Ok(OpenedLog { backend, state, is_segmented })
}
