//! Delivers the messages of the inbox.
//!
//! See `src/engine/actors/shard/backpressure/DESIGN.md`.
//!
//! A turn delivers only so much, and a message that no publisher of this node has paid for needs credit. What is left
//! becomes its tenant's [pending deliveries](super::pending_deliveries). Nothing ever finishes the pending deliveries
//! in one call: work that must not overtake them queues up behind them.

use std::sync::Arc;

use super::pending_deliveries::{PendingEntry, TenantDeliveries};
use crate::actors::address::slot::LocalSlot;
use crate::actors::shard::inbox::{Control, Delivery, INBOX_BYTES_MAX, ShardBatch};
use crate::actors::shard::state::ShardState;
use crate::actors::space::traffic::TenantKey;
use crate::domain::memory::SMALL_WORK_BYTES;
use crate::mqtt::packet::burst::Burst;

/// Pending deliveries ask for this much credit at a time, because they stand for many publishers.
const GRANT_BYTES: usize = 256 << 10;
/// The same while only the tick serves waiters. More would keep the backlogs of slow subscribers from shrinking.
const TICK_GRANT_BYTES: usize = 32 << 10;

/// What deliveries may cost.
pub(in crate::actors::shard) struct DeliveryAllowance {
    /// What is left of the turn.
    turn_bytes: usize,
    /// Credit that is already charged.
    granted_bytes: usize,
    may_wait: bool,
}

impl DeliveryAllowance {
    pub(in crate::actors::shard) fn new(turn_bytes: usize) -> Self {
        Self { turn_bytes, granted_bytes: 0, may_wait: true }
    }
}

/// Where the delivery of a batch has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::actors::shard) enum BatchProgress {
    Finished,
    TurnSpent,
    /// The next delivery needs this much credit.
    NeedsCredit(usize),
}

impl ShardState {
    /// Delivers new batches, or adds them to the pending deliveries. Returns what is left of the turn for
    /// [`Self::deliver_pending`]: at least half, if there were pending deliveries before.
    // Inlined, because a call costs 2 to 6 % of the instructions of a message.
    #[inline(always)]
    pub(in crate::actors::shard) fn receive(&mut self, batches: Vec<ShardBatch>) -> usize {
        let turn_bytes = if self.awaits_measurement() { 0 } else { self.credit.turn_bytes_max };
        let reserved_bytes = if self.pending_deliveries.is_empty() { 0 } else { turn_bytes / 2 };
        let mut allowance = DeliveryAllowance::new(turn_bytes - reserved_bytes);
        for mut batch in batches {
            if !self.pending_deliveries.is_empty() && self.pending_deliveries.has(batch.tenant)
                || self.deliver_batch(&mut batch, &mut allowance) != BatchProgress::Finished
            {
                self.pending_deliveries.push(batch);
            }
        }
        allowance.turn_bytes + reserved_bytes
    }

    /// Divides `turn_bytes` between the tenants, and adds the controls that they reach to `due`. Returns whether
    /// another turn must follow.
    #[cold]
    pub(in crate::actors::shard) fn deliver_pending(
        &mut self,
        mut turn_bytes: usize,
        due: &mut Vec<Control>,
    ) -> bool {
        let (tenants, bytes_max) =
            (self.pending_deliveries.tenant_count(), self.pending_deliveries.bytes_max);
        // Sources that do not pause, such as last wills and older nodes, must not fill the memory or stop the links.
        // This node's publishers do pause, so their messages must not force a broadcast out.
        let is_full = self.pending_deliveries.unpaid_bytes() >= bytes_max
            || self.pending_deliveries.bytes() >= INBOX_BYTES_MAX;
        let mut ready = self.pending_deliveries.ready_count();
        let has_work = ready > 0 || is_full;
        for _ in 0..tenants {
            if turn_bytes == 0 {
                break;
            }
            let Some((tenant, mut pending)) = self.pending_deliveries.begin_turn() else { break };
            let may_wait = !is_full || pending.bytes < bytes_max / tenants;
            if pending.awaited_bytes == 0 || !may_wait {
                let share = turn_bytes.div_ceil(ready.max(1));
                ready -= usize::from(pending.awaited_bytes == 0);
                let granted_bytes = pending.granted_bytes;
                let mut allowance = DeliveryAllowance { turn_bytes: share, granted_bytes, may_wait };
                self.deliver_to_tenant(tenant, &mut pending, &mut allowance, due);
                pending.granted_bytes = allowance.granted_bytes;
                turn_bytes -= share - allowance.turn_bytes;
            }
            self.pending_deliveries.end_turn(tenant, pending);
        }
        self.pending_deliveries.update_congestion(&self.nodes.shared().congestion);
        self.handle().set_undelivered_bytes(self.pending_deliveries.bytes());
        has_work && !self.awaits_measurement()
    }

    fn deliver_to_tenant(
        &mut self,
        tenant: TenantKey,
        pending: &mut TenantDeliveries,
        allowance: &mut DeliveryAllowance,
        due: &mut Vec<Control>,
    ) {
        while let Some(entry) = pending.entries.pop_front() {
            let (mut batch, bytes) = match entry {
                PendingEntry::Batch(batch, bytes) => (batch, bytes),
                PendingEntry::Control(control) => {
                    due.push(control);
                    continue;
                }
            };
            let first = batch.delivered;
            let progress = self.deliver_batch(&mut batch, allowance);
            pending.cost_bytes -= batch.cost_bytes_of(first..batch.delivered);
            if progress == BatchProgress::Finished {
                pending.bytes -= bytes;
                pending.unpaid_bytes -= if batch.is_paid { 0 } else { bytes };
                continue;
            }
            pending.entries.push_front(PendingEntry::Batch(batch, bytes));
            if let BatchProgress::NeedsCredit(needed_bytes) = progress {
                let is_withheld = self.credit.withheld_since_tick.is_some();
                let bytes_max = if is_withheld { TICK_GRANT_BYTES } else { GRANT_BYTES };
                pending.awaited_bytes = pending.cost_bytes.clamp(1, bytes_max).max(needed_bytes);
                pending.has_waited = is_withheld || self.credit.prefetch_bytes_max.is_some();
                let handle = Arc::clone(&self.shards[usize::from(self.number)]);
                let resume = move |promise| handle.control(Control::DeliveryCredit(tenant, promise));
                self.promise_later(tenant, pending.awaited_bytes, resume);
            }
            return;
        }
    }

    /// The rule for a publish, applied to a message that has no publisher on this node.
    #[cold]
    fn needs_credit(&self, tenant: TenantKey, cost_bytes: usize) -> bool {
        cost_bytes > SMALL_WORK_BYTES || self.credit.lagging_tenants.contains(&tenant)
    }

    pub(in crate::actors::shard) fn deliver_batch(
        &mut self,
        batch: &mut ShardBatch,
        allowance: &mut DeliveryAllowance,
    ) -> BatchProgress {
        // A member of a shared subscription may pass a message on.
        self.send_as(batch.tenant);
        let may_wait = allowance.may_wait && !batch.is_paid;
        let followed_position = batch.followed.map_or(usize::MAX, |(position, _)| position);
        for (delivery, position) in batch.deliveries[batch.delivered..].iter().zip(batch.delivered..) {
            let bytes = delivery.cost_bytes(batch.is_paid);
            if allowance.turn_bytes == 0 {
                batch.delivered = position;
                return BatchProgress::TurnSpent;
            }
            if allowance.granted_bytes > 0 {
                self.charge(bytes.saturating_sub(allowance.granted_bytes));
                allowance.granted_bytes = allowance.granted_bytes.saturating_sub(bytes);
            } else if may_wait && self.is_short_of_memory() && self.needs_credit(batch.tenant, bytes) {
                batch.delivered = position;
                return BatchProgress::NeedsCredit(bytes);
            } else {
                self.charge(bytes);
            }
            allowance.turn_bytes = allowance.turn_bytes.saturating_sub(bytes);
            if position == followed_position
                && let Some((_, read_at)) = batch.followed
            {
                self.take_sample(read_at);
            }
            match delivery {
                Delivery::Plain { start, end, payload, targets } => {
                    for target in targets.iter() {
                        self.deliver_plain(*target, &batch.arena[*start..*end], payload);
                    }
                }
                Delivery::Burst { position, count, targets } => {
                    let burst = Burst { bytes: &batch.arena[position.clone()], count: *count };
                    targets.iter().for_each(|target| self.deliver_burst(*target, burst));
                }
                Delivery::Acknowledged { frame, targets } => {
                    for target in targets.iter() {
                        self.deliver_acknowledged(*target, frame);
                    }
                }
                Delivery::Assigned(frame, target) => {
                    self.clean_shared_subscriptions().deliver_assigned(*target, frame)
                }
                Delivery::AssignedPlain(plain) => plain.read(&batch.arena, |assigned| {
                    self.clean_shared_subscriptions().deliver_assigned_plain(plain.member, assigned);
                }),
            }
            if position == followed_position {
                self.end_sample();
            }
        }
        batch.delivered = batch.deliveries.len();
        BatchProgress::Finished
    }

    /// Queues a control behind the pending deliveries if it must follow its connection's earlier messages. Otherwise
    /// returns it.
    #[cold]
    pub(in crate::actors::shard) fn queue_behind_pending(&mut self, control: Control) -> Option<Control> {
        let Some(target) = control.follows_messages_of() else { return Some(control) };
        let tenant = self.tenant_of(target);
        let Some(pending) = self.pending_deliveries.owed_to(tenant, target) else { return Some(control) };
        pending.entries.push_back(PendingEntry::Control(control));
        None
    }

    /// Whether messages of the tenant are on their way to connections of this shard.
    pub fn has_undelivered(&self, tenant: TenantKey) -> bool {
        self.pending_deliveries.has(tenant) || self.has_untaken(tenant)
    }

    /// Whether a message may be on its way to this connection.
    pub fn may_owe(&mut self, target: LocalSlot) -> bool {
        let tenant = self.tenant_of(target);
        self.pending_deliveries.owed_to(tenant, target).is_some() || self.has_untaken(tenant)
    }

    fn has_untaken(&self, tenant: TenantKey) -> bool {
        self.outgoing[usize::from(self.number)].iter().any(|batch| batch.tenant == tenant)
            || self.handle().has_batch_of(tenant)
    }

    /// The credit that publishers have spent on messages which have not reached their subscribers yet.
    pub(in crate::actors::shard) fn paid_bytes(&self) -> usize {
        let unsent = self.outgoing.iter().flatten().filter(|batch| batch.is_paid);
        unsent.map(ShardBatch::cost_bytes).sum::<usize>()
            + self.handle().paid_bytes()
            + self.pending_deliveries.paid_bytes()
    }
}
