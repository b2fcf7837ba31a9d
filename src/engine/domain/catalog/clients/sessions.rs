//! Opens and closes sessions, and changes their subscriptions.

use std::sync::Arc;

use smol_str::SmolStr;

use super::admission::admitted;
use super::session_lookup::SessionLookup;
use crate::domain::catalog::command::{ChangeSubscriptions, LogPosition, OpenSession};
use crate::domain::catalog::endings::ending_table::SweepScope;
use crate::domain::catalog::entity::{Owner, Resource};
use crate::domain::catalog::event::{Event, Outcome};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::queues::spool_table::SpoolItem;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::state::Catalog;
use crate::domain::connection_event::End;
use crate::domain::credential::CredentialReference;
use crate::domain::device_type::DeviceType;
use crate::domain::fairness::SharedResource;
use crate::domain::id::TokenId;
use crate::domain::lifecycle::LifecycleKind;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::{ClientName, CloseCause, DisplacementCause, Persistence, Session, SessionId};
use crate::domain::subscription::{
    SubscriptionEdit, SubscriptionLimits, SubscriptionOptions, Subscriptions, split_shared,
};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::packet::subscribe::SubackCode;
use crate::mqtt::qos::QoS;

impl Catalog {
    /// Records that a node began an epoch or stopped serving (`None`), and ends the sessions of its other epochs.
    /// `index` is the log index of the change.
    pub fn node_changed(&mut self, index: u64, node: u32, epoch: Option<u64>, events: &mut Vec<Event>) {
        self.enter(self.stamp.term, index);
        let ending = self.sessions.epoch(node).filter(|ending| Some(*ending) != epoch);
        if self.partition_count() > 0 {
            if ending.is_some() {
                self.add_to_spool(SpoolItem::Fence { node }, None, events);
            }
            events.push(Event::PlacementChanged);
        }
        self.sessions.set_epoch(node, epoch);
        let Some(epoch) = ending else { return };
        self.note_lost_reports();
        self.end_unreported_wills(node);
        if !self.sweep_if_large(SweepScope::Epoch { node, epoch }, events) {
            for id in self.sessions.of_node(node) {
                self.end_session(id, CloseCause::NodeGone, None, events);
            }
        }
    }

    /// Whether another session has the same username and the same non-empty client ID.
    pub fn has_duplicate_client_id(&self, id: SessionId) -> bool {
        let Some(session) = self.sessions.get(id).filter(|it| !it.client_id.is_empty()) else { return false };
        self.sessions.with_client_id(&session.principal, &session.client_id).any(|other| other != id)
    }

    pub(in crate::domain::catalog) fn open_session(
        &mut self,
        position: LogPosition,
        mut input: OpenSession,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        self.check_epoch(input.id, input.epoch)?;
        admitted(self, &input.principal, &input.credential)?;
        self.end_before_opening(&input, position, events);
        // A reused slot means that the previous connection closed. If the node could not log that, end the session
        // here. A request for a persistent session can still be rejected below, and a rejection must change nothing. It
        // is therefore rejected now, and the client retries with another slot.
        if input.request.is_some() && self.sessions.get(input.id).is_some() {
            return Err(Rejection::IdTaken { resource: Resource::Session, id: input.id.to_string().into() });
        }
        self.end_session(input.id, CloseCause::Closed, Some(input.at), events);
        let Opening { persistent, is_resumed, ended, displaced, taken_over } =
            self.plan_opening(&mut input)?;
        self.check_clients(&input.principal, taken_over.len())?;
        let device_type = self.type_of(&input.principal);
        if device_type == DeviceType::User {
            self.check_user_connections(&input, &taken_over, displaced)?;
        }
        let space = input.principal.space();
        let replaces_session = ended.is_some() || displaced.is_some();
        let adds_session = !replaces_session && persistent.is_some() && !is_resumed;
        self.check_share(&space, SharedResource::Connections, taken_over.is_empty().into())?;
        self.check_share(&space, SharedResource::PersistentSessions, adds_session.into())?;

        self.publish_wills_before_opening(&input, position, events);
        if let (true, CredentialReference::Certificate(digest)) = (input.notes_use, &input.credential) {
            self.note_certificate_use(digest, input.at);
        }
        let OpenSession {
            id, epoch, principal, client_id, credential, peer, at, version, request, will, ..
        } = input;
        self.withdraw_will((id, epoch), events);
        for previous in &taken_over {
            self.end_session(*previous, CloseCause::TakenOver { by: id }, Some(at), events);
        }
        if let Some(ended) = ended {
            self.end_persistent(ended, CloseCause::TakenOver { by: id }, events);
        }
        if let Some(displaced) = displaced {
            self.displace(displaced, id, DisplacementCause::SessionQuota, events);
        }
        if !client_id.is_empty() && self.has_wills() && !matches!(credential, CredentialReference::Token(_)) {
            self.settle_wills(&ClientName::new(&principal, &client_id), (position, at), events);
        }
        let subscriptions = Subscriptions::default();
        let session = Session {
            id,
            epoch,
            principal,
            client_id,
            credential,
            peer,
            opened_at: at,
            version,
            subscriptions,
            device_type,
        };
        let session = Arc::new(session);
        self.sessions.insert(Arc::clone(&session));
        self.spare(&session);
        if let Some((persistent, request)) = persistent.zip(request) {
            self.begin_partitions(request.partitions, events);
            let expiry_s = self.granted_expiry_s(&session.principal.space(), request.expiry_s);
            self.attach(persistent, &session, expiry_s, events);
        }
        if let Some(will) = will {
            self.add_will(&session, will);
        }
        self.note_connection(&session, LifecycleKind::Connected, Some(at), events);
        let resumed = session.principal.device().filter(|_| persistent.is_some()).cloned();
        events.push(Event::SessionOpened { session });
        if let Some(device) = resumed {
            self.hand_over(&device, Some(at), events);
        }
        Ok(Outcome::SessionOpened { index: position.index, replaced: taken_over.first().copied() })
    }

    /// Decides which persistent session a new connection gets, and which sessions it ends. Assigns a client ID if a new
    /// persistent session has none.
    fn plan_opening(&self, input: &mut OpenSession) -> Result<Opening, Rejection> {
        // A live view must not affect the persistent session of a client with the same client ID.
        let is_client = !matches!(input.credential, CredentialReference::Token(_));
        let known = self.persistent.of_client(&input.principal, &input.client_id).filter(|_| is_client);
        let mut opening = Opening { ended: known, ..Opening::default() };
        if let Some(request) = input.request.filter(|_| is_client) {
            if known.is_some_and(|known| self.resumes(known, &request, input.at)) {
                (opening.persistent, opening.is_resumed) = (opening.ended.take(), true);
            } else if self.granted_expiry_s(&input.principal.space(), request.expiry_s) > 0 {
                if input.client_id.is_empty() {
                    input.client_id = format!("auto-{}", request.queue).into();
                }
                opening.persistent = Some(self.new_session_id(input, &request)?);
                if known.is_none() {
                    opening.displaced = self.displaced_session(&input.principal, &request)?;
                }
            }
        }
        let (principal, client_id) = (&input.principal, &input.client_id);
        if opening.persistent.is_some() {
            opening.taken_over.extend(self.sessions.with_client_id(principal, client_id));
            opening.taken_over.sort_unstable();
        } else {
            let attached = known.and_then(|known| self.connection_of(known));
            opening.taken_over.extend(self.sessions.of_client(principal, client_id).or(attached));
        }
        Ok(opening)
    }

    fn check_clients(&self, principal: &Principal, leaving: usize) -> Result<(), Rejection> {
        let (Principal::Broker(_), Some(max)) = (principal, self.limits.clients_per_broker_max) else {
            return Ok(());
        };
        match self.sessions.count_of_space(&principal.space()) - (leaving as u64) < max {
            true => Ok(()),
            false => Err(Rejection::TooMany { limit: Limit::ClientsPerBroker, max }),
        }
    }

    /// Anyone who can sign up may be a user, so even clean sessions count toward a user's quota.
    fn check_user_connections(
        &self,
        input: &OpenSession,
        taken_over: &[SessionId],
        displaced: Option<SessionId>,
    ) -> Result<(), Rejection> {
        let displaced = displaced.and_then(|id| self.connection_of(id));
        let staying = self.sessions.unsorted_of_entity(&input.principal).filter(|it| {
            !it.is_view() && !self.is_ending(it) && !taken_over.contains(&it.id) && displaced != Some(it.id)
        });
        let max = self.limits.sessions_per_device_max;
        match matches!(input.credential, CredentialReference::Token(_))
            || (staying.count() as u64) < max.max(1)
        {
            true => Ok(()),
            false => Err(Rejection::TooMany { limit: Limit::ConnectionsPerUser, max }),
        }
    }

    pub(in crate::domain::catalog) fn change_subscriptions(
        &mut self,
        position: LogPosition,
        input: &ChangeSubscriptions,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let connection = self.open_connection(input.id, input.epoch);
        let subscriber = connection.and_then(|connection| self.subscriber_of(connection.id));
        let before = Arc::clone(subscriber.ok_or(Rejection::SessionOver { id: input.id })?);
        let is_persistent = before.id != input.id;
        let limits = SubscriptionLimits {
            count_max: usize::try_from(input.subscriptions_max).unwrap_or(usize::MAX),
            may_be_large: self.has(Gate::BACKEND_SUBSCRIPTION_LIMITS) && before.has_backend_limits(),
        };
        let requests = input.added.iter().map(|(filter, options)| match split_shared(filter) {
            None => Some((filter, *options)),
            Some(_) if !self.admits_member(&before, filter) => None,
            // Cap at QoS 1, because a started QoS 2 delivery cannot move to another member (MQTT5-4.8.2-5).
            Some(_) => {
                Some((filter, SubscriptionOptions { qos: options.qos.min(QoS::AtLeastOnce), ..*options }))
            }
        });
        let edit = SubscriptionEdit::new(&before.subscriptions, &input.removed, requests, limits);
        let item = is_persistent.then(|| self.wanted_stored(&before, input, &edit.codes, position)).flatten();
        item.as_ref().map_or(Ok(()), |item| self.spool.check_room(item))?;

        if !edit.is_empty() {
            let subscriptions = edit.result();
            let subscriptions = match is_persistent {
                true => self.persistent.deduplicated(before.id, subscriptions),
                false => self.sessions.deduplicated(before.id, subscriptions),
            };
            let session = Arc::new(Session { subscriptions, ..Session::clone(&before) });
            if let Some(known) = self.persistent.entry(session.id) {
                let mut state = Persistence::clone(&known.1);
                state.subscribed.update(&edit, &session.subscriptions, self.next_stamp());
                self.persistent.replace(&known, (Arc::clone(&session), Arc::new(state)));
            } else {
                self.sessions.update(&session);
            }
            let (added, removed) = (edit.added, edit.removed);
            for (filter, _) in removed.iter().filter(|(it, _)| split_shared(it).is_some()) {
                if session.subscriptions.get(filter).is_none() {
                    self.leave_shared_subscription(&session, filter, events);
                }
            }
            added.iter().for_each(|(filter, _)| self.join_shared_subscription(&session, filter, events));
            added
                .iter()
                .for_each(|(filter, _)| self.trim_shared_subscription(&session, filter, input.id, events));
            events.push(Event::SubscriptionsChanged { session, added, removed });
            if let Some(device) = before.principal.device() {
                self.hand_over(device, None, events);
            }
        }
        // Only the leader asks for ticks, and its label index may be complete before this node's.
        if before.device_type.is_application() {
            self.advance_label_index();
        }
        let spooled = item.map(|item| self.add_to_spool(item, None, events));
        Ok(Outcome::SubscriptionsChanged { position, codes: edit.codes, spooled })
    }

    /// The spool item that queues stored messages for a persistent session's new subscriptions, if any are needed.
    fn wanted_stored(
        &self,
        session: &Session,
        input: &ChangeSubscriptions,
        codes: &[SubackCode],
        position: LogPosition,
    ) -> Option<SpoolItem> {
        let added = input.added.iter().zip(codes).zip(&input.wants_stored);
        let queued = added.filter(|((_, code), wants)| {
            **wants && matches!(code, SubackCode::Granted(QoS::AtLeastOnce | QoS::ExactlyOnce))
        });
        let filters: Vec<SmolStr> = queued.map(|(((filter, _), _), _)| filter.clone()).collect();
        let is_needed = !filters.is_empty() && self.has_stored_messages(&session.principal.space());
        is_needed.then_some(SpoolItem::Subscribed { session: session.id, filters, position })
    }

    /// Ends all sessions of a deleted entity, including persistent sessions.
    pub(in crate::domain::catalog) fn end_sessions_of(
        &mut self,
        principal: &Principal,
        events: &mut Vec<Event>,
    ) {
        if principal.device().is_none() && self.sweep_if_large(SweepScope::Deleted(principal.space()), events)
        {
            return;
        }
        for id in self.sessions.of_entity(principal) {
            self.end_session(id, CloseCause::Revoked, None, events);
        }
        for id in self.persistent.of_entity(principal) {
            self.end_persistent(id, CloseCause::Revoked, events);
        }
    }

    /// Ends the sessions in a space: of a registry and of its devices.
    pub(in crate::domain::catalog) fn end_sessions_of_space(
        &mut self,
        space: &SpaceId,
        events: &mut Vec<Event>,
    ) {
        if self.sweep_if_large(SweepScope::Disabled(space.clone()), events) {
            return;
        }
        for id in self.sessions.of_space(space) {
            self.end_session(id, CloseCause::Revoked, None, events);
        }
    }

    /// Ends the sessions that authenticated with a credential. The owner must still exist.
    pub(in crate::domain::catalog) fn end_sessions_of_credential(
        &mut self,
        owner: &Owner,
        credential: &CredentialReference,
        events: &mut Vec<Event>,
    ) {
        let Some(principal) = self.principal(owner.id()) else { return };
        let scope = match credential {
            _ if principal.device().is_some() => None,
            CredentialReference::Certificate(it) => Some(SweepScope::Certificate(principal.space(), *it)),
            CredentialReference::Password(it) => Some(SweepScope::Password(principal.space(), it.clone())),
            CredentialReference::Token(_) | CredentialReference::External(_) => None,
        };
        if scope.is_some_and(|scope| self.sweep_if_large(scope, events)) {
            return;
        }
        for id in self.sessions.of_entity(&principal) {
            if self.sessions.get(id).is_some_and(|session| session.credential == *credential) {
                self.end_session(id, CloseCause::Revoked, None, events);
            }
        }
    }

    /// Ends the sessions that an API token has opened.
    pub(in crate::domain::catalog) fn end_sessions_of_token(
        &mut self,
        token: &TokenId,
        events: &mut Vec<Event>,
    ) {
        for id in self.sessions.of_token(token) {
            self.end_session(id, CloseCause::Revoked, None, events);
        }
    }

    /// Restores an epoch from a snapshot.
    pub(in crate::domain::catalog) fn insert_epoch(
        &mut self,
        node: u32,
        epoch: u64,
    ) -> Result<(), Rejection> {
        if self.sessions.epoch(node).is_some() {
            return Err(Rejection::EpochOver { node });
        }
        self.sessions.set_epoch(node, Some(epoch));
        Ok(())
    }

    /// Restores a session from a snapshot.
    pub(in crate::domain::catalog) fn insert_session(
        &mut self,
        session: Arc<Session>,
    ) -> Result<(), Rejection> {
        if self.sweep_cause(&session).is_none() {
            self.check_epoch(session.id, session.epoch)?;
            admitted(self, &session.principal, &session.credential)?;
        }
        let is_new = self.sessions.get(session.id).is_none()
            && self.sessions.of_client(&session.principal, &session.client_id).is_none();
        if !is_new {
            let id = SmolStr::new(session.id.to_string());
            return Err(Rejection::IdTaken { resource: Resource::Session, id });
        }
        self.sessions.insert(session);
        Ok(())
    }

    fn check_epoch(&self, id: SessionId, epoch: u64) -> Result<(), Rejection> {
        if self.sessions.epoch(id.node) == Some(epoch) {
            Ok(())
        } else {
            Err(Rejection::EpochOver { node: id.node })
        }
    }

    /// Ends a connection's session, and marks its persistent session as offline. `at` is the disconnect time, if known.
    pub(in crate::domain::catalog) fn end_session(
        &mut self,
        id: SessionId,
        cause: CloseCause,
        at: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        self.end_session_because(id, (cause, cause.end()), at, events);
    }

    pub(in crate::domain::catalog) fn end_session_because(
        &mut self,
        id: SessionId,
        (cause, reason): (CloseCause, End),
        at: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        let Some(session) = self.sessions.remove(id) else { return };
        let swept = self.sweep_cause(&session);
        let close = self.endings.remove(&session);
        let is_revoked = cause == CloseCause::Revoked || swept == Some(CloseCause::Revoked);
        // A session that was already over keeps its original reason.
        let (cause, reason, at) = match (close, swept) {
            (Some(close), _) => (CloseCause::Closed, close.reason, Some(close.at)),
            (None, Some(cause)) => (cause, cause.end(), at),
            (None, None) => (cause, reason, at),
        };
        self.note_connection(&session, LifecycleKind::Disconnected(reason), at, events);
        self.note_end_for_rollouts(&session, reason, events);
        if is_revoked {
            self.withdraw_will((id, session.epoch), events);
        } else {
            self.disconnect_will((id, session.epoch), close.is_some());
        }
        self.take_back_commands(&session, at, events);
        self.leave_shared_subscriptions(&session, events);
        events.push(Event::SessionClosed { session, cause });
        if let Some(persistent) = self.persistent_session_of(id) {
            self.detach(persistent, at, events);
        }
    }
}

/// The planned effects of opening a session.
#[derive(Default)]
struct Opening {
    /// The persistent session that the connection gets, old or new.
    persistent: Option<SessionId>,
    /// Whether that session exists already.
    is_resumed: bool,
    /// The client's own persistent session, if it ends.
    ended: Option<SessionId>,
    /// The persistent session that is evicted to stay within the quota.
    displaced: Option<SessionId>,
    /// The connections that are taken over.
    taken_over: Vec<SessionId>,
}
