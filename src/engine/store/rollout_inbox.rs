//! Tells the task that runs rollouts which devices have connected, left, subscribed, reported or finished a command.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::domain::catalog::{Catalog, Event};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::kind::Kind;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::rollout::health::BlamelessEnd;
use crate::domain::session::Session;
use crate::domain::timestamp::Timestamp;

/// The most devices that wait for the task. Further signals are dropped and counted; the next scan finds their devices.
const DEVICES_MAX: usize = 100_000;
/// The most connection events that wait for one device. The oldest are dropped, which can only hide restarts.
const CONNECTION_SIGNALS_MAX: usize = 16;

/// A device whose status in a rollout may have to change.
#[derive(Debug, Clone)]
pub struct DeviceSignal {
    pub registry: RegistryId,
    pub device: DeviceId,
    /// Oldest first.
    pub connections: Vec<ConnectionSignal>,
}

/// A connection that has opened, changed its subscriptions or ended.
#[derive(Debug, Clone)]
pub struct ConnectionSignal {
    pub connection: Arc<Session>,
    /// The session that held the connection's subscriptions at that time.
    pub subscriber: Arc<Session>,
    pub end: Option<(BlamelessEnd, Timestamp)>,
}

#[derive(Default)]
struct Unread {
    devices: HashMap<DeviceId, DeviceSignal>,
    has_rollout_changed: bool,
}

/// Collects signals while the task runs, which is only on the leader and only while there are unfinished rollouts.
#[derive(Default)]
pub struct RolloutInbox {
    is_open: AtomicBool,
    unread: Mutex<Unread>,
    arrived: Condvar,
    dropped: AtomicU64,
}

impl RolloutInbox {
    /// Starts or stops collecting signals.
    pub fn set_open(&self, is_open: bool) {
        self.is_open.store(is_open, Ordering::Relaxed);
        *self.unread.lock() = Unread::default();
    }

    /// Takes all signals. Blocks for up to `wait_max` if there are none and no rollout has changed.
    pub fn take(&self, wait_max: Duration) -> Vec<DeviceSignal> {
        let mut unread = self.unread.lock();
        if unread.devices.is_empty() && !unread.has_rollout_changed {
            self.arrived.wait_for(&mut unread, wait_max);
        }
        let taken = std::mem::take(&mut *unread);
        drop(unread);
        taken.devices.into_values().collect()
    }

    /// How many signals did not fit.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Called under the catalog's lock, for every command.
    #[inline]
    pub fn applied(&self, catalog: &Catalog, events: &[Event], now: impl Fn() -> Timestamp) {
        if self.is_open.load(Ordering::Relaxed) {
            events.iter().for_each(|event| self.note(catalog, event, &now));
        }
    }

    fn note(&self, catalog: &Catalog, event: &Event, now: &impl Fn() -> Timestamp) {
        if matches!(event, Event::RolloutChanged) {
            self.unread.lock().has_rollout_changed = true;
            self.arrived.notify_one();
        }
        let Some(signal) = signal_of(catalog, event, now) else { return };
        if !catalog.has_unfinished_rollout(&signal.registry) {
            return;
        }
        let devices = &mut self.unread.lock().devices;
        if let Some(known) = devices.get_mut(&signal.device) {
            known.connections.extend(signal.connections);
            if known.connections.len() > CONNECTION_SIGNALS_MAX {
                known.connections.remove(0);
            }
        } else if devices.len() < DEVICES_MAX {
            devices.insert(signal.device.clone(), signal);
            self.arrived.notify_one();
        } else {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn signal_of(catalog: &Catalog, event: &Event, now: &impl Fn() -> Timestamp) -> Option<DeviceSignal> {
    fn of_device(principal: &Principal) -> Option<(&RegistryId, &DeviceId)> {
        if let Principal::Device { device, registry } = principal { Some((registry, device)) } else { None }
    }
    let signal = |connection: &Arc<Session>, subscriber: &Arc<Session>, end| {
        let (connection, subscriber) = (Arc::clone(connection), Arc::clone(subscriber));
        (!connection.is_view()).then_some(ConnectionSignal { connection, subscriber, end })
    };
    let ((registry, device), connections) = match event {
        Event::SessionOpened { session } if !session.is_view() => {
            let owner = of_device(&session.principal)?;
            (owner, signal(session, catalog.subscriber_of(session.id).unwrap_or(session), None))
        }
        Event::DeviceLeft { session, end } => {
            (of_device(&session.principal)?, signal(session, session, Some((*end, now()))))
        }
        Event::SubscriptionsChanged { session, .. } => {
            let owner = of_device(&session.principal)?;
            let connection = match catalog.persistence(session.id) {
                Some(persistent) => persistent.connection.and_then(|id| catalog.connection(id)),
                None => Some(session),
            };
            (owner, connection.and_then(|connection| signal(connection, session, None)))
        }
        Event::EntityDeleted { principal } => (of_device(principal)?, None),
        Event::PermanentSet { space: SpaceId::Registry(registry), topic, .. }
            if topic.kind() == Some(Kind::State) =>
        {
            ((registry, topic.device()?), None)
        }
        Event::CommandDone { device, .. } => ((&catalog.device(device.as_str())?.registry_id, device), None),
        _ => return None,
    };
    Some(DeviceSignal {
        registry: registry.clone(),
        device: device.clone(),
        connections: Vec::from_iter(connections),
    })
}
