//! The table of persistent sessions and its indices.

use std::borrow::Cow;
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::persistent_rows::{PersistentEntry, PersistentRow, PersistentRows};
use crate::domain::catalog::clients::session_lookup::{
    OwnerKey, SessionCounts, SessionLookup, SessionRow, count_down,
};
use crate::domain::packed::PackedMap;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::running_time::{RunningInstant, RunningTime};
use crate::domain::session::{Persistence, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::{SubscriptionOptions, Subscriptions};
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
    rows: PersistentRows,
    by_owner: PackedMap<OwnerKey, ()>,
    by_connection: OrdMap<SessionId, SessionId>,
    /// Offline sessions, by expiry time. A session without a disconnect time is due at once, so that a tick sets one.
    due: PackedMap<(Timestamp, SessionId), ()>,
    /// The offline sessions that have left `due` because of pauses, by the running time at which they expire.
    postponed: OrdSet<(RunningInstant, SessionId)>,
    /// The offline sessions of registries, services and brokers, by username and disconnect time.
    offline: OrdSet<(SmolStr, Timestamp, SessionId)>,
    counts: SessionCounts,
    /// Session counts of registries, services and brokers. A device has so few sessions that they are counted on
    /// demand.
    backend_counts: OrdMap<SmolStr, u64>,
    /// The unfinished expiry caps of each space, oldest first. No list is empty.
    pub(in crate::domain::catalog) caps: OrdMap<SpaceId, Vec<ExpiryCap>>,
}

/// The keys that [`PersistentSessions::load`] has collected for the indices whose order differs from a snapshot's.
#[derive(Default)]
pub(in crate::domain::catalog) struct PendingKeys {
    by_owner: Vec<OwnerKey>,
    due: Vec<(Timestamp, SessionId)>,
}

impl SessionLookup for PersistentSessions {
    fn row(&self, id: SessionId) -> Option<SessionRow<'_>> {
        self.rows.get(id).map(PersistentRow::without_state)
    }

    fn rows(&self, first: SessionId, last: SessionId) -> impl Iterator<Item = SessionRow<'_>> {
        self.rows.range(first, last).map(PersistentRow::without_state)
    }

    fn by_owner(&self, keys: RangeInclusive<OwnerKey>) -> impl Iterator<Item = SessionId> {
        self.by_owner.range(keys).map(|(key, ())| key.id)
    }

    fn counts(&self) -> &SessionCounts {
        &self.counts
    }
}

impl PersistentSessions {
    pub(super) fn state(&self, id: SessionId) -> Option<Cow<'_, Persistence>> {
        self.rows.get(id).map(PersistentRow::state)
    }

    pub(in crate::domain::catalog) fn entry(&self, id: SessionId) -> Option<PersistentEntry> {
        self.rows.get(id).map(PersistentRow::entry)
    }

    /// A session that has a connection.
    pub(in crate::domain::catalog) fn get_connected(&self, id: SessionId) -> Option<&PersistentEntry> {
        self.rows.get_whole(id).filter(|(_, state)| state.connection.is_some())
    }

    /// The options of a session's subscriptions that match a topic name, and began no later than `latest`.
    pub(super) fn subscribed_by(&self, id: SessionId, name: &str, latest: Stamp) -> Vec<SubscriptionOptions> {
        self.rows.get(id).map(|row| row.subscribed_by(name, latest)).unwrap_or_default()
    }

    /// An equal list of a session near `id`, or else `list` itself.
    pub(in crate::domain::catalog) fn deduplicated(
        &self,
        id: SessionId,
        list: Subscriptions,
    ) -> Subscriptions {
        self.rows.deduplicated(id, list)
    }

    /// The number of sessions that are not packed.
    pub(in crate::domain::catalog) fn whole_count(&self) -> usize {
        self.rows.whole_count()
    }

    /// The sessions that have a connection, in the order of their connections.
    pub(in crate::domain::catalog) fn connected(&self) -> impl Iterator<Item = SessionId> {
        self.by_connection.values().copied().inspect(|_| visits::note())
    }

    pub(in crate::domain::catalog) fn connected_count(&self) -> usize {
        self.by_connection.len()
    }

    /// All sessions in order.
    pub(in crate::domain::catalog) fn entries(&self) -> impl Iterator<Item = PersistentEntry> {
        self.rows.entries()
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
        self.with_client_id(principal, client_id).next()
    }

    pub(super) fn count_of(&self, principal: &Principal) -> u64 {
        match self.backend_counts.get(principal.id()) {
            Some(count) => *count,
            None if principal.device().is_some() => self.rows_of_entity(principal).count() as u64,
            None => 0,
        }
    }

    pub(in crate::domain::catalog) fn offline_count(&self) -> usize {
        self.count() - self.by_connection.len()
    }

    /// The offline sessions of an identity with their disconnect times, oldest first, starting at `from`.
    pub(in crate::domain::catalog) fn offline(
        &self,
        principal: &Principal,
        from: Option<(Timestamp, SessionId)>,
    ) -> impl Iterator<Item = (Timestamp, SessionId)> {
        let (since, id) = from.unwrap_or((Timestamp::default(), SessionId::first_of(0)));
        let is_indexed = principal.device().is_none() || self.backend_counts.contains_key(principal.id());
        let own = if is_indexed { Vec::new() } else { self.of_entity(principal) };
        let offline = own.into_iter().filter_map(|id| Some((offline_since(&*self.state(id)?)?, id)));
        let mut of_device: Vec<_> = offline.filter(|position| *position >= (since, id)).collect();
        of_device.sort_unstable();
        let later = self.offline.range((SmolStr::new(principal.id()), since, id)..);
        let indexed = later.take_while(move |(login, ..)| login == principal.id());
        of_device.into_iter().chain(indexed.map(|(_, since, id)| (*since, *id)))
    }

    pub(super) fn first_due(&self, running_time: &RunningTime) -> Option<(Timestamp, SessionId)> {
        let postponed = self.postponed.get_min().map(|(until, id)| (running_time.date_of(*until), *id));
        self.due.range(..).next().map(|(key, ())| key).into_iter().chain(postponed).min()
    }

    /// Adds a session, whose ID must be unused.
    pub(super) fn insert(&mut self, entry: PersistentEntry) {
        let (session, state) = &entry;
        self.add_to_counts(session);
        self.index(session, state);
        self.by_owner.insert(&OwnerKey::of(session), &());
        self.rows.insert(entry);
    }

    /// Adds and packs a session from a snapshot. [`Self::finish_loading`] must follow the last one. Returns false if
    /// another session has the same ID or connection. The table is then inconsistent.
    pub(in crate::domain::catalog) fn load(
        &mut self,
        mut entry: PersistentEntry,
        pending: &mut PendingKeys,
    ) -> bool {
        let (session, state) = (Arc::make_mut(&mut entry.0), &*entry.1);
        if state.connection.is_some_and(|connection| self.by_connection.contains_key(&connection)) {
            return false;
        }
        session.subscriptions = self.deduplicated(session.id, std::mem::take(&mut session.subscriptions));
        self.add_to_counts(session);
        self.index_without_due(session, state);
        pending.due.extend(due_key(session, state));
        pending.by_owner.push(OwnerKey::of(session));
        self.rows.insert(entry)
    }

    /// Completes the indices after [`Self::load`].
    ///
    /// # Errors
    /// A session that has the same identity and client ID as another. The table is then inconsistent.
    pub(in crate::domain::catalog) fn finish_loading(
        &mut self,
        pending: PendingKeys,
    ) -> Result<(), SessionId> {
        let PendingKeys { mut by_owner, mut due } = pending;
        let was_empty = self.by_owner.len() == 0;
        due.sort_unstable();
        self.due.extend_sorted(due.into_iter().map(|key| (key, ())));
        by_owner.sort_unstable();
        self.by_owner.extend_sorted(by_owner.iter().map(|key| (*key, ())));
        // Among the new sessions, only those with equal hashes can belong to the same client.
        let same_hashes = by_owner.chunk_by(OwnerKey::has_same_hashes);
        let suspects = same_hashes.filter(|keys| keys.len() > 1 || !was_empty).flatten();
        let duplicate = suspects
            .filter_map(|key| self.row(key.id))
            .find(|it| self.with_client_id(&it.principal(), it.client_id()).nth(1).is_some());
        duplicate.map_or(Ok(()), |row| Err(row.id()))
    }

    fn add_to_counts(&mut self, session: &Session) {
        self.counts.add(session);
        if session.has_backend_limits() {
            *self.backend_counts.entry(session.principal.id().into()).or_insert(0) += 1;
        }
    }

    /// Replaces the current [`Self::entry`] with a version that has the same ID, identity and client ID.
    pub(in crate::domain::catalog) fn replace(&mut self, before: &PersistentEntry, after: PersistentEntry) {
        self.counts.change(Some(&before.0), Some(&after.0));
        // A connected session is indexed only by its connection.
        if before.1.connection.is_none() || before.1.connection != after.1.connection {
            self.unindex(&before.0, &before.1);
            self.index(&after.0, &after.1);
        }
        self.rows.replace(after);
    }

    /// Changes the state of a session, if it exists.
    pub(in crate::domain::catalog) fn change(
        &mut self,
        id: SessionId,
        change: impl FnOnce(&mut Persistence),
    ) {
        let Some(row) = self.rows.get(id) else { return };
        let state = row.state();
        let mut after = Persistence::clone(&state);
        change(&mut after);
        if after != *state {
            let before = row.entry();
            self.replace(&before, (Arc::clone(&before.0), Arc::new(after)));
        }
    }

    pub(super) fn remove(&mut self, id: SessionId) -> Option<PersistentEntry> {
        let (session, state) = self.rows.remove(id)?;
        self.by_owner.remove(&OwnerKey::of(&session));
        self.counts.remove(&session);
        if session.has_backend_limits() {
            count_down(&mut self.backend_counts, session.principal.id().into());
        }
        self.unindex(&session, &state);
        Some((session, state))
    }

    fn index(&mut self, session: &Session, state: &Persistence) {
        if let Some(key) = due_key(session, state) {
            self.due.insert(&key, &());
        }
        self.index_without_due(session, state);
    }

    fn index_without_due(&mut self, session: &Session, state: &Persistence) {
        if let Some(connection) = state.connection {
            self.by_connection.insert(connection, session.id);
        } else {
            self.postponed.extend(state.postponed_until().map(|until| (until, session.id)));
            self.offline.extend(offline_key(session, state));
        }
    }

    fn unindex(&mut self, session: &Session, state: &Persistence) {
        if let Some(key) = due_key(session, state) {
            self.due.remove(&key);
        }
        if let Some(key) = offline_key(session, state) {
            self.offline.remove(&key);
        }
        if let Some(connection) = state.connection {
            self.by_connection.remove(&connection);
        } else if let Some(until) = state.postponed_until() {
            self.postponed.remove(&(until, session.id));
        }
    }
}

/// `None` if the session is connected or postponed.
fn due_key(session: &Session, state: &Persistence) -> Option<(Timestamp, SessionId)> {
    let is_due = state.connection.is_none() && state.postponed_from.is_none();
    is_due.then(|| (state.expires_at().unwrap_or_default(), session.id))
}

/// `None` while connected. A session without a disconnect time has just gone offline, and sorts last.
fn offline_since(state: &Persistence) -> Option<Timestamp> {
    state.connection.is_none().then(|| state.left_at.unwrap_or(Timestamp::from_nanoseconds(u64::MAX)))
}

fn offline_key(session: &Session, state: &Persistence) -> Option<(SmolStr, Timestamp, SessionId)> {
    let since = offline_since(state).filter(|_| session.has_backend_limits())?;
    Some((session.principal.id().into(), since, session.id))
}
