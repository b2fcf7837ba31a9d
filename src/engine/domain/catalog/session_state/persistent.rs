//! Creates, resumes, detaches and expires persistent sessions.
//!
//! A persistent session holds the subscriptions, and its connection is an ordinary session without any. A takeover,
//! revocation or node failure therefore ends only the connection.

use std::borrow::Cow;
use std::sync::Arc;

use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::command::{LogPosition, OpenSession, SessionRequest};
use crate::domain::catalog::endings::ENDED_AT_ONCE;
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::placement::{home, running_partition};
use crate::domain::principal::Principal;
use crate::domain::queue::QueueAddress;
use crate::domain::session::{CloseCause, Persistence, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::{SubscriptionOptions, SubscriptionStarts};
use crate::domain::timestamp::Timestamp;

/// Maximum number of sessions, last wills and commands per tick, which bounds the time to apply a tick.
const TICK_ITEMS_MAX: Threshold = Threshold::new(10_000, 8);

/// From format 5 on, a tick expires at most this many sessions, because each also leaves the subscription index.
const EXPIRED_AT_ONCE: Threshold = Threshold::new(2_000, 2);

impl Catalog {
    /// The connection and expiry state of a persistent session; `None` for any other ID. Unpacks a copy if the session
    /// is offline.
    pub fn persistence(&self, id: SessionId) -> Option<Cow<'_, Persistence>> {
        self.persistent.state(id)
    }

    /// Whether a persistent session has this ID.
    pub fn has_persistent_session(&self, id: SessionId) -> bool {
        self.persistent.row(id).is_some()
    }

    /// As [`Self::persistence`], but `None` if the session is offline, so that nothing is unpacked.
    pub fn connected_persistence(&self, id: SessionId) -> Option<&Persistence> {
        self.persistent.get_connected(id).map(|(_, state)| &**state)
    }

    /// The connection of a persistent session; `None` if the session is offline, and for any other ID.
    pub fn connection_of(&self, persistent: SessionId) -> Option<SessionId> {
        self.connected_persistence(persistent)?.connection
    }

    /// The persistent session that a connection is attached to.
    pub fn persistent_session_of(&self, connection: SessionId) -> Option<SessionId> {
        self.persistent.of_connection(connection)
    }

    /// The persistent session with this identity and client ID.
    pub fn persistent_session_of_client(&self, principal: &Principal, client_id: &str) -> Option<SessionId> {
        self.persistent.of_client(principal, client_id)
    }

    /// The options of the subscriptions that match a topic name and began no later than `latest`, for a persistent
    /// session or a shared subscription with queues.
    pub fn subscribed_by(&self, id: SessionId, name: &str, latest: Stamp) -> Vec<SubscriptionOptions> {
        if !id.is_shared_subscription() {
            return self.persistent.subscribed_by(id, name, latest);
        }
        let group =
            self.shared_subscription(id).filter(|it| it.queued_since.is_some_and(|since| since <= latest));
        group
            .into_iter()
            .flat_map(|it| it.session.subscriptions.matching(name))
            .map(|(_, options)| options)
            .collect()
    }

    /// When the next tick is needed: to expire a session, command, login or operation, publish a last will, or start a
    /// timer.
    pub fn next_due(&self) -> Option<Timestamp> {
        let (session, will) = (self.persistent.first_due(&self.running_time), self.wills.first_due());
        session
            .map(|(at, _)| at)
            .into_iter()
            .chain(will.map(|(at, _)| at))
            .chain(self.next_command_due())
            .chain(self.next_history_expiry())
            .chain(
                (self.has_expiry_caps() || !self.endings.is_empty() || !self.index.labels.is_finished())
                    .then(Timestamp::default),
            )
            .chain(self.next_alarm_tick())
            .chain(self.index.logins.first_to_expire().map(|(at, _)| *at))
            .min()
    }

    pub(in crate::domain::catalog) fn tick(
        &mut self,
        position: LogPosition,
        now: Timestamp,
        events: &mut Vec<Event>,
    ) {
        self.advance_expiry_caps();
        self.advance_label_index();
        self.expire_history(now);
        self.tidy_alarms(now, events);
        self.end_next_piece(Some((position, now)), events);
        let mut wills_left =
            if self.has(Gate::PACED_DISCONNECTS) { ENDED_AT_ONCE.get() } else { TICK_ITEMS_MAX.get() };
        let mut expired = 0;
        for _ in 0..TICK_ITEMS_MAX.get() {
            // Last wills come first, because subscribers are waiting. A failed node also leaves many sessions that only
            // need a disconnect time.
            if let Some((_, key)) = self.wills.first_due().filter(|(at, _)| *at <= now && wills_left > 0) {
                wills_left -= 1;
                self.advance_will(key, position, now, events);
            } else if let Some((_, id)) =
                self.persistent.first_due(&self.running_time).filter(|(at, _)| *at <= now)
            {
                self.persistent.change(id, |it| it.left_at = it.left_at.or(Some(now)));
                if self.capped_persistence(id).is_some_and(|it| self.has_expired(&it, now)) {
                    self.end_persistent(id, CloseCause::Closed, events);
                    expired += 1;
                    if expired == EXPIRED_AT_ONCE.get() && self.has(Gate::PACED_EXPIRY) {
                        break;
                    }
                } else {
                    self.postpone(id, now);
                }
            } else if !self.advance_commands(now, events) && !self.expire_login(now, events) {
                break;
            }
        }
    }

    /// Whether the client has been offline for the session's expiry interval, in running time.
    pub(in crate::domain::catalog) fn has_expired(&self, state: &Persistence, now: Timestamp) -> bool {
        let postponed = state.postponed_until().map(|until| self.running_time.date_of(until));
        let end = postponed.or_else(|| Some(self.running_time.deadline(state.left_at?, state.expiry_s)));
        end.is_some_and(|at| at <= now)
    }

    /// Switches a session that has outlived its expiry date to running time, so that later pauses need not touch it.
    fn postpone(&mut self, id: SessionId, now: Timestamp) {
        self.persistent.change(id, |it| {
            if it.expires_at().is_some_and(|at| at <= now) {
                it.postponed_from = it.left_at.map(|at| self.running_time.at(at));
            }
        });
    }

    /// Whether a connecting client resumes its existing session, `known`.
    pub(in crate::domain::catalog) fn resumes(
        &self,
        known: SessionId,
        request: &SessionRequest,
        now: Timestamp,
    ) -> bool {
        // A session with expiry 0 ends with the connection that is about to be taken over.
        !request.clean_start
            && self.capped_persistence(known).is_some_and(|it| it.expiry_s > 0 && !self.has_expired(&it, now))
    }

    /// The identifier of a new persistent session.
    pub(in crate::domain::catalog) fn new_session_id(
        &self,
        input: &OpenSession,
        request: &SessionRequest,
    ) -> Result<SessionId, Rejection> {
        let count = Some(self.partition_count()).filter(|count| *count > 0).unwrap_or(request.partitions);
        let preferred = home(&input.principal, &input.client_id, count);
        let partition = running_partition(preferred, count, request.stopped_partitions, request.queue.0);
        let id = QueueAddress { partition, queue: request.queue }.session();
        match self.has_persistent_session(id) {
            true => Err(Rejection::IdTaken { resource: Resource::Session, id: id.to_string().into() }),
            false => Ok(id),
        }
    }

    /// The session to evict, if the identity has reached its quota of persistent sessions.
    pub(in crate::domain::catalog) fn displaced_session(
        &self,
        principal: &Principal,
        request: &SessionRequest,
    ) -> Result<Option<SessionId>, Rejection> {
        let (limit, max) = self.session_quota(principal);
        if self.persistent.count_of(principal) < max {
            return Ok(None);
        }
        self.session_to_displace(principal, request.displace)
            .map(Some)
            .ok_or(Rejection::TooMany { limit, max })
    }

    /// Attaches a connection to the persistent session `id`, creating the session if necessary.
    pub(in crate::domain::catalog) fn attach(
        &mut self,
        id: SessionId,
        connection: &Session,
        expiry_s: u32,
        events: &mut Vec<Event>,
    ) {
        let known = self.persistent.entry(id);
        let mut session = Session { id, epoch: 0, ..connection.clone() };
        let mut subscribed = SubscriptionStarts::default();
        if let Some((before, state)) = &known {
            session.opened_at = before.opened_at;
            session.subscriptions = self.persistent.deduplicated(id, before.subscriptions.clone());
            subscribed = state.subscribed.clone();
        }
        let (session, attached) = (Arc::new(session), self.next_stamp());
        let state = Persistence {
            expiry_s,
            connection: Some(connection.id),
            attached,
            left_at: None,
            postponed_from: None,
            subscribed,
        };
        let entry = (Arc::clone(&session), Arc::new(state));
        match &known {
            Some(before) => self.persistent.replace(before, entry),
            None => self.persistent.insert(entry),
        }
        // The index records whether each subscriber supports properties, so a new MQTT version requires reindexing.
        // So do different claims, which change the permissions.
        if known.is_some_and(|(before, _)| {
            before.version != session.version || before.credential.labels() != session.credential.labels()
        }) {
            let all: Vec<_> =
                session.subscriptions.iter().map(|(it, options)| (SmolStr::new(it), options)).collect();
            let session = Arc::clone(&session);
            events.push(Event::SubscriptionsChanged { session, added: all.clone(), removed: all });
        }
        self.attachment_changed(session, events);
    }

    /// Marks a persistent session as offline, or ends it if its expiry is 0. `at` is the disconnect time, if known.
    pub(in crate::domain::catalog) fn detach(
        &mut self,
        id: SessionId,
        at: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        // Read the session first, because the change packs it.
        let Some(before) = self.persistent.entry(id) else { return };
        let is_over = self.capped_persistence(id).is_some_and(|it| it.expiry_s == 0);
        let state = Persistence { connection: None, left_at: at, ..Persistence::clone(&before.1) };
        self.persistent.replace(&before, (Arc::clone(&before.0), Arc::new(state)));
        if is_over {
            self.end_persistent(id, CloseCause::Closed, events);
        } else {
            self.attachment_changed(before.0, events);
        }
    }

    /// Ends a persistent session, and closes its connection, if any, with `cause`.
    pub(in crate::domain::catalog) fn end_persistent(
        &mut self,
        id: SessionId,
        cause: CloseCause,
        events: &mut Vec<Event>,
    ) {
        let Some((session, state)) = self.persistent.remove(id) else { return };
        if let Some(connection) = state.connection {
            self.end_session(connection, cause, None, events);
        }
        self.seen.remove(&id);
        self.leave_shared_subscriptions(&session, events);
        self.cancel_will_delays(&session);
        events.push(Event::PersistentSessionEnded { session });
    }

    pub(in crate::domain::catalog) fn delete_session(
        &mut self,
        id: SessionId,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        self.persistent.row(id).ok_or_else(|| not_found(Resource::Session, &id.to_string()))?;
        self.end_persistent(id, CloseCause::Deleted, events);
        Ok(())
    }
}
