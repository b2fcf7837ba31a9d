//! Pauses the reading of large packets before they take more memory than the node has.
//!
//! Each measurement of the node's memory sets one budget for all shards, and large packets are charged as they arrive.
//! Once the budget is exhausted, reads are small, and a connection that has begun a large packet waits in a queue.
//! The next measurement admits the first waiting connections, each for the rest of its packet.
//!
//! A sender reserves nothing beyond the next measurement, so a slow or stalled one cannot hold the budget. Each tick
//! also admits one connection regardless of the budget, so none waits forever.

use std::sync::Arc;

use super::link::{LargePacket, Link};
use super::read_budget::{ReadBudget, signed};
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::domain::memory::{LARGE_PACKET_BYTES, MemoryUse};
use crate::mqtt::frame::{FrameLimits, packet_bytes_needed};

/// The bytes that are still to be read, if an established connection has buffered the beginning of a large packet.
fn missing_bytes(link: &Link) -> Option<usize> {
    let tail = link.tail.try_borrow().ok().filter(|_| link.is_live.get())?;
    let total = packet_bytes_needed(&tail, FrameLimits { packet_bytes_max: usize::MAX }).ok()??;
    (total > LARGE_PACKET_BYTES.max(tail.len())).then(|| total - tail.len())
}

impl ShardState {
    /// How many bytes a connection may read now. On `None`, it is woken when it may read.
    #[inline]
    pub fn readable_bytes(&mut self, target: LocalSlot, link: &Link) -> Option<usize> {
        if link.large_packet.get() == LargePacket::Waiting {
            return None;
        }
        // While others wait, nobody may begin a large packet with a large read, which would only be buffered.
        if self.read_budget.left() > 0 && self.waiting_readers.is_empty() {
            Some(usize::MAX)
        } else {
            self.readable_without_budget(target, link)
        }
    }

    #[cold]
    fn readable_without_budget(&mut self, target: LocalSlot, link: &Link) -> Option<usize> {
        let Some(missing) = missing_bytes(link) else { return Some(LARGE_PACKET_BYTES) };
        if matches!(link.large_packet.get(), LargePacket::Admitted { .. }) {
            return Some(missing);
        }
        link.large_packet.set(LargePacket::Waiting);
        self.waiting_readers.push_back(target);
        self.handle().counters.reads_paused.add(1);
        None
    }

    /// Charges a read that has left bytes in the connection's buffer, if they belong to a large packet.
    #[inline(never)]
    pub fn charge_incomplete_packet(&self, link: &Link, received: usize) {
        if missing_bytes(link).is_none() || matches!(link.large_packet.get(), LargePacket::Admitted { .. }) {
            return;
        }
        if link.large_packet.get() == LargePacket::None {
            link.large_packet.set(LargePacket::Arriving { since_tick: self.tick() });
        }
        self.read_budget.charge(received);
    }

    /// Charges a large packet that has been handled, for the copies that are on their way to the disk or other nodes.
    #[cold]
    pub fn charge_large_packet(&mut self, target: LocalSlot, bytes: usize) {
        self.read_budget.charge(bytes);
        if let Some(state) = self.get(target).and_then(|outbox| outbox.acknowledgements.as_mut())
            && !state.pending.is_empty()
        {
            state.large_packet_bytes = state.large_packet_bytes.saturating_add(bytes);
        }
    }

    /// Admits waiting connections with this shard's part of a renewed budget.
    pub(super) fn spend_read_budget(&mut self, memory: MemoryUse, budget: Arc<ReadBudget>) {
        self.read_budget = budget;
        if memory.is_low() || !self.waiting_readers.is_empty() {
            // Otherwise publishers that are faster than the disk would gain a whole budget with each measurement.
            let bytes = self.unfinished_large_bytes();
            self.read_budget.charge(bytes);
        }
        let mut part = self.read_budget.left() / signed(self.shards.len());
        while part > 0
            && let Some(bytes) = self.admit_reader()
        {
            part -= signed(bytes);
        }
        if !self.waiting_readers.is_empty() {
            self.read_budget.exhausted.notify_one();
        }
    }

    /// The bytes of the large packets that wait for the server: to be handled, or to be acknowledged.
    fn unfinished_large_bytes(&self) -> usize {
        let of_connections = self.outboxes.iter().filter_map(|outbox| {
            let link = outbox.link.as_ref()?;
            let buffered = link.tail.try_borrow().map_or(0, |tail| tail.len());
            let unhandled = if link.is_paused() && buffered > LARGE_PACKET_BYTES { buffered } else { 0 };
            Some(unhandled + outbox.acknowledgements.as_ref().map_or(0, |state| state.large_packet_bytes))
        });
        of_connections.sum()
    }

    /// Lets the connection that has waited longest read the rest of its packet. Returns the bytes charged for it.
    pub(super) fn admit_reader(&mut self) -> Option<usize> {
        let tick = self.tick();
        loop {
            let target = self.waiting_readers.pop_front()?;
            let Some(outbox) = self.get(target) else { continue };
            let Some(link) = outbox.link.clone() else { continue };
            outbox.deadlines.last_read_tick = tick;
            link.large_packet.set(LargePacket::Admitted { since_tick: tick });
            link.wake();
            let bytes = missing_bytes(&link).unwrap_or(0);
            self.read_budget.charge(bytes);
            return Some(bytes);
        }
    }
}
