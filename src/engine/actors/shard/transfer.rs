//! Transfers messages between shards, in batches that are handed over at the end of each turn of the event loop.

use std::sync::Arc;

use super::frame::{AcknowledgedFrame, SharedPayload};
use super::inbox::{Control, ShardBatch};
use super::pause::PauseReason;
use super::state::{Sender, ShardState};
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::forward::Ticket;
use crate::actors::space::traffic::TenantKey;
use crate::mqtt::packet::burst::Burst;

/// No shard has this number.
const NO_SHARD: u16 = u16::MAX;

impl ShardState {
    /// The next messages are the tenant's, have their credit, and go straight to the subscribers on this shard.
    #[inline]
    pub fn send_as(&mut self, tenant: TenantKey) {
        self.sender = Sender { tenant, direct_shard: self.number, is_paid: true };
    }

    /// Until the next [`Self::send_as`], messages reach the subscribers on this shard through its inbox, and so stay
    /// behind those that are already there.
    pub fn send_through_inbox(&mut self) {
        self.sender.direct_shard = NO_SHARD;
    }

    /// Until the next [`Self::send_as`], messages wait for their credit in the inboxes.
    pub fn send_unpaid(&mut self) {
        self.sender.is_paid = false;
    }

    pub fn sends_unpaid(&self) -> bool {
        !self.sender.is_paid
    }

    /// Whether the subscribers on `shard` get the next message without an inbox.
    #[inline]
    pub fn is_direct(&self, shard: u16) -> bool {
        shard == self.sender.direct_shard
    }

    pub fn tenant_of_sender(&self) -> TenantKey {
        self.sender.tenant
    }

    /// Collects a QoS 0 message for connections of another shard; handed over at the end of the turn.
    pub fn transfer_plain(
        &mut self,
        shard: u16,
        head: &[u8],
        payload: &SharedPayload,
        targets: &Arc<[LocalSlot]>,
    ) {
        self.batch_for(shard).push_plain(head, payload, targets);
    }

    /// As [`Self::transfer_plain`], for a burst.
    pub fn transfer_burst(&mut self, shard: u16, burst: Burst<'_>, targets: &Arc<[LocalSlot]>) {
        self.batch_for(shard).push_burst(burst, targets);
    }

    /// Collects a QoS 1 or 2 message for connections of another shard; handed over at the end of the turn, before any
    /// PUBACK of the same turn is written.
    pub fn transfer_acknowledged(
        &mut self,
        shard: u16,
        frame: &AcknowledgedFrame,
        targets: &Arc<[LocalSlot]>,
    ) {
        self.batch_for(shard).push_acknowledged(frame, targets);
    }

    /// The sender's batch for a shard, to which the caller adds one delivery.
    #[inline]
    pub(super) fn batch_for(&mut self, shard: u16) -> &mut ShardBatch {
        self.wake_flusher();
        let followed = self.hand_on_sample();
        let Sender { tenant, is_paid, .. } = self.sender;
        let batches = &mut self.outgoing[usize::from(shard)];
        if batches.last().is_none_or(|last| (last.tenant, last.is_paid) != (tenant, is_paid)) {
            batches.push(ShardBatch { is_paid, ..ShardBatch::new(tenant) });
        }
        let batch = batches.last_mut().expect("a batch was just added");
        batch.follow_next(followed);
        batch
    }

    /// Whether another shard's inbox is full. This shard does not read its sockets meanwhile.
    pub fn is_inbox_full(&self) -> bool {
        self.is_inbox_full
    }

    /// Sends all buffered messages now, so that a message that goes through the Raft log cannot overtake them. Returns
    /// the tickets that other nodes must still acknowledge. Returns `None` if another shard's inbox is full or earlier
    /// messages are not yet committed to queues; the connection is resumed when that has changed.
    pub fn send_ahead(&mut self, slot: OutboxSlot) -> Option<Vec<Ticket>> {
        if self.waits_for_queues(slot) {
            return None;
        }
        // Only the flusher may clear `congested`, because it also wakes the connections.
        if !self.is_inbox_full {
            self.hand_over();
        }
        if self.is_inbox_full {
            self.awaiting_handover.push(LocalSlot::from(slot));
            return None;
        }
        self.nodes.ship();
        Some(self.nodes.in_flight())
    }

    /// Resumes the connections that [`Self::send_ahead`] has paused for another shard.
    pub(super) fn resume_handovers(&mut self) {
        let awaiting = std::mem::take(&mut self.awaiting_handover);
        self.resume_each(awaiting, PauseReason::EarlierMessages);
    }

    pub(super) fn hand_over(&mut self) {
        self.is_inbox_full = false;
        for (number, batches) in self.outgoing.iter_mut().enumerate() {
            if !batches.is_empty() && !self.shards[number].offer(batches, self.number) {
                self.is_inbox_full = true;
            }
        }
    }

    pub(super) fn notify_refused(&self, shards: &[u16]) {
        for shard in shards {
            self.shards[usize::from(*shard)].control(Control::Uncongested);
        }
    }
}
