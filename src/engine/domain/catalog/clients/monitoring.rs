//! Records when devices were last active, and from which address.

use std::net::IpAddr;

use super::activity::PackedActivity;
use crate::domain::catalog::command::LastSeen;
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::DeviceId;
use crate::domain::monitoring::DevicePresence;
use crate::domain::timestamp::Timestamp;

/// A device that connects after this long is waking up, rather than reconnecting in a loop.
const SLEEP_MIN_S: u64 = 30;

impl Catalog {
    /// What a monitoring message tells applications about a device, besides its activity.
    pub fn presence<'a>(&self, device: &'a Device) -> DevicePresence<'a> {
        DevicePresence {
            device_name: &device.name,
            online: self.online_since(device).is_some(),
            silent: self.is_silent(&device.id),
            via_gateway: self.reports_via_gateway(device),
        }
    }

    /// Whether a device is not connected, and its latest activity is a report through a gateway. Only such a report
    /// advances the time of the last publish without the online time.
    pub fn reports_via_gateway(&self, device: &Device) -> bool {
        self.monitoring(&device.id).is_some_and(|it| it.last_pub_activity_time > it.offline_since())
            && self.online_since(device).is_none()
    }

    /// Whether a known device connects after a long pause.
    pub fn is_waking(&self, device: &DeviceId, now: Timestamp) -> bool {
        let last_login = self.monitoring(device).and_then(|known| known.last_auth_time);
        last_login.is_some_and(|at| at.plus_seconds(SLEEP_MIN_S) <= now)
    }

    /// Whether no other device last authenticated from this address. Scans all devices, so call this on a clone of the
    /// catalog, outside the lock.
    pub fn is_alone_at(&self, device: &DeviceId, address: IpAddr) -> bool {
        !self
            .devices
            .activities()
            .any(|(other, it)| other != device && it.record().last_auth_ip == Some(address))
    }

    pub(in crate::domain::catalog) fn last_seen(&mut self, batch: Vec<LastSeen>, events: &mut Vec<Event>) {
        for LastSeen { device_id, monitoring: update } in batch {
            // A report counts whatever its time, because the wall clock may have stepped back.
            let (is_report, now) = (update.last_pub_activity_time.is_some(), self.silence.clock.now());
            let changed = self.devices.change(&device_id, |record| {
                let known = record.activity.map(|it| it.record());
                let mut monitoring = known.clone().unwrap_or_default();
                monitoring.merge(&update);
                let heard = record.activity.filter(|_| !is_report).map_or(now, |it| it.heard);
                record.activity = Some(PackedActivity::new(&monitoring, heard));
                (record.device.registry_id.clone(), known != Some(monitoring))
            });
            let Some((registry, has_new_times)) = changed else { continue };
            if is_report {
                self.note_report(&registry, &device_id);
            }
            if has_new_times {
                events.push(Event::MonitoringChanged { registry, device: device_id });
            }
        }
    }
}
