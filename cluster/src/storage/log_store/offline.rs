//! Reads, creates or extends the log of a stopped node, for recovery.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::backend::{LogBackend, LogChanges, LogError, LogState};
use crate::entries::raft::{Entry, LogId, Vote};
use crate::entries::record;
use crate::interface::error::ClusterStartError;

/// Bytes of entries read at a time.
const READ_BYTES: usize = 4 * 1024 * 1024;

/// The open log. Blocks on disk.
pub(crate) struct OfflineLog {
    path: PathBuf,
    backend: Arc<dyn LogBackend>,
    state: LogState,
}

impl OfflineLog {
    /// Opens the log with the usual startup checks, and reconciles it with the snapshot that ends at `covered`.
    ///
    /// # Errors
    /// When the files are damaged, from a newer version, or shorter than they once were.
    pub(crate) fn open(path: &Path, covered: Option<&LogId>) -> Result<OfflineLog, ClusterStartError> {
        let super::OpenedLog { backend, state, .. } = super::open_files(path, covered)?;
        Ok(OfflineLog { path: path.to_owned(), backend, state })
    }

    /// The last vote.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.state.vote
    }

    /// Last entry removed from the beginning.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.state.purged
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.state.last
    }

    /// Visits the entries from `start` on that are present, in order.
    pub(crate) fn visit(&self, start: u64, mut visit: impl FnMut(&Entry)) -> Result<(), ClusterStartError> {
        let Some(first) = self.state.first else { return Ok(()) };
        let end = self.last().map_or(0, |id| id.index + 1);
        let mut next = start.max(first);
        while next < end {
            let entries = self.backend.entries(next, end, READ_BYTES).map_err(|error| self.failed(&error))?;
            entries.iter().for_each(&mut visit);
            next += entries.len() as u64;
        }
        Ok(())
    }

    /// Appends entries and replaces the vote, atomically and durably.
    pub(crate) fn extend(self, entries: &[Entry], vote: &Vote) -> Result<(), ClusterStartError> {
        let entries =
            entries.iter().map(|entry| (entry.log_id.index, record::encode_entry(entry).into())).collect();
        let changes = LogChanges { entries, vote: Some(*vote), ..LogChanges::default() };
        self.backend.write(changes).map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &LogError) -> ClusterStartError {
        ClusterStartError::Log { path: self.path.clone(), reason: error.to_string() }
    }
}
