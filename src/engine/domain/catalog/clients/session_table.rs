//! The table of sessions, with its indices and the epochs of the nodes.
//!
//! Every node holds the sessions of all nodes, so memory use matters. The indices store hashes instead of strings, and
//! each lookup verifies its matches against the session. The hash may differ between releases, so no observable
//! behaviour may depend on the hash order.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::domain::address::LIFECYCLE;
use crate::domain::catalog::queries::insertion_order::leaf_filling;
use crate::domain::credential::CredentialReference;
use crate::domain::id::{DeviceId, RegistryId, TokenId};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::{Session, SessionId};
use crate::domain::subscription::Subscriptions;
use crate::domain::visits;

/// All sessions of one kind in the cluster. Each has a `State`, which one search finds along with the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::domain::catalog) struct Sessions<State = ()> {
    /// The current epoch of each serving node. The node's sessions from other epochs are ending.
    epochs: OrdMap<u32, u64>,
    table: OrdMap<SessionId, (Arc<Session>, State)>,
    /// By hash of the space, then of the entity, then of the client ID.
    by_owner: OrdSet<(u32, u32, u32, SessionId)>,
    /// Live views, by the API token that opened them. There are only a few.
    by_token: OrdSet<(TokenId, SessionId)>,
    counts_by_space: OrdMap<SpaceId, u64>,
    counts_by_node: OrdMap<u32, u64>,
    /// The number of sessions that subscribe to lifecycle events.
    lifecycle_readers: OrdMap<SpaceId, u64>,
    /// The number of online devices, not counting applications and live views.
    online: OrdMap<RegistryId, u64>,
    applications_online: u64,
    topic_list_bytes: u64,
}

/// How many sessions [`Sessions::deduplicated`] compares.
const COMPARED_SESSIONS: usize = 8;

const FIRST: SessionId = SessionId::first_of(0);
const LAST: SessionId = SessionId::last_of(u32::MAX);

impl<State> Default for Sessions<State> {
    fn default() -> Self {
        Self {
            epochs: OrdMap::new(),
            table: OrdMap::new(),
            by_owner: OrdSet::new(),
            by_token: OrdSet::new(),
            counts_by_space: OrdMap::new(),
            counts_by_node: OrdMap::new(),
            lifecycle_readers: OrdMap::new(),
            online: OrdMap::new(),
            applications_online: 0,
            topic_list_bytes: 0,
        }
    }
}

impl Sessions {
    /// Adds a session, whose ID must be unused.
    pub(in crate::domain::catalog) fn insert(&mut self, session: Arc<Session>) {
        self.insert_entry(session, ());
    }

    pub(in crate::domain::catalog) fn remove(&mut self, id: SessionId) -> Option<Arc<Session>> {
        self.remove_entry(id).map(|(session, ())| session)
    }
}

impl<State: Clone> Sessions<State> {
    pub(in crate::domain::catalog) fn epoch(&self, node: u32) -> Option<u64> {
        self.epochs.get(&node).copied()
    }

    pub(super) fn set_epoch(&mut self, node: u32, epoch: Option<u64>) {
        match epoch {
            Some(epoch) => self.epochs.insert(node, epoch),
            None => self.epochs.remove(&node),
        };
    }

    /// The serving nodes with their epochs, sorted by node ID.
    pub(in crate::domain::catalog) fn epochs(&self) -> impl Iterator<Item = (u32, u64)> {
        self.epochs.iter().map(|(node, epoch)| (*node, *epoch))
    }

    pub(in crate::domain::catalog) fn get(&self, id: SessionId) -> Option<&Arc<Session>> {
        self.entry(id).map(|(session, _)| session)
    }

    pub(in crate::domain::catalog) fn entry(&self, id: SessionId) -> Option<&(Arc<Session>, State)> {
        visits::note();
        self.table.get(&id)
    }

    pub(in crate::domain::catalog) fn count(&self) -> usize {
        self.table.len()
    }

    /// All sessions in order.
    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.entries().map(|(session, _)| session)
    }

    /// All sessions in order, with their states.
    pub(in crate::domain::catalog) fn entries(&self) -> impl Iterator<Item = &(Arc<Session>, State)> {
        self.table.values().inspect(|_| visits::note())
    }

    /// The sessions from `first` to `last` in order.
    pub(in crate::domain::catalog) fn range(
        &self,
        first: SessionId,
        last: SessionId,
    ) -> impl Iterator<Item = &Arc<Session>> {
        self.table.range(first..=last).map(|(_, (session, _))| session).inspect(|_| visits::note())
    }

    /// An equal list of a session near `id`, or else `list` itself. Devices with the same firmware often have the same
    /// filters, so this saves most copies without a table of all lists.
    pub(in crate::domain::catalog) fn deduplicated(
        &self,
        id: SessionId,
        list: Subscriptions,
    ) -> Subscriptions {
        if !list.is_worth_sharing() {
            return list;
        }
        let mut near =
            self.table.range(..=id).rev().take(COMPARED_SESSIONS).map(|(_, (it, _))| &it.subscriptions);
        near.find(|known| **known == list).cloned().unwrap_or(list)
    }

    /// A device's only session with this non-empty client ID. Returns `None` for registries and brokers, which may have
    /// several (U-M6).
    pub(in crate::domain::catalog) fn of_client(
        &self,
        principal: &Principal,
        client_id: &str,
    ) -> Option<SessionId> {
        if client_id.is_empty() || principal.device().is_none() {
            return None;
        }
        self.with_client_id(principal, client_id).next()
    }

    /// The sessions of an entity with this client ID, in no particular order.
    pub(in crate::domain::catalog) fn with_client_id(
        &self,
        principal: &Principal,
        client_id: &str,
    ) -> impl Iterator<Item = SessionId> {
        let (space, entity) = (hash(&principal.space()), hash(principal.id()));
        let client = hash(client_id);
        let same_hash = self.by_owner.range((space, entity, client, FIRST)..=(space, entity, client, LAST));
        same_hash.map(|(.., id)| *id).filter(move |id| {
            self.table
                .get(id)
                .is_some_and(|(session, _)| session.client_id == client_id && session.principal == *principal)
        })
    }

    /// The sessions of one registry, device or broker itself, in order.
    pub(in crate::domain::catalog) fn of_entity(&self, principal: &Principal) -> Vec<SessionId> {
        let (space, entity) = (hash(&principal.space()), hash(principal.id()));
        let same_hash = self.by_owner.range((space, entity, 0, FIRST)..=(space, entity, u32::MAX, LAST));
        self.sorted(same_hash.map(|(.., id)| *id), |found| found == principal)
    }

    /// The sessions of one registry, device or broker itself, in an order that may differ between nodes.
    pub(in crate::domain::catalog) fn unsorted_of_entity(
        &self,
        principal: &Principal,
    ) -> impl Iterator<Item = &Arc<Session>> {
        let (space, entity) = (hash(&principal.space()), hash(principal.id()));
        let same_hash = self.by_owner.range((space, entity, 0, FIRST)..=(space, entity, u32::MAX, LAST));
        same_hash.filter_map(|(.., id)| self.get(*id)).filter(move |it| it.principal == *principal)
    }

    /// Whether a registry, device or broker itself has a session that is not a live view.
    pub(in crate::domain::catalog) fn has_client(&self, principal: &Principal) -> bool {
        self.unsorted_of_entity(principal).any(|session| !session.is_view())
    }

    /// The sessions that an API token has opened, in order.
    pub(super) fn of_token(&self, token: &TokenId) -> Vec<SessionId> {
        let range = (token.clone(), FIRST)..=(token.clone(), LAST);
        self.by_token.range(range).map(|(_, id)| *id).collect()
    }

    /// The sessions in a space, sorted by ID. The cost grows with their number.
    pub(in crate::domain::catalog) fn of_space(&self, space: &SpaceId) -> Vec<SessionId> {
        let hash = hash(space);
        let same_hash = self.by_owner.range((hash, 0, 0, FIRST)..=(hash, u32::MAX, u32::MAX, LAST));
        self.sorted(same_hash.map(|(.., id)| *id), |found| found.space() == *space)
    }

    /// The sessions of one device, or else of the registry and all its devices, sorted by ID.
    pub(in crate::domain::catalog) fn of_registry(
        &self,
        registry: &RegistryId,
        device: Option<&DeviceId>,
    ) -> Vec<SessionId> {
        let registry = registry.clone();
        match device {
            Some(device) => self.of_entity(&Principal::Device { device: device.clone(), registry }),
            None => self.of_space(&SpaceId::Registry(registry)),
        }
    }

    /// The sessions of principals that pass `check`, in order.
    fn sorted(
        &self,
        ids: impl Iterator<Item = SessionId>,
        check: impl Fn(&Principal) -> bool,
    ) -> Vec<SessionId> {
        let passes = |id: &SessionId| self.get(*id).is_some_and(|session| check(&session.principal));
        let mut found: Vec<SessionId> = ids.filter(passes).collect();
        found.sort_unstable();
        found
    }

    /// The sessions of a node in order.
    pub(in crate::domain::catalog) fn of_node(&self, node: u32) -> Vec<SessionId> {
        self.range(SessionId::first_of(node), SessionId::last_of(node)).map(|session| session.id).collect()
    }

    pub(in crate::domain::catalog) fn count_of_space(&self, space: &SpaceId) -> u64 {
        self.counts_by_space.get(space).copied().unwrap_or_default()
    }

    /// The spaces after `after` that have sessions, in order, with the count of each.
    pub(in crate::domain::catalog) fn spaces(
        &self,
        after: Option<&SpaceId>,
    ) -> impl Iterator<Item = (&SpaceId, u64)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.counts_by_space
            .range::<_, SpaceId>((start, Bound::Unbounded))
            .map(|(space, count)| (space, *count))
    }

    pub(in crate::domain::catalog) fn count_of_node(&self, node: u32) -> u64 {
        self.counts_by_node.get(&node).copied().unwrap_or_default()
    }

    /// Whether a session of the space subscribes to lifecycle events.
    pub(in crate::domain::catalog) fn reads_lifecycle(&self, space: &SpaceId) -> bool {
        self.lifecycle_readers.contains_key(space)
    }

    /// The memory of the topic lists of all sessions.
    pub(in crate::domain::catalog) fn topic_list_bytes(&self) -> u64 {
        self.topic_list_bytes
    }

    /// Updates the counts that can change during a session.
    fn count_change(&mut self, before: Option<&Session>, after: Option<&Session>) {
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

    pub(in crate::domain::catalog) fn devices_online(&self, registry: &RegistryId) -> u64 {
        self.online.get(registry).copied().unwrap_or_default()
    }

    pub(in crate::domain::catalog) fn applications_online(&self) -> u64 {
        self.applications_online
    }

    /// The device's registry, if the device has no connection other than `session`. `session` must not be in the table.
    fn registry_if_alone(&self, session: &Session) -> Option<RegistryId> {
        let Principal::Device { registry, .. } = &session.principal else { return None };
        if session.id.node == 0 || session.is_view() {
            return None;
        }
        let (space, entity, ..) = owner_key(session);
        let same_hash = self.by_owner.range((space, entity, 0, FIRST)..=(space, entity, u32::MAX, LAST));
        let mut others = same_hash.filter_map(|(.., id)| self.table.get(id));
        others
            .all(|(other, _)| other.principal != session.principal || other.is_view())
            .then(|| registry.clone())
    }

    /// Adds a session, whose ID must be unused.
    pub(in crate::domain::catalog) fn insert_entry(&mut self, session: Arc<Session>, state: State) {
        self.add_to_counts(&session);
        self.by_owner.insert(owner_key(&session));
        self.table.insert(session.id, (session, state));
    }

    /// Adds persistent sessions from a snapshot, which lists them in the order of their IDs.
    ///
    /// # Errors
    /// A session that has the same ID as another, or the same identity and client ID. The table is then inconsistent.
    pub(in crate::domain::catalog) fn load(
        &mut self,
        entries: &mut [(Arc<Session>, State)],
    ) -> Result<(), Arc<Session>> {
        share_equal_subscriptions(entries);
        let was_empty = self.table.is_empty();
        let mut keys = Vec::with_capacity(entries.len());
        for entry @ (session, _) in leaf_filling(entries) {
            self.add_to_counts(session);
            keys.push(owner_key(session));
            if self.table.insert(session.id, entry.clone()).is_some() {
                return Err(Arc::clone(session));
            }
        }
        keys.sort_unstable();
        self.by_owner.extend(leaf_filling(&keys).copied());
        // Among the new sessions, only those with equal hashes can belong to the same client.
        let same_hashes = keys.chunk_by(|a, b| (a.0, a.1, a.2) == (b.0, b.1, b.2));
        let suspects = same_hashes.filter(|keys| keys.len() > 1 || !was_empty).flatten();
        let duplicate = suspects
            .filter_map(|(.., id)| self.get(*id))
            .find(|it| self.with_client_id(&it.principal, &it.client_id).nth(1).is_some());
        duplicate.map_or(Ok(()), |session| Err(Arc::clone(session)))
    }

    /// Adds a session to the counts and to the index by token. The session must not be in the table yet.
    fn add_to_counts(&mut self, session: &Session) {
        let id = session.id;
        match self.registry_if_alone(session) {
            Some(_) if session.device_type.is_application() => self.applications_online += 1,
            Some(registry) => *self.online.entry(registry).or_insert(0) += 1,
            None => {}
        }
        if let CredentialReference::Token(token) = &session.credential {
            self.by_token.insert((token.clone(), id));
        }
        *self.counts_by_space.entry(session.principal.space()).or_insert(0) += 1;
        *self.counts_by_node.entry(id.node).or_insert(0) += 1;
        self.count_change(None, Some(session));
    }

    /// Replaces a session with a new version that has the same identity, client ID and API token.
    pub(in crate::domain::catalog) fn update(&mut self, session: &Arc<Session>) {
        if let Some((known, _)) = self.table.get_mut(&session.id) {
            let before = std::mem::replace(known, Arc::clone(session));
            self.count_change(Some(&before), Some(session));
        }
    }

    /// Replaces and returns the state of a session, if the session exists.
    pub(in crate::domain::catalog) fn replace_state(&mut self, id: SessionId, state: State) -> Option<State> {
        self.table.get_mut(&id).map(|(_, known)| std::mem::replace(known, state))
    }

    pub(in crate::domain::catalog) fn remove_entry(
        &mut self,
        id: SessionId,
    ) -> Option<(Arc<Session>, State)> {
        let (session, state) = self.table.remove(&id)?;
        self.by_owner.remove(&owner_key(&session));
        match self.registry_if_alone(&session) {
            Some(_) if session.device_type.is_application() => self.applications_online -= 1,
            Some(registry) => count_down(&mut self.online, registry),
            None => {}
        }
        if let CredentialReference::Token(token) = &session.credential {
            self.by_token.remove(&(token.clone(), id));
        }
        count_down(&mut self.counts_by_space, session.principal.space());
        count_down(&mut self.counts_by_node, id.node);
        self.count_change(Some(&session), None);
        Some((session, state))
    }
}

pub(in crate::domain::catalog) fn count_down<Key: Ord + Clone>(counts: &mut OrdMap<Key, u64>, key: Key) {
    match counts.get(&key).copied() {
        Some(count) if count > 1 => counts.insert(key, count - 1),
        _ => counts.remove(&key),
    };
}

/// Does for a whole list what [`Sessions::deduplicated`] does for one session.
fn share_equal_subscriptions<State>(entries: &mut [(Arc<Session>, State)]) {
    for position in 1..entries.len() {
        let (earlier, rest) = entries.split_at_mut(position);
        let (session, _) = &mut rest[0];
        let mut near = earlier.iter().rev().take(COMPARED_SESSIONS).map(|(it, _)| &it.subscriptions);
        if let Some(known) = near.find(|known| **known == session.subscriptions) {
            Arc::make_mut(session).subscriptions = known.clone();
        }
    }
}

fn owner_key(session: &Session) -> (u32, u32, u32, SessionId) {
    let principal = &session.principal;
    (hash(&principal.space()), hash(principal.id()), hash(session.client_id.as_str()), session.id)
}

fn hash(value: &(impl Hash + ?Sized)) -> u32 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    (hasher.finish() >> 32) as u32
}
