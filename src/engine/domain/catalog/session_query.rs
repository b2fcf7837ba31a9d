//! What can be asked about sessions.

use std::collections::HashSet;
use std::sync::Arc;

use smol_str::SmolStr;

use super::page::{Page, PageRequest, PageToken};
use super::session_table::Sessions;
use super::state::Catalog;
use crate::domain::credential::CredentialReference;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::{Session, SessionId};
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiAction, ApiToken};

/// Which sessions to list. What is absent selects all; what is given must all hold.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SessionFilter {
    /// Those of a registry and its devices, or of a broker.
    pub space: Option<SpaceId>,
    /// Those of one registry, device or broker itself, by its id.
    pub entity: Option<SmolStr>,
    /// Those on one node, by its Raft identifier.
    pub node: Option<u32>,
    /// Those whose client identifier has this prefix.
    pub client_id_prefix: SmolStr,
    /// Persistent ones that have no connection.
    pub is_offline: bool,
    /// Those in folders in which this token may read.
    pub reader: Option<Arc<ApiToken>>,
}

impl SessionFilter {
    /// Whether it selects a session, or the group that has it.
    pub fn selects(&self, session: &Session, catalog: &Catalog) -> bool {
        let is_readable = |token: &Arc<ApiToken>| {
            let folder = catalog.folder_of(&session.principal);
            token.allows(ApiAction::Read)
                || folder.is_some_and(|folder| token.allows_in(folder, ApiAction::Read))
        };
        self.reader.as_ref().is_none_or(is_readable)
            && self.space.as_ref().is_none_or(|space| session.principal.space() == *space)
            && self.entity.as_ref().is_none_or(|entity| session.principal.id() == entity)
            && self.node.is_none_or(|node| session.id.node == node)
            && (!self.is_offline || catalog.persistence(session.id).is_some_and(|it| it.connection.is_none()))
            && session.client_id.starts_with(self.client_id_prefix.as_str())
    }
}

impl Catalog {
    /// The session with this identifier, while it lasts: that of a connection, a persistent one, or a group's.
    pub fn session(&self, id: SessionId) -> Option<&Arc<Session>> {
        match id.node {
            0 if id.is_group() => self.groups.sessions.get(id),
            0 => self.persistent.sessions.get(id),
            _ => self.sessions.get(id),
        }
    }

    /// The session that holds the subscriptions of a connection: its persistent one, or else its own.
    pub fn subscriber_of(&self, connection: SessionId) -> Option<&Arc<Session>> {
        self.session(self.persistent_session_of(connection).unwrap_or(connection))
    }

    /// All persistent sessions, in order of their identifiers.
    pub fn all_persistent_sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.persistent.sessions.iter()
    }

    /// How many persistent sessions there are, connected or not.
    #[cfg(test)]
    pub fn persistent_session_count(&self) -> usize {
        self.persistent.sessions.len()
    }

    /// How many persistent sessions have no connection.
    pub fn offline_session_count(&self) -> usize {
        self.persistent.away_count()
    }

    /// How many persistent sessions a registry with its devices has, or a broker.
    pub fn persistent_sessions_of_space_count(&self, space: &SpaceId) -> u64 {
        self.persistent.sessions.count_of_space(space)
    }

    /// The session that a new one of this identity with this client identifier would end (U-M6).
    pub fn session_of_client(&self, principal: &Principal, client_id: &str) -> Option<&Arc<Session>> {
        self.sessions.get(self.sessions.of_client(principal, client_id)?)
    }

    /// The sessions of all connections, in order of their identifiers.
    pub fn all_sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.sessions.iter()
    }

    /// The sessions that `filter` selects, in order of their identifiers. Takes a number of steps in the order of the
    /// sessions of the entity, else of the space, else of the node that is asked for, so do this on a view.
    pub fn sessions(&self, filter: &SessionFilter, page: &PageRequest) -> Page<Arc<Session>> {
        self.select_sessions(&self.sessions, filter, page)
    }

    /// As [`Self::sessions`], of the persistent ones, connected or not. They belong to no node.
    pub fn persistent_sessions(&self, filter: &SessionFilter, page: &PageRequest) -> Page<Arc<Session>> {
        self.select_sessions(&self.persistent.sessions, filter, page)
    }

    fn select_sessions(
        &self,
        table: &Sessions,
        filter: &SessionFilter,
        page: &PageRequest,
    ) -> Page<Arc<Session>> {
        let after = page.after.as_ref().and_then(|token| SessionId::parse(&token.id));
        let is_later = |id: SessionId| after.is_none_or(|after| id > after);
        let collect = |ids: Vec<SessionId>| {
            let sessions = ids.into_iter().filter(|id| is_later(*id)).filter_map(|id| table.get(id));
            collect_page(sessions.filter(|session| filter.selects(session, self)), page.size)
        };
        match (&filter.entity, &filter.space) {
            (Some(entity), _) => {
                collect(self.principal(entity).map(|it| table.of_entity(&it)).unwrap_or_default())
            }
            (None, Some(space)) => collect(table.of_space(space)),
            (None, None) => {
                let first = SessionId::first_of(filter.node.unwrap_or(0));
                let last = SessionId::last_of(filter.node.unwrap_or(u32::MAX));
                let first = after.map_or(first, |after| after.max(first));
                if first > last {
                    return Page { items: Vec::new(), next: None };
                }
                let sessions = table.range(first, last).filter(|session| is_later(session.id));
                collect_page(sessions.filter(|session| filter.selects(session, self)), page.size)
            }
        }
    }

    /// How many registries, devices and brokers have a session of their own, and not only one that an API token has
    /// opened. Scans all sessions, so do this on a view.
    pub fn online(&self) -> (usize, usize, usize) {
        let own = self.sessions.iter().filter(|it| !matches!(it.credential, CredentialReference::Token(_)));
        let principals: HashSet<&Principal> = own.map(|session| &session.principal).collect();
        let (mut registries, mut devices, mut brokers) = (0, 0, 0);
        for principal in principals {
            match principal {
                Principal::Registry(_) => registries += 1,
                Principal::Device { .. } => devices += 1,
                Principal::Broker(_) => brokers += 1,
            }
        }
        (registries, devices, brokers)
    }

    /// How many sessions there are in the cluster.
    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// How many sessions a registry with its devices has, or a broker.
    pub fn sessions_of_space_count(&self, space: &SpaceId) -> u64 {
        self.sessions.count_of_space(space)
    }

    /// Up to `size` spaces after `after` that have sessions, in order, with how many.
    pub fn spaces_with_sessions(&self, after: Option<&SpaceId>, size: usize) -> Vec<(SpaceId, u64)> {
        self.sessions.spaces(after).take(size).map(|(space, count)| (space.clone(), count)).collect()
    }

    /// How many sessions a node has.
    pub fn sessions_of_node_count(&self, node: u32) -> u64 {
        self.sessions.count_of_node(node)
    }

    /// The epoch of a node, while it serves.
    pub fn epoch_of_node(&self, node: u32) -> Option<u64> {
        self.sessions.epoch(node)
    }

    /// The nodes that serve with their epochs, in order of the node.
    pub fn epochs(&self) -> impl Iterator<Item = (u32, u64)> {
        self.sessions.epochs()
    }
}

fn collect_page<'a>(mut sessions: impl Iterator<Item = &'a Arc<Session>>, size: usize) -> Page<Arc<Session>> {
    let items: Vec<Arc<Session>> = sessions.by_ref().take(size).cloned().collect();
    let more = sessions.next().is_some();
    let last = items.last().filter(|_| more);
    let next = last.map(|session| PageToken::new(Timestamp::default(), &session.id.to_string()));
    Page { items, next }
}
