//! Wills in flight, of connections that have ended.
//!
//! The catalog publishes a will when the end of its connection is reported. That report waits here until the earlier
//! messages of the connection are out, so that the will follows them.
//!
//! Below format 3 the connection publishes its will itself, and that is waited for as a PUBACK is: until every node
//! with a subscriber has acknowledged it, and the log has stored it if its topic is permanent. Only then does the
//! session leave the log, and only then do the entries that have ended it take effect. So the CONNACK of a client that
//! reconnects, on any node, follows its own will: no subscriber gets the will after what the client publishes next.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::inbox::Control;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot, PendingSlot};
use crate::actors::forward::Forwarding;
use crate::domain::catalog::WillFate;
use crate::store::EffectGuard;

/// Longest wait for a will, in ticks (five seconds): entries that are not in effect hold up the whole cluster, which
/// evicts a node that makes no progress for twice as long. A lost node is evicted earlier; a live one that has not
/// acknowledged the will by then gets it late.
const WAIT_TICKS_MAX: u32 = 10;

/// A will that was just published, or that the catalog is about to publish.
#[derive(Debug, Clone, Copy)]
pub struct SentWill {
    /// Its number, which follows those of the connection's PUBACKs.
    pub pending: PendingSlot,
    /// How many receivers do not have it yet, or the messages that it has to follow. Each settles `pending`.
    pub missing: u16,
    /// Whether the entries that end its session wait for it. They never do if it may wait for a partition.
    pub holds_entries: bool,
}

/// The wills of a shard that are waited for.
#[derive(Default)]
pub(super) struct Wills {
    /// By the connection that has ended.
    waiting: BTreeMap<LocalSlot, Waiting>,
    /// Those that only other shards of this node do not have yet.
    taken: Vec<LocalSlot>,
}

struct Waiting {
    sent: SentWill,
    since_tick: u32,
    /// Entries of the log that have ended the session; they take effect when this is dropped.
    ended_by: Vec<Arc<EffectGuard>>,
    /// Ends the session in the log.
    leave: Box<dyn FnOnce()>,
}

impl ShardState {
    /// Begins to wait for what a connection has published, before its will may follow in the catalog.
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
            forwarding
                .when_taken(tickets, move || handle.control(Control::Stored { pending, result: Ok(()) }));
        }
        Some(SentWill { pending, missing, holds_entries: false })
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

    /// As [`Self::remove`], for a connection whose will was published: `leave` is called when the will is out.
    pub fn remove_after_will(&mut self, slot: OutboxSlot, sent: SentWill, leave: Box<dyn FnOnce()>) {
        let target = LocalSlot::from(slot);
        let ended_by = self
            .get(target)
            .filter(|_| sent.holds_entries)
            .map(|outbox| std::mem::take(&mut outbox.ended_by))
            .unwrap_or_default();
        self.remove(slot);
        let waiting = Waiting { sent, since_tick: self.wheel.now(), ended_by, leave };
        self.wills.waiting.insert(target, waiting);
        if sent.missing == 0 {
            self.wills.taken.push(target);
        }
        // The end of the turn checks which wills are acknowledged.
        self.wake_flusher();
    }

    /// Another entry has ended the session of a connection that is gone: it takes effect when the will is out.
    pub(super) fn hold_for_will(&mut self, target: LocalSlot, guard: Arc<EffectGuard>) {
        if let Some(waiting) = self.wills.waiting.get_mut(&target).filter(|it| it.sent.holds_entries) {
            waiting.ended_by.push(guard);
        }
    }

    /// The same for all wills in flight: a snapshot may stand for such entries.
    pub(super) fn hold_for_wills(&mut self, guard: &Arc<EffectGuard>) {
        for waiting in self.wills.waiting.values_mut().filter(|it| it.sent.holds_entries) {
            waiting.ended_by.push(Arc::clone(guard));
        }
    }

    /// One more receiver has a will.
    pub(super) fn settle_will(&mut self, pending: PendingSlot) {
        // What the connection published before has other numbers.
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
        if self.wills.taken.is_empty() || self.congested {
            return;
        }
        for target in std::mem::take(&mut self.wills.taken) {
            self.finish_will(target);
        }
    }

    /// Stops waiting for wills that a receiver does not acknowledge in time.
    pub(super) fn give_up_wills(&mut self) {
        let tick = self.wheel.now();
        let is_late = |waiting: &Waiting| tick.wrapping_sub(waiting.since_tick) >= WAIT_TICKS_MAX;
        let waiting = self.wills.waiting.iter();
        let late: Vec<LocalSlot> =
            waiting.filter(|(_, waiting)| is_late(waiting)).map(|(target, _)| *target).collect();
        for target in late {
            self.finish_will(target);
        }
    }

    fn finish_will(&mut self, target: LocalSlot) {
        if let Some(Waiting { ended_by, leave, .. }) = self.wills.waiting.remove(&target) {
            leave();
            drop(ended_by);
        }
    }
}
