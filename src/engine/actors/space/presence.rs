//! Collects the devices whose monitoring message is due for this node's applications. Any thread adds to the table, and
//! the space's actor sends the messages.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::domain::id::DeviceId;
use crate::domain::monitoring::MonitoringRecord;

/// Activity is kept for at least this many calls of [`PresenceUpdates::take_due`]. The catalog has stored it by then.
const ACTIVITY_TICKS: u32 = 10;

/// Updates of one device are merged, so the number of devices bounds the table.
#[derive(Debug, Default)]
pub struct PresenceUpdates(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    due: BTreeSet<DeviceId>,
    /// Activity that the catalog may lack, in two generations so that expiry needs no scan. Without this, a message
    /// could have older times than the previous one.
    recent: BTreeMap<DeviceId, MonitoringRecord>,
    older: BTreeMap<DeviceId, MonitoringRecord>,
    ticks: u32,
}

impl PresenceUpdates {
    /// Schedules a message because the device has changed in the catalog.
    pub fn note_change(&self, device: &DeviceId) {
        self.0.lock().due.insert(device.clone());
    }

    /// Schedules a message because the device was active on any node.
    pub fn note_activity(&self, device: &DeviceId, activity: &MonitoringRecord) {
        let mut table = self.0.lock();
        table.recent.entry(device.clone()).or_default().merge(activity);
        table.due.insert(device.clone());
    }

    /// Merges the device's recent activity into `record`.
    pub fn merge_into(&self, device: &DeviceId, record: &mut MonitoringRecord) {
        let table = self.0.lock();
        table.recent.get(device).into_iter().chain(table.older.get(device)).for_each(|it| record.merge(it));
    }

    /// Removes the activity of a deleted device, whose ID may be reused.
    pub fn forget(&self, device: &DeviceId) {
        let mut table = self.0.lock();
        table.recent.remove(device);
        table.older.remove(device);
    }

    /// Returns the scheduled devices, and expires old activity.
    pub fn take_due(&self) -> BTreeSet<DeviceId> {
        let mut table = self.0.lock();
        table.ticks = (table.ticks + 1) % ACTIVITY_TICKS;
        let expired = (table.ticks == 0).then(|| {
            let recent = std::mem::take(&mut table.recent);
            std::mem::replace(&mut table.older, recent)
        });
        let due = std::mem::take(&mut table.due);
        // The catalog's observer must not wait while a large map is freed.
        drop(table);
        drop(expired);
        due
    }
}
