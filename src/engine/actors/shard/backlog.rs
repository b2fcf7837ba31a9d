//! Finding the connections with the largest backlog.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use super::inbox::Inspection;
use super::meter::MeterPage;
use super::state::ShardState;
use crate::actors::address::slot::OutboxSlot;

/// Keeps the `count` largest of the items offered.
struct Largest {
    count: usize,
    /// A min-heap of (size, position).
    heap: BinaryHeap<Reverse<(usize, usize)>>,
}

impl Largest {
    fn new(count: usize) -> Self {
        Self { count, heap: BinaryHeap::with_capacity(count) }
    }

    fn offer(&mut self, size: usize, position: usize) {
        if self.heap.len() < self.count {
            self.heap.push(Reverse((size, position)));
        } else if let Some(mut smallest) = self.heap.peek_mut()
            && size > smallest.0.0
        {
            *smallest = Reverse((size, position));
        }
    }

    /// The positions, largest first.
    fn positions(self) -> impl Iterator<Item = usize> {
        self.heap.into_sorted_vec().into_iter().map(|Reverse((_, position))| position)
    }
}

impl ShardState {
    /// The meters of the established connections in a range of slots, with their current rates.
    pub(super) fn meters(&self, slots: Range<u32>) -> MeterPage {
        let is_last = slots.end as usize >= self.outboxes.len();
        let outboxes = slots.map_while(|index| Some((index, self.outboxes.get(index as usize)?)));
        let connections = outboxes.filter(|(_, outbox)| outbox.is_live()).map(|(index, outbox)| {
            let mut meters = outbox.meters;
            meters.received.advance(self.tick());
            meters.sent.advance(self.tick());
            (OutboxSlot { shard: self.number, index, generation: outbox.generation }, meters)
        });
        MeterPage { connections: connections.collect(), is_last }
    }

    /// The live connections with the most bytes waiting, largest first. Visits each connection once, and allocates only
    /// for those that it returns.
    pub(super) fn largest_backlogs(&self, count: usize) -> Vec<(OutboxSlot, Inspection)> {
        let mut largest = Largest::new(count);
        for (position, outbox) in self.outboxes.iter().enumerate() {
            let bytes = outbox.bytes();
            if bytes > 0 && outbox.is_live() {
                largest.offer(bytes, position);
            }
        }
        let found = largest.positions().filter_map(|position| {
            let (outbox, index) = (&self.outboxes[position], u32::try_from(position).ok()?);
            let slot = OutboxSlot { shard: self.number, index, generation: outbox.generation };
            Some((slot, outbox.inspect(self.wheel.now())))
        });
        found.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_are_kept_and_no_more_than_asked_for() {
        let positions = |count, sizes: &[usize]| {
            let mut largest = Largest::new(count);
            sizes.iter().enumerate().for_each(|(position, size)| largest.offer(*size, position));
            assert!(largest.heap.len() <= count && largest.heap.capacity() >= largest.heap.len());
            largest.positions().collect::<Vec<_>>()
        };
        assert_eq!(positions(3, &[5, 1, 9, 7, 2, 8]), [2, 5, 3]);
        assert_eq!(positions(3, &[4]), [0]);
        assert!(positions(0, &[4, 5]).is_empty());
        let many: Vec<usize> = (0..10_000).map(|number| number * 7919 % 10_007).collect();
        let mut sorted = many.clone();
        sorted.sort_unstable_by_key(|size| Reverse(*size));
        let found: Vec<usize> = positions(100, &many).into_iter().map(|position| many[position]).collect();
        assert_eq!(found, sorted[..100]);
    }
}
