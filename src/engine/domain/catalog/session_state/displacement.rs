//! Chooses the persistent session to evict (displace) when an identity or a shared subscription is at its limit.
//!
//! The catalog does not know which queues hold messages. The node that proposes a session therefore asks the partitions
//! about the candidates, and puts its choice into the command.

use super::shared_subscription_table::SharedSubscription;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::rejection::Limit;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_type::DeviceType;
use crate::domain::principal::Principal;
use crate::domain::session::{CloseCause, DisplacementCandidate, DisplacementCause, SessionId};
use crate::domain::subscription::split_shared;

/// The most sessions whose queues are inspected for one CONNECT.
const CANDIDATES_MAX: usize = 32;

impl Catalog {
    /// The quota of persistent sessions for an identity.
    pub(super) fn session_quota(&self, principal: &Principal) -> (Limit, u64) {
        match principal.device().filter(|_| self.type_of(principal) != DeviceType::Service) {
            Some(_) => {
                let own = self
                    .sessions_per_device(principal)
                    .map(|max| max.min(self.limits.sessions_per_login_max));
                (Limit::SessionsPerDevice, own.unwrap_or(self.limits.sessions_per_device_max))
            }
            None => (Limit::SessionsPerLogin, self.limits.sessions_per_login_max),
        }
    }

    /// The registry's `sessions_per_device`, if it is set and applies to this identity.
    pub fn sessions_per_device(&self, principal: &Principal) -> Option<u64> {
        principal.device().filter(|_| !self.type_of(principal).is_application())?;
        let max = self.session_settings(&principal.space())?.sessions_per_device;
        (max > 0).then_some(max.into())
    }

    /// The sessions that a new session of this identity could displace; empty if there is room. Sessions without
    /// subscriptions come first, then the oldest.
    ///
    /// Connected sessions are candidates only for a device without keep-alive that has no offline session. Its earlier
    /// connections are probably dead, and would lock it out.
    pub fn displacement_candidates(
        &self,
        principal: &Principal,
        has_keep_alive: bool,
    ) -> Vec<DisplacementCandidate> {
        let (limit, max) = self.session_quota(principal);
        if self.persistent.count_of(principal) < max {
            return Vec::new();
        }
        let offline = self.persistent.offline(principal, None).take(CANDIDATES_MAX);
        let mut found: Vec<_> = offline
            .map(|(since, session)| DisplacementCandidate { session, offline_since: Some(since) })
            .collect();
        if found.is_empty() && !has_keep_alive && limit == Limit::SessionsPerDevice {
            let mut connected = self.persistent.of_entity(principal);
            connected.sort_by_key(|id| self.persistence(*id).map(|it| it.attached));
            connected.truncate(CANDIDATES_MAX);
            found.extend(
                connected.into_iter().map(|session| DisplacementCandidate { session, offline_since: None }),
            );
        }
        found.sort_by_key(|it| self.persistent.row(it.session).is_some_and(|it| it.has_subscriptions()));
        found
    }

    /// If a concurrent CONNECT has already displaced the `chosen` session, uses the next younger one, because the
    /// proposing node deliberately skipped the older ones.
    pub(super) fn session_to_displace(
        &self,
        principal: &Principal,
        chosen: Option<DisplacementCandidate>,
    ) -> Option<SessionId> {
        let first = |from| self.persistent.offline(principal, from).next().map(|(_, id)| id);
        let connected = chosen.filter(|it| it.offline_since.is_none()).map(|it| it.session);
        first(chosen.and_then(|it| Some((it.offline_since?, it.session))))
            .or_else(|| first(None))
            .or(connected
                .filter(|id| self.persistent.row(*id).is_some_and(|it| *it.principal() == *principal)))
    }

    /// The offline member that makes room in a full shared subscription. A member with only shared subscriptions has no
    /// messages of its own, and goes first.
    pub(super) fn member_to_displace(&self, group: &SharedSubscription) -> Option<SessionId> {
        let offline = group.members.iter().filter(|_| self.has(Gate::MEMBER_DISPLACEMENT)).filter_map(|id| {
            let state = self.persistence(*id).filter(|it| it.connection.is_none())?;
            let has_own = self.session(*id)?.subscriptions.iter().any(|(it, _)| split_shared(it).is_none());
            Some((has_own, state.left_at.is_none(), state.left_at, *id))
        });
        offline.min().map(|(.., id)| id)
    }

    /// Deletes a persistent session to make room for the connection `by`. If its client returns, CONNACK reports no
    /// session, so the client knows that it has to subscribe again.
    pub(in crate::domain::catalog) fn displace(
        &mut self,
        id: SessionId,
        by: SessionId,
        cause: DisplacementCause,
        events: &mut Vec<Event>,
    ) {
        let Some((session, _)) = self.persistent.entry(id) else { return };
        self.end_persistent(id, CloseCause::TakenOver { by }, events);
        events.push(Event::SessionDisplaced { session, by, cause });
    }
}
