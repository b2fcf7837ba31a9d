//! The table of shared subscriptions and its indices.

use std::sync::Arc;

use imbl::OrdMap;

use crate::domain::catalog::clients::session_lookup::{SessionLookup, count_down};
use crate::domain::catalog::clients::session_table::Sessions;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::{Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::split_shared;

/// A shared subscription. It lasts as long as it has members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedSubscription {
    /// The session that represents the shared subscription. Its `client_id` holds the whole `$share/…` filter.
    pub session: Arc<Session>,
    /// Clean and persistent sessions, in the order in which they have joined.
    pub members: Vec<SessionId>,
    /// When the first persistent member joined. From then on, the shared subscription has a queue in every partition.
    pub queued_since: Option<Stamp>,
}

impl SharedSubscription {
    /// `$share/NAME/FILTER`.
    pub fn filter(&self) -> &str {
        &self.session.client_id
    }

    /// The `NAME` in `$share/NAME/FILTER`.
    pub fn name(&self) -> &str {
        split_shared(self.filter()).map_or("", |(name, _)| name)
    }

    /// The `FILTER` in `$share/NAME/FILTER`.
    pub fn topic_filter(&self) -> &str {
        split_shared(self.filter()).map_or("", |(_, filter)| filter)
    }
}

/// All shared subscriptions of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct SharedSubscriptionTable {
    pub(in crate::domain::catalog) sessions: Sessions,
    pub(in crate::domain::catalog) by_id: OrdMap<SessionId, Arc<SharedSubscription>>,
    /// The number of shared subscriptions with queues in each space.
    pub(super) queued_by_space: OrdMap<SpaceId, u64>,
}

impl SharedSubscriptionTable {
    pub(in crate::domain::catalog) fn find(
        &self,
        principal: &Principal,
        filter: &str,
    ) -> Option<&Arc<SharedSubscription>> {
        self.by_id.get(&self.sessions.with_client_id(principal, filter).next()?)
    }

    pub(in crate::domain::catalog) fn insert(&mut self, group: Arc<SharedSubscription>) {
        self.remove(group.session.id);
        if group.queued_since.is_some() {
            *self.queued_by_space.entry(group.session.principal.space()).or_insert(0) += 1;
        }
        self.sessions.insert(Arc::clone(&group.session));
        self.by_id.insert(group.session.id, group);
    }

    pub(in crate::domain::catalog) fn remove(&mut self, id: SessionId) {
        let Some(group) = self.by_id.remove(&id) else { return };
        self.sessions.remove(id);
        if group.queued_since.is_some() {
            count_down(&mut self.queued_by_space, group.session.principal.space());
        }
    }
}
