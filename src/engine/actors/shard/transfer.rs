//! Transfers messages between shards, in batches that are handed over at the end of each turn of the event loop.

use std::sync::Arc;

use super::frame::{AcknowledgedFrame, SharedPayload};
use super::inbox::{Control, Delivery, ShardBatch};
use super::pause::PauseReason;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::forward::Ticket;
use crate::mqtt::packet::burst::Burst;

impl ShardState {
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

    /// The batch for another shard, to which the caller adds one delivery.
    #[inline]
    pub(super) fn batch_for(&mut self, shard: u16) -> &mut ShardBatch {
        self.wake_flusher();
        let followed = self.hand_on_sample();
        let batch = &mut self.outgoing[usize::from(shard)];
        batch.follow_next(followed);
        batch
    }

    /// Whether another shard's inbox is full. This shard does not read its sockets meanwhile.
    pub fn congested(&self) -> bool {
        self.congested
    }

    /// Sends all buffered messages now, so that a message that goes through the Raft log cannot overtake them. Returns
    /// the tickets that other nodes must still acknowledge. Returns `None` if another shard's inbox is full or earlier
    /// messages are not yet committed to queues; the connection is resumed when that has changed.
    pub fn send_ahead(&mut self, slot: OutboxSlot) -> Option<Vec<Ticket>> {
        if self.waits_for_queues(slot) {
            return None;
        }
        // Only the flusher may clear `congested`, because it also wakes the connections.
        if !self.congested {
            self.hand_over();
        }
        if self.congested {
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
        self.congested = false;
        for (number, batch) in self.outgoing.iter_mut().enumerate() {
            if batch.deliveries.is_empty() {
                continue;
            }
            if let Err(batch_back) = self.shards[number].offer(std::mem::take(batch), self.number) {
                *batch = batch_back;
                self.congested = true;
            }
        }
    }

    pub(super) fn notify_refused(&self, shards: &[u16]) {
        for shard in shards {
            self.shards[usize::from(*shard)].control(Control::Uncongested);
        }
    }

    /// Delivers messages until they have cost `bytes_left`. Returns whether the batch is finished.
    pub(super) fn deliver_batch(&mut self, batch: &mut ShardBatch, bytes_left: &mut usize) -> bool {
        for (position, delivery) in batch.deliveries.iter().enumerate().skip(batch.delivered) {
            if *bytes_left == 0 {
                batch.delivered = position;
                return false;
            }
            let bytes = delivery.fan_out_bytes();
            *bytes_left = bytes_left.saturating_sub(bytes);
            self.charge(bytes);
            let followed = batch.followed.filter(|(followed, _)| *followed == position);
            if let Some((_, read_at)) = followed {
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
            if followed.is_some() {
                self.end_sample();
            }
        }
        batch.delivered = batch.deliveries.len();
        true
    }
}
