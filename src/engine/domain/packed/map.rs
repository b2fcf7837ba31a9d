//! A [`PageTree`] with typed keys and values.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use super::fields::Pack;
use super::keys::PackKey;
use super::page::PackedRow;
use super::tree::{LEAF_BYTES_MAX, PageTree};

/// Enough for most keys and values, so that packing them allocates once.
const BUFFER_BYTES: usize = 96;

/// A sorted map whose reads return copies.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PackedMap<K, V> {
    tree: PageTree,
    types: PhantomData<(K, V)>,
}

impl<K, V> Default for PackedMap<K, V> {
    fn default() -> Self {
        Self { tree: PageTree::default(), types: PhantomData }
    }
}

impl<K: PackKey, V: Pack> PackedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.tree.len()
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.tree.get(&key_bytes(key)).is_some()
    }

    pub(crate) fn get(&self, key: &K) -> Option<V> {
        self.tree.get(&key_bytes(key)).map(|mut value| V::unpack(&mut value))
    }

    /// Adds an entry or replaces its value. Returns whether the key is new.
    pub(crate) fn insert(&mut self, key: &K, value: &V) -> bool {
        let mut bytes = key_bytes(key);
        let key_length = bytes.len();
        value.pack(&mut bytes);
        self.tree.insert(&bytes[..key_length], &bytes[key_length..])
    }

    /// Inserts entries whose keys ascend strictly. An empty map writes each page only once.
    pub(crate) fn extend_sorted(&mut self, entries: impl IntoIterator<Item = (K, V)>) {
        let mut entries = entries.into_iter().peekable();
        if self.len() > 0 {
            return entries.for_each(|(key, value)| _ = self.insert(&key, &value));
        }
        while entries.peek().is_some() {
            let (mut bytes, mut places) = (Vec::new(), Vec::new());
            while bytes.len() < LEAF_BYTES_MAX.get() / 2
                && let Some((key, value)) = entries.next()
            {
                let start = bytes.len();
                key.pack_key(&mut bytes);
                let middle = bytes.len();
                value.pack(&mut bytes);
                places.push((start..middle, middle..bytes.len()));
            }
            let rows = places.into_iter().map(|(key, value)| PackedRow::new(&bytes[key], &bytes[value]));
            self.tree.append(&Vec::from_iter(rows));
        }
    }

    /// Returns whether the key was present.
    pub(crate) fn remove(&mut self, key: &K) -> bool {
        self.tree.remove(&key_bytes(key))
    }

    /// The entries in a range of keys, in order.
    pub(crate) fn range<R: RangeBounds<K>>(
        &self,
        keys: R,
    ) -> impl Iterator<Item = (K, V)> + use<'_, K, V, R> {
        let start = keys.start_bound().map(key_bytes);
        let mut buffer = Vec::new();
        self.tree.rows_from(start.as_ref().map(Vec::as_slice)).map_while(move |mut row| {
            row.copy_key_to(&mut buffer);
            let key = K::unpack_key(&mut &buffer[..]);
            (Bound::Unbounded, keys.end_bound()).contains(&key).then(|| (key, V::unpack(&mut row.value)))
        })
    }
}

impl<K: PackKey + fmt::Debug, V: Pack + fmt::Debug> fmt::Debug for PackedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.range(..)).finish()
    }
}

fn key_bytes(key: &impl PackKey) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(BUFFER_BYTES);
    key.pack_key(&mut bytes);
    bytes
}
