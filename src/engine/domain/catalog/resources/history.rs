//! Records, expires and evicts API operations and idempotency keys.

use std::sync::Arc;

use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::operation::{IdempotencyKey, IdempotencyRecord, Operation, OperationMetadata, OperationResponse};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::OperationId;
use crate::domain::quota::CatalogLimits;
use crate::domain::timestamp::Timestamp;

/// Maximum number of records that one mutation removes, per table and reason. A mutation adds only one record, so any
/// excess shrinks over time.
const REMOVED_PER_MUTATION_MAX: usize = 64;

const REMOVED_PER_TICK_MAX: Threshold = Threshold::new(500, 2);

/// Operations that expire within this time of each other share a tick.
const EXPIRY_DELAY_S: u64 = 60;

/// Younger operations are never discarded for lack of memory, because their callers may still poll them.
const DISCARD_AGE_MIN_S: u64 = 60;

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
        self.operations
            .by_entity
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
        let mut operation = Operation { id, created_at: at, created_by, metadata, response };
        if let Some(version) = operation.updated_device()
            && let Some(base) = self.operations.latest_base(version.base().id.as_str())
        {
            version.rebase(base);
        }
        let operation = Arc::new(operation);
        self.make_room_for_operation(operation.metadata.entity_id());
        self.operations.insert(&operation);
        // An operation that has just left the history was taken for the latest removal of its certificates.
        if let Some(removal) =
            operation.response.removal().filter(|_| self.has(Gate::REMOVAL_ENDS_RESTORABLE))
        {
            removal.certificates.iter().for_each(|digest| self.restorable.remove(digest));
        }
        self.record_teardown(&operation);
        operation
    }

    /// The number of operations in the history.
    pub fn operation_count(&self) -> u64 {
        self.operations.len() as u64
    }

    /// The estimated memory of the [plain updates](Operation::is_plain_update) in the history.
    pub fn update_history_bytes(&self) -> u64 {
        self.operations.plain_update_bytes()
    }

    /// The oldest plain updates that no client needs for a retry, up to about `bytes` of memory. This may read the
    /// whole history, so call it on a view.
    pub fn discardable_operations(&self, bytes: u64, now: Timestamp) -> Vec<OperationId> {
        let is_old_enough = |it: &Operation| is_expired(it.created_at, DISCARD_AGE_MIN_S, now);
        self.operations.oldest_plain_updates(bytes, is_old_enough, |it| self.has_live_key(it, now))
    }

    /// A key has the time of its operation, so the index by time finds the key.
    fn has_live_key(&self, operation: &Operation, now: Timestamp) -> bool {
        if is_expired(operation.created_at, self.limits.idempotency_retention_s, now) {
            return false;
        }
        let first = (operation.created_at, SmolStr::default(), IdempotencyKey::default());
        let keys =
            self.index.idempotency_by_time.range(first..).take_while(|(at, ..)| *at == operation.created_at);
        keys.filter_map(|(_, subject, key)| self.idempotency.get(&(subject.clone(), key.clone())))
            .any(|record| record.operation_id == operation.id)
    }

    /// When a tick should remove expired operations.
    pub(in crate::domain::catalog) fn next_history_expiry(&self) -> Option<Timestamp> {
        let retention_s = self.tick_retention_s()?;
        let expires_at = self.running_time.deadline(self.operations.oldest()?.created_at, retention_s);
        Some(expires_at.plus_seconds(EXPIRY_DELAY_S))
    }

    /// Removes some expired operations and idempotency keys. Ticks count running time, so that a clock that jumps
    /// ahead does not erase the history.
    pub(in crate::domain::catalog) fn expire_history(&mut self, now: Timestamp) {
        self.pruned.expire(now);
        let Some(retention_s) = self.tick_retention_s() else { return };
        let count_max = REMOVED_PER_TICK_MAX.get();
        self.remove_expired_operations(count_max, |catalog, at| {
            catalog.running_time.deadline(at, retention_s) < now
        });
        // A key that is older than every operation can no longer answer a retry.
        let oldest = self.operations.oldest().map(|it| it.created_at);
        self.remove_expired_keys(count_max, |at| oldest.is_none_or(|oldest| at < oldest));
    }

    /// `None` if ticks remove no operations.
    fn tick_retention_s(&self) -> Option<u32> {
        u32::try_from(self.limits.operation_retention_s).ok().filter(|_| self.has(Gate::HISTORY_EXPIRY))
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
        self.pruned.expire(now);
        let CatalogLimits { operation_retention_s, idempotency_retention_s, .. } = self.limits;
        self.remove_expired_operations(REMOVED_PER_MUTATION_MAX, |_, at| {
            is_expired(at, operation_retention_s, now)
        });
        self.remove_expired_keys(REMOVED_PER_MUTATION_MAX, |at| is_expired(at, idempotency_retention_s, now));
    }

    /// Removes at most `count_max` operations, oldest first, while `is_expired` holds for their time.
    fn remove_expired_operations(&mut self, count_max: usize, is_expired: impl Fn(&Self, Timestamp) -> bool) {
        for _ in 0..count_max {
            let oldest = self.operations.oldest().filter(|it| is_expired(self, it.created_at));
            let Some(oldest) = oldest.cloned() else { break };
            self.remove_operation(&oldest);
        }
    }

    fn remove_operation(&mut self, operation: &Operation) {
        self.record_tombstones(operation);
        self.operations.remove(operation);
    }

    fn remove_expired_keys(&mut self, count_max: usize, is_expired: impl Fn(Timestamp) -> bool) {
        for _ in 0..count_max {
            match self.index.idempotency_by_time.get_min().cloned() {
                Some((at, subject, key)) if is_expired(at) => self.remove_key(&subject, &key),
                _ => break,
            }
        }
    }

    /// Evicts before the new operation is added, so that the new one is never evicted. After the clock steps back, the
    /// new operation is the oldest, but clients still need to read it.
    fn make_room_for_operation(&mut self, entity: &str) {
        // A stored count is not worthwhile, because nearly all entities are devices with one operation.
        let held = || self.operations.by_entity.of(entity);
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
            let Some(oldest) = self.operations.oldest().cloned() else { break };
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
