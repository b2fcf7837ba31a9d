//! The Raft log, vote and purge position on disk.
//!
//! One thread ([`writer`]) performs all writes in call order, with one fsync per group of writes. Entries are readable
//! as soon as `append` returns: from [`tail`] until they are durable, and from [`database`] afterwards. The log is
//! purged only up to a snapshot on disk.
//!
//! Several checks run at startup. [`mark`] stores the last durable index, to detect a log that has lost entries.
//! [`journal`] tells a torn record from damage before the storage engine opens its files, and [`keyspaces`] verifies
//! the engine's other files. [`rebuild`] copies the log after a failed fsync. [`follow`] resets a log that ends before
//! the newest snapshot.
//!
//! After [`LogStore::close`] the database files are closed even if handles still exist; those return errors.
//!
//! [`raft_storage`] implements openraft's storage traits. [`offline`] opens the log of a stopped node, for recovery.

mod database;
mod follow;
mod journal;
mod keyspaces;
mod latency;
mod mark;
mod offline;
mod raft_storage;
mod rebuild;
#[cfg(test)]
mod suite_tests;
mod tail;
mod writer;

use std::path::Path;
use std::sync::Arc;

use openraft::{AnyError, StorageIOError};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::entries::raft::{Entry, LogId, StorageError, Vote};
use crate::interface::error::ClusterStartError;
use crate::interface::options::SyncObserver;
use crate::storage::files::io_error;
use database::{Database, DatabaseError, OpenedLog};
use mark::Mark;
use tail::Tail;
use writer::LogWriter;

pub(crate) use offline::OfflineLog;

/// Bytes of entries returned by one read for a peer.
const READ_BYTES_MAX: usize = 1024 * 1024;

/// A handle to the log of one node; clones share their state.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<Inner>,
}

struct Inner {
    database: RwLock<Option<Database>>,
    writer: Mutex<Option<LogWriter>>,
    tail: Arc<Mutex<Tail>>,
    state: Mutex<State>,
    failure: Arc<watch::Sender<Option<String>>>,
    covers: Covers,
}

/// Tells whether a snapshot on disk reaches an index.
pub(crate) type Covers = Arc<dyn Fn(u64) -> bool + Send + Sync>;

/// Frequently read log metadata, cached in memory. It includes writes that are not on disk yet.
#[derive(Default)]
struct State {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// Index of the first entry present.
    first: Option<u64>,
    /// Last entry present, or else the last one purged.
    last: Option<LogId>,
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
        let (database, recovered, mark) = open_files(path, covered)?;
        let failure = Arc::new(watch::channel(None).0);
        let tail = Arc::new(Mutex::new(Tail::default()));
        let writer =
            LogWriter::spawn(path, database.clone(), mark, Arc::clone(&tail), Arc::clone(&failure), syncs)
                .map_err(io_error("start the writer thread for", path))?;
        let OpenedLog { vote, committed, purged, first, last } = recovered;
        let inner = Inner {
            database: RwLock::new(Some(database)),
            writer: Mutex::new(Some(writer)),
            tail,
            state: Mutex::new(State { vote, committed, purged, first, last: last.or(purged) }),
            failure,
            covers,
        };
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

    /// Finishes the queued writes, stops the writer thread and closes the database files. Blocks on disk.
    pub(crate) fn close(&self) {
        let writer = self.inner.writer.lock().take();
        if let Some(writer) = writer {
            writer.stop(self.inner.state.lock().committed);
        }
        let database = self.inner.database.write().take();
        drop(database);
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
    fn read_exactly(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, DatabaseError> {
        let is_removed = || self.inner.state.lock().first.is_none_or(|first| start < first);
        match self.read(start, end, bytes_max) {
            Ok(entries) if entries.first().is_none_or(|entry| entry.log_id.index == start) => Ok(entries),
            Err(error) if !matches!(error, DatabaseError::Hole { .. }) || !is_removed() => Err(error),
            Ok(_) | Err(_) => Ok(Vec::new()),
        }
    }

    /// Entries of `start..end` that are in the log, up to `bytes_max` but at least one.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, DatabaseError> {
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
            let database = self.inner.database.read();
            let database = database.as_ref().ok_or(DatabaseError::Closed)?;
            entries = database.entries(start, from_disk_end, bytes_max)?;
        }
        if entries.len() as u64 == from_disk_end.saturating_sub(start) {
            entries.extend(tail);
        }
        Ok(entries)
    }

    fn with_writer<T>(&self, send: impl FnOnce(&LogWriter) -> T) -> Result<T, DatabaseError> {
        let writer = self.inner.writer.lock();
        writer.as_ref().map(send).ok_or(DatabaseError::Closed)
    }
}

/// Checks and opens the log files in `path`, and reconciles the log with the snapshot that ends at `covered`.
fn open_files(
    path: &Path,
    covered: Option<&LogId>,
) -> Result<(Database, OpenedLog, Mark), ClusterStartError> {
    keyspaces::verify(path)
        .map_err(|error| ClusterStartError::Log { path: path.to_owned(), reason: error.to_string() })?;
    journal::check(path)?;
    rebuild::finish_or_repeat(path)?;
    let (database, mut recovered) = Database::open(path)?;
    let mut mark = Mark::open(path, recovered.end().map(|id| id.index))?;
    if let Some(covered) = covered {
        follow::follow(&database, &mut recovered, &mut mark, covered)
            .map_err(|error| ClusterStartError::Log { path: path.to_owned(), reason: error.to_string() })?;
    }
    Ok((database, recovered, mark))
}

fn read_error(error: &DatabaseError) -> StorageError {
    StorageIOError::read_logs(AnyError::new(error)).into()
}

fn write_error(error: &DatabaseError) -> StorageError {
    StorageIOError::write_logs(AnyError::new(error)).into()
}
