//! Reads a [run](super::runs) of operations.
//!
//! A snapshot has a whole device in each update. Updates become deltas while they are read, because a node that holds
//! its history as deltas may lack the memory for all the copies at once.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::sync::Arc;

use super::runs::{Run, take_run};
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::record::Record;
use crate::domain::catalog::resources::device_table::DeviceRecords;
use crate::domain::catalog::resources::operation::{Operation, OperationMetadata};
use crate::domain::id::DeviceId;

/// How many earlier versions of a device are tried as a base, if its current version does not fit.
const BASES_TRIED_MAX: usize = 8;

pub(super) fn take_operations(
    records: &mut Peekable<impl Iterator<Item = (u64, Record)>>,
    devices: &DeviceRecords,
) -> Option<Run<Arc<Operation>>> {
    let mut bases: BTreeMap<DeviceId, Vec<Arc<Device>>> = BTreeMap::new();
    take_run(records, |record| {
        let Record::Operation(operation) = record else { return None };
        let OperationMetadata::UpdateDevice { id } = &operation.metadata else {
            return Some(Arc::clone(operation));
        };
        let mut operation = Operation::clone(operation);
        if let Some(version) = operation.updated_device() {
            let earlier = bases.get(id).into_iter().flatten().rev().take(BASES_TRIED_MAX);
            if !devices.get(id).into_iter().chain(earlier).any(|base| version.rebase(base)) {
                bases.entry(id.clone()).or_default().push(Arc::clone(version.base()));
            }
        }
        Some(Arc::new(operation))
    })
}
