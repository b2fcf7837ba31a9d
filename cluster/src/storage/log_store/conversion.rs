//! Converts a [`super::legacy`] log to segments while the node runs, and tells which of the two a directory holds.
//!
//! The writer thread copies the log in steps between its group commits, into the same directory. The last step copies
//! the vote and then retires the old database, which is one atomic deletion. Before that deletion, the segments are
//! an unfinished copy that the next attempt discards. After it, the database's files are leftovers.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rookery_thresholds::Threshold;

use super::backend::{LogBackend, LogChanges, LogError, next_index};
use super::legacy;
use super::segment_log::SegmentLog;
use crate::storage::segments::{SegmentDirectory, SegmentFiles, SegmentMark};

/// Bytes of entries in one record of the copy. Reading an entry reads its whole record. Unit tests always get the
/// tiny value, because they cannot select it for the writer's thread.
const RECORD_BYTES: Threshold = Threshold::new(if cfg!(test) { 100 } else { 1024 * 1024 }, 100);
/// Records per step. The copy must outpace the appends, of which one group commit holds about one record's worth.
const STEP_RECORDS: usize = 4;

/// Whether the log in `path` is in segments. A mark without its files counts, so that their loss is reported.
pub(super) fn is_segmented(path: &Path) -> io::Result<bool> {
    let files = SegmentDirectory::new(path.to_owned());
    Ok(SegmentMark::read(&files)?.is_some()
        || path.try_exists()? && !legacy::exists(path)? && !files.list()?.is_empty())
}

/// Whether `path` holds no log of either kind.
pub(super) fn is_absent(path: &Path) -> io::Result<bool> {
    let is_empty = !path.try_exists()? || std::fs::read_dir(path)?.next().is_none();
    Ok(is_empty && !path.with_extension("mark").try_exists()?)
}

/// Opens a log in segments, and finishes the cleanup of a conversion that a crash may have interrupted.
pub(super) fn open_segments(path: &Path) -> Result<SegmentLog, LogError> {
    let log = SegmentLog::open(Arc::new(SegmentDirectory::new(path.to_owned())))?;
    // A new log has no vote yet. Beside the files of a database, segments without a vote are an unfinished copy.
    if log.state()?.vote.is_none() && legacy::has_files(path) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the vote is missing").into());
    }
    legacy::remove_leftovers(path);
    Ok(log)
}

/// Deletes an unfinished copy.
pub(super) fn discard_copy(path: &Path) -> io::Result<()> {
    let files = SegmentDirectory::new(path.to_owned());
    files.list()?.into_iter().try_for_each(|segment| files.remove(segment))
}

/// A copy in progress. It must be abandoned if the source is truncated.
pub(super) struct Conversion {
    copy: SegmentLog,
    /// The index after the last copied entry.
    next: u64,
}

impl Conversion {
    pub(super) fn begin(path: &Path) -> io::Result<Conversion> {
        discard_copy(path)?;
        Ok(Conversion { copy: SegmentLog::create(Arc::new(SegmentDirectory::new(path.to_owned()))), next: 0 })
    }

    /// Copies the next entries. Returns true if the copy is complete until `source` changes again.
    pub(super) fn step(&mut self, source: &dyn LogBackend) -> Result<bool, LogError> {
        let state = source.state()?;
        let end = next_index(state.last);
        self.next = self.next.max(next_index(state.purged));
        for _ in 0..STEP_RECORDS {
            let entries: Vec<_> =
                (self.next..).zip(source.records(self.next, end, RECORD_BYTES.get())?).collect();
            self.next += entries.len() as u64;
            let is_complete = self.next == end;
            self.copy.write_unmarked(LogChanges {
                purged: state.purged.map(|position| (0..0, position)),
                entries,
                // Only a complete copy has a vote, so an unfinished one is never mistaken for the log.
                vote: state.vote.filter(|_| is_complete),
                committed: state.committed,
                truncated: None,
            })?;
            if is_complete {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Makes a complete copy the log. After an error, only opening the log again tells which of the two counts.
    pub(super) fn finish(self, path: &Path) -> io::Result<SegmentLog> {
        legacy::retire(path)?;
        self.copy.write_mark()?;
        Ok(self.copy)
    }
}
