//! What the tables of connections and of persistent sessions have in common: their counts, and lookups by owner.
//!
//! Every node holds the sessions of all nodes, so memory use matters. The index by owner stores hashes instead of
//! strings, and each lookup verifies its matches against the session. The hash may differ between releases, so no
//! observable behaviour may depend on the hash order.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdMap;

use super::packed_session::PackedSession;
use crate::domain::address::LIFECYCLE;
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::packed::pack_key_fields;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::{Session, SessionId};
use crate::domain::subscription::Subscriptions;

/// How many sessions [`deduplicated`] compares.
const COMPARED_SESSIONS: usize = 8;

pub(in crate::domain::catalog) const FIRST_ID: SessionId = SessionId::first_of(0);
pub(in crate::domain::catalog) const LAST_ID: SessionId = SessionId::last_of(u32::MAX);

/// A session in its table. Only [`Self::session`] unpacks all of an offline session.
#[derive(Clone, Copy)]
pub enum SessionRow<'a> {
    Whole(&'a Arc<Session>),
    Packed(PackedSession<'a>),
}

impl<'a> SessionRow<'a> {
    pub fn id(self) -> SessionId {
        match self {
            Self::Whole(session) => session.id,
            Self::Packed(packed) => packed.id,
        }
    }

    /// The ID of the principal.
    pub fn username(self) -> &'a str {
        match self {
            Self::Whole(session) => session.principal.id(),
            Self::Packed(packed) => packed.username(),
        }
    }

    pub fn client_id(self) -> &'a str {
        match self {
            Self::Whole(session) => &session.client_id,
            Self::Packed(packed) => packed.client_id(),
        }
    }

    pub fn principal(self) -> Cow<'a, Principal> {
        self.owner().0
    }

    /// The principal, and the type of its device.
    pub fn owner(self) -> (Cow<'a, Principal>, DeviceType) {
        match self {
            Self::Whole(session) => (Cow::Borrowed(&session.principal), session.device_type),
            Self::Packed(packed) => {
                let (principal, device_type) = packed.owner();
                (Cow::Owned(principal), device_type)
            }
        }
    }

    pub fn has_subscriptions(self) -> bool {
        match self {
            Self::Whole(session) => !session.subscriptions.is_empty(),
            Self::Packed(packed) => packed.has_subscriptions(),
        }
    }

    #[inline]
    pub fn session(self) -> Cow<'a, Arc<Session>> {
        match self {
            Self::Whole(session) => Cow::Borrowed(session),
            Self::Packed(packed) => Cow::Owned(Arc::new(packed.session())),
        }
    }
}

/// An entry of the index by owner. All fields except the session's ID are hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::domain::catalog) struct OwnerKey {
    space: u32,
    entity: u32,
    client: u32,
    pub(in crate::domain::catalog) id: SessionId,
}

pack_key_fields!(OwnerKey { space, entity, client, id });

impl OwnerKey {
    const FIRST: Self = Self { space: 0, entity: 0, client: 0, id: FIRST_ID };
    const LAST: Self = Self { space: u32::MAX, entity: u32::MAX, client: u32::MAX, id: LAST_ID };

    pub(in crate::domain::catalog) fn of(session: &Session) -> Self {
        Self { id: session.id, ..*Self::of_client(&session.principal, &session.client_id).start() }
    }

    /// Whether two sessions can have the same identity and client ID.
    pub(in crate::domain::catalog) fn has_same_hashes(&self, other: &Self) -> bool {
        Self { id: other.id, ..*self } == *other
    }

    fn of_client(principal: &Principal, client_id: &str) -> RangeInclusive<Self> {
        let first = Self { client: hash(client_id), ..*Self::of_entity(principal).start() };
        first..=Self { id: LAST_ID, ..first }
    }

    pub(super) fn of_entity(principal: &Principal) -> RangeInclusive<Self> {
        let (space, entity) = (hash(&principal.space()), hash(principal.id()));
        Self { space, entity, ..Self::FIRST }..=Self { space, entity, ..Self::LAST }
    }

    fn of_space(space: &SpaceId) -> RangeInclusive<Self> {
        let space = hash(space);
        Self { space, ..Self::FIRST }..=Self { space, ..Self::LAST }
    }
}

/// The counters of one table of sessions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct SessionCounts {
    total: usize,
    pub(super) by_space: OrdMap<SpaceId, u64>,
    /// The number of sessions that subscribe to lifecycle events.
    lifecycle_readers: OrdMap<SpaceId, u64>,
    topic_list_bytes: u64,
}

impl SessionCounts {
    pub(in crate::domain::catalog) fn add(&mut self, session: &Session) {
        self.total += 1;
        *self.by_space.entry(session.principal.space()).or_insert(0) += 1;
        self.change(None, Some(session));
    }

    pub(in crate::domain::catalog) fn remove(&mut self, session: &Session) {
        self.total -= 1;
        count_down(&mut self.by_space, session.principal.space());
        self.change(Some(session), None);
    }

    /// Updates the counts that can change during a session.
    pub(in crate::domain::catalog) fn change(&mut self, before: Option<&Session>, after: Option<&Session>) {
        let list_bytes = |session: &Session| session.credential.labels().topics().bytes() as u64;
        self.topic_list_bytes += after.map_or(0, list_bytes);
        self.topic_list_bytes -= before.map_or(0, list_bytes);
        let reads = |session: &&Session| {
            (matches!(session.principal, Principal::Registry(_)) || session.device_type.is_application())
                && session.subscriptions.has_prefix(LIFECYCLE)
        };
        if let Some(before) = before.filter(reads) {
            count_down(&mut self.lifecycle_readers, before.principal.space());
        }
        if let Some(after) = after.filter(reads) {
            *self.lifecycle_readers.entry(after.principal.space()).or_insert(0) += 1;
        }
    }
}

/// The queries that every table of sessions answers.
pub(in crate::domain::catalog) trait SessionLookup {
    fn row(&self, id: SessionId) -> Option<SessionRow<'_>>;

    /// The sessions from `first` to `last` in order.
    fn rows(&self, first: SessionId, last: SessionId) -> impl Iterator<Item = SessionRow<'_>>;

    /// The sessions in a range of the index by owner, which can include other owners with the same hashes.
    fn by_owner(&self, keys: RangeInclusive<OwnerKey>) -> impl Iterator<Item = SessionId>;

    fn counts(&self) -> &SessionCounts;

    fn count(&self) -> usize {
        self.counts().total
    }

    fn count_of_space(&self, space: &SpaceId) -> u64 {
        self.counts().by_space.get(space).copied().unwrap_or_default()
    }

    /// Whether a session of the space subscribes to lifecycle events.
    fn reads_lifecycle(&self, space: &SpaceId) -> bool {
        self.counts().lifecycle_readers.contains_key(space)
    }

    /// The memory of the topic lists of all sessions.
    fn topic_list_bytes(&self) -> u64 {
        self.counts().topic_list_bytes
    }

    /// The sessions of an entity with this client ID, in no particular order.
    fn with_client_id(&self, principal: &Principal, client_id: &str) -> impl Iterator<Item = SessionId> {
        let rows = self.by_owner(OwnerKey::of_client(principal, client_id)).filter_map(|id| self.row(id));
        rows.filter(move |it| it.client_id() == client_id && *it.principal() == *principal)
            .map(SessionRow::id)
    }

    /// The sessions of one registry, device or broker itself, in an order that may differ between nodes.
    fn rows_of_entity<'a>(&'a self, principal: &Principal) -> impl Iterator<Item = SessionRow<'a>> {
        let rows = self.by_owner(OwnerKey::of_entity(principal)).filter_map(|id| self.row(id));
        rows.filter(move |it| *it.principal() == *principal)
    }

    /// The sessions of one registry, device or broker itself, in order.
    fn of_entity(&self, principal: &Principal) -> Vec<SessionId> {
        let mut found: Vec<_> = self.rows_of_entity(principal).map(SessionRow::id).collect();
        found.sort_unstable();
        found
    }

    /// The sessions in a space, sorted by ID. The cost grows with their number.
    fn of_space(&self, space: &SpaceId) -> Vec<SessionId> {
        let mut found: Vec<_> = self.by_owner(OwnerKey::of_space(space)).collect();
        found.sort_unstable();
        found.retain(|id| self.row(*id).is_some_and(|it| it.principal().space() == *space));
        found
    }

    /// The sessions of one device, or else of the registry and all its devices, sorted by ID.
    fn of_registry(&self, registry: &RegistryId, device: Option<&DeviceId>) -> Vec<SessionId> {
        let registry = registry.clone();
        match device {
            Some(device) => self.of_entity(&Principal::Device { device: device.clone(), registry }),
            None => self.of_space(&SpaceId::Registry(registry)),
        }
    }
}

/// An equal list of one of the `nearest` sessions, or else `list` itself. Devices with the same firmware often have the
/// same filters, so this saves most copies without a table of all lists.
pub(in crate::domain::catalog) fn deduplicated<'a>(
    list: Subscriptions,
    nearest: impl Iterator<Item = &'a Arc<Session>>,
) -> Subscriptions {
    if !list.is_worth_sharing() {
        return list;
    }
    let mut known = nearest.take(COMPARED_SESSIONS).map(|session| &session.subscriptions);
    known.find(|known| **known == list).cloned().unwrap_or(list)
}

pub(in crate::domain::catalog) fn count_down<Key: Ord + Clone>(counts: &mut OrdMap<Key, u64>, key: Key) {
    match counts.get(&key).copied() {
        Some(count) if count > 1 => counts.insert(key, count - 1),
        _ => counts.remove(&key),
    };
}

fn hash(value: &(impl Hash + ?Sized)) -> u32 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    (hasher.finish() >> 32) as u32
}
