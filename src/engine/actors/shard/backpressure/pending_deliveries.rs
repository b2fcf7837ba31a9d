//! A shard's *pending deliveries*: the messages that it has taken from its inbox and not delivered yet, in one queue
//! per tenant. [`super::intake`] delivers them.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use crate::actors::address::slot::LocalSlot;
use crate::actors::forward::congestion::{Congestion, CongestionGuard};
use crate::actors::shard::inbox::{CONGESTED_FRACTION, Control, Delivery, INBOX_BYTES_MAX, ShardBatch};
use crate::actors::space::traffic::TenantKey;

/// A tenant that has had to wait for memory is congested once its pending deliveries cost this much.
const WAITING_COST_BYTES_MAX: usize = 4 << 20;
/// How many of a tenant's latest subscriber lists a new one is compared with.
const RECENT_LISTS_MAX: usize = 8;

/// The pending deliveries of all tenants.
pub(in crate::actors::shard) struct PendingDeliveries {
    tenants: HashMap<TenantKey, TenantDeliveries>,
    /// The order in which the tenants are served.
    turns: VecDeque<TenantKey>,
    /// Above this many unpaid bytes, the largest tenants no longer wait for credit. At most [`INBOX_BYTES_MAX`].
    pub bytes_max: usize,
}

/// One tenant's messages, in the order of their arrival.
#[derive(Default)]
pub(in crate::actors::shard) struct TenantDeliveries {
    pub entries: VecDeque<PendingEntry>,
    /// The memory of the batches.
    pub bytes: usize,
    /// The part of it in batches that no publisher of this node has paid for.
    pub unpaid_bytes: usize,
    /// The credit that the remaining deliveries need.
    pub cost_bytes: usize,
    /// The credit that the tenant is waiting for, or 0.
    pub awaited_bytes: usize,
    /// Credit that is already charged.
    pub granted_bytes: usize,
    /// Whether the last wait for credit was for memory, and not only for the next measurement.
    pub has_waited: bool,
    /// The indices of all slots that the batches have addressed.
    addressed: HashSet<u32>,
    recent_lists: VecDeque<Arc<[LocalSlot]>>,
    congestion: Option<CongestionGuard>,
}

pub(in crate::actors::shard) enum PendingEntry {
    /// A batch with its memory.
    Batch(ShardBatch, usize),
    /// A control that must not overtake the batches before it.
    Control(Control),
}

impl Default for PendingDeliveries {
    fn default() -> Self {
        Self { tenants: HashMap::new(), turns: VecDeque::new(), bytes_max: INBOX_BYTES_MAX }
    }
}

impl PendingDeliveries {
    #[inline]
    pub(in crate::actors::shard) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(in crate::actors::shard) fn tenant_count(&self) -> usize {
        self.turns.len()
    }

    /// The number of tenants that do not wait for credit.
    pub(in crate::actors::shard) fn ready_count(&self) -> usize {
        self.tenants.values().filter(|it| it.awaited_bytes == 0).count()
    }

    pub(in crate::actors::shard) fn bytes(&self) -> usize {
        self.tenants.values().map(|it| it.bytes).sum()
    }

    pub(in crate::actors::shard) fn unpaid_bytes(&self) -> usize {
        self.tenants.values().map(|it| it.unpaid_bytes).sum()
    }

    /// The credit of the deliveries that will be made without waiting for more.
    pub(in crate::actors::shard) fn paid_bytes(&self) -> usize {
        let of_tenant = |pending: &TenantDeliveries| -> usize {
            let batches = pending.entries.iter().filter_map(|entry| match entry {
                PendingEntry::Batch(batch, _) => Some(batch),
                PendingEntry::Control(_) => None,
            });
            batches.take_while(|batch| batch.is_paid).map(ShardBatch::cost_bytes).sum()
        };
        self.tenants.values().map(of_tenant).sum()
    }

    pub(in crate::actors::shard) fn has(&self, tenant: TenantKey) -> bool {
        self.tenants.contains_key(&tenant)
    }

    /// The tenant's pending deliveries, if they may have a message for the connection.
    pub(in crate::actors::shard) fn owed_to(
        &mut self,
        tenant: TenantKey,
        target: LocalSlot,
    ) -> Option<&mut TenantDeliveries> {
        self.tenants.get_mut(&tenant).filter(|it| it.addressed.contains(&target.index))
    }

    /// Adds what is left of a batch.
    #[cold]
    pub(in crate::actors::shard) fn push(&mut self, batch: ShardBatch) {
        let pending = self.tenants.entry(batch.tenant).or_insert_with(|| {
            self.turns.push_back(batch.tenant);
            TenantDeliveries::default()
        });
        pending.push(batch);
    }

    /// Ends a tenant's wait for credit.
    pub(in crate::actors::shard) fn grant(&mut self, tenant: TenantKey) {
        if let Some(pending) = self.tenants.get_mut(&tenant) {
            pending.granted_bytes = std::mem::take(&mut pending.awaited_bytes);
        }
    }

    /// Takes out the tenant whose turn it is. Return it with [`Self::end_turn`].
    pub(in crate::actors::shard) fn begin_turn(&mut self) -> Option<(TenantKey, TenantDeliveries)> {
        self.tenants.remove_entry(&self.turns.pop_front()?)
    }

    pub(in crate::actors::shard) fn end_turn(&mut self, tenant: TenantKey, pending: TenantDeliveries) {
        if !pending.entries.is_empty() {
            self.turns.push_back(tenant);
            self.tenants.insert(tenant, pending);
        }
    }

    /// Begins and ends the congestion of each tenant. It ends at half of the thresholds, so that the tenant's
    /// publishers resume before its subscribers run dry.
    pub(in crate::actors::shard) fn update_congestion(&mut self, congestion: &Arc<Congestion>) {
        let bytes_max = self.bytes_max / CONGESTED_FRACTION / self.tenants.len().max(1);
        for (tenant, pending) in &mut self.tenants {
            let divisor = if pending.congestion.is_some() { 2 } else { 1 };
            let is_costly = pending.has_waited && pending.cost_bytes > WAITING_COST_BYTES_MAX / divisor;
            if is_costly || pending.bytes > bytes_max / divisor {
                pending.congestion.get_or_insert_with(|| congestion.begin(*tenant));
            } else {
                pending.congestion = None;
            }
        }
    }
}

impl TenantDeliveries {
    fn push(&mut self, mut batch: ShardBatch) {
        batch.arena.shrink_to_fit();
        batch.deliveries.shrink_to_fit();
        let mut bytes = size_of::<PendingEntry>() + size_of_val(&*batch.deliveries) + batch.bytes();
        for delivery in &mut batch.deliveries[batch.delivered..] {
            match delivery {
                Delivery::Plain { targets, .. }
                | Delivery::Burst { targets, .. }
                | Delivery::Acknowledged { targets, .. } => bytes += self.add_list(targets),
                Delivery::Assigned(_, member) => self.addressed.extend(member.map(|it| it.index)),
                Delivery::AssignedPlain(plain) => self.addressed.extend(plain.member.map(|it| it.0.index)),
            }
        }
        self.bytes += bytes;
        self.unpaid_bytes += if batch.is_paid { 0 } else { bytes };
        self.cost_bytes += batch.cost_bytes();
        self.congestion = batch.congestion.take().or(self.congestion.take());
        self.entries.push_back(PendingEntry::Batch(batch, bytes));
    }

    /// Notes the subscribers of a message, and returns the memory that they add. Each topic has its own list, which
    /// can be much larger than the message, so equal lists are merged.
    fn add_list(&mut self, targets: &mut Arc<[LocalSlot]>) -> usize {
        let is_equal = |known: &&Arc<[LocalSlot]>| Arc::ptr_eq(known, targets) || known[..] == targets[..];
        if let Some(known) = self.recent_lists.iter().find(is_equal) {
            *targets = Arc::clone(known);
            return 0;
        }
        self.addressed.extend(targets.iter().map(|target| target.index));
        self.recent_lists.truncate(RECENT_LISTS_MAX - 1);
        self.recent_lists.push_front(Arc::clone(targets));
        size_of_val(&**targets)
    }
}
