//! The write-ahead log that all replicas of a node share. Group commit makes one fsync serve them all.
//!
//! [`crate::storage::segments`] defines the files. [`index`] locates one replica's entries, and [`store`] presents them
//! to openraft. [`readable`] reads a damaged log. Records are buffered here, and [`SharedLog::take_work`] hands them to
//! one writer at a time.
//!
//! Purging writes no record. A segment is deleted when no replica needs it, and each segment starts with all votes.

mod index;
mod readable;
mod store;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_proto::rookery::cluster::v1::segment_record::Body;
use rookery_proto::rookery::cluster::v1::{PartitionEntry, SegmentRecord};
use tokio::sync::watch;

use self::index::ReplicaIndex;
pub(super) use self::readable::ReadableLog;
pub(super) use self::store::ReplicaLog;
use super::environment::{SegmentFiles, damaged};
use crate::entries::convert;
use crate::entries::raft::{LogId, Vote};
use crate::storage::segments::format::{self, RecordPlace};
use crate::storage::segments::{SegmentAppender, SegmentWork};

/// The replica of a filler record, which has no effect.
const NO_REPLICA: u64 = 0;
const TRUNCATE_ALL: Body = Body::TruncateFrom(0);

/// Called when a record is on disk, and dropped if it never will be.
type Confirmation = Box<dyn FnOnce() + Send>;

/// The log of a node. Clones share it.
#[derive(Clone)]
pub(super) struct SharedLog(Arc<Mutex<State>>);

struct State {
    files: Arc<dyn SegmentFiles>,
    appender: SegmentAppender,
    replicas: BTreeMap<u64, ReplicaIndex>,
    /// The segment and offset at which the fsynced records end.
    synced_to: watch::Sender<(u64, u64)>,
    confirmations: Vec<Confirmation>,
    appended_bytes: u64,
}

/// One group commit, and its waiters.
pub(super) struct LogWork {
    files: Arc<dyn SegmentFiles>,
    segments: SegmentWork,
    confirmations: Vec<Confirmation>,
}

/// Records that are on disk.
pub(super) struct Written(Vec<Confirmation>);

impl LogWork {
    /// Blocks. After an error the log must be opened again.
    pub(super) fn perform(self) -> io::Result<Written> {
        self.segments.perform(&*self.files)?;
        Ok(Written(self.confirmations))
    }
}

impl Written {
    pub(super) fn confirm(self) {
        self.0.into_iter().for_each(|confirm| confirm());
    }
}

impl SharedLog {
    /// Reads and verifies the whole log. Blocks.
    pub(super) fn open(files: Arc<dyn SegmentFiles>, segment_bytes: u64) -> io::Result<SharedLog> {
        let mut replicas: BTreeMap<u64, ReplicaIndex> = BTreeMap::new();
        let lengths = format::recover(&*files, |record: SegmentRecord, place| {
            let log = replicas.entry(record.replica).or_default();
            match record.body.ok_or_else(|| damaged("a record of the log is of an unknown kind"))? {
                Body::Entry(entry) => {
                    let id = entry.id.ok_or_else(|| damaged("an entry has no position"))?;
                    log.replay(convert::log_id(id), place);
                }
                // The vote is restored as uncommitted: the files may be an old copy, so no leadership is resumed.
                Body::Vote(vote) => log.vote = Some(Vote::new(vote.term, vote.node_id)),
                Body::TruncateFrom(index) => log.truncate(index),
            }
            Ok(())
        })?;
        let appender = SegmentAppender::new(lengths, segment_bytes);
        let synced_to = watch::Sender::new(appender.end());
        let mut state =
            State { files, appender, replicas, synced_to, confirmations: Vec::new(), appended_bytes: 0 };
        // The votes at the beginning of the last segment may have been in a torn write.
        state.begin_segment();
        Ok(SharedLog(Arc::new(Mutex::new(state))))
    }

    /// Returns the log of a replica whose state machine is at `applied`, and invalidates the replica's earlier handles.
    /// `changed` is called whenever a record is ready to be written.
    pub(super) fn attach(
        &self,
        replica: u64,
        applied: Option<LogId>,
        changed: Arc<dyn Fn() + Send + Sync>,
    ) -> io::Result<ReplicaLog> {
        let mut state = self.0.lock();
        let log = state.replicas.entry(replica).or_default();
        log.generation += 1;
        let generation = log.generation;
        if !log.continue_from(applied)? {
            state.push(replica, TRUNCATE_ALL);
        }
        Ok(ReplicaLog { shared: self.clone(), replica, generation, changed })
    }

    /// Drops the entries of a replica that is about to be rebuilt, but keeps its vote.
    pub(super) fn clear(&self, replica: u64) {
        let mut state = self.0.lock();
        let log = state.replicas.entry(replica).or_default();
        *log = ReplicaIndex::empty(log.vote, log.generation + 1);
        state.push(replica, TRUNCATE_ALL);
    }

    /// The last entry of each replica that has one.
    pub(super) fn ends(&self) -> BTreeMap<u64, LogId> {
        self.0.lock().replicas.iter().filter_map(|(replica, log)| Some((*replica, log.last()?))).collect()
    }

    /// Drops the replicas for which `keeps` returns false.
    pub(super) fn retain(&self, keeps: impl Fn(u64) -> bool) {
        self.0.lock().replicas.retain(|replica, _| keeps(*replica));
    }

    /// Takes the pending writes and deletions. The previous work must be complete.
    pub(super) fn take_work(&self) -> Option<LogWork> {
        let state = &mut *self.0.lock();
        let segments = state.appender.take_work()?;
        let end = state.appender.end();
        let mut confirmations = std::mem::take(&mut state.confirmations);
        let synced_to = state.synced_to.clone();
        confirmations.push(Box::new(move || synced_to.send_modify(|synced| *synced = end)));
        Some(LogWork { files: Arc::clone(&state.files), segments, confirmations })
    }

    /// The numbers of all segments.
    pub(super) fn segments(&self) -> Vec<u64> {
        self.0.lock().appender.segments().map(|(segment, _)| segment).collect()
    }

    /// Verifies the fsynced part of a segment if it is still in use, and returns the bytes read. Blocks.
    pub(super) fn verify_segment(&self, segment: u64) -> io::Result<u64> {
        let state = self.0.lock();
        let files = Arc::clone(&state.files);
        let (active, active_length) = *state.synced_to.borrow();
        let length = match state.appender.segments().find(|(number, _)| *number == segment) {
            Some(_) if segment == active => active_length,
            Some((_, length)) if segment < active => length,
            _ => return Ok(0),
        };
        drop(state);
        match format::verify(&*files, segment, length as usize, segment == active) {
            Err(error) if self.segments().contains(&segment) => Err(error),
            _ => Ok(length),
        }
    }

    /// Starts a new segment before the active one is full.
    pub(super) fn rotate(&self) {
        let mut state = self.0.lock();
        while state.appender.has_padding() {
            state.push(NO_REPLICA, TRUNCATE_ALL);
        }
        state.begin_segment();
    }

    /// Schedules the deletion of segments that hold only purged entries.
    pub(super) fn drop_unneeded(&self) {
        let state = &mut *self.0.lock();
        let needed =
            state.replicas.values().filter_map(ReplicaIndex::first_segment).min().unwrap_or(u64::MAX);
        state.appender.drop_before(needed);
    }

    /// Bytes that were appended since the log was opened.
    pub(super) fn appended_bytes(&self) -> u64 {
        self.0.lock().appended_bytes
    }

    /// The bytes of all segments, and the entries that are not purged.
    pub(super) fn size(&self) -> (u64, usize) {
        let state = self.0.lock();
        (
            state.appender.segments().map(|(_, bytes)| bytes).sum(),
            state.replicas.values().map(ReplicaIndex::len).sum(),
        )
    }
}

impl State {
    fn begin_segment(&mut self) {
        let votes = self.replicas.iter().filter_map(|(&replica, log)| {
            Some(SegmentRecord { replica, body: Some(Body::Vote(convert::vote_message(log.vote.as_ref()?))) })
        });
        self.appender
            .begin_segment(votes.chain([SegmentRecord { replica: NO_REPLICA, body: Some(TRUNCATE_ALL) }]));
    }

    fn push(&mut self, replica: u64, body: Body) -> RecordPlace {
        if self.appender.is_full() {
            self.begin_segment();
        }
        let place = self.appender.push(&SegmentRecord { replica, body: Some(body) });
        self.appended_bytes += u64::from(place.bytes);
        place
    }
}

/// Reads and verifies the entry with this index.
fn read_entry(files: &dyn SegmentFiles, place: RecordPlace, index: u64) -> io::Result<PartitionEntry> {
    format::read_record(files, place, |record: SegmentRecord| match record.body? {
        Body::Entry(entry) if entry.id?.index == index => Some(entry),
        _ => None,
    })
}

#[cfg(test)]
mod suite_tests;
#[cfg(test)]
mod tests;
