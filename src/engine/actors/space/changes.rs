//! Records which topics and sessions a change of subscribers affects, so that all other cached routes stay valid.
//!
//! A node numbers its changes. Each change writes its number into the slots of its keys, and then becomes the space's
//! [`SpaceEpochs::index`]. A key is a session, or the *prefix* of a filter: its levels before the first wildcard. A
//! filter matches only topics that begin with its prefix, so a route is valid while no prefix of its topic, and none of
//! its sessions, has a newer number. Keys that share a slot only cause needless misses.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use rookery_thresholds::Threshold;

use crate::actors::space::{Space, SpaceEpochs};
use crate::domain::address::DEVICES;
use crate::domain::index::Matches;
use crate::domain::interest::Reach;
use crate::domain::principal::SpaceId;
use crate::domain::session::SessionId;

/// The number of slots, a power of two. They take 4 MiB once all are in use.
const SLOTS: Threshold = Threshold::new(1 << 19, 64);
/// A node with less memory has an eighth of the slots.
const SMALL_NODE_BYTES: u64 = 1 << 30;
/// Slots are allocated in pages, so that a node with few clients needs little memory for them.
const PAGE_SLOTS: usize = 64;
/// Longer prefixes are cut to this many levels.
const PREFIX_LEVELS_MAX: usize = 6;
/// A route that depends on more sessions is valid only until the next change in its space.
const SESSIONS_MAX: usize = 4;

/// Something that changes the subscribers of some topics, or how they receive messages.
#[derive(Debug, Clone, Copy)]
pub enum SubscriberChange<'a> {
    /// A subscription to these topics has begun or ended, or has another grant.
    Interest(Reach<'a>),
    /// The same for a pattern that the topic rules give to a session.
    Selection(&'a str),
    /// A session's subscriptions have changed. The index does not show all their options.
    Options(SessionId),
    /// A persistent session has gained or lost its connection.
    Attachment(SessionId),
}

/// The hash of a space, and of a prefix or a session in it.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChangeKey(u64);

impl ChangeKey {
    /// The key of the empty prefix, from which all other keys of the space derive.
    pub(super) fn of_space(space: &SpaceId) -> Self {
        Self(1).with_level(space.as_str())
    }

    fn with_word(self, word: u64) -> Self {
        let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15;
        Self(product as u64 ^ (product >> 64) as u64)
    }

    fn with_level(self, level: &str) -> Self {
        let (words, rest) = level.as_bytes().as_chunks();
        let key = words.iter().fold(self, |key, word| key.with_word(u64::from_le_bytes(*word)));
        key.with_word(rest.iter().fold(u64::from(b'/'), |word, byte| word << 8 | u64::from(*byte)))
    }

    fn with_prefix<'a>(self, levels: impl Iterator<Item = &'a str>) -> Self {
        let prefix = levels.take_while(|level| !matches!(*level, "+" | "#")).take(PREFIX_LEVELS_MAX);
        prefix.fold(self, Self::with_level)
    }

    fn with_session(self, SessionId { node, shard, index, generation }: SessionId) -> Self {
        self.with_word(u64::from(node) << 32 | u64::from(index))
            .with_word(u64::from(shard) << 32 | u64::from(generation))
    }

    /// `None` if the change can affect any topic.
    fn with_change(self, change: SubscriberChange<'_>) -> Option<Self> {
        Some(match change {
            SubscriberChange::Interest(Reach::Pattern(scope, suffix)) => {
                self.with_prefix(scope.into_iter().flatten().chain(suffix.split('/')))
            }
            SubscriberChange::Interest(Reach::Device(device)) => {
                self.with_level(DEVICES).with_level(device.as_str())
            }
            SubscriberChange::Interest(Reach::Space) => return None,
            SubscriberChange::Selection(pattern) => self.with_prefix(pattern.split('/')),
            SubscriberChange::Options(id) | SubscriberChange::Attachment(id) => self.with_session(id),
        })
    }

    /// The bits that select a slot in a table of any size.
    fn slot(self) -> u32 {
        self.0 as u32
    }
}

/// The number of the latest change of each key, for all spaces of a node.
#[derive(Debug)]
pub struct ChangeTable {
    pages: Box<[OnceLock<Box<[AtomicU64; PAGE_SLOTS]>>]>,
    last_number: AtomicU64,
    /// Lets the model test show that it notices each kind of change that is left out.
    #[cfg(test)]
    ignores: OnceLock<fn(&SubscriberChange<'_>) -> bool>,
}

impl Default for ChangeTable {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl ChangeTable {
    /// The table for a node with this much memory.
    pub fn new(memory_bytes: u64) -> Self {
        let slots = if memory_bytes < SMALL_NODE_BYTES { SLOTS.get() / 8 } else { SLOTS.get() };
        Self {
            pages: (0..slots.div_ceil(PAGE_SLOTS)).map(|_| OnceLock::new()).collect(),
            last_number: AtomicU64::new(0),
            #[cfg(test)]
            ignores: OnceLock::new(),
        }
    }

    /// Records changes under a new number. Returns the number, and whether a change can affect any topic. The caller
    /// holds the catalog's write lock, and publishes the number with a release store.
    pub(super) fn record<'a>(
        &self,
        space: ChangeKey,
        changes: impl Iterator<Item = SubscriberChange<'a>>,
    ) -> (u64, bool) {
        #[cfg(test)]
        let changes = changes.filter(|change| !self.ignores.get().is_some_and(|ignores| ignores(change)));
        let (number, mut affects_all) = (self.last_number.fetch_add(1, Ordering::Relaxed) + 1, false);
        for key in changes.map(|change| space.with_change(change)) {
            let Some(key) = key else {
                affects_all = true;
                continue;
            };
            let (page, offset) = self.locate(key.slot());
            let page = page.get_or_init(|| Box::new([const { AtomicU64::new(0) }; PAGE_SLOTS]));
            page[offset].store(number, Ordering::Relaxed);
        }
        (number, affects_all)
    }

    fn latest(&self, slot: u32) -> u64 {
        let (page, offset) = self.locate(slot);
        page.get().map_or(0, |page| page[offset].load(Ordering::Relaxed))
    }

    fn locate(&self, slot: u32) -> (&OnceLock<Box<[AtomicU64; PAGE_SLOTS]>>, usize) {
        let slot = slot as usize;
        (&self.pages[(slot / PAGE_SLOTS) & (self.pages.len() - 1)], slot % PAGE_SLOTS)
    }
}

#[cfg(test)]
impl Space {
    /// Makes all spaces of the node leave out some changes.
    pub fn ignore_changes(&self, ignores: fn(&SubscriberChange<'_>) -> bool) {
        self.changes.ignores.set(ignores).unwrap();
    }
}

/// What a route was computed from, which tells whether it is still valid.
#[derive(Debug)]
pub struct RouteValidity {
    /// The newest [`SpaceEpochs::index`] at which the route is known to be valid.
    index: AtomicU64,
    names: u64,
    /// The slots of the sessions whose connection or options the route depends on.
    sessions: [u32; SESSIONS_MAX],
    /// How many of `sessions` are in use; `None` if any change invalidates the route.
    session_count: Option<u8>,
}

impl RouteValidity {
    /// For a route that any change in its space invalidates.
    #[inline]
    pub fn until_any_change(SpaceEpochs { index, names }: SpaceEpochs) -> Self {
        Self { index: AtomicU64::new(index), names, sessions: [0; SESSIONS_MAX], session_count: None }
    }

    /// Lets the route outlast the changes that cannot affect it. `found` has all subscribers of its topic, including
    /// offline ones. They must have been read under the same lock of the catalog as the epochs.
    #[inline]
    pub fn narrow_to(&mut self, space: &Space, found: &Matches<SessionId>) {
        let mut count = 0;
        for (session, granted) in found.groups.iter().flat_map(|group| &group.targets) {
            // Any change of a shared subscription advances `names`.
            if (session.node == 0 || granted.has_extra_options()) && !session.is_shared_subscription() {
                let Some(slot) = self.sessions.get_mut(usize::from(count)) else { return };
                *slot = space.key.with_session(*session).slot();
                count += 1;
            }
        }
        self.session_count = Some(count);
    }

    /// Whether the route is still valid. `space` and the canonical `topic` must be those of the route.
    #[inline]
    pub fn is_current<'a>(&self, space: &Space, topic: impl FnOnce() -> &'a str) -> bool {
        let SpaceEpochs { index, names } = space.epochs();
        self.names == names && (self.index.load(Ordering::Relaxed) == index || self.renew(space, topic()))
    }

    /// Checks the changes since the route was last found valid, so that the next message need not check them again.
    #[cold]
    #[inline(never)]
    fn renew(&self, space: &Space, topic: &str) -> bool {
        // Read the epochs before the slots, so that a concurrent change is checked the next time.
        let (SpaceEpochs { index, names }, known) = (space.epochs(), self.index.load(Ordering::Relaxed));
        let Some(count) = self.session_count.filter(|_| self.names == names) else { return false };
        let prefixes = topic.split('/').take(PREFIX_LEVELS_MAX).scan(space.key, |key, level| {
            *key = key.with_level(level);
            Some(key.slot())
        });
        let sessions = self.sessions[..usize::from(count)].iter().copied();
        let mut slots = std::iter::once(space.key.slot()).chain(prefixes).chain(sessions);
        let is_current = slots.all(|slot| space.changes.latest(slot) <= known);
        if is_current {
            self.index.store(index, Ordering::Relaxed);
        }
        is_current
    }
}
