//! When each device was last active, in a compact form.

use std::net::IpAddr;
use std::sync::Arc;

use crate::domain::catalog::queries::record_index::{RecordIndex, RecordKey, RecordOrder, id_key};
use crate::domain::id::DeviceId;
use crate::domain::listening_clock::Reading;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::timestamp::Timestamp;

/// A [`MonitoringRecord`] without the padding of its five optional times.
#[derive(Debug, PartialEq, Eq)]
struct DeviceActivity {
    device: DeviceId,
    times: [Timestamp; 5],
    has_time: [bool; 5],
    address: Option<IpAddr>,
    /// When the silence timer started: at the last report, or when the device began to be watched.
    heard: Reading,
}

impl DeviceActivity {
    fn new(device: DeviceId, record: &MonitoringRecord, heard: Reading) -> Self {
        let MonitoringRecord {
            last_auth_time,
            last_auth_ip,
            last_pub_activity_time,
            last_sub_activity_time,
            last_online_time,
            last_disconnect_time,
        } = *record;
        let times = [
            last_auth_time,
            last_pub_activity_time,
            last_sub_activity_time,
            last_online_time,
            last_disconnect_time,
        ];
        Self {
            device,
            times: times.map(Option::unwrap_or_default),
            has_time: times.map(|time| time.is_some()),
            address: last_auth_ip,
            heard,
        }
    }

    fn record(&self) -> MonitoringRecord {
        let [
            last_auth_time,
            last_pub_activity_time,
            last_sub_activity_time,
            last_online_time,
            last_disconnect_time,
        ] = std::array::from_fn(|at| self.has_time[at].then_some(self.times[at]));
        MonitoringRecord {
            last_auth_time,
            last_auth_ip: self.address,
            last_pub_activity_time,
            last_sub_activity_time,
            last_online_time,
            last_disconnect_time,
        }
    }
}

impl RecordOrder for DeviceActivity {
    type Record = Self;

    fn key(activity: &Self) -> RecordKey<'_> {
        id_key(activity.device.as_str())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct ActivityTable(RecordIndex<DeviceActivity>);

impl ActivityTable {
    pub(in crate::domain::catalog) fn get(&self, device: &DeviceId) -> Option<MonitoringRecord> {
        self.0.get(id_key(device.as_str())).map(|activity| activity.record())
    }

    /// When a device's silence timer started; `None` if the device was never seen.
    pub(in crate::domain::catalog) fn heard(&self, device: &DeviceId) -> Option<Reading> {
        self.0.get(id_key(device.as_str())).map(|activity| activity.heard)
    }

    /// Both [`Self::get`] and [`Self::heard`], with one search.
    pub(in crate::domain::catalog) fn entry(&self, device: &DeviceId) -> Option<(MonitoringRecord, Reading)> {
        self.0.get(id_key(device.as_str())).map(|activity| (activity.record(), activity.heard))
    }

    pub(in crate::domain::catalog) fn insert(
        &mut self,
        device: DeviceId,
        record: &MonitoringRecord,
        heard: Reading,
    ) {
        self.0.insert(&Arc::new(DeviceActivity::new(device, record, heard)));
    }

    pub(in crate::domain::catalog) fn remove(&mut self, device: &DeviceId) {
        self.0.remove(id_key(device.as_str()));
    }

    pub(in crate::domain::catalog) fn len(&self) -> usize {
        self.0.len()
    }

    /// All records, by device ID.
    pub(in crate::domain::catalog) fn iter(
        &self,
    ) -> impl Iterator<Item = (&DeviceId, MonitoringRecord, Reading)> {
        self.0.iter().map(|activity| (&activity.device, activity.record(), activity.heard))
    }
}

// With the two counters of its `Arc`, a record must stay within the allocator's size class of 112 bytes.
const _: () = assert!(size_of::<DeviceActivity>() <= 96);
