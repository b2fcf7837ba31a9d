//! Removes ending sessions: a piece with each tick, and a client's own sessions when the client returns.

use std::sync::Arc;

use rookery_thresholds::Threshold;

use super::ENDED_AT_ONCE;
use super::ending_table::{Sweep, SweepScope};
use crate::domain::catalog::clients::session_lookup::{SessionLookup, SessionRow};
use crate::domain::catalog::command::{LogPosition, OpenSession};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::queues::spool_table::SPOOL_BYTES_MAX;
use crate::domain::catalog::session_state::will_table::WillStage;
use crate::domain::catalog::state::Catalog;
use crate::domain::session::{CloseCause, Session, SessionId};
use crate::domain::timestamp::Timestamp;

/// The number of sessions that a tick examines for a sweep. Most of them may belong to other spaces.
const VISITED_AT_ONCE: Threshold = Threshold::new(10_000, 8);

/// The position and time of a command, which a last will needs. Without them, the will is left to the next tick.
type Moment = Option<(LogPosition, Timestamp)>;

impl Catalog {
    /// Whether any session may be [`Self::is_ending`].
    pub fn has_endings(&self) -> bool {
        !self.endings.is_empty()
    }

    /// Whether a session is over, and only waits for its removal.
    pub fn is_ending(&self, session: &Session) -> bool {
        !self.endings.is_empty()
            && (self.endings.close_of(session).is_some() || self.sweep_cause(session).is_some())
    }

    /// The session of a connection, unless the session is over.
    pub fn open_connection(&self, id: SessionId, epoch: u64) -> Option<&Arc<Session>> {
        self.sessions.get(id).filter(|session| session.epoch == epoch && !self.is_ending(session))
    }

    /// Removes the next piece. Spaces share each piece and sweeps take turns, so that a small outage does not wait
    /// for a large one.
    pub(in crate::domain::catalog) fn end_next_piece(&mut self, moment: Moment, events: &mut Vec<Event>) {
        let closes_max = if self.has_sweeps() { ENDED_AT_ONCE.get() / 2 } else { ENDED_AT_ONCE.get() };
        let per_space = closes_max.div_ceil(self.endings.closes.len().max(1));
        let closes = self.endings.closes.values().flat_map(|closes| closes.keys().take(per_space));
        let closed: Vec<SessionId> = closes.take(closes_max).copied().collect();
        for id in &closed {
            self.remove_if_ending(*id, moment, events);
        }
        if self.has_sweeps() {
            self.advance_sweep(0, ENDED_AT_ONCE.get() - closed.len(), moment, events);
        }
    }

    /// Removes the ending sessions of a client that connects, and any that has the ID of its connection.
    pub(in crate::domain::catalog) fn end_before_opening(
        &mut self,
        input: &OpenSession,
        position: LogPosition,
        events: &mut Vec<Event>,
    ) {
        if self.endings.is_empty() {
            return;
        }
        let OpenSession { principal, client_id, .. } = input;
        let mut ids = vec![input.id];
        if principal.device().is_some() {
            ids.extend(self.sessions.of_entity(principal));
        } else if !client_id.is_empty() {
            ids.extend(self.sessions.with_client_id(principal, client_id));
        }
        // Clients with random IDs could otherwise leave sessions behind faster than ticks remove them.
        if self.spool.bytes <= SPOOL_BYTES_MAX {
            ids.extend(self.endings.closes.get(&principal.space()).and_then(|it| it.keys().next()));
        }
        ids.sort_unstable();
        ids.extend(self.persistent.of_client(principal, client_id));
        for id in ids {
            self.remove_if_ending(id, Some((position, input.at)), events);
        }
    }

    /// Publishes the overdue wills with the username and topic of a connecting client's will. A client with a random or
    /// empty client ID would otherwise publish its status first, and its old will would overwrite that.
    pub(in crate::domain::catalog) fn publish_wills_before_opening(
        &mut self,
        input: &OpenSession,
        position: LogPosition,
        events: &mut Vec<Event>,
    ) {
        let Some(will) = input.will.as_ref().filter(|_| self.has(Gate::WILLS_BEFORE_RETURN)) else { return };
        let earlier = self.wills.on_topic(&input.principal, &will.topic).unwrap_or_default();
        // The wills of the same client ID are settled later, because resuming a session withdraws a delayed will.
        let others = earlier.iter().filter(|it| it.client_id.is_empty() || it.client_id != input.client_id);
        for key @ (id, epoch) in others.map(|it| it.key).collect::<Vec<_>>() {
            if self.sessions.get(id).is_some_and(|session| session.epoch == epoch) {
                self.remove_if_ending(id, Some((position, input.at)), events);
            } else if self.pending_will(key).is_some_and(|it| it.stage == WillStage::Ended) {
                self.advance_will(key, position, input.at, events);
            }
        }
    }

    /// Finishes the sweep of a deleted space whose ID is in use again, so that the new owner inherits nothing.
    pub(in crate::domain::catalog) fn finish_sweeps_of_reused_ids(&mut self, events: &mut Vec<Event>) {
        while let Some(number) = self.endings.sweeps.iter().position(
            |it| matches!(&it.scope, SweepScope::Deleted(space) if self.principal(space.as_str()).is_some()),
        ) {
            self.advance_sweep(number, usize::MAX, None, events);
        }
    }

    /// Removes up to `ended_max` sessions of a sweep, which then goes to the end of the line unless it is finished.
    fn advance_sweep(&mut self, number: usize, ended_max: usize, moment: Moment, events: &mut Vec<Event>) {
        let (ids, next) = self.next_piece(&self.endings.sweeps[number], ended_max);
        for id in ids {
            self.remove_if_ending(id, moment, events);
        }
        let sweeps = Arc::make_mut(&mut self.endings.sweeps);
        let sweep = sweeps.remove(number);
        sweeps.extend(next.map(|next| Sweep { next, ..sweep }));
        if sweeps.is_empty() {
            self.endings.spared.clear();
        }
    }

    /// The next sessions of a sweep, and the ID at which it continues afterwards.
    fn next_piece(&self, sweep: &Sweep, ended_max: usize) -> (Vec<SessionId>, Option<SessionId>) {
        let (first, last) = (sweep.next, sweep.scope.ids().1);
        let mut later = self.persistent.rows(first, last).chain(self.sessions.rows(first, last));
        let covered = |row: SessionRow<'_>| {
            let session = match sweep.scope {
                SweepScope::RecoveredPartition(_) => self.session(self.connection_of(row.id())?)?,
                _ => row.session(),
            };
            self.covers(sweep, &session).then_some(session.id)
        };
        let ids = later.by_ref().take(VISITED_AT_ONCE.get()).filter_map(covered).take(ended_max).collect();
        (ids, later.next().map(SessionRow::id))
    }

    fn remove_if_ending(&mut self, id: SessionId, moment: Moment, events: &mut Vec<Event>) {
        let Some(session) = self.session(id).filter(|session| self.is_ending(session)) else { return };
        let cause = self.sweep_cause(&session).unwrap_or(CloseCause::Closed);
        if id.node == 0 {
            return self.end_persistent(id, cause, events);
        }
        let will = (id, session.epoch);
        self.end_session(id, cause, moment.map(|(_, now)| now), events);
        if let Some((position, now)) = moment
            && self.pending_will(will).is_some_and(|it| it.stage == WillStage::Ended)
        {
            self.advance_will(will, position, now, events);
        }
    }
}
