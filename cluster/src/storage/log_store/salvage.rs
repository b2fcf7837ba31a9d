//! Checks a log in segments, and copies the intact beginning of a damaged one. Neither changes the log.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::backend::{LogBackend as _, LogChanges, LogError, decode_entry, next_index};
use super::conversion;
use super::segment_log::{CommitRecord, SegmentLog};
use crate::entries::raft::{LogId, Vote};
use crate::storage::files::{create_directory, damaged_file, file_error, is_damage_or_bad_sector};
use crate::storage::segments::format::{self, HEADER_BYTES, RECORD_HEAD_BYTES};
use crate::storage::segments::{ReadOnlySegments, SegmentDirectory, SegmentFiles as _};

/// Bytes of entries in one record of the copy.
const RECORD_BYTES: usize = 1024 * 1024;
/// The protobuf keys of [`CommitRecord::first_index`] and [`CommitRecord::entries`].
const FIRST_INDEX_KEY: u8 = 0x18;
const ENTRIES_KEY: u8 = 0x22;

/// Whether the log is in segments. A legacy log cannot be read without changing it.
pub(crate) fn is_supported(path: &Path) -> io::Result<bool> {
    conversion::is_segmented(path)
}

/// Runs the checks of a start, and returns the last purged entry. A log that `is_new` needs no vote.
pub(crate) fn check(path: &Path, is_new: bool) -> io::Result<Option<LogId>> {
    let log = SegmentLog::open(Arc::new(ReadOnlySegments::new(path)));
    match log.and_then(|log| log.state()) {
        Ok(state) if state.vote.is_none() && !is_new => Err(damaged_file(path, "the vote is missing")),
        Ok(state) => Ok(state.purged),
        Err(LogError::Io(error)) => Err(error),
        Err(hole @ LogError::Hole { .. }) => Err(damaged_file(path, hole)),
        Err(other) => Err(io::Error::other(other)),
    }
}

/// The entries that continue a snapshot, up to the first damaged record.
#[derive(Default)]
pub(crate) struct IntactLog {
    covered: Option<LogId>,
    entries: BTreeMap<u64, Bytes>,
    /// Set at the first damage that the snapshot does not cover.
    has_ended: bool,
    /// The highest term of any readable vote.
    term: u64,
    /// The index after the last entry that any readable record mentions.
    pub(crate) known_end: u64,
    /// The size of the records that are damaged or follow the damage.
    pub(crate) dropped_bytes: u64,
}

impl IntactLog {
    /// Reads the log that follows the snapshot at `covered`. Headers are ignored, because records have checksums.
    pub(crate) fn read(path: &Path, covered: Option<LogId>) -> io::Result<IntactLog> {
        let files = ReadOnlySegments::new(path);
        let mut log = IntactLog { covered, ..IntactLog::default() };
        let mut previous = None;
        for segment in if path.try_exists()? { files.list()? } else { Vec::new() } {
            if previous.replace(segment).is_some_and(|previous| previous + 1 != segment) {
                log.note_damage();
            }
            log.read_segment(&readable_part(&files.path_of(segment))?);
        }
        log.keep_continuation();
        Ok(log)
    }

    fn read_segment(&mut self, content: &Bytes) {
        let mut offset = HEADER_BYTES as usize;
        while !self.has_ended
            && let Some((record, bytes)) = format::decode::<CommitRecord>(content, offset)
        {
            self.note_positions(&record);
            self.term = self.term.max(record.vote.map_or(0, |vote| Vote::from(vote).leader_id.term));
            if let Some(from) = record.truncate_from {
                drop(self.entries.split_off(&from));
                self.known_end = self.known_end.min(from);
            }
            let first_needed = self.covered.map_or(0, |id| id.index);
            let entries = (record.first_index..).zip(record.entries);
            self.entries.extend(entries.filter(|(index, _)| *index >= first_needed));
            offset += bytes;
        }
        let unpadded = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let end = unpadded.max(format::read_synced_length(content).unwrap_or(0));
        if offset < end || offset == HEADER_BYTES as usize {
            self.dropped_bytes += end.saturating_sub(offset) as u64;
            self.note_damage();
        }
        // A client's payload can imitate a record, so records found by searching are only counted.
        while offset < unpadded {
            let found = may_start_entries(content, offset)
                .then(|| format::decode::<CommitRecord>(content, offset))
                .flatten();
            offset += found.map_or(1, |(record, bytes)| {
                self.note_positions(&record);
                bytes
            });
        }
    }

    fn note_positions(&mut self, record: &CommitRecord) {
        let end = record.first_index.saturating_add(record.entries.len() as u64);
        self.known_end = self.known_end.max(end);
    }

    /// A lost record may have replaced earlier entries, so entries from both sides of the damage are never joined.
    fn note_damage(&mut self) {
        self.has_ended |= self.entries.contains_key(&next_index(self.covered));
        if !self.has_ended {
            self.entries.clear();
        }
    }

    /// Keeps only the entries that follow the snapshot without a gap.
    fn keep_continuation(&mut self) {
        if let Some(covered) = self.covered
            && let Some(record) = self.entries.remove(&covered.index)
            && !decode_entry(covered.index, record).is_ok_and(|entry| entry.log_id == covered)
        {
            self.entries.clear();
        }
        let mut end = next_index(self.covered);
        while self.entries.contains_key(&end) {
            end += 1;
        }
        let detached = self.entries.split_off(&end);
        self.dropped_bytes += detached.values().map(|entry| entry.len() as u64).sum::<u64>();
    }

    /// The index after the last kept entry.
    pub(crate) fn end(&self) -> u64 {
        next_index(self.covered) + self.entries.len() as u64
    }

    /// Writes a new log whose vote has at least `term_min`.
    pub(crate) fn write(self, path: &Path, term_min: u64) -> io::Result<()> {
        create_directory(path)?;
        let copy = SegmentLog::create(Arc::new(SegmentDirectory::new(path.to_owned())));
        let mut changes = LogChanges {
            purged: self.covered.map(|position| (0..0, position)),
            vote: Some(Vote::new(self.term.max(term_min), 0)),
            ..LogChanges::default()
        };
        let mut bytes = 0;
        for (index, entry) in self.entries {
            if bytes >= RECORD_BYTES {
                copy.write_unmarked(std::mem::take(&mut changes))?;
                bytes = 0;
            }
            bytes += entry.len();
            changes.entries.push((index, entry));
        }
        copy.write_unmarked(changes)?;
        copy.write_mark()
    }
}

/// A cheap test that spares the search a checksum at nearly every offset.
fn may_start_entries(content: &[u8], offset: usize) -> bool {
    let Some([FIRST_INDEX_KEY, rest @ ..]) = content.get(offset + RECORD_HEAD_BYTES..) else { return false };
    let mut rest = rest;
    prost::encoding::decode_varint(&mut rest).is_ok() && rest.first() == Some(&ENTRIES_KEY)
}

/// Reads a file up to its first bad sector.
fn readable_part(path: &Path) -> io::Result<Bytes> {
    let mut content = Vec::new();
    match File::open(path).and_then(|mut file| file.read_to_end(&mut content)).map_err(file_error(path)) {
        Err(error) if !is_damage_or_bad_sector(&error) => Err(error),
        _ => Ok(content.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use openraft::EntryPayload;

    use super::*;
    use crate::entries::raft::{Entry, LeaderId};
    use crate::entries::record;

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 3, node_id: 1 }, index)
    }

    /// Writes entries 0 to 11, each in its own record, and four to a segment.
    fn three_segments(path: &Path) -> Arc<SegmentDirectory> {
        create_directory(path).unwrap();
        let files = Arc::new(SegmentDirectory::new(path.to_owned()));
        for first in [0, 4, 8] {
            let log = SegmentLog::open(Arc::<SegmentDirectory>::clone(&files)).unwrap();
            for index in first..first + 4 {
                let entry = record::encode_entry(&Entry { log_id: id(index), payload: EntryPayload::Blank });
                let (entries, vote) = (vec![(index, entry.into())], Some(Vote::new(3, 1)));
                log.write(LogChanges { entries, vote, ..LogChanges::default() }).unwrap();
            }
        }
        files
    }

    #[test]
    fn any_damaged_byte_costs_only_the_entries_from_its_record_on() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let file = three_segments(&path).path_of(2);
        let intact = fs::read(&file).unwrap();
        let mut ends = Vec::new();
        for offset in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[offset] ^= 0x40;
            fs::write(&file, &damaged).unwrap();
            assert!(is_damage_or_bad_sector(&check(&path, false).unwrap_err()), "byte {offset}");
            let log = IntactLog::read(&path, None).unwrap();
            assert_eq!((log.known_end, log.dropped_bytes > 0), (12, log.end() < 12));
            ends.push(log.end());
            assert_eq!(IntactLog::read(&path, Some(id(7))).unwrap().end(), 12, "the snapshot covers it");
            assert_eq!(fs::read(&file).unwrap(), damaged);
        }
        ends.dedup();
        assert_eq!(ends, [12, 4, 5, 6, 7], "the header costs nothing");
    }

    #[test]
    fn the_copy_ends_at_a_missing_segment_and_never_contradicts_the_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let (path, copy) = (dir.path().join("log"), dir.path().join("copy"));
        three_segments(&path).remove(2).unwrap();
        let other = LogId::new(LeaderId { term: 4, node_id: 2 }, 1);
        assert_eq!(IntactLog::read(&path, Some(other)).unwrap().end(), 2);
        assert_eq!(IntactLog::read(&path, Some(id(5))).unwrap().end(), 6);
        IntactLog::read(&path, Some(id(1))).unwrap().write(&copy, 50).unwrap();
        let state = conversion::open_segments(&copy).unwrap().state().unwrap();
        assert_eq!(
            (state.purged, state.last, state.vote),
            (Some(id(1)), Some(id(3)), Some(Vote::new(50, 0)))
        );
    }

    #[test]
    fn a_check_accepts_a_write_in_progress_and_leaves_it_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let files = three_segments(&path);
        let torn = [fs::read(files.path_of(3)).unwrap(), b"half a record".to_vec()].concat();
        fs::write(files.path_of(3), &torn).unwrap();
        assert_eq!(check(&path, false).unwrap(), None);
        assert_eq!(fs::read(files.path_of(3)).unwrap(), torn);
    }
}
