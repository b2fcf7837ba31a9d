//! The in-memory index of one replica's entries in the shared log.

use std::collections::VecDeque;
use std::io;

use crate::entries::raft::{LogId, Vote};
use crate::partitions::environment::damaged;
use crate::partitions::raft::ReplicaEntry;
use crate::storage::segments::format::RecordPlace;

/// Applied entries that stay in memory, for a follower that is a little behind.
const APPLIED_KEPT: u64 = 2;

#[derive(Default)]
pub(super) struct ReplicaIndex {
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    /// Counts the Raft cores that were attached. Only the latest may use the log.
    pub(super) generation: u64,
    /// Entries with consecutive indices.
    entries: VecDeque<(LogId, RecordPlace)>,
    /// A cache of the last entries, including all that are not on disk yet.
    recent: VecDeque<ReplicaEntry>,
}

impl ReplicaIndex {
    pub(super) fn empty(vote: Option<Vote>, generation: u64) -> ReplicaIndex {
        ReplicaIndex { vote, generation, ..ReplicaIndex::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.entries.back().map(|(id, _)| *id).or(self.purged)
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        self.entries.front().map(|(id, _)| id.index)
    }

    pub(super) fn first_segment(&self) -> Option<u64> {
        self.entries.front().map(|(_, place)| place.segment)
    }

    pub(super) fn get(&self, index: u64) -> Option<(LogId, RecordPlace)> {
        self.entries.get(usize::try_from(index.checked_sub(self.first_index()?)?).ok()?).copied()
    }

    pub(super) fn get_recent(&self, index: u64) -> Option<&ReplicaEntry> {
        self.recent.get(usize::try_from(index.checked_sub(self.recent.front()?.log_id.index)?).ok()?)
    }

    pub(super) fn push(&mut self, entry: ReplicaEntry, place: RecordPlace) {
        debug_assert!(
            self.entries.back().is_none_or(|(last, _)| last.index + 1 == entry.log_id.index),
            "entries are appended without gaps"
        );
        self.entries.push_back((entry.log_id, place));
        self.recent.push_back(entry);
    }

    /// Adds an entry that was found on disk. A gap means that a snapshot has replaced the earlier entries.
    pub(super) fn replay(&mut self, id: LogId, place: RecordPlace) {
        if self.entries.back().is_some_and(|(last, _)| last.index + 1 != id.index) {
            self.entries.clear();
        }
        self.entries.push_back((id, place));
    }

    pub(super) fn truncate(&mut self, from: u64) {
        while self.entries.pop_back_if(|(id, _)| id.index >= from).is_some() {}
        while self.recent.pop_back_if(|entry| entry.log_id.index >= from).is_some() {}
    }

    pub(super) fn purge(&mut self, up_to: LogId) {
        self.purged = Some(up_to);
        while self.entries.pop_front_if(|(id, _)| id.index <= up_to.index).is_some() {}
        while self.recent.pop_front_if(|entry| entry.log_id.index <= up_to.index).is_some() {}
    }

    pub(super) fn note_applied(&mut self, index: u64) {
        while self.recent.pop_front_if(|entry| entry.log_id.index + APPLIED_KEPT <= index).is_some() {}
    }

    /// Joins the replayed entries to the state machine, and derives the purge position. Returns false if a snapshot has
    /// made the entries obsolete.
    pub(super) fn continue_from(&mut self, applied: Option<LogId>) -> io::Result<bool> {
        let next = applied.map_or(0, |applied| applied.index + 1);
        match self.entries.front().map(|(id, _)| *id) {
            Some(first) if first.index > next => {
                Err(damaged(format_args!("queues/log lacks the entries from {next} to {}", first.index - 1)))
            }
            Some(first) if first.index < next && self.get(next - 1).map(|(id, _)| id) == applied => {
                if first.index > 0 {
                    self.purge(first);
                }
                Ok(true)
            }
            Some(first) if first.index < next => {
                self.entries.clear();
                self.purged = applied;
                Ok(false)
            }
            _ => {
                self.purged = applied;
                Ok(true)
            }
        }
    }
}
