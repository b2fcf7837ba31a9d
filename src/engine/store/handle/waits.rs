//! Lets callers wait for catalog events: a partition consumes a spool item, a last will is published or cancelled, or a
//! device command finishes.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::alarm_feed::AlarmFeed;
use crate::domain::catalog::{Catalog, Event, WillKey};
use crate::domain::device_command::{CommandId, MailboxCommand};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::partition_progress::PartitionProgress;
use crate::store::rollout_inbox::RolloutInbox;

type Done = Box<dyn FnOnce() + Send>;

/// All waiters. Each registers under the catalog's read lock, or before it reads the catalog, so it misses no event.
#[derive(Default)]
pub(in crate::store) struct Waits {
    /// By partition, and the stamp up to which that partition must consume the spool.
    pub(in crate::store) spool: Arc<Callbacks<(u16, Stamp)>>,
    pub(in crate::store) wills: Arc<Callbacks<WillKey>>,
    pub(in crate::store) commands: Arc<Callbacks<CommandId, Arc<MailboxCommand>>>,
    /// The catalog's next timer deadline.
    pub(in crate::store) due: watch::Sender<Option<Timestamp>>,
    /// Whether this node's timers wait for a pause to be recorded.
    pub(in crate::store) is_expiry_held: AtomicBool,
    /// Whether this node's clock may be past a pause that the log lacks.
    pub(in crate::store) has_unrecorded_pause: AtomicBool,
    /// Signals that the placement of partitions may need to change.
    pub(in crate::store) placement: watch::Sender<()>,
    /// Signals that an output may have changed.
    pub(in crate::store) outputs: watch::Sender<()>,
    /// Signals that a rollout may have changed.
    pub(in crate::store) rollouts: watch::Sender<()>,
    pub(in crate::store) rollout_inbox: RolloutInbox,
    pub(in crate::store) alarms: AlarmFeed,
    pub(in crate::store) progress: Mutex<PartitionProgress>,
    /// The index of the latest entry that may have changed permissions.
    pub(in crate::store) permissions_changed_at: AtomicU64,
    pub(in crate::store) activity: Arc<ActivityWrites>,
    /// When this node last saw the listening clock advance.
    pub(in crate::store) listened_at: Mutex<Option<Instant>>,
}

/// The batches of device activity that this node has proposed.
#[derive(Default)]
pub(in crate::store) struct ActivityWrites {
    /// Each pending batch holds a receiver.
    pub(in crate::store) pending: Mutex<watch::Sender<()>>,
    pub(in crate::store) has_failed: AtomicBool,
    /// How many changes the memory guard had rejected at the last flush.
    pub(in crate::store) memory_refusals: AtomicU64,
}

impl Waits {
    /// Removes and returns the callbacks that `events` trigger. Run them after unlocking the catalog.
    pub(in crate::store) fn applied(&self, catalog: &Catalog, events: &[Event]) -> Vec<Done> {
        let mut over = Vec::new();
        for event in events {
            match event {
                Event::SpoolTaken => self.take_spool(catalog, &mut over),
                Event::WillEnded { will, .. } => {
                    self.wills.take((will.key, 0)..=(will.key, u64::MAX), &(), &mut over)
                }
                Event::CommandDone { command, .. } => {
                    self.commands.take((command.id, 0)..=(command.id, u64::MAX), command, &mut over)
                }
                Event::PlacementChanged => self.placement.send_replace(()),
                Event::OutputChanged { .. } => self.outputs.send_replace(()),
                Event::RightsChanged { .. } => self.note_permission_change(catalog),
                // The event does not say which setting has changed.
                Event::SessionSettingsChanged { space }
                    if catalog.topic_settings_of(space).private_monitoring =>
                {
                    self.note_permission_change(catalog)
                }
                Event::RolloutChanged => self.rollouts.send_replace(()),
                Event::Alarm(notice) => self.alarms.send(notice),
                _ => {}
            }
        }
        self.rollout_inbox.applied(catalog, events, crate::clock::now);
        over
    }

    /// Like [`Self::applied`], after a snapshot is installed. Wakes all last-will waiters, which must check again.
    pub(in crate::store) fn restored(&self, catalog: &Catalog) -> Vec<Done> {
        let mut over = Vec::new();
        self.take_spool(catalog, &mut over);
        self.wills.take(.., &(), &mut over);
        self.placement.send_replace(());
        self.outputs.send_replace(());
        self.rollouts.send_replace(());
        self.alarms.interrupt();
        // A snapshot does not say which of its entries changed permissions.
        self.note_permission_change(catalog);
        self.note_due(catalog);
        over
    }

    fn take_spool(&self, catalog: &Catalog, over: &mut Vec<Done>) {
        for partition in 0..catalog.partition_count() {
            let start = (partition, Stamp::default());
            let next_partition = (partition + 1, Stamp::default());
            let end = catalog.first_unconsumed(partition).map_or(next_partition, |stamp| (partition, stamp));
            self.spool.take((start, 0)..(end, 0), &(), over);
        }
    }

    fn note_permission_change(&self, catalog: &Catalog) {
        self.permissions_changed_at.store(catalog.applied_index(), Ordering::Release);
    }

    /// Tells the leader when the next tick is due. Called after each log entry.
    pub(in crate::store) fn note_due(&self, catalog: &Catalog) {
        let due = catalog.next_due();
        if *self.due.borrow() != due {
            self.due.send_replace(due);
        }
    }
}

/// Callbacks, indexed by the key that they wait for and a unique serial number.
pub(in crate::store) struct Callbacks<Key, Value = ()>(Mutex<Numbered<Key, Value>>);

type Callback<Value> = Box<dyn FnOnce(Value) + Send>;

struct Numbered<Key, Value> {
    last: u64,
    waiting: BTreeMap<(Key, u64), Callback<Value>>,
}

impl<Key, Value> Default for Callbacks<Key, Value> {
    fn default() -> Self {
        Self(Mutex::new(Numbered { last: 0, waiting: BTreeMap::new() }))
    }
}

impl<Key: Ord + Copy, Value: Clone + Send + 'static> Callbacks<Key, Value> {
    pub(in crate::store) fn add(&self, key: Key, done: Callback<Value>) -> (Key, u64) {
        let Numbered { last, waiting } = &mut *self.0.lock();
        *last += 1;
        waiting.insert((key, *last), done);
        (key, *last)
    }

    fn take(&self, range: impl RangeBounds<(Key, u64)>, value: &Value, over: &mut Vec<Done>) {
        let waiting = &mut self.0.lock().waiting;
        let keys: Vec<_> = waiting.range(range).map(|(key, _)| *key).collect();
        for done in keys.iter().filter_map(|key| waiting.remove(key)) {
            let value = value.clone();
            over.push(Box::new(move || done(value)));
        }
    }

    /// Registers a waiter immediately, and returns its future. Dropping the future unregisters the waiter.
    pub(in crate::store) fn wait(
        self: &Arc<Self>,
        key: Key,
    ) -> impl Future<Output = Option<Value>> + use<Key, Value> {
        let (done, called) = oneshot::channel();
        let entered =
            WaiterGuard(Arc::clone(self), self.add(key, Box::new(move |value| drop(done.send(value)))));
        async move {
            let value = called.await.ok();
            drop(entered);
            value
        }
    }
}

struct WaiterGuard<Key: Ord, Value>(Arc<Callbacks<Key, Value>>, (Key, u64));

impl<Key: Ord, Value> Drop for WaiterGuard<Key, Value> {
    fn drop(&mut self) {
        self.0.0.lock().waiting.remove(&self.1);
    }
}
