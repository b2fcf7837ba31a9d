//! Checks and inserts a *run*: consecutive records of a kind that every device has.
//!
//! Searching a large tree in random order is dominated by cache misses. So a run is sorted into the order of each tree
//! that it is joined with or inserted into, and consecutive records then touch the same nodes. The inserts
//! follow [`leaf_filling`], so that the trees take less memory.

use std::iter::Peekable;
use std::sync::Arc;

use smol_str::SmolStr;

use super::single::check_new;
use crate::domain::catalog::clients::activity::PackedActivity;
use crate::domain::catalog::entity::{Device, Resource, TopicAliases};
use crate::domain::catalog::queries::insertion_order::leaf_filling;
use crate::domain::catalog::queries::orders::{
    DevicesByAge, DevicesByName, OperationsByAge, OperationsByEntity,
};
use crate::domain::catalog::queries::record_index::RecordOrder;
use crate::domain::catalog::record::Record;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::resources::operation::{Operation, OperationMetadata, OperationResponse};
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::id::DeviceId;

/// Why records do not form a valid catalog.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// A record contradicts the ones before it, for example a device without its registry.
    #[error("record {position}: {rule}")]
    Invalid {
        /// The index of the record, from 0.
        position: u64,
        /// The violated rule.
        rule: Rejection,
    },
}

impl ImportError {
    pub(super) fn at(position: u64) -> impl FnOnce(Rejection) -> Self {
        move |rule| Self::Invalid { position, rule }
    }
}

/// Records with their positions.
pub(super) type Run<T> = Vec<(u64, T)>;

pub(super) type ActivityRun = Run<(DeviceId, PackedActivity)>;

/// Takes records for as long as `select` accepts them; `None` if there is no such record.
pub(super) fn take_run<T>(
    records: &mut Peekable<impl Iterator<Item = (u64, Record)>>,
    mut select: impl FnMut(&Record) -> Option<T>,
) -> Option<Run<T>> {
    let mut run = Vec::new();
    while let Some(next) = records.peek().and_then(|(position, it)| Some((*position, select(it)?))) {
        run.push(next);
        records.next();
    }
    (!run.is_empty()).then_some(run)
}

pub(super) fn device(record: &Record) -> Option<Arc<Device>> {
    let Record::Device(device) = record else { return None };
    Some(Arc::clone(device))
}

pub(super) fn activity(record: &Record) -> Option<(DeviceId, PackedActivity)> {
    let Record::Monitoring { device, monitoring, heard } = record else { return None };
    Some((device.clone(), PackedActivity::new(monitoring, *heard)))
}

impl Catalog {
    /// Adds devices to their table, which later records need. [`Self::index_devices`] must follow.
    pub(super) fn load_devices(&mut self, run: &Run<Arc<Device>>) -> Result<(), ImportError> {
        insert_all(run, |a, b| a.id == b.id, |device| self.load_device(device))
    }

    fn load_device(&mut self, device: &Arc<Device>) -> Result<(), Rejection> {
        let Device { id, registry_id, topic_aliases, .. } = &**device;
        self.existing_registry(registry_id)?;
        if !topic_aliases.is_empty() {
            self.check_alias_conflicts(registry_id, id, topic_aliases)?;
            self.replace_aliases(registry_id, id, &TopicAliases::new(), topic_aliases);
        }
        self.count_device(device);
        check_new(!self.registries.contains_key(id.as_str()), Resource::Registry, id.as_str())?;
        check_new(!self.brokers.contains_key(id.as_str()), Resource::Broker, id.as_str())?;
        check_new(self.devices.add(device), Resource::Device, id.as_str())
    }

    pub(super) fn index_devices(&mut self, mut run: Run<Arc<Device>>) -> Result<(), ImportError> {
        sort::<DevicesByName>(&mut run);
        let has_same_name = |a: &Arc<Device>, b: &Arc<Device>| DevicesByName::key(a) == DevicesByName::key(b);
        insert_all(&run, has_same_name, |device| self.index_name(device))?;
        sort::<DevicesByAge>(&mut run);
        for (_, device) in leaf_filling(&run) {
            self.index.devices_by_registry.insert(device);
        }
        Ok(())
    }

    fn index_name(&mut self, device: &Arc<Device>) -> Result<(), Rejection> {
        if let Some(holder) = self.index.devices_by_name.insert(device) {
            let (name, id) = (device.name.clone(), holder.id.as_str().into());
            return Err(Rejection::NameTaken { resource: Resource::Device, name, id });
        }
        Ok(())
    }

    pub(super) fn load_operations(&mut self, mut run: Run<Arc<Operation>>) -> Result<(), ImportError> {
        sort::<OperationsByEntity>(&mut run);
        for (_, operation) in &mut run {
            self.share_device(Arc::make_mut(operation));
        }
        for (_, operation) in leaf_filling(&run) {
            self.operations.by_entity.insert(operation);
        }
        sort::<OperationsByAge>(&mut run);
        for (_, operation) in leaf_filling(&run) {
            self.operations.by_time.insert(operation);
            self.operations.removals.insert(operation);
            self.operations.count(operation);
        }
        // Snapshots are in the order of the IDs.
        run.sort_unstable_by_key(|(position, _)| *position);
        insert_all(
            &run,
            |a, b| a.id == b.id,
            |operation| {
                check_new(
                    self.operations.by_id.insert(operation).is_none(),
                    Resource::Operation,
                    operation.id.as_str(),
                )
            },
        )
    }

    /// Makes the operation that created a device share the record with the table, as it did before the snapshot.
    fn share_device(&self, operation: &mut Operation) {
        if let OperationMetadata::CreateDevice { id } = &operation.metadata
            && let OperationResponse::Device(version) = &mut operation.response
            && let Some(current) = self.devices.get(id).filter(|current| **current == version.device())
        {
            *version = Arc::clone(current).into();
        }
    }

    pub(super) fn load_activities(&mut self, run: ActivityRun) -> Result<(), ImportError> {
        run.into_iter().try_for_each(|(position, (id, activity))| {
            let changed = self.devices.change(&id, |record| record.activity = Some(activity));
            changed.ok_or_else(|| ImportError::at(position)(not_found(Resource::Device, id.as_str())))
        })
    }
}

/// Inserts a sorted run. An error names the last record that `is_same` as the rejected one, because of two equal
/// records the later is the wrong one.
pub(super) fn insert_all<T>(
    run: &Run<T>,
    is_same: impl Fn(&T, &T) -> bool,
    mut insert: impl FnMut(&T) -> Result<(), Rejection>,
) -> Result<(), ImportError> {
    leaf_filling(run).try_for_each(|(position, record)| {
        insert(record).map_err(|rule| {
            let same = run.iter().filter(|(_, other)| is_same(record, other));
            ImportError::at(same.map(|(at, _)| *at).fold(*position, u64::max))(rule)
        })
    })
}

/// Sorts by copies of the keys, which lie next to each other in memory.
fn sort<O: RecordOrder>(run: &mut Run<Arc<O::Record>>) {
    run.sort_by_cached_key(|(_, record)| {
        let (container, at, id) = O::key(record);
        (SmolStr::new(container), at, SmolStr::new(id))
    });
}
