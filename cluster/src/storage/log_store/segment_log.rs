//! The catalog's log in segment files ([`crate::storage::segments`]).
//!
//! Each group commit is one record, so its changes are atomic. Each segment begins with the vote and the commit and
//! purge positions, so a segment can be deleted as soon as its entries are purged.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use rookery_thresholds::Threshold;

use super::backend::{LogBackend, LogChanges, LogError, LogState, next_index};
use crate::entries::raft::{LogId, Vote};
use crate::entries::record::{LogIdRecord, VoteRecord};
use crate::storage::files::damaged_file;
use crate::storage::segments::format::{self, RecordPlace};
use crate::storage::segments::{SegmentAppender, SegmentFiles};

/// Only whole segments are deleted, so a small disk needs small segments. Unit tests always get the tiny
/// value, because they cannot select it for the writer's thread.
const SEGMENT_BYTES: Threshold<u64> = Threshold::new(if cfg!(test) { 4096 } else { 4 * 1024 * 1024 }, 4096);

/// One group commit. The fields take effect in this order.
#[derive(Clone, PartialEq, Message)]
pub(super) struct CommitRecord {
    #[prost(uint64, optional, tag = "1")]
    pub(super) truncate_from: Option<u64>,
    #[prost(message, optional, tag = "2")]
    purged: Option<LogIdRecord>,
    /// The index of the first of `entries`.
    #[prost(uint64, tag = "3")]
    pub(super) first_index: u64,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub(super) entries: Vec<Bytes>,
    #[prost(message, optional, tag = "5")]
    pub(super) vote: Option<VoteRecord>,
    #[prost(message, optional, tag = "6")]
    committed: Option<LogIdRecord>,
}

/// The entries of one record that are not truncated: `first..next`.
#[derive(Debug, Clone, Copy)]
struct EntryRun {
    first: u64,
    next: u64,
    place: RecordPlace,
}

/// The effect of all durable records.
#[derive(Default)]
struct SegmentIndex {
    vote: Option<VoteRecord>,
    committed: Option<LogIdRecord>,
    purged: Option<LogIdRecord>,
    /// Consecutive runs. The first may begin with purged entries.
    runs: VecDeque<EntryRun>,
}

impl SegmentIndex {
    /// Returns false if the record's entries do not continue the log.
    fn apply(&mut self, record: &CommitRecord, place: RecordPlace) -> bool {
        if let Some(from) = record.truncate_from {
            while self.runs.pop_back_if(|run| run.first >= from).is_some() {}
            if let Some(run) = self.runs.back_mut() {
                run.next = run.next.min(from);
            }
        }
        self.vote = record.vote.or(self.vote);
        self.committed = record.committed.or(self.committed);
        self.purged = record.purged.or(self.purged);
        let begin = self.begin();
        while self.runs.pop_front_if(|run| run.next <= begin).is_some() {}
        if record.entries.is_empty() {
            return true;
        }
        let first = record.first_index;
        let is_consecutive = self.runs.back().is_none_or(|run| run.next == first);
        self.runs.push_back(EntryRun { first, next: first + record.entries.len() as u64, place });
        is_consecutive
    }

    /// The first index that is not purged.
    fn begin(&self) -> u64 {
        next_index(self.purged.map(LogId::from))
    }

    fn run_with(&self, index: u64) -> Option<EntryRun> {
        let run = self.runs.get(self.runs.partition_point(|run| run.next <= index))?;
        (index >= run.first.max(self.begin())).then_some(*run)
    }

    /// The first record of a segment.
    fn head(&self) -> CommitRecord {
        let SegmentIndex { vote, committed, purged, .. } = *self;
        CommitRecord { vote, committed, purged, ..CommitRecord::default() }
    }
}

pub(super) struct SegmentLog {
    files: Arc<dyn SegmentFiles>,
    /// Never locked during I/O, because Raft's tasks read the log.
    index: Mutex<SegmentIndex>,
    appender: Mutex<SegmentAppender>,
}

impl SegmentLog {
    /// Reads and verifies the whole log, and truncates a torn write at its end.
    pub(super) fn open(files: Arc<dyn SegmentFiles>) -> Result<SegmentLog, LogError> {
        let mut index = SegmentIndex::default();
        let lengths =
            format::recover(&*files, |record: CommitRecord, place| match index.apply(&record, place) {
                true => Ok(()),
                false => {
                    let problem = format_args!("the entries before {} are missing", record.first_index);
                    Err(damaged_file(&files.path_of(place.segment), problem))
                }
            })?;
        if index.runs.front().is_some_and(|run| run.first > index.begin()) {
            return Err(LogError::Hole { index: index.begin() });
        }
        Ok(SegmentLog::new(files, index, SegmentAppender::new(lengths, SEGMENT_BYTES.get())))
    }

    /// Starts a log in a directory without segments. Nothing is written yet.
    pub(super) fn create(files: Arc<dyn SegmentFiles>) -> SegmentLog {
        SegmentLog::new(files, SegmentIndex::default(), SegmentAppender::new([].into(), SEGMENT_BYTES.get()))
    }

    fn new(files: Arc<dyn SegmentFiles>, index: SegmentIndex, mut appender: SegmentAppender) -> SegmentLog {
        // The first record of the last segment may have been in a torn write.
        appender.begin_segment([index.head()]);
        SegmentLog { files, index: Mutex::new(index), appender: Mutex::new(appender) }
    }

    /// Like [`LogBackend::write`], but leaves the mark file alone, because it still belongs to the log being copied.
    pub(super) fn write_unmarked(&self, changes: LogChanges) -> io::Result<()> {
        self.commit(changes, false)
    }

    /// Takes over the mark file.
    pub(super) fn write_mark(&self) -> io::Result<()> {
        self.files.write_mark(&self.appender.lock().encoded_mark(), true)
    }

    fn commit(&self, changes: LogChanges, writes_mark: bool) -> io::Result<()> {
        let record = CommitRecord {
            truncate_from: changes.truncated.map(|range| range.start),
            purged: changes.purged.map(|(_, position)| LogIdRecord::from(&position)),
            first_index: changes.entries.first().map_or(0, |(index, _)| *index),
            entries: changes.entries.into_iter().map(|(_, entry)| entry).collect(),
            vote: changes.vote.as_ref().map(VoteRecord::from),
            committed: changes.committed.as_ref().map(LogIdRecord::from),
        };
        let mut appender = self.appender.lock();
        let perform = |appender: &mut SegmentAppender| {
            let Some(mut work) = appender.take_work() else { return Ok(()) };
            work.mark = work.mark.filter(|_| writes_mark);
            work.perform(&*self.files)
        };
        if appender.is_full() {
            appender.begin_segment([self.index.lock().head()]);
        }
        let place = appender.push(&record);
        perform(&mut appender)?;
        let mut index = self.index.lock();
        let is_consecutive = index.apply(&record, place);
        debug_assert!(is_consecutive, "entries are appended without gaps");
        let needed = index.runs.front().map_or(u64::MAX, |run| run.place.segment);
        drop(index);
        appender.drop_before(needed);
        perform(&mut appender)
    }

    fn read_run(&self, index: u64) -> Result<(EntryRun, Vec<Bytes>), LogError> {
        let find = || self.index.lock().run_with(index).ok_or(LogError::Hole { index });
        let run = find()?;
        let read = format::read_record(&*self.files, run.place, |record: CommitRecord| {
            let is_expected =
                record.first_index == run.first && record.entries.len() as u64 >= run.next - run.first;
            is_expected.then_some(record.entries)
        });
        match read {
            Ok(entries) => Ok((run, entries)),
            // A concurrent purge may have deleted the file.
            Err(error) => find().and(Err(error.into())),
        }
    }
}

impl LogBackend for SegmentLog {
    fn state(&self) -> Result<LogState, LogError> {
        let index = self.index.lock();
        let purged = index.purged.map(LogId::from);
        let mut state = LogState {
            vote: index.vote.map(Vote::from),
            committed: index.committed.map(LogId::from),
            purged,
            first: index.runs.front().map(|_| index.begin()),
            last: purged,
        };
        let next = index.runs.back().map(|run| run.next);
        drop(index);
        if let Some(next) = next {
            state.last = self.entries(next - 1, next, usize::MAX)?.first().map(|entry| entry.log_id);
        }
        Ok(state)
    }

    fn records(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Bytes>, LogError> {
        let (mut records, mut bytes, mut next) = (Vec::new(), 0, start);
        while next < end {
            let (run, entries) = self.read_run(next)?;
            let wanted = (next - run.first) as usize..(run.next.min(end) - run.first) as usize;
            for entry in &entries[wanted] {
                bytes += entry.len();
                if bytes > bytes_max && !records.is_empty() {
                    return Ok(records);
                }
                records.push(entry.clone());
            }
            next = run.next;
        }
        Ok(records)
    }

    fn write(&self, changes: LogChanges) -> Result<(), LogError> {
        Ok(self.commit(changes, true)?)
    }

    /// The record lies beyond the synced length, so after a power loss it is either valid or truncated.
    fn write_unsynced(&self, committed: LogId) -> Result<bool, LogError> {
        let record =
            CommitRecord { committed: Some(LogIdRecord::from(&committed)), ..CommitRecord::default() };
        let Some(write) = self.appender.lock().provisional(&record) else { return Ok(false) };
        self.files.write(write.segment, write.offset, &write.bytes)?;
        Ok(true)
    }
}
