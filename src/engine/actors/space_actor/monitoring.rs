//! Monitoring: when devices were last seen. Subscribers get a message at most once per second and device (U-T23); the
//! catalog gets the times in batches.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use actix::prelude::Handler;

use super::SpaceActor;
use super::messages::{ActivityReport, DeviceDeleted, MonitoringStored, ProposeActivity, StoredDelivery};
use super::suback::StoredList;
use crate::actors::message::OutgoingMessage;
use crate::actors::routing::fan_out;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::command::LastSeen;

use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::interest::{Interest, MonitoringScope};
use crate::domain::monitoring::{Access, MonitoringRecord};
use crate::domain::names::Names as _;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// Last-seen times are proposed to the catalog once in this many ticks.
const PROPOSAL_TICKS: u32 = 5;

/// Maximum number of devices whose times wait to be proposed; beyond it they are proposed at once.
const UNPROPOSED_MAX: usize = 10_000;

/// Device activity that is not yet published or proposed.
#[derive(Default)]
pub struct MonitoringTable {
    /// Updates that have not been proposed to the catalog.
    unproposed: HashMap<DeviceId, MonitoringRecord>,
    /// Devices whose next message is sent at the next tick.
    due: HashSet<DeviceId>,
    /// Devices with a message since the last tick: the next one has to wait.
    sent: HashSet<DeviceId>,
    ticks: u32,
}

impl MonitoringTable {
    /// Removes a deleted device.
    pub fn forget(&mut self, device: &DeviceId) {
        self.unproposed.remove(device);
        self.due.remove(device);
        self.sent.remove(device);
    }
}

impl SpaceActor {
    pub(super) fn note_login(&mut self, device: DeviceId, peer: IpAddr, now: Timestamp) {
        self.note(device, |record| record.note(Access::Connect(peer), now));
    }

    pub(super) fn note_disconnect(&mut self, device: DeviceId, now: Timestamp) {
        self.note(device, |record| record.note(Access::Disconnect, now));
    }

    fn note(&mut self, device: DeviceId, change: impl FnOnce(&mut MonitoringRecord)) {
        change(self.monitoring.unproposed.entry(device.clone()).or_default());
        if self.monitoring.sent.contains(&device) {
            self.monitoring.due.insert(device);
        } else {
            self.send_message(&device);
            self.monitoring.sent.insert(device);
        }
        if self.monitoring.unproposed.len() >= UNPROPOSED_MAX {
            self.propose_last_seen();
        }
    }

    pub(super) fn registry_id(&self) -> Option<&RegistryId> {
        match &self.space.id {
            SpaceId::Registry(id) => Some(id),
            SpaceId::Broker(_) => None,
        }
    }

    /// A device's record from the catalog, merged with its unproposed updates.
    pub(super) fn record(&self, device: &DeviceId) -> MonitoringRecord {
        let known = self.services.catalog.read(|catalog| catalog.monitoring(device));
        let mut record = known.unwrap_or_default();
        if let Some(unproposed) = self.monitoring.unproposed.get(device) {
            record.merge(unproposed);
        }
        record
    }

    /// An application has no monitoring topic, because all devices could read its address there.
    fn has_monitoring_topic(&self, registry: &RegistryId, device: &DeviceId) -> bool {
        self.services.catalog.read(|catalog| catalog.device_in_registry(registry, device.as_str()))
    }

    /// Sends the monitoring message of a device to its subscribers on all nodes, if there are any: a fleet without
    /// subscribers to monitoring costs nothing here.
    fn send_message(&self, device: &DeviceId) {
        let registry = self.registry_id().filter(|_| self.space.is_monitored());
        let Some(registry) = registry.filter(|registry| self.has_monitoring_topic(registry, device)) else {
            return;
        };
        let topic = CanonicalTopic::monitoring(device);
        let mut route = self.services.dispatcher.route(&self.space, &topic);
        if self.space.is_monitored_by_applications() {
            self.share_activity(device, &mut route);
        }
        if route.is_empty() {
            return;
        }
        let json = self.record(device).to_json(registry, device);
        let message = OutgoingMessage::new(json.as_bytes(), Properties::EMPTY, QoS::AtMostOnce);
        self.services.dispatcher.deliver(&route, &message);
    }

    /// Publishes a device's newly stored times to local subscribers only. They may have subscribed after another node
    /// published those times.
    fn send_message_here(&self, device: &DeviceId) {
        let Some(registry) = self.registry_id().filter(|it| self.has_monitoring_topic(it, device)) else {
            return;
        };
        let topic = CanonicalTopic::monitoring(device);
        let route = self.services.dispatcher.route(&self.space, &topic);
        let json = self.record(device).to_json(registry, device);
        let message = OutgoingMessage::new(json.as_bytes(), Properties::EMPTY, QoS::AtMostOnce);
        fan_out::deliver_on_this_node(&self.services.dispatcher.shards, &route, &message);
    }

    /// Runs on each tick: publishes the delayed messages, and periodically proposes the updates.
    pub(super) fn flush_monitoring(&mut self) {
        let due = std::mem::take(&mut self.monitoring.due);
        for device in &due {
            self.send_message(device);
        }
        self.monitoring.sent = due;
        self.monitoring.ticks += 1;
        if self.monitoring.ticks >= PROPOSAL_TICKS {
            self.propose_last_seen();
        }
    }

    /// Proposes the pending updates. On failure, such as a full disk, they are dropped; later activity replaces them.
    fn propose_last_seen(&mut self) {
        self.monitoring.ticks = 0;
        let unproposed = std::mem::take(&mut self.monitoring.unproposed);
        if unproposed.is_empty() {
            return;
        }
        let entries: Vec<LastSeen> = unproposed
            .into_iter()
            .map(|(device_id, monitoring)| LastSeen { device_id, monitoring })
            .collect();
        self.services.catalog.last_seen(entries);
    }

    /// Adds the current record of each matching device to `found`, for a new monitoring subscription (U-T23).
    pub(super) fn monitoring_snapshots(&self, interest: &Interest, found: &mut StoredList) {
        let (Some(scope), Some(registry)) = (interest.monitoring(), self.registry_id()) else { return };
        let room = found.room;
        let devices: Vec<DeviceId> = match scope {
            MonitoringScope::Device(device) => vec![device.clone()],
            MonitoringScope::EveryDevice => {
                self.services.catalog.view().monitored_devices(registry).take(room).cloned().collect()
            }
        };
        found.room = room.saturating_sub(devices.len());
        found.messages.extend(devices.iter().take(room).filter_map(|device| {
            let record = self.record(device);
            // A subscription to one device is answered even if nothing is known of it yet.
            if record == MonitoringRecord::default() && matches!(scope, MonitoringScope::EveryDevice) {
                return None;
            }
            let name =
                interest.delivered_names(&CanonicalTopic::monitoring(device), &[]).into_iter().next()?;
            Some(StoredDelivery::monitoring(name, record.to_json(registry, device)))
        }));
    }
}

impl Handler<DeviceDeleted> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: DeviceDeleted, _context: &mut Self::Context) {
        self.monitoring.forget(&message.0);
        self.space.presence.forget(&message.0);
    }
}

impl Handler<MonitoringStored> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: MonitoringStored, _context: &mut Self::Context) {
        self.send_message_here(&message.0);
        if self.space.is_monitored_by_applications() {
            self.space.presence.note_change(&message.0);
        }
    }
}

impl Handler<ProposeActivity> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: ProposeActivity, _context: &mut Self::Context) {
        self.propose_last_seen();
        // The requester may have stopped waiting.
        let _ = message.proposed.send(());
    }
}

impl Handler<ActivityReport> for SpaceActor {
    type Result = ();

    fn handle(&mut self, message: ActivityReport, _context: &mut Self::Context) {
        for activity in message.activities {
            self.note(activity.device, |record| {
                record.merge(&MonitoringRecord {
                    last_pub_activity_time: activity.published,
                    last_sub_activity_time: activity.subscribed,
                    last_online_time: activity.online,
                    ..MonitoringRecord::default()
                });
            });
        }
    }
}
