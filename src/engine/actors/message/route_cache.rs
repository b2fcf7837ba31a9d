//! A cache of routes that is bounded in bytes. Each shard has one, and so has each link from another node.
//!
//! A route lists all subscribers of its topic, and many topics are used only once. So a full cache drops the routes
//! that were not requested again, but remembers their hashes. A topic that returns then counts as *repeated*, and
//! repeated routes have a larger limit of their own. That keeps a large broadcast cached among any other traffic.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, Hash, Hasher, RandomState};
use std::sync::{Arc, Weak};

use rookery_thresholds::Threshold;

use crate::actors::space::Space;
use crate::domain::memory::MemoryUse;

/// The number of routes and remembered hashes in one cache.
const TOPICS_MAX: Threshold = Threshold::new(16_384, 4);
/// The limit of a node's routes that were used once.
const NEW_BYTES_MAX: Threshold = Threshold::new(32 << 20, 2048);
/// The limit of a node's repeated routes.
const REPEATED_BYTES_MAX: Threshold = Threshold::new(1 << 30, 8192);
/// Each of the two limits is at most this fraction of the node's memory.
const MEMORY_FRACTION: u64 = 16;
/// Replaces [`MEMORY_FRACTION`] while memory is low.
const LOW_MEMORY_FRACTION: u64 = 256;
/// How often outdated routes are dropped.
const SWEEP_INTERVAL_S: u64 = 10;

/// The limits of one cache. The newest route is kept regardless of its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RouteLimits {
    new_bytes_max: usize,
    repeated_bytes_max: usize,
}

impl RouteLimits {
    /// An equal part of the node's limits for each of its caches.
    pub fn new(memory: MemoryUse, caches: usize) -> Self {
        let fraction = if memory.is_low() { LOW_MEMORY_FRACTION } else { MEMORY_FRACTION };
        let room = usize::try_from(memory.limit_bytes / fraction).unwrap_or(usize::MAX);
        let part = |bytes_max: Threshold| bytes_max.get().min(room) / caches;
        Self { new_bytes_max: part(NEW_BYTES_MAX), repeated_bytes_max: part(REPEATED_BYTES_MAX) }
    }
}

/// What a cache must know about a route.
pub trait Cacheable {
    /// An estimate of the memory that the route holds.
    fn bytes(&self) -> usize;
    /// Whether the route is still valid. `space` must be the route's own.
    fn is_valid_in(&self, space: &Space) -> bool;
}

/// The hash of a publisher and a topic. Different topics can have the same key, so a lookup checks what it finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RouteKey(u64);

/// Uses a [`RouteKey`] as its own hash: hashing costs as much as finding a subscriber.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = u64::from_ne_bytes(bytes.try_into().expect("a key is one u64"));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

struct Entry<R> {
    route: R,
    space: Weak<Space>,
    bytes: usize,
    is_repeated: bool,
}

pub struct RouteCache<R> {
    /// `None` if the route was dropped.
    entries: HashMap<RouteKey, Option<Box<Entry<R>>>, BuildHasherDefault<KeyHasher>>,
    hasher: RandomState,
    limits: RouteLimits,
    bytes: usize,
    repeated_bytes: usize,
    swept_at_s: u64,
}

impl<R> Default for RouteCache<R> {
    /// The limits apply until the node has measured its memory.
    fn default() -> Self {
        Self::with_limit(NEW_BYTES_MAX.get() / 4)
    }
}

impl<R> RouteCache<R> {
    /// A cache whose two limits are both `bytes_max`.
    pub fn with_limit(bytes_max: usize) -> Self {
        Self {
            entries: HashMap::default(),
            hasher: RandomState::new(),
            limits: RouteLimits { new_bytes_max: bytes_max, repeated_bytes_max: bytes_max },
            bytes: 0,
            repeated_bytes: 0,
            swept_at_s: 0,
        }
    }
}

impl<R: Cacheable> RouteCache<R> {
    #[inline]
    pub fn key(&self, publisher_and_topic: impl Hash) -> RouteKey {
        RouteKey(self.hasher.hash_one(publisher_and_topic))
    }

    /// The caller must check that the route is current, and is that of its publisher and topic.
    #[inline]
    pub fn get(&mut self, key: RouteKey) -> Option<&R> {
        let entry = self.entries.get_mut(&key)?.as_mut()?;
        if !std::mem::replace(&mut entry.is_repeated, true) {
            self.repeated_bytes += entry.bytes;
        }
        Some(&entry.route)
    }

    pub fn insert(&mut self, key: RouteKey, route: R, space: &Arc<Space>) {
        let known = self.entries.remove(&key);
        let is_repeated = known.is_some();
        if let Some(outdated) = known.flatten() {
            self.bytes -= outdated.bytes;
            self.repeated_bytes -= if outdated.is_repeated { outdated.bytes } else { 0 };
        }
        if self.entries.len() >= TOPICS_MAX.get() {
            self.forget_topics();
        }
        self.enforce_limits();
        let bytes = route.bytes() + size_of::<Entry<R>>();
        self.bytes += bytes;
        self.repeated_bytes += if is_repeated { bytes } else { 0 };
        self.entries
            .insert(key, Some(Box::new(Entry { route, space: Arc::downgrade(space), bytes, is_repeated })));
    }

    /// Applies new limits, and from time to time drops the routes that are outdated.
    pub fn maintain(&mut self, limits: RouteLimits, uptime_s: u64) {
        if std::mem::replace(&mut self.limits, limits) != limits {
            self.enforce_limits();
        }
        if uptime_s >= self.swept_at_s + SWEEP_INTERVAL_S {
            self.swept_at_s = uptime_s;
            self.drop_routes(|it| it.space.upgrade().is_none_or(|space| !it.route.is_valid_in(&space)));
        }
    }

    /// An estimate of the memory that the routes hold.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn enforce_limits(&mut self) {
        if self.bytes - self.repeated_bytes > self.limits.new_bytes_max {
            self.drop_routes(|it| !it.is_repeated);
        }
        if self.repeated_bytes > self.limits.repeated_bytes_max {
            self.drop_routes(|it| it.is_repeated);
        }
    }

    /// Empties at least half of the table. Repeated routes stay if that leaves enough room.
    #[cold]
    fn forget_topics(&mut self) {
        let repeated = self.entries.drain().filter(|(_, it)| it.as_ref().is_some_and(|it| it.is_repeated));
        let repeated: Vec<_> = repeated.collect();
        if repeated.len() <= TOPICS_MAX.get() / 2 {
            self.entries.extend(repeated);
        } else {
            self.repeated_bytes = 0;
        }
        self.bytes = self.repeated_bytes;
    }

    #[cold]
    fn drop_routes(&mut self, is_dropped: impl Fn(&Entry<R>) -> bool) {
        for dropped in self.entries.values_mut().filter_map(|entry| entry.take_if(|it| is_dropped(it))) {
            self.bytes -= dropped.bytes;
            self.repeated_bytes -= if dropped.is_repeated { dropped.bytes } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::address::own_node::OwnNode;
    use crate::actors::space::SpaceEpochs;
    use crate::domain::sleeping_fleet;

    const MIB: usize = 1 << 20;

    impl Cacheable for (usize, SpaceEpochs) {
        fn bytes(&self) -> usize {
            self.0
        }

        fn is_valid_in(&self, space: &Space) -> bool {
            self.1 == space.epochs()
        }
    }

    struct Fixture {
        cache: RouteCache<(usize, SpaceEpochs)>,
        space: Arc<Space>,
    }

    /// The limits of a node with 2 GiB and one cache.
    fn limits(used_percent: u64) -> RouteLimits {
        RouteLimits::new(MemoryUse { used_bytes: (2 << 30) / 100 * used_percent, limit_bytes: 2 << 30 }, 1)
    }

    impl Fixture {
        fn new() -> Self {
            let mut cache = RouteCache::default();
            cache.maintain(limits(10), 0);
            Self {
                cache,
                space: Arc::new(Space::new(
                    sleeping_fleet::space(),
                    OwnNode::default(),
                    Arc::default(),
                    Arc::default(),
                )),
            }
        }

        /// Returns whether the route had to be computed.
        fn misses(&mut self, topic: usize, bytes: usize) -> bool {
            let key = self.cache.key(topic);
            let is_miss = self.cache.get(key).is_none();
            if is_miss {
                self.cache.insert(key, (bytes, self.space.epochs()), &self.space);
            }
            is_miss
        }
    }

    /// The cache held 16,384 routes, whatever their size.
    #[test]
    fn job_numbers_in_topics_stay_within_the_limits() {
        for (messages_per_job, bytes_max) in [(1, 33 * MIB), (2, 129 * MIB)] {
            let mut fixture = Fixture::new();
            for message in 0..40_000 {
                fixture.misses(message / messages_per_job, 100_000);
                assert!(
                    fixture.cache.bytes() <= bytes_max && fixture.cache.entries.len() <= TOPICS_MAX.get()
                );
            }
        }
    }

    #[test]
    fn a_repeated_broadcast_stays_cached_among_new_topics() {
        let (mut fixture, mut misses) = (Fixture::new(), 0);
        for job in 1..40_000 {
            fixture.misses(job, 100_000);
            misses += usize::from(job % 1000 == 0 && fixture.misses(0, 50 * MIB));
        }
        assert_eq!(misses, 2);
    }

    #[test]
    fn recurring_topics_may_exceed_the_limit_of_new_routes() {
        let mut fixture = Fixture::new();
        let misses = [(); 3].map(|()| (0..1000).filter(|topic| fixture.misses(*topic, 100_000)).count());
        assert_eq!((misses[0], misses[2]), (1000, 0));
    }

    #[test]
    fn an_idle_cache_drops_routes_when_they_are_outdated_or_memory_is_low() {
        let mut fixture = Fixture::new();
        assert!(fixture.misses(0, 20 * MIB) && !fixture.misses(0, 20 * MIB));
        fixture.cache.maintain(limits(74), 100);
        assert!(fixture.cache.bytes() > 20 * MIB);
        fixture.cache.maintain(limits(76), 100);
        assert_eq!(fixture.cache.bytes(), 0);

        fixture.misses(1, 1000);
        fixture.space.names_changed();
        fixture.cache.maintain(limits(76), 200);
        assert_eq!(fixture.cache.bytes(), 0);
    }
}
