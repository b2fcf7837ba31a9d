//! Keeps the last wills of closed connections in order with their clients' other messages.
//!
//! The catalog publishes a last will when the disconnect is committed. The proposal waits here until the connection's
//! earlier messages are delivered, so that the will follows them.

use std::sync::Arc;

use super::inbox::Control;
use super::sent_wills::{SentWill, WaitingWill};
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot, PendingSlot};
use crate::actors::forward::Forwarding;
use crate::domain::catalog::WillFate;

/// The longest wait for the messages before a last will, in ticks (5 s). A failed destination node is evicted sooner,
/// and a slow one may get them after the will.
const WAIT_TICKS_MAX: u32 = 10;

impl ShardState {
    /// Starts waiting for a connection's earlier messages, which must be delivered before the catalog publishes its
    /// will.
    pub fn await_earlier_messages(
        &mut self,
        slot: OutboxSlot,
        forwarding: &Arc<Forwarding>,
    ) -> Option<SentWill> {
        let pending = self.next_pending(slot)?;
        let mut missing = self.after_queued(pending);
        self.nodes.ship();
        let tickets = self.nodes.in_flight();
        if !tickets.is_empty() {
            missing += 1;
            let handle = Arc::clone(&self.shards[usize::from(slot.shard)]);
            forwarding.when_acknowledged(tickets, move || {
                handle.control(Control::Stored { pending, result: Ok(()) })
            });
        }
        Some(SentWill { pending, missing })
    }

    pub(super) fn count_will(&self, fate: &WillFate) {
        let counters = &self.handle().counters;
        match fate {
            WillFate::Withdrawn => {}
            WillFate::Refused => counters.wills_refused.add(1),
            WillFate::Published { misses_queues, .. } => {
                counters.wills_published.add(1);
                counters.wills_lost.add(u64::from(*misses_queues));
            }
        }
    }

    /// As [`Self::remove`], for a connection with a last will. Calls `leave` once the wait for `sent` is over.
    pub fn remove_after_will(&mut self, slot: OutboxSlot, sent: SentWill, leave: Box<dyn FnOnce()>) {
        let target = LocalSlot::from(slot);
        self.remove(slot);
        let waiting = WaitingWill { sent, since_tick: self.wheel.now(), leave };
        self.wills.waiting.insert(target, waiting);
        if sent.missing == 0 {
            self.wills.taken.push(target);
        }
        // The end of the turn checks which wills are acknowledged.
        self.wake_flusher();
    }

    /// Records that one more destination has confirmed a last will.
    pub(super) fn settle_will(&mut self, pending: PendingSlot) {
        // Ignore confirmations of the connection's earlier publishes, which have other numbers.
        let Some(waiting) =
            self.wills.waiting.get_mut(&pending.target).filter(|it| it.sent.pending == pending)
        else {
            return;
        };
        waiting.sent.missing = waiting.sent.missing.saturating_sub(1);
        if waiting.sent.missing == 0 {
            self.wills.taken.push(pending.target);
            self.wake_flusher();
        }
    }

    /// Stops waiting for wills that all receivers have. Called when this turn's messages were handed over to the other
    /// shards.
    pub(super) fn finish_wills(&mut self) {
        if self.wills.taken.is_empty() || self.is_inbox_full {
            return;
        }
        for target in std::mem::take(&mut self.wills.taken) {
            self.finish_will(target);
        }
    }

    /// Stops waiting for wills that a receiver does not acknowledge in time.
    pub(super) fn time_out_wills(&mut self) {
        let tick = self.wheel.now();
        let is_late = |waiting: &WaitingWill| tick.wrapping_sub(waiting.since_tick) >= WAIT_TICKS_MAX;
        let waiting = self.wills.waiting.iter();
        let late: Vec<LocalSlot> =
            waiting.filter(|(_, waiting)| is_late(waiting)).map(|(target, _)| *target).collect();
        for target in late {
            self.finish_will(target);
        }
    }

    fn finish_will(&mut self, target: LocalSlot) {
        if let Some(WaitingWill { leave, .. }) = self.wills.waiting.remove(&target) {
            leave();
        }
    }
}
