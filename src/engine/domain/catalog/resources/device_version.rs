//! A device as an operation recorded it.
//!
//! A job that updates one label of every device would add a copy of the fleet to the history on each run. Such an
//! update is therefore kept as a delta to another version of the device. Snapshots, the state hash and the API always
//! see the whole device, so nodes need not agree on which versions are deltas.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::domain::catalog::entity::Device;
use crate::domain::labels::Labels;

/// One version of a device. Versions compare by their content, however they are stored.
#[derive(Clone)]
pub struct DeviceVersion(Storage);

#[derive(Clone)]
enum Storage {
    Whole(Arc<Device>),
    Delta(Box<DeviceDelta>),
}

#[derive(Clone)]
struct DeviceDelta {
    base: Arc<Device>,
    changed_labels: Labels,
    /// `None` if unchanged.
    description: Option<Box<str>>,
    is_disabled: bool,
}

impl DeviceDelta {
    /// `None` if the versions differ in more than label values, the description and the status.
    fn between(base: &Arc<Device>, device: &Device) -> Option<Self> {
        let Device {
            id,
            registry_id,
            created_at,
            name,
            description,
            labels,
            topic_aliases,
            is_disabled,
            device_type,
            file,
        } = device;
        let is_same_device = *id == base.id
            && *registry_id == base.registry_id
            && *created_at == base.created_at
            && *device_type == base.device_type
            && *file == base.file;
        if !is_same_device || *name != base.name || *topic_aliases != base.topic_aliases {
            return None;
        }
        Some(Self {
            base: Arc::clone(base),
            changed_labels: labels.changed_values(&base.labels)?,
            description: (*description != base.description).then(|| description.clone()),
            is_disabled: *is_disabled,
        })
    }

    fn apply(&self) -> Device {
        let mut device = Device::clone(&self.base);
        device.labels = device.labels.with_values(&self.changed_labels);
        device.is_disabled = self.is_disabled;
        if let Some(description) = &self.description {
            device.description.clone_from(description);
        }
        device
    }

    fn memory_bytes(&self) -> u64 {
        let description_bytes = self.description.as_deref().map_or(0, str::len);
        (size_of::<Self>() + self.changed_labels.packed_bytes() + description_bytes) as u64
    }
}

impl DeviceVersion {
    /// The whole device.
    pub fn device(&self) -> Arc<Device> {
        match &self.0 {
            Storage::Whole(device) => Arc::clone(device),
            Storage::Delta(delta) => Arc::new(delta.apply()),
        }
    }

    /// The record that this version keeps in memory. Its ID and registry are those of the version.
    pub(in crate::domain::catalog) fn base(&self) -> &Arc<Device> {
        match &self.0 {
            Storage::Whole(device) => device,
            Storage::Delta(delta) => &delta.base,
        }
    }

    /// Becomes a delta to `base` if that saves at least half of the memory. Returns whether it did.
    pub(in crate::domain::catalog) fn rebase(&mut self, base: &Arc<Device>) -> bool {
        let device = self.device();
        let is_small = |delta: &DeviceDelta| 2 * delta.memory_bytes() <= device.memory_bytes();
        let Some(delta) = DeviceDelta::between(base, &device).filter(is_small) else { return false };
        self.0 = Storage::Delta(Box::new(delta));
        true
    }

    /// The estimated size, without the base of a delta.
    pub(super) fn memory_bytes(&self) -> u64 {
        match &self.0 {
            Storage::Whole(device) => device.memory_bytes(),
            Storage::Delta(delta) => delta.memory_bytes(),
        }
    }
}

impl From<Arc<Device>> for DeviceVersion {
    fn from(device: Arc<Device>) -> Self {
        Self(Storage::Whole(device))
    }
}

impl PartialEq for DeviceVersion {
    fn eq(&self, other: &Self) -> bool {
        self.device() == other.device()
    }
}

impl Eq for DeviceVersion {}

impl Hash for DeviceVersion {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.device().hash(state);
    }
}

impl fmt::Debug for DeviceVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.device().fmt(f)
    }
}
