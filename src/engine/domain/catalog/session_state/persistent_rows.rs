//! The persistent sessions by ID. Offline sessions are [packed](PackedSession) if they can be, and connected ones never
//! are, so routing to a connection unpacks nothing.

use std::borrow::Cow;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use crate::domain::catalog::clients::packed_session::PackedSession;
use crate::domain::catalog::clients::session_lookup::{FIRST_ID, LAST_ID, SessionRow, deduplicated};
use crate::domain::packed::{PackKey, PageTree};
use crate::domain::session::{Persistence, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::{SubscriptionOptions, Subscriptions};
use crate::domain::visits;

/// The two records of a persistent session.
pub(in crate::domain::catalog) type PersistentEntry = (Arc<Session>, Arc<Persistence>);

/// A persistent session in the form in which the table has it.
#[derive(Clone, Copy)]
pub(in crate::domain::catalog) enum PersistentRow<'a> {
    Whole(&'a PersistentEntry),
    Packed(PackedSession<'a>),
}

impl<'a> PersistentRow<'a> {
    pub(super) fn without_state(self) -> SessionRow<'a> {
        match self {
            Self::Whole((session, _)) => SessionRow::Whole(session),
            Self::Packed(packed) => SessionRow::Packed(packed),
        }
    }

    pub(super) fn state(self) -> Cow<'a, Persistence> {
        match self {
            Self::Whole((_, state)) => Cow::Borrowed(&**state),
            Self::Packed(packed) => Cow::Owned(packed.state()),
        }
    }

    pub(super) fn entry(self) -> PersistentEntry {
        match self {
            Self::Whole(entry) => entry.clone(),
            Self::Packed(packed) => (Arc::new(packed.session()), Arc::new(packed.state())),
        }
    }

    /// The options of the subscriptions that match a topic name, and began no later than `latest`.
    pub(super) fn subscribed_by(self, name: &str, latest: Stamp) -> Vec<SubscriptionOptions> {
        match self {
            Self::Whole((session, state)) => state.subscribed.matching(&session.subscriptions, name, latest),
            Self::Packed(packed) => packed.subscribed_by(name, latest),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct PersistentRows {
    /// Has every ID. The value of a session in `whole` is empty or outdated: a waking device keeps its row, because
    /// overwriting a row costs less than removing and adding it.
    packed: PageTree,
    whole: OrdMap<SessionId, PersistentEntry>,
}

impl PersistentRows {
    pub(super) fn get(&self, id: SessionId) -> Option<PersistentRow<'_>> {
        visits::note();
        match self.whole.get(&id) {
            Some(entry) => Some(PersistentRow::Whole(entry)),
            None if id.node != 0 => None,
            None => self.packed.get(&key(id)).map(|bytes| PersistentRow::Packed(PackedSession { id, bytes })),
        }
    }

    /// A session that is not packed, which includes every connected one.
    pub(super) fn get_whole(&self, id: SessionId) -> Option<&PersistentEntry> {
        visits::note();
        self.whole.get(&id)
    }

    pub(super) fn whole_count(&self) -> usize {
        self.whole.len()
    }

    /// The sessions from `first` to `last` in order.
    pub(super) fn range(&self, first: SessionId, last: SessionId) -> impl Iterator<Item = PersistentRow<'_>> {
        let (mut whole, mut buffer) = (self.whole.range(first..).peekable(), Vec::new());
        let rows = self.packed.rows_from(Bound::Included(&key(first)[..]));
        rows.map_while(move |row| {
            row.copy_key_to(&mut buffer);
            let id = Some(SessionId::unpack_key(&mut &buffer[..])).filter(|id| *id <= last)?;
            visits::note();
            Some(match whole.next_if(|(next, _)| **next == id) {
                Some((_, entry)) => PersistentRow::Whole(entry),
                None => PersistentRow::Packed(PackedSession { id, bytes: row.value }),
            })
        })
    }

    /// All sessions in order.
    pub(super) fn entries(&self) -> impl Iterator<Item = PersistentEntry> {
        self.range(FIRST_ID, LAST_ID).map(PersistentRow::entry)
    }

    /// An equal list of a whole session near `id`, or else `list` itself.
    pub(super) fn deduplicated(&self, id: SessionId, list: Subscriptions) -> Subscriptions {
        deduplicated(list, self.whole.range(..=id).rev().map(|(_, (session, _))| session))
    }

    /// Adds or replaces a session. Returns whether its ID is new.
    pub(super) fn insert(&mut self, entry: PersistentEntry) -> bool {
        let (id, packed) = (entry.0.id, PackedSession::pack(&entry.0, &entry.1));
        match packed {
            Some(_) => self.whole.remove(&id),
            None => self.whole.insert(id, entry),
        };
        self.packed.insert(&key(id), packed.as_deref().unwrap_or_default())
    }

    /// Replaces a session that exists.
    pub(super) fn replace(&mut self, entry: PersistentEntry) {
        if entry.1.connection.is_some() {
            self.whole.insert(entry.0.id, entry);
        } else {
            self.insert(entry);
        }
    }

    pub(super) fn remove(&mut self, id: SessionId) -> Option<PersistentEntry> {
        let entry = self.get(id)?.entry();
        self.packed.remove(&key(id));
        self.whole.remove(&id);
        Some(entry)
    }
}

/// Ignores outdated rows.
impl PartialEq for PersistentRows {
    fn eq(&self, other: &Self) -> bool {
        self.entries().eq(other.entries())
    }
}

impl Eq for PersistentRows {}

fn key(id: SessionId) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size_of::<SessionId>());
    id.pack_key(&mut bytes);
    bytes
}
