//! Keeps the buffers of a shard's connections within the memory that the node has left.

use std::cmp::Reverse;

use super::link::{LargePacket, Link};
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::domain::memory::MemoryUse;

/// While memory is low, a client has this many ticks to complete a large packet before its buffer can be shed.
pub(super) const PACKET_TICKS_MAX: u32 = 20;

/// Whether the client has kept a large packet incomplete for too long. The time restarts while the server is not
/// reading.
fn check_overdue(link: &Link, tick: u32) -> bool {
    let mut packet = link.large_packet.get();
    let (LargePacket::Arriving { since_tick } | LargePacket::Admitted { since_tick }) = &mut packet else {
        return false;
    };
    if link.is_held_up() {
        *since_tick = tick;
    }
    let is_overdue = tick.wrapping_sub(*since_tick) >= PACKET_TICKS_MAX;
    link.large_packet.set(packet);
    is_overdue
}

impl ShardState {
    /// Limits all outboxes together to their current size plus this shard's part of the free memory.
    #[cold]
    pub(super) fn fit_into_memory(&mut self, memory: MemoryUse) {
        let part_of = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX) / self.shards.len();
        let bytes_min = part_of(memory.buffer_bytes_min());
        let room = part_of(memory.room_for_buffers());
        self.limits.shard_bytes_max =
            self.bytes.saturating_add(room).max(bytes_min).min(self.configured_bytes_max);
        self.retained_bytes_max = room.max(bytes_min).min(self.configured_bytes_max) / 2;
        if memory.is_low() {
            // The other half stays available to healthy subscribers.
            self.close_largest(bytes_min / 2, memory.is_critical());
        }
    }

    /// Whether a retained message can be sent without filling a buffer that [`Self::fit_into_memory`] would shed. If
    /// not, the connection is woken when it should try again.
    pub(super) fn has_memory_for_retained(&mut self, target: LocalSlot, bytes: usize) -> bool {
        let (tick, small_bytes_max) = (self.tick(), self.limits.overloaded_bytes_max);
        // The message counts in the output and in the window.
        let (added, used) = (2 * bytes, self.bytes);
        if used <= small_bytes_max || used + added <= self.retained_bytes_max {
            return true;
        }
        let Some(outbox) = self.get(target) else { return true };
        let in_flight = outbox.acknowledgements.as_ref().map_or(0, |state| state.window.bytes());
        let (own, check_tick) = (in_flight + outbox.output.pending_bytes(), outbox.deadlines.check_tick);
        if own + added <= small_bytes_max {
            return true;
        }
        if own > 0 {
            return false;
        }
        // Other clients may never empty their buffers, so one message per tick may exceed the total.
        if used <= self.limits.shard_bytes_max && self.retained_excess_tick.replace(tick) != Some(tick) {
            return true;
        }
        if check_tick != tick.wrapping_add(1) {
            self.schedule_check(target, 1);
        }
        false
    }

    /// Closes the connections with the largest buffers until the large buffers hold at most `bytes_max` together. The
    /// read budget limits incoming packets, so they count only if they are overdue or memory is critical.
    fn close_largest(&mut self, bytes_max: usize, is_critical: bool) {
        let (mut large, tick) = (Vec::new(), self.tick());
        for (index, outbox) in (0..).zip(&self.outboxes) {
            let Some(link) = outbox.link.as_ref().filter(|link| !link.is_closing()) else { continue };
            let buffered = link.tail.try_borrow().map_or(0, |tail| tail.len());
            let incoming = if check_overdue(link, tick) || is_critical { buffered } else { 0 };
            let bytes = outbox.bytes() + incoming;
            if bytes > self.limits.overloaded_bytes_max {
                large.push((bytes, incoming > bytes / 2, LocalSlot { index, generation: outbox.generation }));
            }
        }
        large.sort_unstable_by_key(|(bytes, ..)| Reverse(*bytes));
        let mut total: usize = large.iter().map(|(bytes, ..)| bytes).sum();
        for (bytes, is_publisher, target) in large {
            if total <= bytes_max {
                break;
            }
            total -= bytes;
            if !is_publisher {
                self.close_slow(target);
            } else if let Some(link) = self.get(target).and_then(|outbox| outbox.link.as_ref()) {
                link.request_close(CloseReason::NoMemoryForPacket);
            }
        }
    }
}
