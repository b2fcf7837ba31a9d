//! One replica's part of the shared log, as openraft's log storage.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{LogIdOptionExt as _, RaftLogReader};
use rookery_proto::rookery::cluster::v1::segment_record::Body;
use rookery_thresholds::Threshold;
use tokio::sync::oneshot;

use super::index::ReplicaIndex;
use super::{SharedLog, State, read_entry};
use crate::entries::convert;
use crate::entries::raft::{LogId, NO_VOTE, Vote, index_bounds};
use crate::partitions::raft::{self, ReplicaEntry, ReplicaTypes};

/// Bytes of entries in one call to a follower, unless a single one is larger.
const SENT_BYTES_MAX: Threshold = Threshold::new(512 * 1024, 16 * 1024);

/// The log of one replica.
#[derive(Clone)]
pub(in crate::partitions) struct ReplicaLog {
    pub(super) shared: SharedLog,
    pub(super) replica: u64,
    pub(super) generation: u64,
    pub(super) changed: Arc<dyn Fn() + Send + Sync>,
}

fn closed() -> io::Error {
    io::Error::other("the replica was closed")
}

impl ReplicaLog {
    fn index_in<'a>(&self, state: &'a mut State) -> io::Result<&'a mut ReplicaIndex> {
        state
            .replicas
            .get_mut(&self.replica)
            .filter(|log| log.generation == self.generation)
            .ok_or_else(closed)
    }

    fn with_index<T>(&self, act: impl FnOnce(&mut ReplicaIndex) -> T) -> io::Result<T> {
        self.index_in(&mut self.shared.0.lock()).map(act)
    }

    pub(in crate::partitions) fn vote(&self) -> Vote {
        self.with_index(|log| log.vote).ok().flatten().unwrap_or(NO_VOTE)
    }

    pub(in crate::partitions) fn last(&self) -> Option<LogId> {
        self.with_index(|log| log.last()).ok().flatten()
    }

    /// The first index that is not purged.
    pub(in crate::partitions) fn begin(&self) -> u64 {
        self.with_index(|log| log.purged).ok().flatten().map_or(0, |purged| purged.index + 1)
    }

    pub(in crate::partitions) fn position(&self, index: u64) -> Option<LogId> {
        self.with_index(|log| log.get(index)).ok().flatten().map(|(id, _)| id)
    }

    /// Waits until the entry at `index` is fsynced, if the log holds it. Never returns if the write fails.
    pub(in crate::partitions) async fn until_synced(&self, index: u64) {
        let Ok(Some((_, place))) = self.with_index(|log| log.get(index)) else { return };
        let mut synced_to = self.shared.0.lock().synced_to.subscribe();
        // The sender lives in `self`, so this cannot fail.
        drop(synced_to.wait_for(|end| *end > (place.segment, place.offset.into())).await);
    }

    /// Entries up to this one are on disk, and need not stay in memory.
    pub(in crate::partitions) fn note_applied(&self, index: u64) {
        let _closed = self.with_index(|log| log.note_applied(index));
    }

    /// Reads a batch of entries from `start` on. The batch is empty only at the end of the log.
    pub(in crate::partitions) fn read_slice(&self, start: u64) -> io::Result<Vec<ReplicaEntry>> {
        self.read(start, u64::MAX, SENT_BYTES_MAX.get())
    }

    fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<ReplicaEntry>> {
        let mut state = self.shared.0.lock();
        let files = Arc::clone(&state.files);
        let log = self.index_in(&mut state)?;
        let mut entries = Vec::new();
        let mut bytes = 0;
        for index in start.max(log.first_index().unwrap_or(end))..end {
            let Some((_, place)) = log.get(index).filter(|_| bytes < bytes_max) else { break };
            bytes += place.bytes as usize;
            entries.push(match log.get_recent(index) {
                Some(entry) => entry.clone(),
                None => raft::entry(read_entry(&*files, place, index)?)?,
            });
        }
        Ok(entries)
    }

    /// Changes the index, and waits until the record of that change is fsynced.
    async fn write(&self, body: Body, change: impl FnOnce(&mut ReplicaIndex)) -> io::Result<()> {
        let (confirm, confirmed) = oneshot::channel();
        {
            let mut state = self.shared.0.lock();
            change(self.index_in(&mut state)?);
            state.push(self.replica, body);
            state.confirmations.push(Box::new(move || confirm.send(()).unwrap_or_default()));
        }
        (self.changed)();
        confirmed.await.map_err(|_failed| closed())
    }
}

impl RaftLogReader<ReplicaTypes> for ReplicaLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<ReplicaEntry>> {
        let (start, end) = index_bounds(&range);
        self.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.with_index(|log| log.vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<ReplicaEntry>> {
        let entries = self.read(start, end, SENT_BYTES_MAX.get())?;
        if start >= end || entries.first().is_some_and(|first| first.log_id.index == start) {
            return Ok(entries);
        }
        // For an empty result, openraft sends an empty append, which the network adapter acknowledges locally. A leader
        // would then count a follower as matching without having asked it.
        let vote = self.vote();
        if vote.is_committed() && vote.leader_id.node_id == self.replica {
            return Err(io::Error::other(format!("entry {start} is not in the leader's log")));
        }
        // The replication task of a deposed leader can outlive a truncation. openraft ignores that task's progress, but
        // an error would stop all replicas of the node.
        Ok(Vec::new())
    }
}

impl RaftLogStorage<ReplicaTypes> for ReplicaLog {
    type LogReader = ReplicaLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<ReplicaTypes>> {
        self.with_index(|log| LogState { last_purged_log_id: log.purged, last_log_id: log.last() })
    }

    async fn get_log_reader(&mut self) -> ReplicaLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write(Body::Vote(convert::vote_message(vote)), |log| log.vote = Some(*vote)).await
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<ReplicaTypes>) -> io::Result<()>
    where
        I: IntoIterator<Item = ReplicaEntry> + Send,
        I::IntoIter: Send,
    {
        let mut state = self.shared.0.lock();
        self.index_in(&mut state)?;
        for entry in entries {
            let place = state.push(self.replica, Body::Entry(raft::entry_message(&entry)));
            self.index_in(&mut state)?.push(entry, place);
        }
        if !state.appender.has_pending_writes() {
            flushed.io_completed(Ok(()));
        } else {
            state.confirmations.push(Box::new(move || flushed.io_completed(Ok(()))));
        }
        drop(state);
        (self.changed)();
        Ok(())
    }

    async fn truncate_after(&mut self, kept: Option<LogId>) -> io::Result<()> {
        let from = kept.next_index();
        self.write(Body::TruncateFrom(from), |log| log.truncate(from)).await
    }

    /// Called only for entries that a checkpoint or snapshot has made durable.
    async fn purge(&mut self, up_to: LogId) -> io::Result<()> {
        self.with_index(|log| log.purge(up_to))
    }
}
