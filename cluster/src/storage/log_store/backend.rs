//! What the log needs from its files, whichever format they have.

use std::ops::Range;

use bytes::Bytes;

use crate::entries::raft::{Entry, LogId, Vote};
use crate::entries::record::{self, RecordError};

/// The files of a log. All calls block. One thread writes, and any thread reads.
pub(super) trait LogBackend: Send + Sync {
    /// The durable state.
    fn state(&self) -> Result<LogState, LogError>;

    /// The encoded entries of `start..end`, without gaps, up to `bytes_max` but at least one.
    fn records(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Bytes>, LogError>;

    /// Writes and fsyncs the changes. After an error the log must be opened again.
    fn write(&self, changes: LogChanges) -> Result<(), LogError>;

    /// Writes the commit position without an fsync, so that it survives a crash of the process. The next
    /// [`Self::write`] must repeat the position. Returns false if the log cannot do this now.
    fn write_unsynced(&self, _committed: LogId) -> Result<bool, LogError> {
        Ok(false)
    }

    /// [`Self::records`], decoded.
    fn entries(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Entry>, LogError> {
        let records = self.records(start, end, bytes_max)?;
        (start..).zip(records).map(|(index, record)| decode_entry(index, record)).collect()
    }
}

/// Changes that reach the disk together or not at all. A change that removes entries appends none.
#[derive(Debug, Default)]
pub(super) struct LogChanges {
    /// Entries to remove from the end of the log.
    pub(super) truncated: Option<Range<u64>>,
    /// Entries to remove from the beginning, and the position that the log then begins after.
    pub(super) purged: Option<(Range<u64>, LogId)>,
    /// Consecutive encoded entries, with their indices.
    pub(super) entries: Vec<(u64, Bytes)>,
    pub(super) vote: Option<Vote>,
    /// Only a hint for the next start, so it is normally written along with other changes.
    pub(super) committed: Option<LogId>,
}

impl LogChanges {
    pub(super) fn is_empty(&self) -> bool {
        let LogChanges { truncated, purged, entries, vote, committed } = self;
        truncated.is_none() && purged.is_none() && entries.is_empty() && vote.is_none() && committed.is_none()
    }
}

/// The metadata of a log.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogState {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// Index of the first entry present; it follows the purged ones.
    pub(super) first: Option<u64>,
    /// Last entry present, or else the last one purged.
    pub(super) last: Option<LogId>,
}

/// The index after a position.
pub(super) fn next_index(position: Option<LogId>) -> u64 {
    position.map_or(0, |id| id.index + 1)
}

#[derive(Debug, thiserror::Error)]
pub(super) enum LogError {
    #[error("log is closed")]
    Closed,
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("entry {index}: {source}")]
    Entry { index: u64, source: RecordError },
    #[error("{key}: {source}")]
    Meta { key: &'static str, source: RecordError },
    #[error("entry {index} is missing")]
    Hole { index: u64 },
    #[error("the beginning of the log cannot be removed up to index {index}: no snapshot on disk reaches it")]
    Uncovered { index: u64 },
}

impl From<LogError> for std::io::Error {
    fn from(error: LogError) -> std::io::Error {
        std::io::Error::other(error)
    }
}

/// Decodes the entry that is stored under `index`.
pub(super) fn decode_entry(index: u64, record: Bytes) -> Result<Entry, LogError> {
    let entry = record::decode_entry(record).map_err(|source| LogError::Entry { index, source })?;
    if entry.log_id.index == index { Ok(entry) } else { Err(LogError::Hole { index }) }
}
