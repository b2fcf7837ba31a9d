//! Decides how much a connection may read, so that incoming packets stay within the memory budget.
//!
//! Every read is charged. Without credit, reads are small, and a connection whose earlier publishes are unfinished
//! waits for their acknowledgements. A connection that has begun a large packet waits for [credit](super::credit), and
//! is then admitted for the rest of that packet. It reserves nothing beyond the next measurement, so a slow or stalled
//! sender cannot hold the budget.

use super::link::{LargePacket, Link};
use super::state::ShardState;
use super::waiters::CreditWaiter;
use crate::actors::address::slot::LocalSlot;
use crate::domain::memory::{LARGE_PACKET_BYTES, SMALL_UNFINISHED_BYTES};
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
        if self.credit.borrowed > 0 { Some(usize::MAX) } else { self.readable_without_loan(target, link) }
    }

    #[cold]
    fn readable_without_loan(&mut self, target: LocalSlot, link: &Link) -> Option<usize> {
        // While readers wait, nobody may begin a large packet with a large read, which would only be buffered.
        if !self.is_short_of_memory() && !self.credit.waiters.has_readers() {
            return Some(usize::MAX);
        }
        let Some(missing) = missing_bytes(link) else {
            let state = self.get(target).and_then(|outbox| outbox.acknowledgements.as_ref());
            if state.is_some_and(|state| state.unfinished_bytes > SMALL_UNFINISHED_BYTES) {
                link.read_again_at.set(Some(0));
                return None;
            }
            return Some(LARGE_PACKET_BYTES);
        };
        if matches!(link.large_packet.get(), LargePacket::Admitted { .. }) {
            return Some(missing);
        }
        link.large_packet.set(LargePacket::Waiting);
        self.enqueue_connection(target, CreditWaiter::Reader(target), missing);
        self.handle().counters.reads_paused.add(1);
        None
    }

    /// Records that a read has left bytes in the connection's buffer.
    #[inline(never)]
    pub fn note_unhandled(&mut self, target: LocalSlot, link: &Link) {
        self.list_holder(target.index);
        if link.large_packet.get() == LargePacket::None && missing_bytes(link).is_some() {
            link.large_packet.set(LargePacket::Arriving { since_tick: self.tick() });
        }
    }

    /// Lets a waiting connection read the rest of its packet. Returns false if the connection has closed.
    pub(super) fn admit_reader(&mut self, target: LocalSlot) -> bool {
        let tick = self.tick();
        let Some(outbox) = self.get(target) else { return false };
        outbox.deadlines.last_read_tick = tick;
        if let Some(link) = &outbox.link {
            link.large_packet.set(LargePacket::Admitted { since_tick: tick });
            link.wake();
        }
        true
    }
}
