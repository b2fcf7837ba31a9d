//! The table of devices, each with its credentials and activity.
//!
//! A search in a large tree is dominated by cache misses, so everything that a CONNECT needs is in one record. The
//! persistent sessions stay in their own table, because partitions and expiry need them in the order of their IDs.

use std::borrow::Borrow;
use std::sync::Arc;

use imbl::OrdMap;

use super::held_credentials::Credentials;
use crate::domain::catalog::clients::activity::PackedActivity;
use crate::domain::catalog::entity::Device;
use crate::domain::id::DeviceId;
use crate::domain::visits;

/// Changes with every wake of the device. Indices therefore refer to the [`Device`], which changes rarely.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::domain::catalog) struct DeviceRecord {
    pub(in crate::domain::catalog) device: Arc<Device>,
    pub(in crate::domain::catalog) credentials: Credentials,
    /// `None` if the device was never seen.
    pub(in crate::domain::catalog) activity: Option<PackedActivity>,
}

// With the two counters of its `Arc`, a record must stay within the allocator's size class of 128 bytes.
const _: () = assert!(size_of::<DeviceRecord>() <= 112);

impl DeviceRecord {
    /// How many of the credentials and the activity are present. Releases up to 0.6.0 keep each in its own table.
    fn optional_parts(&self) -> usize {
        usize::from(!self.credentials.is_empty()) + usize::from(self.activity.is_some())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct DeviceRecords {
    records: OrdMap<DeviceId, Arc<DeviceRecord>>,
    /// The sum of [`DeviceRecord::optional_parts`].
    optional_parts: usize,
    passwords: usize,
    /// The sum of [`Device::memory_bytes`].
    device_bytes: u64,
}

impl DeviceRecords {
    pub(in crate::domain::catalog) fn get(&self, id: &(impl Borrow<str> + ?Sized)) -> Option<&Arc<Device>> {
        self.record(id.borrow()).map(|record| &record.device)
    }

    pub(in crate::domain::catalog) fn record(&self, id: &str) -> Option<&DeviceRecord> {
        self.records.get(id).map(Arc::as_ref)
    }

    /// `None` if the device does not exist or was never seen.
    pub(in crate::domain::catalog) fn activity(&self, id: &DeviceId) -> Option<PackedActivity> {
        self.record(id.as_str())?.activity
    }

    pub(in crate::domain::catalog) fn len(&self) -> usize {
        self.records.len()
    }

    pub(in crate::domain::catalog) fn password_count(&self) -> usize {
        self.passwords
    }

    pub(in crate::domain::catalog) fn device_bytes(&self) -> u64 {
        self.device_bytes
    }

    /// The table's share of the catalog's record weight, which all releases must calculate alike.
    pub(in crate::domain::catalog) fn weight(&self) -> usize {
        self.records.len() + self.optional_parts
    }

    /// All records, by device ID.
    pub(in crate::domain::catalog) fn records(&self) -> impl Iterator<Item = (&DeviceId, &DeviceRecord)> {
        self.records.iter().map(|(id, record)| (id, record.as_ref())).inspect(|_| visits::note())
    }

    /// All devices, by ID.
    pub(in crate::domain::catalog) fn values(&self) -> impl Iterator<Item = &Arc<Device>> {
        self.records().map(|(_, record)| &record.device)
    }

    /// The devices that have been seen, by ID.
    pub(in crate::domain::catalog) fn activities(&self) -> impl Iterator<Item = (&DeviceId, PackedActivity)> {
        self.records().filter_map(|(id, record)| Some((id, record.activity?)))
    }

    /// Adds a device without credentials and activity. Returns false if that replaced a device.
    pub(in crate::domain::catalog) fn add(&mut self, device: &Arc<Device>) -> bool {
        let record =
            DeviceRecord { device: Arc::clone(device), credentials: Credentials::default(), activity: None };
        self.device_bytes += device.memory_bytes();
        self.records.insert(device.id.clone(), Arc::new(record)).is_none()
    }

    /// Adds a device, or replaces its earlier version and keeps the credentials and the activity.
    pub(in crate::domain::catalog) fn store(&mut self, device: &Arc<Device>) {
        let replace = |record: &mut DeviceRecord| std::mem::replace(&mut record.device, Arc::clone(device));
        if let Some(before) = self.change(&device.id, replace) {
            self.device_bytes = self.device_bytes - before.memory_bytes() + device.memory_bytes();
        } else {
            self.add(device);
        }
    }

    /// Changes a record in place, or a copy if a clone of the catalog shares it. `None` if there is no such device.
    pub(in crate::domain::catalog) fn change<T>(
        &mut self,
        id: &DeviceId,
        change: impl FnOnce(&mut DeviceRecord) -> T,
    ) -> Option<T> {
        let record = Arc::make_mut(self.records.get_mut(id)?);
        self.optional_parts -= record.optional_parts();
        self.passwords -= record.credentials.passwords.len();
        let result = change(record);
        self.passwords += record.credentials.passwords.len();
        self.optional_parts += record.optional_parts();
        Some(result)
    }

    pub(in crate::domain::catalog) fn remove(&mut self, id: &DeviceId) {
        if let Some(record) = self.records.remove(id) {
            self.passwords -= record.credentials.passwords.len();
            self.device_bytes -= record.device.memory_bytes();
            self.optional_parts -= record.optional_parts();
        }
    }
}
