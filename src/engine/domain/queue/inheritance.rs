//! What changes in a partition that is continued from a survivor, or from a backup.
//!
//! The lost replicas may have given out further numbers, and acknowledgements of those may still be on their way. So
//! all numbers are raised beyond them, and no place is taken twice. The stamps may be of a catalog that was further, or
//! of another cluster's, so none stays above the present.

use std::ops::Range;

use rangemap::RangeSet;

use super::partition::PartitionState;
use super::state::QueueState;
use super::{IDENTIFIERS, QueuePosition};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

/// More messages than a queue gets in a millisecond. It keeps packet identifiers as they are.
const NUMBERS_PER_MS: u64 = 32 * IDENTIFIERS;
/// More messages than a survivor can lack.
const RAISE_MIN: u64 = 1 << 40;

/// The change of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inheritance {
    raise: u64,
    decided: Stamp,
}

impl Inheritance {
    /// Changes what is on record of the partition. Numbers follow the time of day, so that they also rise if one backup
    /// is restored twice.
    pub fn begin(state: &mut PartitionState, decided: Stamp, now: Timestamp) -> Self {
        let raise = (now.nanoseconds / 1_000_000 * NUMBERS_PER_MS).saturating_sub(state.shift).max(RAISE_MIN);
        state.shift += raise;
        state.first_number += raise;
        state.taken = state.taken.min(decided);
        // Another cluster has other nodes with these identifiers.
        state.fences.clear();
        Self { raise, decided }
    }

    /// Changes what is on record of a queue.
    pub fn apply(self, state: &mut QueueState) {
        state.lose_connection();
        (state.created, state.connection) =
            (state.created.min(self.decided), state.connection.min(self.decided));
        (state.head, state.end) = (self.raised(state.head), self.raised(state.end));
        state.sent += self.raise;
        // The original may go on, and write to the same target.
        state.term = 0;
        if let Some(exchanges) = &mut state.exchanges {
            exchanges.acknowledged = self.raised_set(&exchanges.acknowledged);
            exchanges.received = self.raised_set(&exchanges.received);
            if !exchanges.abandoned.is_empty() {
                exchanges.abandoned =
                    exchanges.abandoned.start + self.raise..exchanges.abandoned.end + self.raise;
            }
        }
    }

    fn raised(self, position: QueuePosition) -> QueuePosition {
        QueuePosition { number: position.number + self.raise, ..position }
    }

    fn raised_set(self, set: &RangeSet<QueuePosition>) -> RangeSet<QueuePosition> {
        set.iter().map(|Range { start, end }| self.raised(*start)..self.raised(*end)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_rise_each_time_and_keep_their_packet_identifiers_and_no_stamp_is_of_the_future() {
        let (future, now) = (Stamp { term: 9, ..Stamp::default() }, Timestamp { nanoseconds: 1 << 60 });
        let mut partition =
            PartitionState { taken: future, fences: [(4, future)].into(), ..Default::default() };
        let at = |number| QueuePosition { number, offset: 10 * number };
        let mut queue = QueueState {
            head: at(3),
            end: at(8),
            created: future,
            connection: future,
            node: Some(4),
            ..Default::default()
        };
        queue.exchanges.get_or_insert_default().acknowledged.insert(at(5)..at(6));
        for _ in 0..2 {
            let before = queue.end.number;
            Inheritance::begin(&mut partition, 7.into(), now).apply(&mut queue);
            assert!(queue.head.number > before + RAISE_MIN / 2 && queue.head.number - partition.shift == 3);
            assert_eq!((queue.head.number % IDENTIFIERS, queue.messages(), queue.bytes()), (3, 4, 40));
            assert_eq!((queue.sent, queue.node), (queue.end.number, None), "all may have been sent");
        }
        assert_eq!([partition.taken, queue.created, queue.connection], [7.into(); 3]);
        assert!(partition.fences.is_empty());
    }
}
