//! Tells the partitions that consume the spool from those that nobody should wait for.

use std::time::{Duration, Instant};

use crate::domain::stamp::Stamp;

/// Nobody waits for a partition that has consumed nothing for this long.
const STALL_MAX: Duration = Duration::from_secs(10);

/// Which partitions consume the spool.
#[derive(Default)]
pub struct PartitionProgress {
    /// One bit each.
    pub(super) leaderless: u64,
    /// The first item that each partition has yet to consume, and since when.
    positions: Vec<(Option<Stamp>, Instant)>,
}

/// How far the running partitions have consumed the spool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpoolProgress {
    /// The partitions that nobody waits for, one bit each.
    pub stopped: u64,
    /// The first item that any other partition has yet to consume.
    pub first_unconsumed: Option<Stamp>,
}

impl PartitionProgress {
    /// `positions` has the first unconsumed item of each partition.
    pub fn update(
        &mut self,
        positions: impl ExactSizeIterator<Item = Option<Stamp>>,
        now: Instant,
    ) -> SpoolProgress {
        self.positions.resize(positions.len(), (None, now));
        let mut progress = SpoolProgress { stopped: self.leaderless, first_unconsumed: None };
        for (partition, (position, (known, since))) in positions.zip(&mut self.positions).enumerate() {
            if position.is_none() || position != *known {
                (*known, *since) = (position, now);
            }
            progress.stopped |= u64::from(now.duration_since(*since) >= STALL_MAX) << partition;
            if progress.stopped >> partition & 1 == 0 {
                progress.first_unconsumed = progress.first_unconsumed.into_iter().chain(position).min();
            }
        }
        progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    #[test]
    fn a_partition_stops_without_a_leader_or_if_it_stays_at_one_item() {
        let (mut progress, start) = (PartitionProgress::default(), clock::monotonic());
        let mut update = |leaderless, positions: [Option<u64>; 3], elapsed| {
            progress.leaderless = leaderless;
            let found = progress.update(positions.map(|it| it.map(Stamp::from)).into_iter(), start + elapsed);
            (found.stopped, found.first_unconsumed.map(|stamp| stamp.index))
        };
        assert_eq!(update(0, [None, Some(1), Some(1)], Duration::ZERO), (0, Some(1)));
        assert_eq!(update(0, [None, Some(1), Some(2)], STALL_MAX), (0b010, Some(2)));
        assert_eq!(update(0, [Some(3), Some(2), Some(3)], 2 * STALL_MAX), (0, Some(2)));
        assert_eq!(update(0b110, [None, Some(2), Some(3)], 2 * STALL_MAX), (0b110, None));
    }
}
