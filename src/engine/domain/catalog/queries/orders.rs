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

/// Each registry's named devices.
pub(in crate::domain::catalog) struct DevicesByName;

impl DevicesByName {
    pub(in crate::domain::catalog) fn name_key<'a>(registry: &'a str, name: &'a str) -> RecordKey<'a> {
        (registry, Timestamp::default(), name)
    }
}

impl RecordOrder for DevicesByName {
    type Record = Device;

    fn key(device: &Device) -> RecordKey<'_> {
        Self::name_key(device.registry_id.as_str(), &device.name)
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
