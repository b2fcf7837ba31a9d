//! A device's two rings, whose memory is charged to its registry.

use std::sync::Arc;

use super::account::RegistryAccount;
use super::entry::{MessageDirection, RecentEntry, RecentMessage};
use super::ring::{MessageRing, RING_BYTES_MIN, record_bytes};
use crate::domain::timestamp::Timestamp;

/// The rings of a device, in the order of [`MessageDirection::BOTH`].
pub type RingPair = [MessageRing; 2];

#[derive(Debug)]
pub(super) struct MessageList {
    pub account: Arc<RegistryAccount>,
    rings: RingPair,
}

impl MessageList {
    pub fn new(account: &Arc<RegistryAccount>) -> Self {
        Self { account: Arc::clone(account), rings: RingPair::default() }
    }

    pub fn rings(&self) -> &RingPair {
        &self.rings
    }

    /// Moves the contents to a new list.
    pub fn take(&mut self) -> Self {
        Self { account: Arc::clone(&self.account), rings: std::mem::take(&mut self.rings) }
    }

    #[inline]
    pub fn skip(&mut self, direction: MessageDirection, count: u32, at: Timestamp) {
        self.rings[direction as usize].skip(count, at);
    }

    #[inline]
    pub fn skip_another(&mut self, direction: MessageDirection) -> bool {
        self.rings[direction as usize].skip_another()
    }

    /// Records a loss in both directions.
    pub fn note_loss(&mut self, until: Timestamp) {
        self.rings.iter_mut().for_each(|ring| ring.note_loss(until));
    }

    #[inline(always)]
    pub fn push(&mut self, direction: MessageDirection, message: RecentMessage<'_>) {
        let message = message.truncated();
        if !self.rings[direction as usize].try_push(&message) {
            self.push_into_full(direction, message);
        }
    }

    /// Enlarges the ring if the registry has room, and otherwise overwrites its oldest messages.
    #[cold]
    #[inline(never)]
    fn push_into_full(&mut self, direction: MessageDirection, message: RecentMessage<'_>) {
        let ring = &mut self.rings[direction as usize];
        let before = ring.capacity();
        // The free bytes of a ring can be in two parts, so even a ring with enough of them doubles.
        let wanted = (ring.used_bytes() + record_bytes(&message)).max(before + 1);
        let capacity = grown(&self.account, before, wanted);
        if capacity > before {
            self.account.count_ring(before, capacity);
            *ring = MessageRing::filled(capacity, ring.entries());
        }
        ring.overwrite(&message);
    }

    /// Replaces a ring, whatever the limits are.
    fn replace(&mut self, direction: MessageDirection, ring: MessageRing) {
        let before = std::mem::replace(&mut self.rings[direction as usize], ring).capacity();
        let after = self.rings[direction as usize].capacity();
        self.account.charge(after);
        self.account.refund(before);
        self.account.count_ring(before, after);
    }

    /// Replaces the entries of one direction, whatever the limits are.
    pub fn restore(&mut self, direction: MessageDirection, entries: &[RecentEntry<'_>]) {
        self.replace(
            direction,
            MessageRing::filled(MessageRing::capacity_for(entries), entries.iter().copied()),
        );
    }

    /// Adds the entries of another list of the same device.
    pub fn absorb(&mut self, mut other: Self) {
        for direction in MessageDirection::BOTH {
            let (own, added) = (&mut self.rings[direction as usize], &mut other.rings[direction as usize]);
            if own.is_blank() {
                std::mem::swap(own, added);
            } else if !added.is_blank() {
                let (entries, paid) = (own.merged(added), own.capacity().max(added.capacity()));
                let capacity = grown(&self.account, paid, MessageRing::capacity_for(&entries));
                let merged = MessageRing::filled(capacity, entries);
                self.account.refund(capacity - paid);
                self.replace(direction, merged);
            }
        }
    }

    /// Shrinks the rings to the registry's cap.
    pub fn trim(&mut self) {
        let cap_bytes = self.account.cap_bytes();
        for direction in MessageDirection::BOTH {
            let ring = &self.rings[direction as usize];
            if ring.capacity() > cap_bytes {
                let trimmed = MessageRing::filled(cap_bytes, ring.entries());
                self.replace(direction, trimmed);
            }
        }
    }

    /// Drops the entries before `oldest`.
    pub fn expire(&mut self, oldest: Timestamp) {
        for direction in MessageDirection::BOTH {
            let ring = &self.rings[direction as usize];
            if ring.entries().any(|entry| entry.time() < oldest) {
                let entries: Vec<_> = ring.entries().filter(|entry| entry.time() >= oldest).collect();
                let rest = MessageRing::filled(MessageRing::capacity_for(&entries), entries);
                self.replace(direction, rest);
            }
        }
    }
}

/// Doubles `capacity` until it reaches `wanted` or a limit, and charges the growth.
fn grown(account: &RegistryAccount, mut capacity: usize, wanted: usize) -> usize {
    while capacity < wanted {
        let next = (2 * capacity).max(RING_BYTES_MIN);
        if next > account.cap_bytes() || !account.try_charge(next - capacity) {
            break;
        }
        capacity = next;
    }
    capacity
}

impl Drop for MessageList {
    fn drop(&mut self) {
        for capacity in self.rings.iter().map(MessageRing::capacity).filter(|capacity| *capacity > 0) {
            self.account.refund(capacity);
            self.account.count_ring(capacity, 0);
        }
    }
}
