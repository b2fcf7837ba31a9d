//! The table of persistent sessions and its indices.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use crate::domain::catalog::clients::session_table::{Sessions, count_down};
use crate::domain::catalog::queries::insertion_order::leaf_filling;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::running_time::{RunningInstant, RunningTime};
use crate::domain::session::{Persistence, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;

/// A lowered session expiry that is not yet written to all sessions of a space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiryCap {
    pub expiry_s: u32,
    /// When the setting was lowered. Sessions whose latest connection is newer already follow the setting.
    pub since: Stamp,
    /// Sessions with lower IDs are done.
    pub next: SessionId,
}

/// All persistent sessions of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct PersistentSessions {
    pub(in crate::domain::catalog) sessions: Sessions<Arc<Persistence>>,
    by_connection: OrdMap<SessionId, SessionId>,
    /// Offline sessions, by expiry time. A session without a disconnect time is due at once, so that a tick sets one.
    due: OrdSet<(Timestamp, SessionId)>,
    /// The offline sessions that have left `due` because of pauses, by the running time at which they expire.
    postponed: OrdSet<(RunningInstant, SessionId)>,
    /// The offline sessions of registries, services and brokers, by username and disconnect time.
    offline: OrdSet<(SmolStr, Timestamp, SessionId)>,
    /// Session counts of registries, services and brokers. A device has so few sessions that they are counted on
    /// demand.
    counts: OrdMap<SmolStr, u64>,
    /// The unfinished expiry caps of each space, oldest first. No list is empty.
    pub(in crate::domain::catalog) caps: OrdMap<SpaceId, Vec<ExpiryCap>>,
}

impl PersistentSessions {
    pub(in crate::domain::catalog) fn state(&self, id: SessionId) -> Option<&Arc<Persistence>> {
        self.sessions.entry(id).map(|(_, state)| state)
    }

    /// The sessions that have a connection, in the order of their connections.
    pub(in crate::domain::catalog) fn connected(&self) -> impl Iterator<Item = SessionId> {
        self.by_connection.values().copied().inspect(|_| visits::note())
    }

    pub(in crate::domain::catalog) fn connected_count(&self) -> usize {
        self.by_connection.len()
    }

    /// All sessions in order.
    pub(in crate::domain::catalog) fn iter(
        &self,
    ) -> impl Iterator<Item = (&Arc<Session>, &Arc<Persistence>)> {
        self.sessions.entries().map(|(session, state)| (session, state))
    }

    pub(in crate::domain::catalog) fn of_connection(&self, connection: SessionId) -> Option<SessionId> {
        self.by_connection.get(&connection).copied()
    }

    /// The only session with this identity and client ID.
    pub(in crate::domain::catalog) fn of_client(
        &self,
        principal: &Principal,
        client_id: &str,
    ) -> Option<SessionId> {
        self.sessions.with_client_id(principal, client_id).next()
    }

    pub(super) fn count_of(&self, principal: &Principal) -> u64 {
        match self.counts.get(principal.id()) {
            Some(count) => *count,
            None if principal.device().is_some() => self.sessions.of_entity(principal).len() as u64,
            None => 0,
        }
    }

    pub(in crate::domain::catalog) fn offline_count(&self) -> usize {
        self.sessions.count() - self.by_connection.len()
    }

    /// The offline sessions of an identity with their disconnect times, oldest first, starting at `from`.
    pub(in crate::domain::catalog) fn offline(
        &self,
        principal: &Principal,
        from: Option<(Timestamp, SessionId)>,
    ) -> impl Iterator<Item = (Timestamp, SessionId)> {
        let (since, id) = from.unwrap_or((Timestamp::default(), SessionId::first_of(0)));
        let is_indexed = principal.device().is_none() || self.counts.contains_key(principal.id());
        let own = if is_indexed { Vec::new() } else { self.sessions.of_entity(principal) };
        let offline = own.into_iter().filter_map(|id| Some((offline_since(self.state(id)?)?, id)));
        let mut of_device: Vec<_> = offline.filter(|position| *position >= (since, id)).collect();
        of_device.sort_unstable();
        let later = self.offline.range((SmolStr::new(principal.id()), since, id)..);
        let indexed = later.take_while(move |(login, ..)| login == principal.id());
        of_device.into_iter().chain(indexed.map(|(_, since, id)| (*since, *id)))
    }

    pub(super) fn first_due(&self, running_time: &RunningTime) -> Option<(Timestamp, SessionId)> {
        let postponed = self.postponed.get_min().map(|(until, id)| (running_time.date_of(*until), *id));
        self.due.get_min().copied().into_iter().chain(postponed).min()
    }

    /// Adds a session, whose ID must be unused.
    pub(in crate::domain::catalog) fn insert(&mut self, session: Arc<Session>, state: Arc<Persistence>) {
        self.add_to_counts(&session);
        self.index(&session, &state);
        self.sessions.insert_entry(session, state);
    }

    /// Adds sessions from a snapshot, which lists them in the order of their IDs.
    ///
    /// # Errors
    /// A session that has the same ID, client or connection as another. The table is then inconsistent.
    pub(in crate::domain::catalog) fn load(
        &mut self,
        mut entries: Vec<(Arc<Session>, Arc<Persistence>)>,
    ) -> Result<(), Arc<Session>> {
        self.sessions.load(&mut entries)?;
        entries.sort_by_cached_key(|(session, state)| (state.expires_at(), session.id));
        for (session, state) in leaf_filling(&entries) {
            if state.connection.is_some_and(|connection| self.by_connection.contains_key(&connection)) {
                return Err(Arc::clone(session));
            }
            self.add_to_counts(session);
            self.index(session, state);
        }
        Ok(())
    }

    fn add_to_counts(&mut self, session: &Session) {
        if session.has_backend_limits() {
            *self.counts.entry(session.principal.id().into()).or_insert(0) += 1;
        }
    }

    /// Replaces the state of an existing session.
    pub(in crate::domain::catalog) fn replace_state(&mut self, session: &Session, state: Persistence) {
        let state = Arc::new(state);
        if let Some(before) = self.sessions.replace_state(session.id, Arc::clone(&state)) {
            self.unindex(session, &before);
            self.index(session, &state);
        }
    }

    /// Changes the state of a session, if it exists.
    pub(in crate::domain::catalog) fn change(
        &mut self,
        id: SessionId,
        change: impl FnOnce(&mut Persistence),
    ) {
        let Some((session, before)) = self.sessions.entry(id) else { return };
        let mut after = Persistence::clone(before);
        change(&mut after);
        if after != **before {
            let session = Arc::clone(session);
            self.replace_state(&session, after);
        }
    }

    pub(in crate::domain::catalog) fn remove(
        &mut self,
        id: SessionId,
    ) -> Option<(Arc<Session>, Arc<Persistence>)> {
        let (session, state) = self.sessions.remove_entry(id)?;
        if session.has_backend_limits() {
            count_down(&mut self.counts, session.principal.id().into());
        }
        self.unindex(&session, &state);
        Some((session, state))
    }

    fn index(&mut self, session: &Session, state: &Persistence) {
        if let Some(connection) = state.connection {
            self.by_connection.insert(connection, session.id);
        } else {
            match state.postponed_until() {
                Some(until) => drop(self.postponed.insert((until, session.id))),
                None => drop(self.due.insert((state.expires_at().unwrap_or_default(), session.id))),
            }
            self.offline.extend(offline_key(session, state));
        }
    }

    fn unindex(&mut self, session: &Session, state: &Persistence) {
        if let Some(connection) = state.connection {
            self.by_connection.remove(&connection);
        } else {
            match state.postponed_until() {
                Some(until) => drop(self.postponed.remove(&(until, session.id))),
                None => drop(self.due.remove(&(state.expires_at().unwrap_or_default(), session.id))),
            }
            if let Some(key) = offline_key(session, state) {
                self.offline.remove(&key);
            }
        }
    }
}

/// `None` while connected. A session without a disconnect time has just gone offline, and sorts last.
fn offline_since(state: &Persistence) -> Option<Timestamp> {
    state.connection.is_none().then(|| state.left_at.unwrap_or(Timestamp::from_nanoseconds(u64::MAX)))
}

fn offline_key(session: &Session, state: &Persistence) -> Option<(SmolStr, Timestamp, SessionId)> {
    let since = offline_since(state).filter(|_| session.has_backend_limits())?;
    Some((session.principal.id().into(), since, session.id))
}
