//! The Raft log, vote and purge position on disk.
//!
//! One thread ([`writer`]) performs all writes in call order, with one fsync per group of writes. Entries are readable
//! as soon as `append` returns: from [`tail`] until they are durable, and from the [`backend`] afterwards. The log is
//! purged only up to a snapshot on disk. At startup, [`follow`] resets a log that ends before the newest snapshot.
//!
//! The backend is a [`segment_log`]. A log starts in the [`legacy`] format, which earlier releases can read, until its
//! cluster can no longer be rolled back. [`conversion`] then copies it.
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

use openraft::{AnyError, StorageIOError};
use parking_lot::{Mutex, RwLock};
use rookery_thresholds::Threshold;
use tokio::sync::watch;

use crate::entries::raft::{Entry, LogId, StorageError, Vote};
use crate::interface::error::ClusterStartError;
use crate::interface::options::SyncObserver;
use crate::storage::files::{block_in_place, io_error};
use backend::{LogBackend, LogError, LogState};
use legacy::LegacyLog;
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
    covers: Covers,
}

/// Tells whether a snapshot on disk reaches an index.
pub(crate) type Covers = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// The result of [`open_files`].
struct OpenedLog {
    backend: Arc<dyn LogBackend>,
    state: LogState,
    is_converted: bool,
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

    /// Deletes a log that was never completely created. Only for a log that is not known to have held a vote.
    ///
    /// # Errors
    /// When the files cannot be deleted.
    pub(crate) fn discard_unfinished(path: &Path) -> Result<(), ClusterStartError> {
        legacy::discard_unfinished(path).map_err(io_error("remove", path))
    }

    fn start(
        path: &Path,
        opened: OpenedLog,
        covers: Covers,
        syncs: SyncObserver,
    ) -> Result<LogStore, ClusterStartError> {
        let OpenedLog { backend, state, is_converted } = opened;
        let backend = Arc::new(RwLock::new(Some(backend)));
        let failure = Arc::new(watch::channel(None).0);
        let tail = Arc::new(Mutex::new(Tail::default()));
        let writer = LogWriter::spawn(
            path,
            Arc::clone(&backend),
            is_converted,
            Arc::clone(&tail),
            Arc::clone(&failure),
            syncs,
        )
        .map_err(io_error("start the writer thread for", path))?;
        let writer = Mutex::new(Some(writer));
        let inner = Inner { backend, writer, tail, state: Mutex::new(state), failure, covers };
        Ok(LogStore { inner: Arc::new(inner) })
    }

    /// Opens a log that has no snapshots.
    #[cfg(test)]
    pub(crate) fn open_alone(path: &Path) -> Result<LogStore, ClusterStartError> {
        LogStore::open(path, None, Arc::new(|_| true), Arc::new(|_| {}))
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

/// Checks and opens the log files in `path`, and reconciles the log with the snapshot that ends at `covered`.
fn open_files(path: &Path, covered: Option<&LogId>) -> Result<OpenedLog, ClusterStartError> {
    let failed =
        |error: LogError| ClusterStartError::Log { path: path.to_owned(), reason: error.to_string() };
    let is_converted = conversion::is_converted(path).map_err(|error| failed(error.into()))?;
    let backend: Arc<dyn LogBackend> = match is_converted {
        true => Arc::new(conversion::open_converted(path).map_err(failed)?),
        false => Arc::new(LegacyLog::open(path)?),
    };
    if let Some(covered) = covered {
        follow::follow(&*backend, covered).map_err(failed)?;
    }
    let state = backend.state().map_err(failed)?;
    Ok(OpenedLog { backend, state, is_converted })
}

fn read_error(error: &LogError) -> StorageError {
    StorageIOError::read_logs(AnyError::new(error)).into()
}

fn write_error(error: &LogError) -> StorageError {
    StorageIOError::write_logs(AnyError::new(error)).into()
}
