//! The table of connections' sessions, with its indices and the epochs of the nodes. Shared subscriptions have a table
//! of the same type.

use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::session_lookup::{
    FIRST_ID, LAST_ID, OwnerKey, SessionCounts, SessionLookup, SessionRow, count_down, deduplicated,
};
use crate::domain::credential::CredentialReference;
use crate::domain::id::{RegistryId, TokenId};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::{Session, SessionId};
use crate::domain::subscription::Subscriptions;
use crate::domain::visits;

/// All sessions of one kind in the cluster. None of them is packed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct Sessions {
    /// The current epoch of each serving node. The node's sessions from other epochs are ending.
    epochs: OrdMap<u32, u64>,
    table: OrdMap<SessionId, Arc<Session>>,
    by_owner: OrdSet<OwnerKey>,
    /// Live views, by the API token that opened them. There are only a few.
    by_token: OrdSet<(TokenId, SessionId)>,
    counts: SessionCounts,
    counts_by_node: OrdMap<u32, u64>,
    /// The number of online devices, not counting applications and live views.
    online: OrdMap<RegistryId, u64>,
    applications_online: u64,
}

impl SessionLookup for Sessions {
    fn row(&self, id: SessionId) -> Option<SessionRow<'_>> {
        self.get(id).map(SessionRow::Whole)
    }

    fn rows(&self, first: SessionId, last: SessionId) -> impl Iterator<Item = SessionRow<'_>> {
        self.range(first, last).map(SessionRow::Whole)
    }

    fn by_owner(&self, keys: RangeInclusive<OwnerKey>) -> impl Iterator<Item = SessionId> {
        self.by_owner.range(keys).map(|key: &OwnerKey| key.id)
    }

    fn counts(&self) -> &SessionCounts {
        &self.counts
    }
}

impl Sessions {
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
        visits::note();
        self.table.get(&id)
    }

    /// All sessions in order.
    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.table.values().inspect(|_| visits::note())
    }

    /// The sessions from `first` to `last` in order.
    pub(in crate::domain::catalog) fn range(
        &self,
        first: SessionId,
        last: SessionId,
    ) -> impl Iterator<Item = &Arc<Session>> {
        self.table.range(first..=last).map(|(_, session)| session).inspect(|_| visits::note())
    }

    /// An equal list of a session near `id`, or else `list` itself.
    pub(super) fn deduplicated(&self, id: SessionId, list: Subscriptions) -> Subscriptions {
        deduplicated(list, self.table.range(..=id).rev().map(|(_, session)| session))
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

    /// The sessions of one registry, device or broker itself, in an order that may differ between nodes.
    pub(in crate::domain::catalog) fn unsorted_of_entity(
        &self,
        principal: &Principal,
    ) -> impl Iterator<Item = &Arc<Session>> {
        let same_hash = self.by_owner(OwnerKey::of_entity(principal));
        same_hash.filter_map(|id| self.get(id)).filter(move |it| it.principal == *principal)
    }

    /// Whether a registry, device or broker itself has a session that is not a live view.
    pub(in crate::domain::catalog) fn has_client(&self, principal: &Principal) -> bool {
        self.unsorted_of_entity(principal).any(|session| !session.is_view())
    }

    /// The sessions that an API token has opened, in order.
    pub(super) fn of_token(&self, token: &TokenId) -> Vec<SessionId> {
        let range = (token.clone(), FIRST_ID)..=(token.clone(), LAST_ID);
        self.by_token.range(range).map(|(_, id)| *id).collect()
    }

    /// The sessions of a node in order.
    pub(in crate::domain::catalog) fn of_node(&self, node: u32) -> Vec<SessionId> {
        self.range(SessionId::first_of(node), SessionId::last_of(node)).map(|session| session.id).collect()
    }

    /// The spaces after `after` that have sessions, in order, with the count of each.
    pub(in crate::domain::catalog) fn spaces(
        &self,
        after: Option<&SpaceId>,
    ) -> impl Iterator<Item = (&SpaceId, u64)> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.counts
            .by_space
            .range::<_, SpaceId>((start, Bound::Unbounded))
            .map(|(space, count)| (space, *count))
    }

    pub(in crate::domain::catalog) fn count_of_node(&self, node: u32) -> u64 {
        self.counts_by_node.get(&node).copied().unwrap_or_default()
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
        let is_alone = session.id.node != 0 && !session.is_view() && !self.has_client(&session.principal);
        is_alone.then(|| registry.clone())
    }

    /// Adds a session, whose ID must be unused.
    pub(in crate::domain::catalog) fn insert(&mut self, session: Arc<Session>) {
        let id = session.id;
        match self.registry_if_alone(&session) {
            Some(_) if session.device_type.is_application() => self.applications_online += 1,
            Some(registry) => *self.online.entry(registry).or_insert(0) += 1,
            None => {}
        }
        if let CredentialReference::Token(token) = &session.credential {
            self.by_token.insert((token.clone(), id));
        }
        self.counts.add(&session);
        *self.counts_by_node.entry(id.node).or_insert(0) += 1;
        self.by_owner.insert(OwnerKey::of(&session));
        self.table.insert(id, session);
    }

    /// Replaces a session with a new version that has the same identity, client ID and API token.
    pub(super) fn update(&mut self, session: &Arc<Session>) {
        if let Some(known) = self.table.get_mut(&session.id) {
            let before = std::mem::replace(known, Arc::clone(session));
            self.counts.change(Some(&before), Some(session));
        }
    }

    pub(in crate::domain::catalog) fn remove(&mut self, id: SessionId) -> Option<Arc<Session>> {
        let session = self.table.remove(&id)?;
        self.by_owner.remove(&OwnerKey::of(&session));
        match self.registry_if_alone(&session) {
            Some(_) if session.device_type.is_application() => self.applications_online -= 1,
            Some(registry) => count_down(&mut self.online, registry),
            None => {}
        }
        if let CredentialReference::Token(token) = &session.credential {
            self.by_token.remove(&(token.clone(), id));
        }
        self.counts.remove(&session);
        count_down(&mut self.counts_by_node, id.node);
        Some(session)
    }
}
