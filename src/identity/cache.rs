//! A bounded cache, for the responses of authentication services and for unknown key IDs.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// Keys are digests, so that they have a fixed size and reveal no password.
pub(crate) type CacheDigest = [u8; 32];

/// Entries expire a fixed time after they were added. A full cache evicts its oldest entry.
pub(crate) struct ExpiringCache<T> {
    lifetime: Duration,
    entries_max: usize,
    entries: HashMap<CacheDigest, T>,
    /// Measures the part of a value whose size varies.
    bytes_of: fn(&T) -> usize,
    bytes: usize,
    bytes_max: usize,
    /// Every key of `entries` with its expiry, oldest first.
    order: VecDeque<(CacheDigest, Instant)>,
}

impl<T: Clone> ExpiringCache<T> {
    pub fn new(lifetime: Duration, entries_max: usize) -> Self {
        Self {
            lifetime,
            entries_max,
            entries: HashMap::new(),
            order: VecDeque::new(),
            bytes_of: |_| 0,
            bytes: 0,
            bytes_max: 0,
        }
    }

    /// Also limits the sum of `bytes_of` over all values.
    pub fn with_bytes_max(self, bytes_max: usize, bytes_of: fn(&T) -> usize) -> Self {
        Self { bytes_of, bytes_max, ..self }
    }

    pub fn get(&mut self, digest: &CacheDigest, now: Instant) -> Option<T> {
        self.evict(now);
        self.entries.get(digest).cloned()
    }

    /// Leaves an existing entry unchanged.
    pub fn insert(&mut self, digest: CacheDigest, value: T, now: Instant) {
        if let Entry::Vacant(entry) = self.entries.entry(digest) {
            self.bytes += (self.bytes_of)(&value);
            entry.insert(value);
            self.order.push_back((digest, now + self.lifetime));
        }
        self.evict(now);
    }

    pub fn evict(&mut self, now: Instant) {
        while let Some((digest, expires_at)) = self.order.front()
            && (*expires_at <= now || self.order.len() > self.entries_max || self.bytes > self.bytes_max)
        {
            self.bytes -= self.entries.remove(digest).as_ref().map_or(0, self.bytes_of);
            self.order.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn use_does_not_extend_an_entry_and_the_oldest_is_evicted() {
        let start = Instant::now();
        let at = |seconds: u8| start + Duration::from_secs(seconds.into());
        let mut cache = ExpiringCache::new(Duration::from_secs(10), 2);
        (0..3).for_each(|number| cache.insert([number; 32], number, at(number)));
        assert_eq!([0, 1, 2].map(|number| cache.get(&[number; 32], at(9))), [None, Some(1), Some(2)]);
        assert_eq!([1, 2].map(|number| cache.get(&[number; 32], at(11))), [None, Some(2)]);
    }

    #[test]
    fn large_values_evict_the_oldest_entries() {
        let now = Instant::now();
        let mut cache =
            ExpiringCache::new(Duration::from_secs(10), 100).with_bytes_max(10, |it: &u8| usize::from(*it));
        [4, 5, 3, 2].into_iter().for_each(|size| cache.insert([size; 32], size, now));
        assert_eq!([4, 5, 3, 2].map(|size| cache.get(&[size; 32], now).is_some()), [false, true, true, true]);
    }
}
