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
        !self.monitoring.iter().any(|(other, known, _)| other != device && is_there(&known))
    }

    pub(in crate::domain::catalog) fn last_seen(&mut self, batch: Vec<LastSeen>, events: &mut Vec<Event>) {
        for LastSeen { device_id, monitoring: update } in batch {
            let Some(device) = self.devices.get(&device_id) else { continue };
            let registry = device.registry_id.clone();
            let (known, known_heard) = self.monitoring.entry(&device_id).unzip();
            let mut monitoring = known.clone().unwrap_or_default();
            monitoring.merge(&update);
            // A report counts whatever its time, because the wall clock may have stepped back.
            let is_report = update.last_pub_activity_time.is_some();
            let heard = known_heard.filter(|_| !is_report).unwrap_or(self.silence.clock.now());
            let has_new_times = known.as_ref() != Some(&monitoring);
            if has_new_times || known_heard != Some(heard) {
                self.monitoring.insert(device_id.clone(), &monitoring, heard);
            }
            if is_report {
                self.note_report(&registry, &device_id);
            }
            if has_new_times {
                events.push(Event::MonitoringChanged { registry, device: device_id });
            }
        }
    }
}
