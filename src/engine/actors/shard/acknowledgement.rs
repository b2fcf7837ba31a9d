//! QoS 1 and 2 acknowledgements in both directions: from subscribers, and to publishers.

use super::frame::AcknowledgedFrame;
use super::outbox::{PendingAcknowledgement, PublishAnswer, RefusalAnswer};
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot, PendingSlot};
use crate::actors::close::CloseReason;
use crate::domain::window::{Answer, Unexpected};
use crate::mqtt::packet::acknowledge::acknowledgement;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::PacketIdentifier;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;

/// The DUP bit in the first byte of a PUBLISH.
pub const DUP_FLAG: u8 = 0x08;

/// How long a connection that closes over a rejected message waits for its pending PUBACKs, in ticks.
const DRAIN_TICKS_MAX: u32 = 20;

impl ShardState {
    /// Handles the client's acknowledgement of a message that it was sent, and sends what the window has room for now.
    ///
    /// # Errors
    /// [`Unexpected`] if it is not a valid answer to the message.
    pub fn answered(
        &mut self,
        slot: OutboxSlot,
        packet_identifier: PacketIdentifier,
        answer: Answer,
    ) -> Result<(), Unexpected> {
        let target = LocalSlot::from(slot);
        let Some(state) = self.get(target).and_then(|outbox| outbox.acknowledgements.as_mut()) else {
            return Ok(());
        };
        let before = state.window.bytes();
        state.window.answered(packet_identifier.get(), answer)?;
        let (freed, waiting) = (before - state.window.bytes(), state.window.waiting_messages());
        let has_taken = !state.taken.is_empty();
        self.bytes -= freed;
        if has_taken {
            self.persistent_shared_subscriptions().acknowledge(target, packet_identifier.get());
        }
        if waiting > 0 {
            self.send_waiting(target);
        }
        Ok(())
    }

    /// Sends queued messages while the window has room.
    #[inline(never)]
    pub(super) fn send_waiting(&mut self, target: LocalSlot) {
        let (limits, tick) = (self.limits.window, self.wheel.now());
        while let Some(outbox) = self.get(target) {
            let limits = outbox.window_limits(limits);
            let window = &mut outbox.acknowledgements().window;
            let (messages, bytes) = (window.waiting_messages(), window.bytes());
            let next = window.next_to_send(tick, &limits);
            let next = next.map(|(packet_identifier, frame)| (packet_identifier, frame.clone().at(tick)));
            if window.bytes() != bytes {
                let expired = messages - window.waiting_messages() - usize::from(next.is_some());
                let freed = bytes - window.bytes();
                self.note_expired(expired, freed);
            }
            let Some((packet_identifier, frame)) = next else { return };
            self.write_acknowledged(target.index, &frame, packet_identifier, 0);
        }
    }

    /// Drops the expired messages that wait for a client. Returns whether there were any. However often it is called,
    /// the queue is searched once per tick.
    pub(super) fn drop_expired(&mut self, target: LocalSlot) -> bool {
        let tick = self.wheel.now();
        let Some(outbox) = self.get(target) else { return false };
        let (messages, bytes) = outbox.queued();
        if messages == 0 || outbox.acknowledgements().searched_tick.replace(tick) == Some(tick) {
            return false;
        }
        outbox.acknowledgements().window.drop_expired(tick);
        if let Some(held) = &mut outbox.held {
            held.drop_expired(tick);
        }
        let (messages_left, bytes_left) = outbox.queued();
        self.note_expired(messages - messages_left, bytes - bytes_left);
        messages_left < messages
    }

    /// Counts expired messages, and subtracts their bytes from the shard's total.
    pub(super) fn note_expired(&mut self, messages: usize, bytes: usize) {
        self.bytes -= bytes;
        self.handle().counters.messages_dropped_expired.add(messages as u64);
    }

    /// Sends PUBREL or PUBCOMP, the next step of a delivery with QoS 2.
    pub fn send_acknowledgement(
        &mut self,
        slot: OutboxSlot,
        packet_type: PacketType,
        packet_identifier: PacketIdentifier,
    ) {
        let Some(version) = self.get(slot.into()).map(|outbox| outbox.version()) else { return };
        let (packet, length) = acknowledgement(version, packet_type, packet_identifier, Reason::Success);
        self.send_packet(slot, &packet[..length]);
    }

    /// Resends messages whose acknowledgement is overdue, unless the connection still has unwritten output.
    pub(super) fn redeliver(&mut self, target: LocalSlot) {
        let (tick, age) = (self.wheel.now(), self.limits.redelivery_ticks);
        let Some(outbox) = self.get(target).filter(|outbox| age > 0 && outbox.output.is_empty()) else {
            return;
        };
        let version = outbox.version();
        let Some(state) = &mut outbox.acknowledgements else { return };
        state.window.shrink();
        if version == Version::V5 {
            // Forbidden within a connection (MQTT5-4.4.0-1).
            return;
        }
        let read_tick = Some(outbox.deadlines.last_read_tick);
        if outbox.deadlines.read_tick_at_redelivery == read_tick {
            // The client has been silent since the last redelivery. A sleeping modem would wake up to every copy.
            return;
        }
        let overdue: Vec<_> =
            state.window.overdue(tick, age).map(|(identifier, frame)| (identifier, frame.clone())).collect();
        if !overdue.is_empty() {
            outbox.deadlines.read_tick_at_redelivery = read_tick;
        }
        self.handle().counters.messages_redelivered.add(overdue.len() as u64);
        for (packet_identifier, frame) in overdue {
            self.write_acknowledged(target.index, &frame, packet_identifier, DUP_FLAG);
        }
    }

    /// The slot of the next PUBACK, if it cannot be sent at once. `None` if the connection is gone.
    pub fn next_pending(&mut self, slot: OutboxSlot) -> Option<PendingSlot> {
        let target = LocalSlot::from(slot);
        self.get(target).map(|outbox| PendingSlot { target, number: outbox.next_pending() })
    }

    /// Acknowledges a PUBLISH after all earlier ones (MQTT-4.6.0-2). The acknowledgement waits for `missing` calls of
    /// [`Self::settle`], one per destination, with the slot from [`Self::next_pending`]. Reading pauses while
    /// `pending_max` or more acknowledgements are pending.
    pub fn answer_publish(
        &mut self,
        slot: OutboxSlot,
        answer: PublishAnswer,
        missing: u16,
        pending_max: usize,
    ) {
        let target = LocalSlot::from(slot);
        let Some(outbox) = self.get(target) else { return };
        let is_next = outbox.acknowledgements.as_ref().is_none_or(|state| state.pending.is_empty());
        if is_next && missing == 0 && !outbox.holds_responses() {
            let (packet, length) = answer.packet(outbox.version());
            self.send_packet(slot, &packet[..length]);
        } else {
            outbox.add_pending(PendingAcknowledgement { answer, missing }, pending_max);
        }
    }

    /// Records that one more destination has the message of a pending PUBACK, and sends the PUBACKs that are ready.
    pub fn settle(&mut self, pending: PendingSlot) {
        let Some(state) = self.get(pending.target).and_then(|outbox| outbox.acknowledgements.as_mut()) else {
            return self.settle_will(pending);
        };
        if state.settle(pending.number) {
            self.send_due(pending.target);
        }
    }

    /// As [`Self::settle`] for each of `settled`, but sends consecutive PUBACKs of a connection together.
    pub(super) fn settle_all(&mut self, settled: &[PendingSlot]) {
        for run in settled.chunk_by(|one, next| one.target == next.target) {
            let target = run[0].target;
            let Some(state) = self.get(target).and_then(|outbox| outbox.acknowledgements.as_mut()) else {
                run.iter().for_each(|pending| self.settle(*pending));
                continue;
            };
            let mut is_due = false;
            for pending in run {
                is_due = state.settle(pending.number);
            }
            if is_due {
                self.send_due(target);
            }
        }
    }

    /// As [`Self::settle`], for a rejected message. Only MQTT 5 acknowledgements can carry the error.
    pub fn refuse(&mut self, pending: PendingSlot, reason: Reason, text: &str) {
        if let Some(outbox) = self.get(pending.target).filter(|outbox| outbox.version().has_properties()) {
            let text = outbox.fitting_reason_string(text).filter(|_| outbox.wants_problem_information);
            let state = outbox.acknowledgements();
            state
                .refusal_answers
                .extend(text.map(|it| (pending.number, RefusalAnswer::Explained(it.into()))));
            if let Some(freed) = state.refuse(pending.number, reason) {
                self.serials().release_refused(pending.target, freed.get());
            }
        }
        self.settle(pending);
    }

    /// As [`Self::settle`], for a refused message that gets no answer and closes its connection.
    pub(super) fn refuse_by_closing(&mut self, pending: PendingSlot, reason: CloseReason) {
        self.close_after_answers(pending.target, reason);
        self.omit_answer(pending);
    }

    /// As [`Self::settle`], for a message that gets no answer.
    pub(super) fn omit_answer(&mut self, pending: PendingSlot) {
        if let Some(outbox) = self.get(pending.target) {
            outbox.acknowledgements().refusal_answers.insert(pending.number, RefusalAnswer::Omitted);
        }
        self.settle(pending);
    }

    /// Stops reading a connection, and closes it once its accepted messages are acknowledged. Otherwise the client
    /// would resend them, and their receivers would get duplicates.
    #[cold]
    pub fn close_after_answers(&mut self, target: LocalSlot, reason: CloseReason) {
        let Some(outbox) = self.get(target) else { return };
        let Some(link) = outbox.link.clone() else { return };
        let Some(state) = outbox.acknowledgements.as_mut().filter(|state| !state.pending.is_empty()) else {
            link.request_close(reason);
            return;
        };
        if !link.is_draining.replace(true) {
            state.closing = Some(Box::new(reason));
            self.schedule_check(target, DRAIN_TICKS_MAX);
        }
    }

    /// Sends pending PUBACKs in order, up to the first one that still waits for a destination.
    pub(super) fn send_due(&mut self, target: LocalSlot) {
        let tick = self.wheel.now();
        let mut pubacks = std::mem::take(&mut self.pubacks);
        pubacks.clear();
        if let Some(outbox) = self.get(target).filter(|outbox| !outbox.holds_responses()) {
            let (link, version) = (outbox.link.clone(), outbox.version());
            let state = outbox.acknowledgements();
            let pending_before = state.pending.len();
            state.encode_due(version, &mut pubacks);
            state.unfinished_bytes = state.unfinished_bytes / pending_before.max(1) * state.pending.len();
            if state.pending.is_empty()
                && let Some(link) = &link
                && let Some(reason) = state.closing.take()
            {
                link.request_close(*reason);
            }
            if let Some(link) = link
                && link.read_again_at.get().is_some_and(|pending_max| state.pending.len() <= pending_max)
            {
                link.read_again_at.set(None);
                outbox.deadlines.last_read_tick = tick;
                link.wake();
            }
        }
        if !pubacks.is_empty() {
            self.send_packet(self.slot(target), &pubacks);
        }
        self.pubacks = pubacks;
    }

    pub(super) fn write_acknowledged(
        &mut self,
        index: u32,
        frame: &AcknowledgedFrame,
        packet_identifier: u16,
        flags: u8,
    ) {
        let limit = self.output_limit();
        let outbox = &mut self.outboxes[index as usize];
        let at = frame.packet_identifier_at as usize;
        outbox.output.push_patched(&mut self.pool, &frame.head, at, packet_identifier, frame.flags ^ flags);
        if let Some(payload) = &frame.payload {
            outbox.output.push_shared(payload.clone());
        }
        let full = outbox.output.pending_bytes() > limit;
        let target = LocalSlot { index, generation: outbox.generation };
        self.bytes += frame.bytes();
        outbox.meters.buffered_messages += 1;
        self.handle().counters.messages_sent.add(1);
        self.sample_delivered(index);
        self.mark_dirty(index);
        if full {
            self.close_slow(target);
        }
    }
}
