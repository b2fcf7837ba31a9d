//! Read-only queries for sessions.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::page::{Page, PageRequest, PageToken};
use crate::domain::catalog::clients::session_lookup::{SessionLookup, SessionRow};
use crate::domain::catalog::state::Catalog;
use crate::domain::id::FolderId;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::{Session, SessionId};
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiAction, ApiToken};

/// The number of sessions that one page of a search by [`SessionFilter::client_id_part`] examines.
const SEARCHED_PER_PAGE: Threshold = Threshold::new(200_000, 8);

/// Criteria for listing sessions. A session must match all criteria that are set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SessionFilter {
    /// A registry including its devices, or a broker.
    pub space: Option<SpaceId>,
    /// The ID of the registry, device or broker that the client authenticated as.
    pub entity: Option<SmolStr>,
    /// The Raft ID of the session's node.
    pub node: Option<u32>,
    pub client_id_prefix: SmolStr,
    /// Text that the client ID contains in any letter case. Must be in lower case.
    pub client_id_part: SmolStr,
    /// The whole client ID.
    pub client_id: Option<SmolStr>,
    /// The client's address. An IPv4 address also matches its IPv4-mapped form.
    pub address: Option<IpAddr>,
    /// Restricts the list to these folders.
    pub folders: Option<Vec<FolderId>>,
    /// Selects only offline persistent sessions.
    pub is_offline: bool,
    /// Restricts the list to folders that this token may read.
    pub reader: Option<Arc<ApiToken>>,
}

impl SessionFilter {
    /// Whether a session matches. The session may also represent a shared subscription.
    pub fn selects(&self, session: &Session, catalog: &Catalog) -> bool {
        let is_readable = |token: &Arc<ApiToken>| {
            let folder = catalog.folder_of(&session.principal);
            token.allows(ApiAction::Read)
                || folder.is_some_and(|folder| token.allows_in(folder, ApiAction::Read))
        };
        self.reader.as_ref().is_none_or(is_readable)
            && !catalog.is_ending(session)
            && self.space.as_ref().is_none_or(|space| session.principal.space() == *space)
            && self.entity.as_ref().is_none_or(|entity| session.principal.id() == entity)
            && self.node.is_none_or(|node| session.id.node == node)
            && (!self.is_offline || catalog.is_offline(session.id))
            && self.selects_client_id(&session.client_id)
            && self.address.is_none_or(|wanted| {
                session.peer.is_some_and(|it| it.to_canonical() == wanted.to_canonical())
            })
            && self.folders.as_ref().is_none_or(|folders| {
                catalog.folder_of(&session.principal).is_some_and(|folder| folders.contains(folder))
            })
    }

    fn selects_client_id(&self, client_id: &str) -> bool {
        client_id.starts_with(self.client_id_prefix.as_str())
            && contains_in_any_case(client_id, &self.client_id_part)
            && self.client_id.as_ref().is_none_or(|wanted| wanted == client_id)
    }

    /// The first `size` matches. A search by part of a client ID can end the page earlier.
    fn collect_page<'a>(
        &self,
        candidates: impl Iterator<Item = SessionRow<'a>>,
        catalog: &Catalog,
        size: usize,
    ) -> Page<Arc<Session>> {
        let visits_max = if self.client_id_part.is_empty() { usize::MAX } else { SEARCHED_PER_PAGE.get() };
        let token_after = |id: SessionId| PageToken::new(Timestamp::default(), &id.to_string());
        let (mut items, mut last_visited) = (Vec::<Arc<Session>>::new(), None);
        for (visits, row) in candidates.enumerate() {
            if visits == visits_max {
                return Page { items, next: last_visited.map(token_after) };
            }
            // A search unpacks only the sessions whose client ID matches.
            if self.selects_client_id(row.client_id())
                && let session = row.session()
                && self.selects(&session, catalog)
            {
                if items.len() == size {
                    return Page { next: items.last().map(|last| token_after(last.id)), items };
                }
                items.push(session.into_owned());
            }
            last_visited = Some(row.id());
        }
        Page { items, next: None }
    }
}

impl Catalog {
    /// Looks up a connection, a persistent session or a shared subscription by its session ID. Unpacks a copy of an
    /// offline session.
    #[inline]
    pub fn session(&self, id: SessionId) -> Option<Cow<'_, Arc<Session>>> {
        self.session_row(id).map(SessionRow::session)
    }

    /// As [`Self::session`], for callers that need only a few fields.
    pub fn session_row(&self, id: SessionId) -> Option<SessionRow<'_>> {
        match id.node {
            0 if id.is_shared_subscription() => self.groups.sessions.row(id),
            0 => self.persistent.row(id),
            _ => self.sessions.row(id),
        }
    }

    /// The session of a connection; `None` for any other ID.
    pub fn connection(&self, id: SessionId) -> Option<&Arc<Session>> {
        self.sessions.get(id)
    }

    /// The session that holds the subscriptions of a connection: its persistent one, or else its own.
    pub fn subscriber_of(&self, connection: SessionId) -> Option<&Arc<Session>> {
        match self.persistent_session_of(connection) {
            Some(id) => self.persistent.get_connected(id).map(|(session, _)| session),
            None => self.connection(connection),
        }
    }

    /// All persistent sessions, sorted by ID.
    pub fn all_persistent_sessions(&self) -> impl Iterator<Item = SessionRow<'_>> {
        self.persistent.rows(SessionId::first_of(0), SessionId::last_of(0))
    }

    /// Whether a persistent session exists and has no connection.
    fn is_offline(&self, id: SessionId) -> bool {
        self.connection_of(id).is_none() && self.has_persistent_session(id)
    }

    /// How many persistent sessions have no connection.
    pub fn offline_session_count(&self) -> usize {
        self.persistent.offline_count()
    }

    /// The number of persistent sessions in a topic space.
    pub fn persistent_sessions_of_space_count(&self, space: &SpaceId) -> u64 {
        self.persistent.count_of_space(space)
    }

    /// The session that a new connection with this identity and client ID would take over (U-M6).
    pub fn session_of_client(&self, principal: &Principal, client_id: &str) -> Option<&Arc<Session>> {
        self.sessions.get(self.sessions.of_client(principal, client_id)?)
    }

    /// The sessions of all connections, sorted by ID.
    pub fn all_sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.sessions.iter()
    }

    /// One page of the connections that match `filter`, sorted by ID. May scan all sessions, so call this on a clone of
    /// the catalog, outside the lock.
    pub fn sessions(&self, filter: &SessionFilter, page: &PageRequest) -> Page<Arc<Session>> {
        self.select_sessions(&self.sessions, filter, page)
    }

    /// Like [`Self::sessions`], but lists persistent sessions, online or offline. They belong to no node.
    pub fn persistent_sessions(&self, filter: &SessionFilter, page: &PageRequest) -> Page<Arc<Session>> {
        self.select_sessions(&self.persistent, filter, page)
    }

    fn select_sessions(
        &self,
        table: &impl SessionLookup,
        filter: &SessionFilter,
        page: &PageRequest,
    ) -> Page<Arc<Session>> {
        let after = page.after.as_ref().and_then(|token| SessionId::parse(&token.id));
        let is_later = |id: SessionId| after.is_none_or(|after| id > after);
        let collect = |ids: Vec<SessionId>| {
            let sessions = ids.into_iter().filter(|id| is_later(*id)).filter_map(|id| table.row(id));
            filter.collect_page(sessions, self, page.size)
        };
        // The index by owner is not in the order of IDs, so each page sorts all of the owner's sessions. Above this
        // number, a scan of the table fills a page with fewer visits.
        let sorted_max = page.size.saturating_mul(table.count()).isqrt();
        match (filter.entity.as_ref().map(|id| self.principal(id)), &filter.space) {
            (Some(None), _) => Page { items: Vec::new(), next: None },
            (Some(Some(entity)), _) if table.rows_of_entity(&entity).nth(sorted_max).is_none() => {
                collect(table.of_entity(&entity))
            }
            (None, Some(space)) if table.count_of_space(space) <= sorted_max as u64 => {
                collect(table.of_space(space))
            }
            _ => {
                let first = SessionId::first_of(filter.node.unwrap_or(0));
                let last = SessionId::last_of(filter.node.unwrap_or(u32::MAX));
                let first = after.map_or(first, |after| after.max(first));
                if first > last {
                    return Page { items: Vec::new(), next: None };
                }
                let sessions = table.rows(first, last).filter(|row| is_later(row.id()));
                filter.collect_page(sessions, self, page.size)
            }
        }
    }

    /// The numbers of registries, devices and brokers that have a connection, not counting live views. Visits every
    /// space that has a connection.
    pub fn online(&self) -> (usize, usize, usize) {
        let (mut registries, mut devices, mut brokers) = (0, 0, 0);
        for (space, _) in self.sessions.spaces(None) {
            match space {
                SpaceId::Registry(id) => {
                    registries += usize::from(self.sessions.has_client(&Principal::Registry(id.clone())));
                    devices += self.sessions.devices_online(id) as usize;
                }
                SpaceId::Broker(id) => {
                    brokers += usize::from(self.sessions.has_client(&Principal::Broker(id.clone())));
                }
            }
        }
        (registries, devices, brokers)
    }

    /// A sorted list of subscribers without the persistent sessions that are offline. The number of lookups is that of
    /// the listed persistent sessions or of the cluster's connected ones, whichever is lower.
    pub fn without_offline<T: Copy>(&self, subscribers: &[(SessionId, T)]) -> Vec<(SessionId, T)> {
        let end = subscribers.partition_point(|(id, _)| id.node == 0 && !id.is_shared_subscription());
        let (persistent, others) = subscribers.split_at(end);
        let mut online: Vec<_> = if persistent.len() <= self.persistent.connected_count() {
            persistent.iter().copied().filter(|(id, _)| self.connection_of(*id).is_some()).collect()
        } else {
            let position = |id| persistent.binary_search_by_key(&id, |(listed, _)| *listed).ok();
            self.persistent.connected().filter_map(position).map(|position| persistent[position]).collect()
        };
        online.sort_unstable_by_key(|(id, _)| *id);
        online.extend_from_slice(others);
        online
    }

    /// The number of connections in a topic space.
    pub fn sessions_of_space_count(&self, space: &SpaceId) -> u64 {
        self.sessions.count_of_space(space)
    }

    /// Up to `size` spaces that have sessions, with their session counts, in order and starting after `after`.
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

    /// The serving nodes with their epochs, sorted by node ID.
    pub fn epochs(&self) -> impl Iterator<Item = (u32, u64)> {
        self.sessions.epochs()
    }
}

/// `part` is in lower case. Allocates only for text that is not ASCII.
fn contains_in_any_case(text: &str, part: &str) -> bool {
    part.is_empty()
        || match text.is_ascii() {
            true => text.as_bytes().windows(part.len()).any(|it| it.eq_ignore_ascii_case(part.as_bytes())),
            false => text.to_lowercase().contains(part),
        }
}
