//! Records, expires and evicts API operations and idempotency keys.

use std::sync::Arc;

use smol_str::SmolStr;

use super::operation::{IdempotencyKey, IdempotencyRecord, Operation, OperationMetadata, OperationResponse};
use crate::domain::catalog::state::Catalog;
use crate::domain::id::OperationId;
use crate::domain::timestamp::Timestamp;

/// Maximum number of records that one mutation removes, per table and reason. A mutation adds only one record, so any
/// excess shrinks over time.
const REMOVED_PER_MUTATION_MAX: usize = 64;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

impl Catalog {
    /// The operation recorded for a caller's idempotency key (U-P9). Returns `None` if the key has expired by `at`, or
    /// if the operation was evicted.
    pub fn operation_of_key(
        &self,
        subject: &str,
        key: &IdempotencyKey,
        at: Timestamp,
    ) -> Option<Arc<Operation>> {
        let record = self.idempotency.get(&(SmolStr::new(subject), key.clone()))?;
        if is_expired(record.at, self.limits.idempotency_retention_s, at) {
            return None;
        }
        self.operation(&record.operation_id).cloned()
    }

    /// When a resource with this ID was last deleted. Earlier history may belong to another folder. Operations are
    /// evicted oldest first, so the deletion is kept for as long as any earlier operation.
    pub fn last_deleted_at(&self, id: &str) -> Option<Timestamp> {
        use OperationMetadata::{DeleteBroker, DeleteDevice, DeleteRegistry};
        self.index
            .operations_by_entity
            .of(id)
            .filter(|it| {
                matches!(it.metadata, DeleteRegistry { .. } | DeleteDevice { .. } | DeleteBroker { .. })
            })
            .map(|deletion| deletion.created_at)
            .max()
    }

    pub(in crate::domain::catalog) fn record_operation(
        &mut self,
        at: Timestamp,
        id: OperationId,
        created_by: SmolStr,
        key: Option<IdempotencyKey>,
        metadata: OperationMetadata,
        response: OperationResponse,
    ) -> Arc<Operation> {
        self.forget_expired(at);
        if let Some(key) = key {
            let subject = created_by.clone();
            self.remove_key(&subject, &key);
            self.make_room_for_key();
            self.insert_key(Arc::new(IdempotencyRecord { subject, key, operation_id: id.clone(), at }));
        }
        let operation = Arc::new(Operation { id, created_at: at, created_by, metadata, response });
        self.make_room_for_operation(operation.metadata.entity_id());
        self.insert_operation(&operation);
        operation
    }

    /// Inserts an operation into the table and its indices, or replaces an earlier version.
    pub(in crate::domain::catalog) fn insert_operation(&mut self, operation: &Arc<Operation>) {
        self.index.operations_by_entity.insert(operation);
        self.index.operations_by_time.insert(operation);
        self.index.removals.insert(operation);
        self.operations.insert(operation);
    }

    fn remove_operation(&mut self, operation: &Operation) {
        self.index.operations_by_entity.remove_record(operation);
        self.index.operations_by_time.remove_record(operation);
        self.index.removals.remove(operation);
        self.operations.remove_record(operation);
    }

    fn oldest_operation(&self) -> Option<Arc<Operation>> {
        self.index.operations_by_time.iter().next().cloned()
    }

    pub(in crate::domain::catalog) fn insert_key(&mut self, record: Arc<IdempotencyRecord>) {
        let entry = (record.at, record.subject.clone(), record.key.clone());
        self.index.idempotency_by_time.insert(entry);
        self.idempotency.insert((record.subject.clone(), record.key.clone()), record);
    }

    fn remove_key(&mut self, subject: &SmolStr, key: &IdempotencyKey) {
        if let Some(old) = self.idempotency.remove(&(subject.clone(), key.clone())) {
            self.index.idempotency_by_time.remove(&(old.at, subject.clone(), key.clone()));
        }
    }

    /// Removes a bounded number of expired operations and idempotency keys.
    fn forget_expired(&mut self, now: Timestamp) {
        for _ in 0..REMOVED_PER_MUTATION_MAX {
            match self.oldest_operation() {
                Some(oldest) if is_expired(oldest.created_at, self.limits.operation_retention_s, now) => {
                    self.remove_operation(&oldest);
                }
                _ => break,
            }
        }
        for _ in 0..REMOVED_PER_MUTATION_MAX {
            match self.index.idempotency_by_time.get_min().cloned() {
                Some((at, subject, key)) if is_expired(at, self.limits.idempotency_retention_s, now) => {
                    self.remove_key(&subject, &key);
                }
                _ => break,
            }
        }
    }

    /// Evicts before the new operation is added, so that the new one is never evicted. After the clock steps back, the
    /// new operation is the oldest, but clients still need to read it.
    fn make_room_for_operation(&mut self, entity: &str) {
        // A stored count is not worthwhile, because nearly all entities are devices with one operation.
        let held = || self.index.operations_by_entity.of(entity);
        let kept = self.limits.operations_per_resource_max.max(1) - 1;
        let surplus = usize::try_from((held().count() as u64).saturating_sub(kept)).unwrap_or(usize::MAX);
        let oldest = held().take(surplus.min(REMOVED_PER_MUTATION_MAX)).cloned();
        for oldest in oldest.collect::<Vec<_>>() {
            self.remove_operation(&oldest);
        }
        for _ in 0..REMOVED_PER_MUTATION_MAX {
            if (self.operations.len() as u64) < self.limits.operations_max.max(1) {
                break;
            }
            let Some(oldest) = self.oldest_operation() else { break };
            self.remove_operation(&oldest);
        }
    }

    /// Evicts before the new key is added, like [`Self::make_room_for_operation`].
    fn make_room_for_key(&mut self) {
        for _ in 0..REMOVED_PER_MUTATION_MAX {
            if (self.idempotency.len() as u64) < self.limits.idempotency_keys_max.max(1) {
                break;
            }
            let Some((_, subject, key)) = self.index.idempotency_by_time.get_min().cloned() else { break };
            self.remove_key(&subject, &key);
        }
    }
}

fn is_expired(at: Timestamp, retention_s: u64, now: Timestamp) -> bool {
    let retention = retention_s.saturating_mul(NANOSECONDS_PER_SECOND);
    at.nanoseconds.saturating_add(retention) < now.nanoseconds
}
