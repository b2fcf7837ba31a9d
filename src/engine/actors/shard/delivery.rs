//! Appends messages and control packets to a shard's outboxes, and handles full outboxes.

use super::frame::{AcknowledgedFrame, SharedPayload};
use super::outbox::Outbox;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;
use crate::domain::shedding::BacklogLimit;
use crate::domain::window::Offer;
use crate::mqtt::packet::burst::Burst;
use crate::mqtt::qos::QoS;

/// Sending retained messages pauses while the connection has this many unwritten bytes.
const RETAINED_BYTES_MAX: usize = 64 * 1024;

/// Whether a connection has room for one more message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    /// The message can be sent now.
    Now,
    /// The client must first read or acknowledge earlier messages.
    Later,
    /// The message is too large, or the connection has closed.
    Never,
}

impl ShardState {
    /// Puts a control packet (CONNACK, SUBACK, PINGRESP …), encoded by `encode`, into the connection's outbox.
    pub fn send_control(&mut self, slot: OutboxSlot, encode: impl FnOnce(&mut Vec<u8>)) {
        let mut scratch = std::mem::take(&mut self.scratch);
        scratch.clear();
        encode(&mut scratch);
        self.send_packet(slot, &scratch);
        self.scratch = scratch;
    }

    /// Puts encoded control packets into the connection's outbox.
    pub fn send_packet(&mut self, slot: OutboxSlot, packet: &[u8]) {
        let limit = self.output_limit();
        let pool = &mut self.pool;
        if let Some(outbox) =
            self.outboxes.get_mut(slot.index as usize).filter(|outbox| outbox.generation == slot.generation)
        {
            outbox.output.push_copied(pool, packet);
            let full = outbox.output.pending_bytes() > limit;
            self.bytes += packet.len();
            self.mark_dirty(slot.index);
            if full {
                self.close_slow(slot.into());
            }
        }
    }

    /// Puts a QoS 0 message into the outbox of a connection of this shard, or drops it if the outbox is full.
    pub fn deliver_plain(&mut self, target: LocalSlot, head: &[u8], payload: &SharedPayload) {
        let Some(outbox) = self
            .outboxes
            .get_mut(target.index as usize)
            .filter(|outbox| outbox.generation == target.generation && outbox.link.is_some())
        else {
            return;
        };
        let bytes = head.len() + payload.as_ref().map_or(0, |payload| payload.len());
        if outbox.output.pending_bytes() + bytes > outbox.send_limits.unchecked_bytes
            && !outbox.takes_plain(0, self.limits.plain_bytes_max)
        {
            return self.drop_plain(target);
        }
        if bytes > outbox.packet_bytes_max as usize {
            self.handle().counters.messages_dropped_too_large.add(1);
            return self.trace_too_large(target, bytes);
        }
        if outbox.held.is_some() {
            return self.hold_plain(target, head, payload);
        }
        self.bytes += bytes;
        outbox.output.push_copied(&mut self.pool, head);
        if let Some(payload) = payload {
            outbox.output.push_shared(payload.clone());
        }
        outbox.meters.buffered_messages += 1;
        self.handle().counters.messages_sent.add(1);
        self.sample_delivered(target.index);
        self.mark_dirty(target.index);
    }

    /// As [`Self::deliver_plain`], for a packet whose sender has its own limit.
    pub(super) fn deliver_plain_beyond_limit(
        &mut self,
        target: LocalSlot,
        head: &[u8],
        payload: &SharedPayload,
    ) {
        let Some(outbox) = self.get(target) else { return };
        let usual_bytes = std::mem::replace(&mut outbox.send_limits.unchecked_bytes, usize::MAX);
        self.deliver_plain(target, head, payload);
        self.outbox_at(target.index).send_limits.unchecked_bytes = usual_bytes;
    }

    /// Counts and reports a QoS 0 message that does not fit into a connection's outbox.
    #[cold]
    pub(super) fn drop_plain(&mut self, target: LocalSlot) {
        self.handle().counters.messages_dropped_outbox_full.add(1);
        let tick = self.tick();
        if let Some(link) = self.get(target).and_then(|outbox| outbox.link.as_ref()) {
            link.note_drop(tick);
        }
    }

    /// As [`Self::deliver_plain`] for each packet of a burst, but with one copy where no limit is near.
    pub fn deliver_burst(&mut self, target: LocalSlot, burst: Burst<'_>) {
        let bytes = burst.bytes.len();
        let takes_all = |outbox: &&mut Outbox| {
            outbox.generation == target.generation
                && outbox.link.is_some()
                && outbox.held.is_none()
                && outbox.output.pending_bytes() + bytes <= outbox.send_limits.unchecked_bytes
                && bytes <= outbox.packet_bytes_max as usize
        };
        let Some(outbox) = self.outboxes.get_mut(target.index as usize).filter(takes_all) else {
            return burst.packets().for_each(|packet| self.deliver_plain(target, packet, &None));
        };
        outbox.output.push_copied(&mut self.pool, burst.bytes);
        self.bytes += bytes;
        outbox.meters.buffered_messages += burst.count;
        self.handle().counters.messages_sent.add(u64::from(burst.count));
        self.sample_delivered(target.index);
        self.mark_dirty(target.index);
    }

    /// Puts a message with QoS 1 or 2 into the window of a connection of this shard; a session whose queue is full is
    /// closed.
    pub fn deliver_acknowledged(&mut self, target: LocalSlot, frame: &AcknowledgedFrame) {
        let (limits, tick) = (self.window_limits(), self.wheel.now());
        let Some(outbox) = self.get(target) else { return };
        let (bytes, limits) = (frame.bytes(), outbox.window_limits(limits));
        if bytes > outbox.packet_bytes_max as usize {
            // Discard the message as if it had been delivered (MQTT5-3.1.2-25).
            self.handle().counters.messages_dropped_too_large.add(1);
            return self.trace_too_large(target, bytes);
        }
        if outbox.held.is_some() {
            return self.hold_acknowledged(target, frame);
        }
        if outbox.is_queue_above_cap() {
            return self.make_room_or_close(target, frame);
        }
        match outbox.acknowledgements().window.offer(|| frame.queued(tick), bytes, tick, &limits) {
            Offer::Send(packet_identifier) => {
                self.bytes += bytes;
                self.write_acknowledged(target.index, frame, packet_identifier, 0);
            }
            Offer::Queued => self.bytes += bytes,
            Offer::Expired => self.note_expired(1, 0),
            Offer::Full => self.make_room_or_close(target, frame),
        }
    }

    /// Handles a full queue: drops expired messages and retries (MQTT5-3.3.2-5), or closes the connection.
    #[cold]
    pub(super) fn make_room_or_close(&mut self, target: LocalSlot, frame: &AcknowledgedFrame) {
        if self.drop_expired(target) {
            self.deliver_acknowledged(target, frame);
        } else {
            self.close_slow(target);
        }
    }

    /// Whether a stored message fits into a session's queue. Stored messages may fill only half of the queue, which
    /// leaves room for live messages.
    pub fn has_room_for_stored(&mut self, target: LocalSlot, bytes: usize) -> bool {
        let limits = self.window_limits();
        let Some(outbox) = self.get(target) else { return false };
        let Some(state) = &outbox.acknowledgements else { return bytes <= limits.bytes_max / 2 };
        let messages = state.window.in_flight_messages() + state.window.waiting_messages();
        messages < limits.messages_max.div_ceil(2)
            && state.window.bytes() + bytes <= limits.bytes_max / 2
            && !outbox.is_queue_above_cap()
    }

    /// Whether `messages` stored messages with `bytes` in all fit at once, whatever their QoS.
    pub fn has_room_for_all(&mut self, target: LocalSlot, messages: usize, bytes: usize) -> bool {
        let (limits, plain_max) = (self.window_limits(), self.plain_limit());
        let Some(outbox) = self.get(target) else { return false };
        let (queued, queued_bytes) = outbox.queued();
        queued + messages <= limits.messages_max.div_ceil(2)
            && queued_bytes + bytes <= outbox.capped(limits.bytes_max / 2)
            && outbox.output.pending_bytes() + bytes <= outbox.capped(plain_max)
    }

    /// Whether a retained message of `bytes` can be sent. A QoS 1 or 2 message must fit into the in-flight window,
    /// because newer QoS 0 messages would overtake it in the queue.
    pub fn room_for_retained(&mut self, target: LocalSlot, qos: QoS, bytes: usize) -> Room {
        let limits = self.window_limits();
        if qos != QoS::AtMostOnce && bytes > limits.bytes_max / 2 {
            // Live messages would wait behind it until the client has acknowledged everything.
            return Room::Never;
        }
        let Some(outbox) = self.get(target) else { return Room::Never };
        let limits = outbox.window_limits(limits);
        let unwritten = outbox.output.pending_bytes();
        let window = outbox.acknowledgements.as_ref().map(|state| &state.window);
        let (in_flight, queued) =
            window.map_or((0, 0), |window| (window.in_flight_messages(), window.bytes()));
        let in_flight_max = limits.messages_max.div_ceil(2).min(limits.in_flight_messages_max.into());
        let fits = qos == QoS::AtMostOnce
            || in_flight < in_flight_max
                && queued + bytes <= limits.bytes_max / 2
                && queued <= outbox.capped(usize::MAX);
        match fits && unwritten < RETAINED_BYTES_MAX {
            true if self.spend_on_backlog(target, bytes) => Room::Now,
            false if unwritten == 0 && in_flight == 0 => Room::Never,
            _ => Room::Later,
        }
    }

    /// Closes a connection whose outbox or queue is full.
    #[cold]
    pub(super) fn close_slow(&mut self, target: LocalSlot) {
        let limits = self.window_limits();
        let Some(outbox) = self.get(target) else { return };
        let limit = match outbox.queued() {
            (messages, _) if messages >= limits.messages_max => BacklogLimit::QueueMessages,
            _ if outbox.is_queue_above_cap() => BacklogLimit::OutboxesBytes,
            _ => BacklogLimit::QueueBytes,
        };
        self.close_at_limit(target, limit);
    }

    pub(super) fn close_at_limit(&mut self, target: LocalSlot, limit: BacklogLimit) {
        let Some(link) = self.get(target).and_then(|outbox| outbox.link.clone()) else { return };
        // Count the session only once, although more messages may arrive before it closes.
        if link.request_close(CloseReason::SlowSubscriber(limit)) {
            self.handle().counters.sessions_closed_slow.add(1);
        }
    }
}
