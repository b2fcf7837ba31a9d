//! Implements openraft's log storage traits for [`LogStore`].

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;

use futures::{Stream, TryFutureExt as _, stream};
use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use rookery_thresholds::Threshold;
use tokio::sync::oneshot;

use super::backend::{LogError, next_index};
use super::tail::{ENTRY_OVERHEAD_BYTES, detached};
use super::{LogStore, READ_BYTES_MAX};
use crate::entries::raft::{Entry, LogId, TypeConfig, Vote, index_bounds};
use crate::entries::record;

/// Maximum number of entries that one write removes.
pub(super) const PURGE_WRITE_ENTRIES_MAX: Threshold<u64> = Threshold::new(20_000, 16);

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (start, end) = index_bounds(&range);
        Ok(self.read(start, end, usize::MAX)?)
    }

    /// Reads entries for the state machine, and waits until they are fsynced. openraft would apply an entry as soon as
    /// other nodes have committed it. A snapshot could then get ahead of the log, and a leader whose disk has failed
    /// would keep acknowledging commands.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + Send {
        let synced = async move {
            let entries = self.try_get_log_entries(range).await?;
            let end = next_index(entries.last().map(|entry| entry.log_id));
            self.inner
                .synced_next
                .clone()
                .wait_for(|next| *next >= end)
                .await
                .map_err(|_| LogError::Closed)?;
            Ok(stream::iter(entries.into_iter().map(Ok)))
        };
        synced.try_flatten_stream()
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        // openraft assumes that the returned entries begin at `start`, and retries if there are none.
        let mut entries = self.read_exactly(start, end, READ_BYTES_MAX.get())?;
        let mut bytes = 0;
        let fitting = entries.iter().take_while(|entry| {
            bytes += record::entry_bytes(entry);
            bytes <= READ_BYTES_MAX.get()
        });
        let count = fitting.count().max(1);
        entries.truncate(count);
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.inner.state.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let done = self.with_writer(|writer| writer.vote(*vote))?;
        confirmed(done).await?;
        self.inner.state.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.inner.state.lock().committed = committed;
        match committed {
            Some(committed) => Ok(self.with_writer(|writer| writer.committed(committed))?),
            None => Ok(()),
        }
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.inner.state.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let writer = self.inner.writer.lock();
        let writer = writer.as_ref().ok_or(LogError::Closed)?;
        let mut encoded = Vec::new();
        {
            let mut state = self.inner.state.lock();
            let mut tail = self.inner.tail.lock();
            for entry in entries {
                let record = record::encode_entry(&entry);
                let index = entry.log_id.index;
                state.first.get_or_insert(index);
                state.last = Some(entry.log_id);
                tail.push(detached(entry, &record), record.len() + ENTRY_OVERHEAD_BYTES);
                encoded.push((index, record.into()));
            }
        }
        writer.append(encoded, flushed);
        Ok(())
    }

    async fn truncate_after(&mut self, kept: Option<LogId>) -> io::Result<()> {
        let (start, end) = (next_index(kept), next_index(self.last()));
        if start >= end {
            return Ok(());
        }
        confirmed(self.with_writer(|writer| writer.truncate(start, end))?).await?;
        self.inner.tail.lock().truncate(start);
        let mut state = self.inner.state.lock();
        state.first = state.first.filter(|first| *first < start);
        state.last = kept.or(state.purged);
        Ok(())
    }

    /// openraft assumes that the purge happened. Purging entries that no snapshot covers is therefore an error, which
    /// stops the Raft core and leaves the disk unchanged.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        if !(self.inner.covers)(log_id.index) {
            return Err(LogError::Uncovered { index: log_id.index }.into());
        }
        // A snapshot from the leader replaces the whole log, which can be too long for one write.
        loop {
            let first = self.inner.state.lock().first;
            let step =
                first.map(|first| first + PURGE_WRITE_ENTRIES_MAX.get() - 1).filter(|it| *it < log_id.index);
            let Some(index) = step else { break };
            let found = self.read(index, index + 1, usize::MAX)?;
            let Some(entry) = found.first() else { break };
            self.purge_in_one_write(entry.log_id).await?;
        }
        self.purge_in_one_write(log_id).await
    }
}

impl LogStore {
    async fn purge_in_one_write(&self, log_id: LogId) -> io::Result<()> {
        let (start, end) = {
            let mut state = self.inner.state.lock();
            let next = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
            let range = (next(state.purged), next(state.last).min(log_id.index + 1));
            // Hide the range now, so that readers never see it partly purged.
            state.first = state.first.max(Some(log_id.index + 1));
            range
        };
        let done = self.with_writer(|writer| writer.purge(start, end, log_id))?;
        confirmed(done).await?;
        self.inner.tail.lock().purge(log_id.index);
        let mut state = self.inner.state.lock();
        state.purged = Some(log_id);
        if state.last.is_none_or(|last| last.index <= log_id.index) {
            (state.first, state.last) = (None, Some(log_id));
        } else {
            state.first = state.first.max(Some(log_id.index + 1));
        }
        Ok(())
    }

    /// If the stored vote makes this node the leader, durably downgrades it to an uncommitted vote for itself.
    pub(crate) async fn relinquish(&self, node_id: u64) -> io::Result<()> {
        match self.vote() {
            Some(vote) if vote.committed && vote.leader_id.node_id == node_id => {
                self.clone().save_vote(&Vote { committed: false, ..vote }).await
            }
            _ => Ok(()),
        }
    }
}

async fn confirmed(done: oneshot::Receiver<Result<(), String>>) -> io::Result<()> {
    match done.await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(reason)) => Err(io::Error::other(reason)),
        Err(_gone) => Err(io::Error::other("the log writer is gone")),
    }
}
