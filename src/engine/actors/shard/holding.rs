//! Holds back live messages while a subscription starts, so that the SUBACK and the stored messages go first.
//!
//! Held messages count toward the outbox limits. The connection decides when to release them (`connection::retained`),
//! and is woken well before a limit is reached.

use std::sync::Arc;

use super::frame::{AcknowledgedFrame, SharedPayload};
use super::held::{Held, HeldMessage};
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::domain::window::WindowMessage as _;
use crate::mqtt::qos::QoS;

/// The overhead charged for each held QoS 0 message, because only the byte limit bounds their number.
const PLAIN_OVERHEAD_BYTES: usize = 64;

/// How long live messages wait for the PUBREC of a stored message, in ticks. A client may never send it.
const RECEIPT_TICKS_MAX: u32 = 4;

impl ShardState {
    /// Holds back the connection's messages until [`Self::release`].
    pub fn hold(&mut self, target: LocalSlot) {
        if let Some(outbox) = self.get(target) {
            outbox.held.get_or_insert_default();
        }
    }

    /// Delivers the held messages and stops holding.
    pub fn release(&mut self, target: LocalSlot) {
        let tick = self.wheel.now();
        let Some(held) = self.get(target).and_then(|outbox| outbox.held.take()) else { return };
        self.bytes -= held.bytes();
        for message in held.messages {
            match message {
                HeldMessage::Plain(head, payload) => self.deliver_plain(target, &head, &payload),
                HeldMessage::Acknowledged(frame) if frame.is_expired(tick) => self.note_expired(1, 0),
                HeldMessage::Acknowledged(frame) => self.deliver_acknowledged(target, &frame.at(tick)),
            }
        }
        self.persistent_shared_subscriptions().mark_member_ready(target);
    }

    /// Runs `deliver` with holding suspended, so that its messages go before the held ones.
    pub fn ahead_of_held<T>(&mut self, target: LocalSlot, deliver: impl FnOnce(&mut Self) -> T) -> T {
        let held = self.get(target).and_then(|outbox| outbox.held.take());
        let result = deliver(self);
        if let Some(outbox) = self.get(target) {
            outbox.held = held;
        }
        result
    }

    /// The held messages, oldest first.
    pub fn held(&mut self, target: LocalSlot) -> impl Iterator<Item = &HeldMessage> {
        let held = self.get(target).and_then(|outbox| outbox.held.as_deref());
        held.into_iter().flat_map(Held::iter)
    }

    /// Whether messages are held, and one more of `bytes` would fill more than three quarters of the outbox or queue.
    /// The last quarter is for what arrives before the connection has had its turn.
    pub fn is_crowded(&mut self, target: LocalSlot, qos: QoS, bytes: usize) -> bool {
        let (limits, plain_max) = (self.window_limits(), self.plain_limit());
        let Some(outbox) = self.get(target) else { return false };
        let Some(held) = outbox.held.as_ref().filter(|held| !held.messages.is_empty()) else { return false };
        let (plain, acknowledged) = if qos == QoS::AtMostOnce { (bytes, 0) } else { (0, bytes) };
        let (messages, queued_bytes) = outbox.queued();
        let is_near = |used: usize, max: usize| used > max - max / 4;
        is_near(messages + 1, limits.messages_max)
            || is_near(queued_bytes + acknowledged, outbox.capped(limits.bytes_max))
            || is_near(outbox.output.pending_bytes() + held.plain_bytes + plain, outbox.capped(plain_max))
    }

    /// Whether messages wait for room in the window: one with QoS 0 would overtake them.
    pub fn has_waiting(&mut self, target: LocalSlot) -> bool {
        let state = self.get(target).and_then(|outbox| outbox.acknowledgements.as_ref());
        state.is_some_and(|state| state.window.waiting_messages() > 0)
    }

    /// Whether a recent QoS 2 message awaits its PUBREC. Many libraries deliver it to the application only at PUBREL,
    /// so a message sent now would overtake it. If true, the connection is woken by the next tick.
    pub fn awaits_receipt(&mut self, target: LocalSlot) -> bool {
        let tick = self.wheel.now();
        let Some(outbox) = self.get(target) else { return false };
        let state = outbox.acknowledgements.as_ref();
        let awaits = state.is_some_and(|state| state.window.awaits_receipt(tick, RECEIPT_TICKS_MAX));
        if awaits && outbox.deadlines.check_tick != tick.wrapping_add(1) {
            self.schedule_check(target, 1);
        }
        awaits
    }

    #[cold]
    pub(super) fn hold_plain(&mut self, target: LocalSlot, head: &[u8], payload: &SharedPayload) {
        let limit = self.plain_limit();
        let bytes = PLAIN_OVERHEAD_BYTES + head.len() + payload.as_ref().map_or(0, |payload| payload.len());
        let Some(outbox) = self.get(target) else { return };
        if !outbox.takes_plain(outbox.held.as_ref().map_or(0, |held| held.plain_bytes), limit) {
            return self.drop_plain(target);
        }
        let Some(held) = &mut outbox.held else { return };
        held.messages.push(HeldMessage::Plain(Arc::from(head), payload.clone()));
        held.plain_bytes += bytes;
        self.note_held(target, bytes);
    }

    #[cold]
    pub(super) fn hold_acknowledged(&mut self, target: LocalSlot, frame: &AcknowledgedFrame) {
        let (limits, tick, bytes) = (self.window_limits(), self.wheel.now(), frame.bytes());
        let frame = frame.queued(tick);
        if frame.is_expired(tick) {
            return self.note_expired(1, 0);
        }
        let Some(outbox) = self.get(target) else { return };
        let (messages, queued_bytes) = outbox.queued();
        if messages >= limits.messages_max || queued_bytes + bytes > limits.bytes_max {
            return self.make_room_or_close(target, &frame);
        }
        let Some(held) = &mut outbox.held else { return };
        held.messages.push(HeldMessage::Acknowledged(frame));
        held.acknowledged_messages += 1;
        held.acknowledged_bytes += bytes;
        self.note_held(target, bytes);
    }

    fn note_held(&mut self, target: LocalSlot, bytes: usize) {
        self.bytes += bytes;
        self.list_for_scan(target.index);
        if self.is_crowded(target, QoS::AtMostOnce, 0)
            && let Some(link) = self.get(target).and_then(|outbox| outbox.link.as_ref())
        {
            link.note_room();
        }
    }
}
