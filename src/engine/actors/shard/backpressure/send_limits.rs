//! Applies the limits of send buffers to a backlog that waits in its outbox instead of the kernel.
//!
//! The kernel takes only a little unsent data, because the node can weigh and shed only its own buffers. The settings
//! `limits.outbox_bytes_max` and `limits.outboxes_bytes_max` count only what the socket would not have taken otherwise,
//! which is megabytes for a local backend and about 100 kB for a microcontroller.

use std::num::NonZeroU32;

use crate::actors::address::slot::LocalSlot;
use crate::actors::shard::outbox::Outbox;
use crate::actors::shard::state::ShardState;
use crate::domain::memory::SOCKET_BUFFER_BYTES;
use crate::domain::shedding::SMALL_BACKLOG_BYTES;

/// The kernel gets this many ticks to take a backlog.
pub(in crate::actors::shard) const SPILL_TICKS: u32 = 2;
/// An outbox of at least this size, as by default, adds the largest socket buffer for every client.
const LARGE_OUTBOX_BYTES: usize = 8 << 20;

impl Outbox {
    /// What the kernel would buffer for this client. That changes only while data flows.
    fn socket_bytes(&mut self) -> usize {
        let (limits, written_bytes) = (&mut self.send_limits, self.meters.sent.bytes as u32);
        if (limits.socket_bytes == 0 || limits.asked_at_bytes != written_bytes)
            && let Some(link) = &self.link
            && let Ok(mut transport) = link.transport.try_borrow_mut()
        {
            limits.socket_bytes = transport.send_buffer_bytes().min(SOCKET_BUFFER_BYTES) as u32;
            limits.asked_at_bytes = written_bytes;
        }
        limits.socket_bytes as usize
    }

    /// `bytes_max`, or less while the outbox is capped.
    #[inline]
    pub(in crate::actors::shard) fn capped(&self, bytes_max: usize) -> usize {
        self.send_limits.cap_bytes.map_or(bytes_max, |cap| bytes_max.min(cap.get() as usize))
    }

    /// Whether the outbox is capped, and takes no more messages with QoS 1 or 2.
    #[inline]
    pub(in crate::actors::shard) fn is_queue_above_cap(&self) -> bool {
        self.send_limits.cap_bytes.is_some_and(|cap| self.queued().1 > cap.get() as usize)
    }

    /// Whether a QoS 0 message may follow the unwritten bytes and `held_bytes`. The last one may exceed the limit.
    #[cold]
    pub(in crate::actors::shard) fn takes_plain(
        &mut self,
        held_bytes: usize,
        configured_bytes: usize,
    ) -> bool {
        let is_large = configured_bytes >= LARGE_OUTBOX_BYTES;
        let socket_bytes = if is_large { SOCKET_BUFFER_BYTES } else { self.socket_bytes() };
        let bytes_max = configured_bytes.saturating_add(socket_bytes);
        self.output.pending_bytes() + held_bytes <= self.capped(bytes_max)
    }

    /// The part of the outbox's `weight` that the kernel would not hold.
    pub(in crate::actors::shard) fn excess_weight(&mut self, weight: u64) -> u64 {
        let bytes = self.bytes() as u64;
        if bytes <= SMALL_BACKLOG_BYTES {
            return 0;
        }
        weight.saturating_mul(bytes.saturating_sub(self.socket_bytes() as u64)) / bytes
    }

    fn set_cap(&mut self, cap_bytes: Option<NonZeroU32>, configured_bytes: usize) {
        self.send_limits.cap_bytes = cap_bytes;
        self.send_limits.unchecked_bytes = if cap_bytes.is_some() { 0 } else { configured_bytes };
    }

    /// Returns false if the connection has no socket.
    fn set_unsent_limited(&self, is_limited: bool) -> bool {
        let transport = self.link.as_ref().and_then(|link| link.transport.try_borrow_mut().ok());
        transport.is_some_and(|mut transport| transport.set_unsent_limited(is_limited))
    }

    /// Gives an outbox without a backlog its usual limits.
    pub(in crate::actors::shard) fn reset_send_limits(&mut self, configured_bytes: usize) {
        self.set_cap(None, configured_bytes);
        if self.send_limits.spilled_tick.take().is_some() {
            self.set_unsent_limited(true);
        }
    }
}

impl ShardState {
    /// While all outboxes together are full, stops the backlogs from growing. Other clients keep their limits. What a
    /// socket would hold is allowed unless memory is scarce.
    pub(in crate::actors::shard) fn cap_backlogs(&mut self, are_outboxes_full: bool, is_scarce: bool) {
        let configured_bytes = self.plain_limit();
        for index in 0..self.buffered.len() {
            let Some(outbox) = self.get(self.buffered[index].target) else { continue };
            let is_capped = are_outboxes_full && outbox.bytes() as u64 > SMALL_BACKLOG_BYTES;
            let socket_bytes = if is_capped && !is_scarce { outbox.socket_bytes() as u32 } else { 0 };
            let cap_bytes = NonZeroU32::new(socket_bytes.max(SMALL_BACKLOG_BYTES as u32));
            outbox.set_cap(cap_bytes.filter(|_| is_capped), configured_bytes);
        }
    }

    /// Lets the kernel take the backlog of a connection that would be shed, if that frees most of its memory and fits
    /// into `room_bytes`. Returns whether the connection may stay for now.
    pub(in crate::actors::shard) fn spill(&mut self, target: LocalSlot, room_bytes: &mut u64) -> bool {
        let tick = self.tick();
        let Some(outbox) = self.get(target).filter(|_| *room_bytes > 0) else { return false };
        if let Some(since) = outbox.send_limits.spilled_tick {
            return tick.wrapping_sub(since) < SPILL_TICKS;
        }
        let socket_bytes = outbox.socket_bytes();
        let spills = outbox.output.weight() > outbox.sending_weight() / 2
            && socket_bytes > outbox.output.pending_bytes() / 2
            && socket_bytes as u64 <= *room_bytes
            && outbox.set_unsent_limited(false);
        if spills {
            outbox.send_limits.spilled_tick = Some(tick);
            *room_bytes -= socket_bytes as u64;
        }
        spills
    }
}
