//! The operation history, with its indices and its estimated size.

use std::fmt;
use std::sync::Arc;

use super::operation::{Operation, OperationMetadata, OperationResponse};
use super::removal_index::RemovalIndex;
use crate::domain::catalog::entity::{Device, SpaceAttributes};
use crate::domain::catalog::queries::orders::{OperationsByAge, OperationsByEntity, OperationsById};
use crate::domain::catalog::queries::record_index::{RecordIndex, id_key};
use crate::domain::id::OperationId;

/// An operation with its three index entries.
const OPERATION_BYTES: u64 = 215;
/// A copy of a registry or broker, without its texts.
const SPACE_BYTES: usize = 400;
/// A removal with its index entries, and the removed record that an earlier operation keeps.
const REMOVAL_BYTES: u64 = 700;
const REMOVED_CREDENTIAL_BYTES: u64 = 200;

#[derive(Clone, Default)]
pub(in crate::domain::catalog) struct OperationTable {
    pub(in crate::domain::catalog) by_id: RecordIndex<OperationsById>,
    pub(in crate::domain::catalog) by_entity: RecordIndex<OperationsByEntity>,
    pub(in crate::domain::catalog) by_time: RecordIndex<OperationsByAge>,
    pub(in crate::domain::catalog) removals: RemovalIndex,
    /// The sizes depend on which updates this node keeps as deltas, so they are not part of the replicated state.
    bytes: u64,
    plain_update_bytes: u64,
}

impl OperationTable {
    pub(in crate::domain::catalog) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(in crate::domain::catalog) fn get(&self, id: &str) -> Option<&Arc<Operation>> {
        self.by_id.get(id_key(id))
    }

    pub(super) fn oldest(&self) -> Option<&Arc<Operation>> {
        self.by_time.first()
    }

    pub(in crate::domain::catalog) fn memory_bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn plain_update_bytes(&self) -> u64 {
        self.plain_update_bytes
    }

    /// The record that the latest recorded version of a device is based on.
    pub(super) fn latest_base(&self, device: &str) -> Option<&Arc<Device>> {
        let bases = self.by_entity.of(device).filter_map(|it| match it.response.public() {
            OperationResponse::Device(version) => Some(version.base()),
            _ => None,
        });
        bases.last()
    }

    /// Inserts an operation, or replaces the one with the same ID.
    pub(super) fn insert(&mut self, operation: &Arc<Operation>) {
        if let Some(replaced) = self.by_id.insert(operation) {
            self.uncount(&replaced);
        }
        self.by_entity.insert(operation);
        self.by_time.insert(operation);
        self.removals.insert(operation);
        self.count(operation);
    }

    /// Removes an operation that is in the table.
    pub(super) fn remove(&mut self, operation: &Operation) {
        self.by_id.remove_record(operation);
        self.by_entity.remove_record(operation);
        self.by_time.remove_record(operation);
        self.removals.remove(operation);
        self.uncount(operation);
    }

    /// The oldest plain updates that are not needed, up to about `bytes` of memory.
    pub(super) fn oldest_plain_updates(
        &self,
        mut bytes: u64,
        is_old_enough: impl Fn(&Operation) -> bool,
        is_needed: impl Fn(&Operation) -> bool,
    ) -> Vec<OperationId> {
        let old_enough = self.by_time.iter().take_while(|it| is_old_enough(it));
        let mut selected = Vec::new();
        for operation in old_enough.filter(|it| it.is_plain_update() && !is_needed(it)) {
            if bytes == 0 {
                break;
            }
            bytes = bytes.saturating_sub(memory_bytes_of(operation));
            selected.push(operation.id.clone());
        }
        selected
    }

    /// Removes the named operations, unless they are unknown or not plain updates.
    pub(in crate::domain::catalog) fn discard_plain_updates(&mut self, ids: &[OperationId]) {
        for id in ids {
            if let Some(operation) = self.get(id.as_str()).filter(|it| it.is_plain_update()).cloned() {
                self.remove(&operation);
            }
        }
    }

    /// Adds an operation to the sizes. Loading a snapshot calls this, because it fills each index separately.
    pub(in crate::domain::catalog) fn count(&mut self, operation: &Operation) {
        let bytes = memory_bytes_of(operation);
        self.bytes += bytes;
        if operation.is_plain_update() {
            self.plain_update_bytes += bytes;
        }
    }

    fn uncount(&mut self, operation: &Operation) {
        let bytes = memory_bytes_of(operation);
        self.bytes -= bytes;
        if operation.is_plain_update() {
            self.plain_update_bytes -= bytes;
        }
    }

    fn content(&self) -> impl PartialEq + fmt::Debug {
        (&self.by_id, &self.by_entity, &self.by_time, &self.removals)
    }
}

impl PartialEq for OperationTable {
    fn eq(&self, other: &Self) -> bool {
        self.content() == other.content()
    }
}

impl Eq for OperationTable {}

impl fmt::Debug for OperationTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.content().fmt(f)
    }
}

/// A new device or certificate is not counted, because the operation shares it with the table of devices.
fn memory_bytes_of(operation: &Operation) -> u64 {
    let of_space =
        |it: &SpaceAttributes| (SPACE_BYTES + it.description.len() + it.labels.packed_bytes()) as u64;
    let of_response = match (&operation.metadata, operation.response.public()) {
        (OperationMetadata::UpdateDevice { .. }, OperationResponse::Device(version)) => {
            version.memory_bytes()
        }
        (_, OperationResponse::Registry(registry)) => of_space(&registry.attributes),
        (_, OperationResponse::Broker(broker)) => of_space(&broker.attributes),
        _ => 0,
    };
    let of_removal = operation.response.removal().map_or(0, |it| {
        REMOVAL_BYTES + (it.certificates.len() + it.passwords.len()) as u64 * REMOVED_CREDENTIAL_BYTES
    });
    OPERATION_BYTES + of_response + of_removal
}
