//! Checks and inserts a *run*: consecutive records of a kind that every device has.
//!
//! Searching a large tree in random order is dominated by cache misses. So a run is sorted into the order of each tree
//! that it is joined with or inserted into, and consecutive records then touch the same nodes.

use std::iter::Peekable;
use std::sync::Arc;

use smol_str::SmolStr;

use super::single::check_new;
use crate::domain::catalog::entity::{Device, Resource, StoredMessage, TopicAliases};
use crate::domain::catalog::queries::orders::{
    DevicesByAge, DevicesByName, OperationsByAge, OperationsByEntity,
};
use crate::domain::catalog::queries::record_index::RecordOrder;
use crate::domain::catalog::record::Record;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::resources::operation::{Operation, OperationResponse};
use crate::domain::catalog::state::Catalog;
use crate::domain::principal::SpaceId;
use crate::domain::queue::once::Seen;
use crate::domain::session::{Persistence, Session};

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
type Run<T> = Vec<(u64, T)>;

type PersistentRecord = (Arc<Session>, Arc<Persistence>, Option<Arc<Seen>>);

/// Takes records for as long as `select` accepts them; `None` if there is no such record.
pub(super) fn take_run<T>(
    records: &mut Peekable<impl Iterator<Item = (u64, Record)>>,
    select: impl Fn(&Record) -> Option<T>,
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

pub(super) fn operation(record: &Record) -> Option<Arc<Operation>> {
    let Record::Operation(operation) = record else { return None };
    Some(Arc::clone(operation))
}

pub(super) fn message(record: &Record) -> Option<(SpaceId, Arc<StoredMessage>)> {
    let Record::Message { space, message } = record else { return None };
    Some((space.clone(), Arc::clone(message)))
}

pub(super) fn persistent_session(record: &Record) -> Option<PersistentRecord> {
    let Record::PersistentSession { session, state, seen } = record else { return None };
    Some((Arc::clone(session), Arc::clone(state), seen.clone()))
}

impl Catalog {
    /// Adds devices to their table, which later records need. [`Self::index_devices`] must follow.
    pub(super) fn load_devices(&mut self, run: &Run<Arc<Device>>) -> Result<(), ImportError> {
        run.iter()
            .try_for_each(|(position, device)| self.load_device(device).map_err(ImportError::at(*position)))
    }

    fn load_device(&mut self, device: &Arc<Device>) -> Result<(), Rejection> {
        let Device { id, registry_id, topic_aliases, .. } = &**device;
        self.check_id_is_free(id.as_str())?;
        self.existing_registry(registry_id)?;
        if !topic_aliases.is_empty() {
            self.check_alias_conflicts(registry_id, id, topic_aliases)?;
            self.replace_aliases(registry_id, id, &TopicAliases::new(), topic_aliases);
        }
        self.count_device(device);
        self.devices.add(device);
        Ok(())
    }

    pub(super) fn index_devices(&mut self, mut run: Run<Arc<Device>>) -> Result<(), ImportError> {
        sort::<DevicesByName>(&mut run);
        for (position, device) in run.iter().filter(|(_, device)| !device.name.is_empty()) {
            if let Some(holder) = self.index.devices_by_name.insert(device) {
                let (name, id) = (device.name.clone(), holder.id.as_str().into());
                return Err(ImportError::at(*position)(Rejection::NameTaken {
                    resource: Resource::Device,
                    name,
                    id,
                }));
            }
        }
        sort::<DevicesByAge>(&mut run);
        for (_, device) in &run {
            self.index.devices_by_registry.insert(device);
        }
        Ok(())
    }

    pub(super) fn load_operations(&mut self, mut run: Run<Arc<Operation>>) -> Result<(), ImportError> {
        sort::<OperationsByEntity>(&mut run);
        for (_, operation) in &mut run {
            self.share_device(Arc::make_mut(operation));
            self.index.operations_by_entity.insert(operation);
        }
        sort::<OperationsByAge>(&mut run);
        for (_, operation) in &run {
            self.index.operations_by_time.insert(operation);
            self.index.removals.insert(operation);
        }
        // Snapshots are in the order of the IDs.
        run.sort_unstable_by_key(|(position, _)| *position);
        run.iter().try_for_each(|(position, operation)| {
            let is_new = self.operations.insert(operation).is_none();
            check_new(is_new, Resource::Operation, operation.id.as_str()).map_err(ImportError::at(*position))
        })
    }

    /// Makes an operation share its device with the table, as it did before the snapshot.
    fn share_device(&self, operation: &mut Operation) {
        if let OperationResponse::Device(device) = &mut operation.response
            && let Some(current) = self.devices.get(&device.id).filter(|current| *current == device)
        {
            *device = Arc::clone(current);
        }
    }

    /// Messages arrive in the order of their topics, which is nearly that of their devices.
    pub(super) fn load_messages(
        &mut self,
        run: Run<(SpaceId, Arc<StoredMessage>)>,
    ) -> Result<(), ImportError> {
        run.into_iter().try_for_each(|(position, (space, message))| {
            self.insert_message(&space, message).map_err(ImportError::at(position))
        })
    }

    pub(super) fn load_persistent(&mut self, mut run: Run<PersistentRecord>) -> Result<(), ImportError> {
        let mut by_owner: Vec<_> =
            run.iter_mut().map(|(position, (session, ..))| (*position, session)).collect();
        by_owner.sort_by_cached_key(|(_, session)| SmolStr::new(session.principal.id()));
        for (position, session) in by_owner {
            self.link_to_owner(Arc::make_mut(session)).map_err(ImportError::at(position))?;
        }
        run.into_iter().try_for_each(|(position, (session, state, seen))| {
            self.insert_persistent(session, state, seen).map_err(ImportError::at(position))
        })
    }
}

/// Sorts by copies of the keys, which lie next to each other in memory.
fn sort<O: RecordOrder>(run: &mut Run<Arc<O::Record>>) {
    run.sort_by_cached_key(|(_, record)| {
        let (container, at, id) = O::key(record);
        (SmolStr::new(container), at, SmolStr::new(id))
    });
}
