//! Reconciles the log with the newest snapshot at startup.
//!
//! A snapshot from the leader is saved before the log is updated. After a crash between the two steps, the log may end
//! before the snapshot, or hold conflicting entries that were never committed. Such a log is reset to start after the
//! snapshot, as it would have been without the crash.

use super::backend::{LogBackend, LogChanges, LogError, LogState, next_index};
use crate::entries::raft::LogId;

/// Removes all entries and lets the log begin after `covered`, unless it holds that entry or already begins after it.
pub(super) fn follow(backend: &dyn LogBackend, covered: &LogId) -> Result<(), LogError> {
    let LogState { purged, last, .. } = backend.state()?;
    if purged.is_some_and(|purged| purged.index >= covered.index) {
        return Ok(());
    }
    if covered.index < next_index(last) {
        let found = backend.entries(covered.index, covered.index + 1, usize::MAX)?;
        if found.first().is_some_and(|entry| entry.log_id == *covered) {
            return Ok(());
        }
    }
    tracing::info!(index = covered.index, "resetting the Raft log to start after the snapshot");
    backend.write(LogChanges {
        truncated: Some(next_index(purged)..next_index(last)),
        purged: Some((0..0, *covered)),
        ..LogChanges::default()
    })
}

#[cfg(test)]
mod tests {
    use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
    use openraft::{EntryPayload, RaftLogReader};
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::entries::raft::{Entry, LeaderId};
    use crate::interface::error::ClusterStartError;
    use crate::storage::log_store::LogStore;

    fn log_id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }

    fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
        indexes.map(|index| Entry { log_id: log_id(term, index), payload: EntryPayload::Blank }).collect()
    }

    /// Opens the log after `covered` and returns the indexes that it holds.
    async fn held(log: &Path, covered: LogId) -> Vec<u64> {
        let mut store = LogStore::open(log, Some(&covered), Arc::new(|_| true), Arc::new(|_| {})).unwrap();
        let held = store.try_get_log_entries(..).await.unwrap();
        store.close();
        held.iter().map(|entry| entry.log_id.index).collect()
    }

    #[tokio::test]
    async fn a_log_that_holds_the_end_of_the_snapshot_stays() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let mut store = LogStore::open_alone(&log).unwrap();
        store.blocking_append(entries(1, 0..10)).await.unwrap();
        store.purge(log_id(1, 3)).await.unwrap();
        store.close();
        for covered in [9, 5, 4, 3, 2] {
            assert_eq!(held(&log, log_id(1, covered)).await, [4, 5, 6, 7, 8, 9], "covered {covered}");
        }
    }

    #[tokio::test]
    async fn a_short_or_conflicting_log_is_reset_to_the_snapshot() {
        for covered in [log_id(3, 20), log_id(3, 10), log_id(3, 7), log_id(1, 7)] {
            let dir = tempfile::tempdir().unwrap();
            let log = dir.path().join("log");
            let mut store = LogStore::open_alone(&log).unwrap();
            // Unreplicated entries of term 2. The snapshot's last entry has a different term.
            store.blocking_append(entries(2, 0..10)).await.unwrap();
            store.close();
            assert!(held(&log, covered).await.is_empty(), "{covered}");
            assert!(held(&log, covered).await.is_empty(), "{covered}, again");

            let mut store = LogStore::open_alone(&log).unwrap();
            assert_eq!(store.get_log_state().await.unwrap().last_log_id, Some(covered));
            let next = covered.index + 1;
            store.blocking_append(entries(4, next..next + 2)).await.unwrap();
            store.close();
            assert_eq!(held(&log, covered).await, [next, next + 1]);
        }
    }

    #[tokio::test]
    async fn a_long_log_is_purged_in_several_writes() {
        let _tiny = rookery_thresholds::select_on_this_thread(true);
        let last = crate::storage::log_store::raft_storage::PURGE_WRITE_ENTRIES_MAX.get() + 10;
        for (purged, left) in [(last - 1, vec![last]), (3 * last, vec![])] {
            let dir = tempfile::tempdir().unwrap();
            let log = dir.path().join("log");
            let mut store = LogStore::open_alone(&log).unwrap();
            store.blocking_append(entries(1, 0..last + 1)).await.unwrap();
            store.purge(log_id(1, purged)).await.unwrap();
            assert_eq!(store.purged(), Some(log_id(1, purged)));
            store.close();
            assert_eq!(held(&log, log_id(1, purged)).await, left);
        }
    }

    #[tokio::test]
    async fn only_entries_covered_by_a_snapshot_are_purged() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let covers = Arc::new(|index| index <= 5);
        let mut store = LogStore::open(&log, None, covers, Arc::new(|_| {})).unwrap();
        store.blocking_append(entries(1, 0..10)).await.unwrap();
        let error = store.purge(log_id(1, 6)).await.unwrap_err();
        assert!(error.to_string().contains("no snapshot on disk reaches it"), "{error}");
        assert_eq!(store.try_get_log_entries(..).await.unwrap().len(), 10);
        store.purge(log_id(1, 5)).await.unwrap();
        let read = store.limited_get_log_entries(4, 8).await.unwrap();
        assert!(read.is_empty(), "never with a hole at the beginning: {read:?}");
        assert_eq!(store.limited_get_log_entries(6, 8).await.unwrap().len(), 2);
        store.close();
        let error = LogStore::open_alone(&log).err();
        assert!(error.is_none(), "{:?}", error.map(|error: ClusterStartError| error.to_string()));
    }
}
