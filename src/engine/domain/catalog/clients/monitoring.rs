//! Records when devices were last active, and from which address.

use std::net::IpAddr;

use crate::domain::catalog::command::LastSeen;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::DeviceId;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::timestamp::Timestamp;

/// A device that connects after this long is waking up, rather than reconnecting in a loop.
const SLEEP_MIN_S: u64 = 30;

impl Catalog {
    /// Whether a known device connects after a long pause.
    pub fn is_waking(&self, device: &DeviceId, now: Timestamp) -> bool {
        let last_login = self.monitoring.get(device).and_then(|known| known.last_auth_time);
        last_login.is_some_and(|at| at.plus_seconds(SLEEP_MIN_S) <= now)
    }

    /// Whether no other device last authenticated from this address. Scans all devices, so call this on a clone of the
    /// catalog, outside the lock.
    pub fn is_alone_at(&self, device: &DeviceId, address: IpAddr) -> bool {
        let is_there = |known: &MonitoringRecord| known.last_auth_ip == Some(address);
        !self.monitoring.iter().any(|(other, known)| other != device && is_there(&known))
    }

    pub(in crate::domain::catalog) fn last_seen(&mut self, batch: Vec<LastSeen>, events: &mut Vec<Event>) {
        for LastSeen { device_id, monitoring: update } in batch {
            let Some(device) = self.devices.get(&device_id) else { continue };
            let known = self.monitoring.get(&device_id);
            let mut monitoring = known.clone().unwrap_or_default();
            monitoring.merge(&update);
            if known.as_ref() != Some(&monitoring) {
                let registry = device.registry_id.clone();
                self.monitoring.insert(device_id.clone(), &monitoring);
                events.push(Event::MonitoringChanged { registry, device: device_id });
            }
        }
    }
}
