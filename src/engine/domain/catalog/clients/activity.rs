//! When a device was last active, in a compact form.

use std::net::IpAddr;

use crate::domain::listening_clock::Reading;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::timestamp::Timestamp;

/// A [`MonitoringRecord`] without the padding of its five optional times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::domain::catalog) struct PackedActivity {
    times: [Timestamp; 5],
    has_time: [bool; 5],
    address: Option<IpAddr>,
    /// When the silence timer started: at the last report, or when the device began to be watched.
    pub(in crate::domain::catalog) heard: Reading,
}

impl PackedActivity {
    pub(in crate::domain::catalog) fn new(record: &MonitoringRecord, heard: Reading) -> Self {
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
            times: times.map(Option::unwrap_or_default),
            has_time: times.map(|time| time.is_some()),
            address: last_auth_ip,
            heard,
        }
    }

    pub(in crate::domain::catalog) fn record(&self) -> MonitoringRecord {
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
