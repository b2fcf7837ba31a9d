//! Caches verified passwords, so that a reconnecting fleet does not cost one slow hash per device.
//!
//! An entry is a truncated HMAC-SHA-256 of the username, stored hash and password, under a random per-process key. A
//! changed or deleted password no longer matches any entry, so entries need no expiry. Wrong passwords are not cached.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use aws_lc_rs::hmac;
use parking_lot::Mutex;

/// Maximum number of entries that one eviction examines while it holds the lock.
const EVICTION_STEPS_MAX: usize = 32;

/// Bounds of the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheSettings {
    /// The cache holds one entry per identity, plus this many for second and replaced passwords. Default 100,000. At
    /// the limit, an entry that was not used recently is evicted (the clock algorithm).
    pub spare_entries: usize,
}

impl Default for CacheSettings {
    fn default() -> Self {
        Self { spare_entries: 100_000 }
    }
}

type Tag = [u8; 16];

/// The verified credentials of this process.
pub struct VerifiedCache {
    settings: CacheSettings,
    key: hmac::Key,
    identities: AtomicUsize,
    entries: Mutex<CacheEntries>,
}

#[derive(Default)]
struct CacheEntries {
    /// Whether each entry was used since the clock hand last passed it. A hash table would stall all connection threads
    /// whenever it grows.
    used: BTreeMap<Tag, bool>,
    /// Where the next eviction starts.
    hand: Tag,
}

impl VerifiedCache {
    /// An empty cache with a fresh key.
    pub fn new(settings: CacheSettings) -> Self {
        let mut secret = zeroize::Zeroizing::new([0; 32]);
        rand::Rng::fill_bytes(&mut rand::rng(), secret.as_mut());
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_ref());
        Self { settings, key, identities: AtomicUsize::new(0), entries: Mutex::default() }
    }

    /// Sizes the cache for this many registries, devices and brokers.
    pub fn set_identities(&self, identities: usize) {
        self.identities.store(identities, Ordering::Relaxed);
    }

    /// Whether this password was verified against this stored hash for this username. Takes about a microsecond. The
    /// lookup uses a keyed digest, so its timing reveals nothing about the password.
    pub fn contains(&self, login: &str, stored: &str, password: &[u8]) -> bool {
        let tag = self.tag(login, stored, password);
        let mut entries = self.entries.lock();
        let Some(used) = entries.used.get_mut(&tag) else {
            return false;
        };
        *used = true;
        true
    }

    /// Remembers a successful verification.
    pub fn insert(&self, login: &str, stored: &str, password: &[u8]) {
        let entries_max = self.identities.load(Ordering::Relaxed) + self.settings.spare_entries;
        let tag = self.tag(login, stored, password);
        let mut entries = self.entries.lock();
        if entries.used.contains_key(&tag) {
            return;
        }
        // Up to two evictions, so that the cache shrinks gradually after devices were deleted.
        for _ in 0..2 {
            if entries.used.len() >= entries_max {
                entries.evict_one();
            }
        }
        entries.used.insert(tag, false);
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.lock().used.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn tag(&self, login: &str, stored: &str, password: &[u8]) -> Tag {
        let mut context = hmac::Context::with_key(&self.key);
        // Lengths first: no two triples may give the same bytes.
        context.update(&(login.len() as u64).to_be_bytes());
        context.update(&(stored.len() as u64).to_be_bytes());
        context.update(login.as_bytes());
        context.update(stored.as_bytes());
        context.update(password);
        *context.sign().as_ref().first_chunk().expect("SHA-256 has 32 bytes")
    }
}

impl CacheEntries {
    /// Evicts the first unused entry after the hand, or the last entry examined. Clears the flags of those it passes.
    fn evict_one(&mut self) {
        for _ in 0..EVICTION_STEPS_MAX {
            let after = (std::ops::Bound::Excluded(self.hand), std::ops::Bound::Unbounded);
            let next = self.used.range(after).next().or_else(|| self.used.first_key_value());
            let Some((&tag, &was_used)) = next else { return };
            self.hand = tag;
            if !was_used {
                break;
            }
            self.used.insert(tag, false);
        }
        self.used.remove(&self.hand);
    }
}

impl std::fmt::Debug for VerifiedCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VerifiedCache").field("entries", &self.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(spare_entries: usize) -> VerifiedCache {
        VerifiedCache::new(CacheSettings { spare_entries })
    }

    #[test]
    fn only_the_exact_triple_is_remembered() {
        let cache = cache(10);
        cache.insert("are1", "$hash", b"secret");
        assert!(cache.contains("are1", "$hash", b"secret"));
        assert!(!cache.contains("are2", "$hash", b"secret"));
        assert!(!cache.contains("are1", "$hash2", b"secret"), "a changed password is another entry");
        assert!(!cache.contains("are1", "$hash", b"Secret"));
        assert!(!cache.contains("are1$", "hash", b"secret"), "the fields cannot run together");
    }

    #[test]
    fn the_cache_grows_and_shrinks_with_the_fleet() {
        // The size was fixed, so in a larger fleet each device was evicted before it connected again.
        let cache = cache(2);
        cache.set_identities(100);
        let devices: Vec<String> = (0..100).map(|number| format!("meter-{number}")).collect();
        for device in &devices {
            cache.insert(device, "$", b"1");
        }
        assert!(devices.iter().all(|device| cache.contains(device, "$", b"1")));
        cache.set_identities(3);
        for device in &devices {
            cache.insert(device, "$", b"2");
        }
        assert_eq!(cache.len(), 5);
    }

    #[test]
    fn at_the_limit_an_unused_entry_goes_first() {
        let cache = cache(2);
        cache.insert("a", "$", b"1");
        cache.insert("b", "$", b"1");
        assert!(cache.contains("a", "$", b"1"));
        cache.insert("c", "$", b"1");
        assert_eq!(cache.len(), 2);
        assert!(cache.contains("a", "$", b"1") && cache.contains("c", "$", b"1"));
        assert!(!cache.contains("b", "$", b"1"));
    }
}
