//! Records when devices were last active, and from which address.

use std::net::IpAddr;
use std::sync::Arc;

use super::command::LastSeen;
use super::event::Event;
use super::state::Catalog;
use crate::domain::id::DeviceId;
use crate::domain::monitoring::MonitoringRecord;

impl Catalog {
    /// Whether no other device last authenticated from this address. Scans all devices, so call this on a clone of the
    /// catalog, outside the lock.
    pub fn is_alone_at(&self, device: &DeviceId, address: IpAddr) -> bool {
        let is_there = |known: &MonitoringRecord| known.last_auth_ip == Some(address);
        !self.monitoring.iter().any(|(other, known)| other != device && is_there(known))
    }

    pub(super) fn last_seen(&mut self, batch: Vec<LastSeen>, events: &mut Vec<Event>) {
        for LastSeen { device_id, monitoring: update } in batch {
            let Some(device) = self.devices.get(&device_id) else { continue };
            let known = self.monitoring.get(&device_id).map(AsRef::as_ref);
            let mut monitoring = known.cloned().unwrap_or_default();
            monitoring.merge(&update);
            if known != Some(&monitoring) {
                let registry = device.registry_id.clone();
                self.monitoring.insert(device_id.clone(), Arc::new(monitoring));
                events.push(Event::MonitoringChanged { registry, device: device_id });
            }
        }
    }
}
