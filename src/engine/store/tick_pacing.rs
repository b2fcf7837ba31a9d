//! Holds ticks back until the partitions have consumed the last wills and events of the earlier ticks.
//!
//! A full spool would drop wills, and a long one delays every stored message. The limit is relative, because a busy
//! cluster's spool is never short.

use std::time::{Duration, Instant};

use rookery_thresholds::Threshold;

use super::isolation::STOPPED_WILL_SHARE_BYTES;
use crate::domain::catalog::{Catalog, SPOOL_BYTES_MAX};
use crate::domain::stamp::Stamp;

/// How much the spool may grow before ticks wait: about 6,000 disconnects with a will and an event.
const GROWTH_BYTES_MAX: Threshold<u64> = Threshold::new(4 << 20, 1024);

/// Ticks do not wait for a spool whose oldest item has stayed this long, because a partition has stopped.
const STALL_MAX: Duration = Duration::from_secs(5);

/// Above this size, ticks wait until the spool's sweeper has discarded the excess of stopped partitions.
const CROWDED_BYTES: u64 = STOPPED_WILL_SHARE_BYTES + SPOOL_BYTES_MAX / 8;

/// A spool that is not empty.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpoolLevel {
    bytes: u64,
    oldest: Stamp,
    newest: Stamp,
}

impl SpoolLevel {
    pub(super) fn of(catalog: &Catalog) -> Option<Self> {
        let (oldest, _) = catalog.spool_after(Stamp::default()).next()?;
        Some(Self { bytes: catalog.spool_bytes(), oldest, newest: catalog.newest_spooled()? })
    }
}

#[derive(Debug, Default)]
pub(super) struct TickPacing {
    /// The lowest size of the spool since the last wait or idle period.
    base_bytes: Option<u64>,
    /// The item that the partitions must consume before the next tick.
    awaited: Option<Stamp>,
    /// The oldest item, and when it was first seen.
    oldest: Option<(Stamp, Instant)>,
    /// Since when the spool has been above [`CROWDED_BYTES`].
    crowded_since: Option<Instant>,
}

impl TickPacing {
    /// Notes that no tick is due, so that the next one does not wait for what others add meanwhile.
    pub(super) fn note_idle(&mut self) {
        self.base_bytes = None;
        self.awaited = None;
    }

    pub(super) fn may_tick(&mut self, spool: Option<SpoolLevel>, now: Instant) -> bool {
        let Some(SpoolLevel { bytes, oldest, newest }) = spool else {
            *self = Self::default();
            return true;
        };
        self.oldest.take_if(|(known, _)| *known != oldest);
        let (_, unchanged_since) = *self.oldest.get_or_insert((oldest, now));
        if self.awaited.take_if(|awaited| *awaited < oldest).is_some() {
            self.base_bytes = None;
        }
        let base_bytes = bytes.min(self.base_bytes.unwrap_or(SPOOL_BYTES_MAX));
        self.base_bytes = Some(base_bytes);
        if bytes > base_bytes + GROWTH_BYTES_MAX.get() {
            self.awaited.get_or_insert(newest);
        }
        self.crowded_since = (bytes > CROWDED_BYTES).then(|| self.crowded_since.unwrap_or(now));
        let has_stalled = |since| now.duration_since(since) >= STALL_MAX;
        (self.awaited.is_none() || has_stalled(unchanged_since)) && self.crowded_since.is_none_or(has_stalled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    /// Whether a tick may run at each `(second, MiB, oldest index, newest index)`.
    fn decisions<const N: usize>(steps: [(u64, u64, u64, u64); N]) -> [bool; N] {
        let (mut pacing, start) = (TickPacing::default(), clock::monotonic());
        steps.map(|(second, mebibytes, oldest, newest)| {
            let level = SpoolLevel { bytes: mebibytes << 20, oldest: oldest.into(), newest: newest.into() };
            pacing.may_tick(Some(level), start + Duration::from_secs(second))
        })
    }

    #[test]
    fn ticks_wait_for_as_long_as_slow_partitions_keep_consuming() {
        let steps = [(0, 0, 1, 1), (1, 5, 1, 9), (4, 4, 3, 9), (8, 2, 6, 9), (12, 1, 9, 10), (13, 0, 10, 10)];
        assert_eq!(decisions(steps), [true, false, false, false, false, true]);
        assert_eq!(decisions([(0, 70, 1, 9)]), [false], "a new leader finds the spool full");
    }

    #[test]
    fn ticks_let_the_sweeper_make_room_beside_a_stopped_partition() {
        let steps = [
            (0, 90, 1, 9),
            (6, 97, 1, 20),
            (7, 105, 1, 30),
            (8, 96, 1, 30),
            (9, 105, 1, 40),
            (14, 105, 1, 40),
        ];
        assert_eq!(decisions(steps), [false, true, false, true, false, true]);
    }

    #[test]
    fn a_busy_spool_does_not_starve_ticks() {
        let steps = [(0, 30, 1, 10), (1, 40, 5, 20), (2, 40, 21, 40), (3, 42, 30, 50)];
        assert_eq!(decisions(steps), [true, false, true, true]);
    }

    #[test]
    fn a_stopped_partition_delays_ticks_only_once() {
        let steps = [(0, 0, 1, 1), (1, 5, 1, 9), (5, 5, 1, 9), (6, 50, 1, 90)];
        assert_eq!(decisions(steps), [true, false, true, true]);
    }
}
