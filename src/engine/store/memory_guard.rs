//! Refuses commands that would grow the catalog while memory is low.
//!
//! Memory use differs between nodes, so the check runs before a command is proposed, and never while it is applied.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};

use crate::domain::catalog::{Catalog, Command, Limit, MailboxChange, MailboxStep, Rejection, SetPermanent};
use crate::domain::fairness::SharedResource;
use crate::domain::memory::MemoryUse;
use crate::domain::principal::SpaceId;
use crate::domain::session::SessionId;

/// One CONNECT checks at most this many resumed sessions for one that has disconnected.
const CHECKED_SESSIONS_MAX: usize = 256;

/// What the node knows about free memory. Nothing is refused before the first measurement.
#[derive(Default)]
pub struct MemoryGuard {
    is_low: AtomicBool,
    /// Whether any command could be refused. The usual case reads only this flag.
    is_active: AtomicBool,
    room: RwLock<MemoryRoom>,
    resumed: Mutex<ResumedSessions>,
    refusals: AtomicU64,
    unsaved_queue_bytes_max: AtomicU64,
    used_bytes: AtomicU64,
    limit_bytes: AtomicU64,
}

/// The connections that were admitted only because they resume a persistent session.
#[derive(Default)]
struct ResumedSessions {
    /// Connections whose CONNECT is still on its way through the log.
    proposed: HashSet<SessionId>,
    /// Connections that may have ended since. They are removed when their place is needed.
    opened: VecDeque<SessionId>,
}

impl ResumedSessions {
    /// Takes one of `max` places for a connection, if one is free.
    fn admit(&mut self, id: SessionId, max: u64, catalog: &Catalog) -> bool {
        let is_full = |it: &Self| (it.proposed.len() + it.opened.len()) as u64 >= max;
        for _ in 0..self.opened.len().min(CHECKED_SESSIONS_MAX) {
            if !is_full(self) {
                break;
            }
            let connected = self.opened.pop_front().filter(|oldest| catalog.session(*oldest).is_some());
            self.opened.extend(connected);
        }
        let has_room = !is_full(self);
        self.proposed.extend(has_room.then_some(id));
        has_room
    }
}

#[derive(Default)]
struct MemoryRoom {
    /// This node, if it is low on memory.
    own: Option<MemoryUse>,
    /// The other nodes that are low on memory.
    peers: Vec<MemoryUse>,
    reserves: HashMap<SpaceId, u64>,
}

impl MemoryRoom {
    /// Sessions depend on this node alone, so that clients can move to another node. Stored messages and commands are
    /// copied to every peer. But a peer may be low on memory for its own reasons, so it stops only its large users.
    fn refuses(&self, space: &SpaceId, resource: SharedResource, catalog: &Catalog) -> bool {
        let reserve = self.reserves.get(space).copied().unwrap_or_default();
        if resource == SharedResource::Connections {
            return self
                .own
                .is_some_and(|own| own.room_for_sessions() <= reserve.min(own.reserve_bytes_max()));
        }
        let is_full = |node: MemoryUse| node.room_for_data() <= reserve.min(node.reserve_bytes_max());
        let held = catalog.folder_of_space(space).map_or(0, |it| catalog.holding(it, space, resource).folder);
        self.own.is_some_and(is_full)
            || self.peers.iter().any(|peer| is_full(*peer) && peer.is_large_part(held))
    }
}

impl MemoryGuard {
    /// Records the latest measurements of this node and of its peers.
    pub fn set_use(&self, own: MemoryUse, peers: &[MemoryUse]) {
        let mut room = self.room.write();
        room.own = own.is_low().then_some(own);
        room.peers = peers.iter().copied().filter(|peer| peer.is_low()).collect();
        self.is_low.store(own.is_low(), Ordering::Relaxed);
        self.unsaved_queue_bytes_max.store(own.unsaved_queue_bytes_max(), Ordering::Relaxed);
        self.used_bytes.store(own.used_bytes, Ordering::Relaxed);
        self.limit_bytes.store(own.limit_bytes, Ordering::Relaxed);
        self.is_active.store(own.is_low() || !room.peers.is_empty(), Ordering::Relaxed);
    }

    /// Sets how many bytes each registry and broker must leave free for smaller users.
    pub fn set_reserves(&self, reserves: HashMap<SpaceId, u64>) {
        self.room.write().reserves = reserves;
    }

    /// See [`MemoryUse::unsaved_queue_bytes_max`]; `None` before the first measurement.
    pub fn unsaved_queue_bytes_max(&self) -> Option<u64> {
        Some(self.unsaved_queue_bytes_max.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// This node's memory limit; `u64::MAX` if it is unknown.
    pub fn limit_bytes(&self) -> u64 {
        Some(self.limit_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)
    }

    /// This node's latest measurement.
    pub fn latest(&self) -> MemoryUse {
        MemoryUse { used_bytes: self.used_bytes.load(Ordering::Relaxed), limit_bytes: self.limit_bytes() }
    }

    /// Whether this node should keep less data in flight.
    #[inline]
    pub fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    /// How many commands were refused.
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Ordering::Relaxed)
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Whether the memory of all nodes allows a space to store more.
    pub(super) fn has_room_for_data(&self, space: &SpaceId, catalog: &Catalog) -> bool {
        !self.is_active() || !self.room.read().refuses(space, SharedResource::StoredBytes, catalog)
    }

    pub(super) fn check(&self, command: &Command, catalog: &Catalog) -> Result<(), Rejection> {
        let Some((space, resource)) = growth(command, catalog) else { return Ok(()) };
        let room = self.room.read();
        if !room.refuses(&space, resource, catalog) || self.is_exempt(command, room.own, catalog) {
            return Ok(());
        }
        self.refusals.fetch_add(1, Ordering::Relaxed);
        Err(Rejection::TooMany { limit: Limit::Memory, max: 0 })
    }

    /// A fleet of sleeping devices frees no memory while it is locked out. So a limited number of devices may resume
    /// their sessions at a time, and report their states.
    fn is_exempt(&self, command: &Command, own: Option<MemoryUse>, catalog: &Catalog) -> bool {
        let Some(own) = own else { return false };
        match command {
            Command::OpenSession(open) => {
                open.request.is_some_and(|request| !request.clean_start)
                    && catalog.persistent_session_of_client(&open.principal, &open.client_id).is_some()
                    && self.resumed.lock().admit(open.id, own.resumed_sessions_max(), catalog)
            }
            Command::SetPermanent(message)
            | Command::StoreDelayed(message, _)
            | Command::ReplaceStored(message, _)
            | Command::OverrideConfig(message, ..) => !own.is_critical() && catalog.is_small_update(message),
            _ => false,
        }
    }

    /// Must be called once the session of a connection that passed [`Self::check`] is opened or has failed to open.
    pub(super) fn note_open_decided(&self, id: SessionId) {
        let mut resumed = self.resumed.lock();
        if resumed.proposed.remove(&id) {
            resumed.opened.push_back(id);
        }
    }
}

/// The space that would need more memory after a client's command, and for what. Subscriptions count as connections.
fn growth(command: &Command, catalog: &Catalog) -> Option<(SpaceId, SharedResource)> {
    match command {
        Command::SetPermanent(message)
        | Command::StoreDelayed(message, _)
        | Command::ReplaceStored(message, _)
        | Command::OverrideConfig(message, ..) => {
            is_larger(message, catalog).then(|| (message.space.clone(), SharedResource::StoredBytes))
        }
        Command::ChangeMailbox(MailboxChange { device, step: MailboxStep::Send(_), .. }) => {
            Some((catalog.space_of_device(device)?, SharedResource::CommandBytes))
        }
        Command::ChangeRollout(change) => change
            .grows_catalog()
            .then(|| (SpaceId::Registry(change.registry.clone()), SharedResource::StoredBytes)),
        Command::OpenSession(open) => catalog
            .session_of_client(&open.principal, &open.client_id)
            .is_none()
            .then(|| (open.principal.space(), SharedResource::Connections)),
        Command::ChangeSubscriptions(change) => {
            let session = catalog.subscriber_of(change.id)?;
            let known = session.subscriptions.lookup();
            let adds_filter = change.added.iter().any(|(filter, _)| known(filter).is_none());
            adds_filter.then(|| (session.principal.space(), SharedResource::Connections))
        }
        _ => None,
    }
}

/// Only storing a message removes expired ones, so their bytes count as replaced. Otherwise they would stay forever.
fn is_larger(message: &SetPermanent, catalog: &Catalog) -> bool {
    let old = catalog.stored_message(&message.space, &message.topic);
    let old_bytes = old.map_or(0, |old| old.payload.len() + old.properties.len());
    let added_bytes = (message.payload.len() + message.properties.len()).saturating_sub(old_bytes);
    !message.payload.is_empty() && added_bytes as u64 > catalog.removable_bytes(message.at)
}
