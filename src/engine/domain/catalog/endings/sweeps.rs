//! Marks all sessions of a scope as ending, without visiting them.

use std::sync::Arc;

use rookery_thresholds::Threshold;

use super::ENDED_AT_ONCE;
use super::ending_table::{Sweep, SweepScope};
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::credential::CredentialReference;
use crate::domain::principal::SpaceId;
use crate::domain::session::{CloseCause, Session, SessionId};
use crate::domain::stamp::Stamp;

/// The maximum number of unfinished sweeps. Beyond the limit, an entry ends its sessions itself.
const SWEEPS_MAX: Threshold = Threshold::new(256, 3);

impl Catalog {
    /// Whether any sweep is unfinished.
    pub fn has_sweeps(&self) -> bool {
        !self.endings.sweeps.is_empty()
    }

    /// Why a sweep has ended a connection or persistent session that is still in the catalog.
    pub fn sweep_cause(&self, session: &Session) -> Option<CloseCause> {
        let covering = self.endings.sweeps.iter().filter(|sweep| self.covers(sweep, session));
        covering.min_by_key(|sweep| sweep.since).map(|sweep| sweep.scope.cause())
    }

    /// Whether the session with this ID has a [`Self::sweep_cause`].
    #[inline]
    pub fn is_swept(&self, id: SessionId) -> bool {
        self.has_sweeps() && self.session(id).is_some_and(|session| self.sweep_cause(&session).is_some())
    }

    /// The swept connections of one shard. This visits all connections of the shard, so call it on a view.
    pub fn swept_connections(&self, node: u32, shard: u16) -> impl Iterator<Item = (&Session, CloseCause)> {
        let first = SessionId { shard, ..SessionId::first_of(node) };
        let last = SessionId { shard, ..SessionId::last_of(node) };
        self.sessions.range(first, last).filter_map(|session| Some((&**session, self.sweep_cause(session)?)))
    }

    /// Begins a sweep if the scope may have too many sessions for one entry. Otherwise, this returns false, and the
    /// caller must end the sessions.
    pub(in crate::domain::catalog) fn sweep_if_large(
        &mut self,
        scope: SweepScope,
        events: &mut Vec<Event>,
    ) -> bool {
        let is_swept = self.has(Gate::PACED_DISCONNECTS)
            && self.endings.sweeps.len() < SWEEPS_MAX.get()
            && self.is_large(&scope);
        if is_swept {
            let sweep = Sweep { since: self.next_stamp(), next: scope.ids().0, scope };
            Arc::make_mut(&mut self.endings.sweeps).push(sweep);
            events.push(Event::SweepBegun);
        }
        is_swept
    }

    /// Exempts a new connection from the sweeps that have begun, for example after its registry is enabled again.
    pub(in crate::domain::catalog) fn spare(&mut self, connection: &Session) {
        if self.sweep_cause(connection).is_some() {
            self.endings.spared.insert(connection.id, self.stamp);
        }
    }

    fn is_large(&self, scope: &SweepScope) -> bool {
        let max = ENDED_AT_ONCE.get() as u64;
        match scope {
            SweepScope::Epoch { node, .. } => self.sessions.count_of_node(*node) > max,
            SweepScope::Disabled(space) => self.sessions.count_of_space(space) > max,
            SweepScope::Certificate(space, _) | SweepScope::Password(space, _) => self
                .principal(space.as_str())
                .is_some_and(|it| self.sessions.unsorted_of_entity(&it).nth(ENDED_AT_ONCE.get()).is_some()),
            SweepScope::Deleted(space) => {
                self.sessions.count_of_space(space) + self.persistent_sessions_of_space_count(space) > max
            }
            SweepScope::RecoveredPartition(partition) | SweepScope::LostPartition(partition) => {
                self.sessions_of_partition(*partition).nth(ENDED_AT_ONCE.get()).is_some()
            }
        }
    }

    pub(super) fn covers(&self, Sweep { scope, since, .. }: &Sweep, session: &Session) -> bool {
        let is_connection = session.id.node != 0;
        let is_older_in = |space: &SpaceId| {
            is_connection
                && session.principal.space() == *space
                && self.endings.spared.get(&session.id).is_none_or(|opened| opened < since)
        };
        let is_older_login_of = |space: &SpaceId| session.principal.device().is_none() && is_older_in(space);
        match (scope, &session.credential) {
            (SweepScope::Epoch { node, epoch }, _) => session.id.node == *node && session.epoch == *epoch,
            (SweepScope::Disabled(space), _) => is_older_in(space),
            (SweepScope::Certificate(space, removed), CredentialReference::Certificate(used)) => {
                removed == used && is_older_login_of(space)
            }
            (SweepScope::Password(space, removed), CredentialReference::Password(used)) => {
                removed == used && is_older_login_of(space)
            }
            (SweepScope::Certificate(..) | SweepScope::Password(..), _) => false,
            // A deleted space has no newer sessions, because reusing its ID finishes the sweep.
            (SweepScope::Deleted(space), _) => session.principal.space() == *space,
            (SweepScope::RecoveredPartition(partition), _) => {
                is_connection && self.was_attached_to(session.id, *partition, *since)
            }
            (SweepScope::LostPartition(partition), _) => self.was_attached_to(session.id, *partition, *since),
        }
    }

    /// Whether a session's queue is in `partition`, and its latest connection is older than `before`.
    fn was_attached_to(&self, session: SessionId, partition: u16, before: Stamp) -> bool {
        let persistent = self.persistent_session_of(session).unwrap_or(session);
        persistent.shard == partition && self.persistence(persistent).is_some_and(|it| it.attached < before)
    }
}
