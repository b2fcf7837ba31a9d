//! The deleted devices and credentials whose operations have left the history. A fleet file may list them for years.

use imbl::{OrdMap, OrdSet};

use super::removal_index::RemovalKey;
use crate::domain::id::FolderId;
use crate::domain::timestamp::Timestamp;

/// Maximum number of tombstones in one folder, which take about 80 MB. The folder's oldest makes room for a new one, so
/// no folder can displace those of another.
const TOMBSTONES_PER_FOLDER_MAX: usize = 1_000_000;

#[derive(Debug, Clone, Default)]
pub(in crate::domain::catalog) struct TombstoneTable {
    /// No entry is empty.
    by_folder: OrdMap<FolderId, FolderTombstones>,
    /// The tombstones that made room since this node loaded the catalog. Not part of the replicated state.
    pub(super) dropped: u64,
}

impl PartialEq for TombstoneTable {
    fn eq(&self, other: &Self) -> bool {
        self.by_folder == other.by_folder
    }
}

impl Eq for TombstoneTable {}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct FolderTombstones {
    by_key: OrdMap<RemovalKey, Timestamp>,
    /// Derived from `by_key`.
    by_time: OrdSet<(Timestamp, RemovalKey)>,
}

impl TombstoneTable {
    pub(super) fn has_any_in(&self, folder: &FolderId) -> bool {
        self.by_folder.contains_key(folder)
    }

    /// When the item with this key was deleted.
    pub(super) fn get(&self, folder: &FolderId, key: &RemovalKey) -> Option<Timestamp> {
        self.by_folder.get(folder)?.by_key.get(key).copied()
    }

    pub(in crate::domain::catalog) fn len(&self) -> usize {
        self.by_folder.values().map(|it| it.by_key.len()).sum()
    }

    pub(in crate::domain::catalog) fn iter(
        &self,
    ) -> impl Iterator<Item = (&FolderId, RemovalKey, Timestamp)> {
        self.by_folder
            .iter()
            .flat_map(|(folder, it)| it.by_key.iter().map(move |(key, at)| (folder, *key, *at)))
    }

    pub(in crate::domain::catalog) fn insert(&mut self, folder: &FolderId, key: RemovalKey, at: Timestamp) {
        let known = self.by_folder.entry(folder.clone()).or_default();
        self.dropped += u64::from(known.insert(key, at, TOMBSTONES_PER_FOLDER_MAX));
    }

    /// Removes a tombstone, unless it is newer than `at`.
    pub(super) fn remove_up_to(&mut self, folder: &FolderId, key: RemovalKey, at: Timestamp) {
        let Some(deleted_at) = self.get(folder, &key).filter(|it| *it <= at) else { return };
        let known = self.by_folder.entry(folder.clone()).or_default();
        known.by_key.remove(&key);
        known.by_time.remove(&(deleted_at, key));
        if known.by_key.is_empty() {
            self.by_folder.remove(folder);
        }
    }
}

impl FolderTombstones {
    /// Returns whether the oldest tombstone was dropped.
    fn insert(&mut self, key: RemovalKey, at: Timestamp, count_max: usize) -> bool {
        let earlier = self.by_key.get(&key).copied();
        if earlier >= Some(at) {
            return false;
        }
        if let Some(earlier) = earlier {
            self.by_time.remove(&(earlier, key));
        }
        self.by_key.insert(key, at);
        self.by_time.insert((at, key));
        let is_full = self.by_key.len() > count_max;
        if is_full && let Some((_, oldest)) = self.by_time.remove_min() {
            self.by_key.remove(&oldest);
        }
        is_full
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_folder_drops_the_oldest_deletion() {
        let mut folder = FolderTombstones::default();
        let drops = [(1, 1), (2, 2), (1, 3), (1, 0), (3, 4)]
            .map(|(key, at)| folder.insert([key; 16], Timestamp::from_nanoseconds(at), 2));
        assert_eq!(drops, [false, false, false, false, true]);
        let kept: Vec<_> = folder.by_key.iter().map(|(key, at)| (key[0], at.nanoseconds)).collect();
        assert_eq!((kept, folder.by_time.len()), (vec![(1, 3), (3, 4)], 2));
    }
}
