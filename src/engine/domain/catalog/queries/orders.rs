//! The orders in which the catalog indexes devices and operations.

use super::listing::ALL;
use super::record_index::{RecordKey, RecordOrder, id_key};
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::resources::operation::Operation;
use crate::domain::timestamp::Timestamp;

/// Each registry's devices as the API lists them: by creation time, then ID (U-P3).
pub(in crate::domain::catalog) struct DevicesByAge;

impl RecordOrder for DevicesByAge {
    type Record = Device;

    fn key(device: &Device) -> RecordKey<'_> {
        (device.registry_id.as_str(), device.created_at, device.id.as_str())
    }
}

/// Each registry's devices by name. Unnamed devices come first, by ID.
pub(in crate::domain::catalog) struct DevicesByName;

impl DevicesByName {
    // This order needs no time, so that part of the key separates IDs from names.
    const UNNAMED: Timestamp = Timestamp::from_nanoseconds(0);
    const NAMED: Timestamp = Timestamp::from_nanoseconds(1);

    pub(in crate::domain::catalog) fn name_key<'a>(registry: &'a str, name: &'a str) -> RecordKey<'a> {
        (registry, Self::NAMED, name)
    }

    /// The part of a key that orders the devices within a registry.
    pub(super) fn position<'a>(name: &'a str, id: &'a str) -> (Timestamp, &'a str) {
        if name.is_empty() { (Self::UNNAMED, id) } else { (Self::NAMED, name) }
    }
}

impl RecordOrder for DevicesByName {
    type Record = Device;

    fn key(device: &Device) -> RecordKey<'_> {
        let (section, text) = Self::position(&device.name, device.id.as_str());
        (device.registry_id.as_str(), section, text)
    }
}

pub(in crate::domain::catalog) struct OperationsById;

impl RecordOrder for OperationsById {
    type Record = Operation;

    fn key(operation: &Operation) -> RecordKey<'_> {
        id_key(operation.id.as_str())
    }
}

/// All operations, oldest first.
pub(in crate::domain::catalog) struct OperationsByAge;

impl RecordOrder for OperationsByAge {
    type Record = Operation;

    fn key(operation: &Operation) -> RecordKey<'_> {
        (ALL, operation.created_at, operation.id.as_str())
    }
}

/// Each entity's operations, oldest first.
pub(in crate::domain::catalog) struct OperationsByEntity;

impl RecordOrder for OperationsByEntity {
    type Record = Operation;

    fn key(operation: &Operation) -> RecordKey<'_> {
        (operation.metadata.entity_id(), operation.created_at, operation.id.as_str())
    }
}
