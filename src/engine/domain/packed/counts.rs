//! A [`PackedMap`] that counts how often each key was added.

use std::fmt;
use std::ops::RangeBounds;

use super::keys::PackKey;
use super::map::PackedMap;

/// Holds no count of zero.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PackedCounts<K>(PackedMap<K, u64>);

impl<K> Default for PackedCounts<K> {
    fn default() -> Self {
        Self(PackedMap::default())
    }
}

impl<K: PackKey + Copy> PackedCounts<K> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    pub(crate) fn add(&mut self, key: K) {
        self.0.insert(&key, &(self.0.get(&key).unwrap_or(0) + 1));
    }

    /// Like [`Self::add`], for many keys in any order.
    pub(crate) fn add_all(&mut self, keys: impl Iterator<Item = K>) {
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable();
        if !self.is_empty() {
            return keys.into_iter().for_each(|key| self.add(key));
        }
        self.0.extend_sorted(keys.chunk_by(K::eq).map(|same| (same[0], same.len() as u64)));
    }

    /// Lowers a count by one. Returns whether the key was present.
    pub(crate) fn remove(&mut self, key: K) -> bool {
        match self.0.get(&key) {
            Some(count @ 2..) => !self.0.insert(&key, &(count - 1)),
            _ => self.0.remove(&key),
        }
    }

    /// The keys in a range with their counts, in order.
    pub(crate) fn range<R: RangeBounds<K>>(&self, keys: R) -> impl Iterator<Item = (K, u64)> + use<'_, K, R> {
        self.0.range(keys)
    }
}

impl<K: PackKey + fmt::Debug> fmt::Debug for PackedCounts<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
