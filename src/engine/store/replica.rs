//! The catalog as a Raft state machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use rookery_cluster::{Formats, NodeChange, Replica, RestoreError, SnapshotView};
use rookery_thresholds::Threshold;

use super::features::FORMAT_5;
use super::handle::waits::Waits;
use super::hashing::{StateHasher, is_agreed_index};
use super::snapshot_memory::SnapshotMemory;
use super::wire::{self, SnapshotError};
use crate::clock;
use crate::domain::catalog::{Catalog, Event, LogPosition, Outcome, Rejection};

/// A catalog up to this [`Catalog::record_weight`], about 50 MB, stays readable while a snapshot replaces it.
const KEPT_WHILE_RESTORING_MAX: Threshold<u64> = Threshold::new(100_000, 1_000);
/// A writer that locks the catalog again at once would starve its readers, so it hands the lock over this often.
const HANDOVER_INTERVAL: Duration = Duration::from_micros(500);

/// Receives the events that applied commands produce.
///
/// All methods are called under the catalog's write lock and in the order of the log, on the thread that applies
/// commands: they must be short, must not block, and must not read the catalog through its handle.
pub trait ApplyObserver: Send + Sync + 'static {
    /// One event of the command at `index`. `catalog` is the state after the whole command.
    fn applied(&self, catalog: &Catalog, index: u64, event: &Event);

    /// A node has begun or ended an epoch. Follows the events of that change.
    fn epoch_changed(&self, _catalog: &Catalog, _node: u32) {}

    /// The whole state was replaced by a snapshot. This happens at startup before any client connects, and at any time
    /// on a node that has fallen behind its peers.
    fn restored(&self, _catalog: &Catalog) {}

    /// A node that serves no clients has dropped its fleets, and [`Self::restored`] follows. Called without the lock.
    fn emptied(&self) {}

    /// The replay of the log at startup begins or ends. No client is connected meanwhile. Called without the lock.
    fn set_replaying(&self, _is_replaying: bool) {}
}

/// The catalog behind its lock, with the observer to notify of changes.
pub struct CatalogReplica {
    catalog: RwLock<Catalog>,
    /// Held while the commands of an entry are applied. Taken before the catalog.
    applying: Mutex<()>,
    /// When waiting readers were last given the catalog.
    handed_over_at: Mutex<Instant>,
    observer: Arc<dyn ApplyObserver>,
    formats: Formats,
    /// The Raft term of the entry that is being applied.
    term: AtomicU64,
    /// The total wall time of applying entries, including the waits for the lock.
    pub(super) apply_ns: AtomicU64,
    pub(super) waits: Waits,
    pub(super) hasher: Arc<StateHasher>,
    pub(super) snapshot_memory: Arc<SnapshotMemory>,
}

impl CatalogReplica {
    pub(super) fn new(observer: Arc<dyn ApplyObserver>, formats: Formats) -> Self {
        Self {
            catalog: RwLock::new(Catalog::new()),
            applying: Mutex::new(()),
            handed_over_at: Mutex::new(clock::monotonic()),
            observer,
            formats,
            term: AtomicU64::new(0),
            apply_ns: AtomicU64::new(0),
            waits: Waits::default(),
            hasher: Arc::default(),
            snapshot_memory: Arc::default(),
        }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        read(&self.catalog.read())
    }

    /// Reads the catalog between two log entries. [`Self::read`] may see an entry's commands only partly applied.
    pub(super) fn between_entries<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        let _none = self.applying.lock();
        self.read(read)
    }

    /// Notifies the observer under the catalog's lock, then releases the lock and runs the waiters' callbacks.
    fn announce(&self, catalog: RwLockWriteGuard<'_, Catalog>, events: &[Event]) {
        for event in events {
            self.observer.applied(&catalog, catalog.applied_index(), event);
        }
        let over = self.waits.applied(&catalog, events);
        self.release(catalog);
        over.into_iter().for_each(|done| done());
    }

    fn release(&self, catalog: RwLockWriteGuard<'_, Catalog>) {
        let (now, mut handed_over_at) = (clock::monotonic(), self.handed_over_at.lock());
        if now - *handed_over_at >= HANDOVER_INTERVAL {
            *handed_over_at = now;
            RwLockWriteGuard::unlock_fair(catalog);
        }
    }

    /// Ends a log entry. `previous` is the catalog's index before the entry.
    fn end_entry(&self, previous: u64) {
        let agreed = self.read(|catalog| {
            self.waits.note_due(catalog);
            is_agreed_index(previous, catalog).then(|| catalog.clone())
        });
        if let Some(view) = agreed {
            drop(self.hasher.start(view));
        }
    }

    /// `events` is an empty buffer, and is left empty.
    fn apply_one(
        &self,
        position: LogPosition,
        bytes: &Bytes,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let index = position.index;
        let (command, format) = match wire::decode_command(bytes.clone(), self.formats.newest()) {
            Ok(decoded) => decoded,
            // Peers may have applied this command. Skipping it would let the replicas diverge silently.
            Err(error) => {
                panic!("the command at log index {index} cannot be applied by this version: {error}")
            }
        };
        let mut catalog = self.catalog.write();
        catalog.enter(self.term.load(Ordering::Relaxed), index);
        catalog.switch_format(format, events);
        self.snapshot_memory.note_command(&command, &catalog);
        let result = catalog.apply(position, command, events);
        if format < FORMAT_5 {
            catalog.finish_expiry_caps();
        }
        self.announce(catalog, events);
        events.clear();
        match result {
            Ok(Outcome::Parts(parts)) => self.apply_one(position, &parts.concat().into(), events),
            result => result,
        }
    }
}

impl Replica for CatalogReplica {
    type Response = Result<Outcome, Rejection>;

    fn begin_entry(&self, term: u64, _index: u64) {
        self.term.store(term, Ordering::Relaxed);
    }

    fn apply(&self, index: u64, commands: &[Bytes]) -> Vec<Self::Response> {
        let began = clock::monotonic();
        let _applying = self.applying.lock();
        let previous = self.read(Catalog::applied_index);
        let mut events = Vec::new();
        // One lock per command: readers get their turn in between.
        let responses = (0..)
            .zip(commands)
            .map(|(offset, command)| self.apply_one(LogPosition { index, offset }, command, &mut events))
            .collect();
        self.end_entry(previous);
        self.apply_ns.fetch_add((clock::monotonic() - began).as_nanos() as u64, Ordering::Relaxed);
        responses
    }

    fn node_changed(&self, index: u64, change: NodeChange) {
        let (node_id, epoch) = match change {
            NodeChange::Registered { node_id, epoch } => (node_id, Some(epoch)),
            NodeChange::Evicted { node_id, .. } => (node_id, None),
        };
        let node = u32::try_from(node_id).expect("identifiers of nodes are counted from 1");
        let mut events = Vec::new();
        let mut catalog = self.catalog.write();
        let previous = catalog.applied_index();
        catalog.enter(self.term.load(Ordering::Relaxed), index);
        catalog.node_changed(index, node, epoch, &mut events);
        self.announce(catalog, &events);
        self.observer.epoch_changed(&self.catalog.read(), node);
        self.end_entry(previous);
    }

    fn view(&self, format: u32) -> Box<dyn SnapshotView> {
        let catalog = self.catalog.read().clone();
        self.snapshot_memory.track(catalog.applied_index(), Box::new(View { catalog, format }))
    }

    fn make_room_for_snapshot(&self) {
        let mut catalog = self.catalog.write();
        if catalog.record_weight() > KEPT_WHILE_RESTORING_MAX.get() {
            let rest = catalog.without_fleets();
            let old = std::mem::replace(&mut *catalog, rest);
            drop(catalog);
            self.observer.emptied();
            drop(old);
        }
    }

    fn restore(&self, source: &mut dyn std::io::Read) -> Result<(), RestoreError> {
        let previous = self.catalog.read().clone();
        let (restored, _) =
            wire::read_snapshot_sharing(source, self.formats.newest(), &previous).map_err(restore_error)?;
        let mut catalog = self.catalog.write();
        *catalog = restored;
        self.observer.restored(&catalog);
        let over = self.waits.restored(&catalog);
        drop(catalog);
        over.into_iter().for_each(|done| done());
        Ok(())
    }
}

/// Reads a snapshot's catalog and format, if this release supports that format.
pub(super) fn read_catalog(
    source: &mut dyn std::io::Read,
    formats: Formats,
) -> Result<(Catalog, u32), RestoreError> {
    wire::read_snapshot(source, formats.newest()).map_err(restore_error)
}

pub(super) fn restore_error(error: SnapshotError) -> RestoreError {
    match error {
        SnapshotError::Read(error) => RestoreError::Read(error),
        SnapshotError::UnknownVersion { found, newest_known } => {
            RestoreError::UnknownFormat { found: found.into(), newest_known: newest_known.into() }
        }
        other => RestoreError::Invalid { rule: other.to_string() },
    }
}

pub(super) struct View {
    pub(super) catalog: Catalog,
    pub(super) format: u32,
}

impl SnapshotView for View {
    fn write(&self, sink: &mut dyn std::io::Write) -> std::io::Result<()> {
        wire::write_snapshot(&self.catalog, self.format, sink)
    }
}
