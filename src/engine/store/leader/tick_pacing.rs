//! Holds ticks back until the running partitions have consumed the last wills and events of the earlier ticks.
//!
//! A full spool would drop wills, and a long one delays every stored message. The limit is relative, because a busy
//! cluster's spool is never short.

use std::time::{Duration, Instant};

use rookery_thresholds::Threshold;

use crate::domain::catalog::SPOOL_BYTES_MAX;
use crate::domain::stamp::Stamp;
use crate::store::handle::catalog::CatalogHandle;
use crate::store::isolation::STOPPED_WILL_SHARE_BYTES;
use crate::store::partition_progress::SpoolProgress;

/// How much the spool may grow before ticks wait: about 6,000 disconnects with a will and an event.
const GROWTH_BYTES_MAX: Threshold<u64> = Threshold::new(4 << 20, 1024);

/// Above this size, ticks wait until the spool's sweeper has discarded the excess of stopped partitions.
const CROWDED_BYTES: u64 = STOPPED_WILL_SHARE_BYTES + SPOOL_BYTES_MAX / 8;
const SWEEPER_WAIT_MAX: Duration = Duration::from_secs(5);

/// A spool that is not empty.
#[derive(Debug, Clone, Copy)]
pub(in crate::store) struct SpoolLevel {
    bytes: u64,
    progress: SpoolProgress,
    newest: Stamp,
}

impl SpoolLevel {
    pub(in crate::store) fn of(handle: &CatalogHandle) -> Option<Self> {
        handle.read(|catalog| {
            catalog.spool_after(Stamp::default()).next()?;
            let progress = handle.spool_progress(catalog);
            Some(Self { bytes: catalog.spool_bytes(), progress, newest: catalog.newest_spooled()? })
        })
    }
}

#[derive(Debug, Default)]
pub(in crate::store) struct TickPacing {
    /// The lowest size of the spool since the last wait or idle period.
    base_bytes: Option<u64>,
    /// The item that the partitions must consume before the next tick.
    awaited: Option<Stamp>,
    /// Since when the spool has been above [`CROWDED_BYTES`].
    crowded_since: Option<Instant>,
}

impl TickPacing {
    /// Notes that no tick is due, so that the next one does not wait for what others add meanwhile.
    pub(in crate::store) fn note_idle(&mut self) {
        self.base_bytes = None;
        self.awaited = None;
    }

    pub(in crate::store) fn may_tick(&mut self, spool: Option<SpoolLevel>, now: Instant) -> bool {
        let Some(SpoolLevel { bytes, progress, newest }) = spool else {
            *self = Self::default();
            return true;
        };
        if self
            .awaited
            .take_if(|awaited| progress.first_unconsumed.is_none_or(|first| *awaited < first))
            .is_some()
        {
            self.base_bytes = None;
        }
        // A full spool shrinks first, unless it is kept for a stopped partition.
        let start_bytes = if progress.stopped == 0 { SPOOL_BYTES_MAX } else { bytes };
        let base_bytes = bytes.min(self.base_bytes.unwrap_or(start_bytes));
        self.base_bytes = Some(base_bytes);
        if bytes > base_bytes + GROWTH_BYTES_MAX.get() {
            self.awaited.get_or_insert(newest);
        }
        self.crowded_since = (bytes > CROWDED_BYTES).then(|| self.crowded_since.unwrap_or(now));
        self.awaited.is_none()
            && self.crowded_since.is_none_or(|since| now.duration_since(since) >= SWEEPER_WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    /// Whether a tick may run at each `(second, MiB, oldest index, newest index)`. The oldest index 0 stands
    /// for a stopped partition beside running ones that have consumed everything.
    fn decisions<const N: usize>(steps: [(u64, u64, u64, u64); N]) -> [bool; N] {
        let (mut pacing, start) = (TickPacing::default(), clock::monotonic());
        steps.map(|(second, mebibytes, oldest, newest)| {
            let first_unconsumed = (oldest > 0).then(|| oldest.into());
            let progress = SpoolProgress { stopped: u64::from(oldest == 0), first_unconsumed };
            let level = SpoolLevel { bytes: mebibytes << 20, progress, newest: newest.into() };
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
            (10, 97, 0, 20),
            (11, 105, 0, 30),
            (12, 96, 0, 30),
            (13, 105, 0, 40),
            (18, 105, 0, 40),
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
        let steps = [(0, 0, 1, 1), (1, 5, 1, 9), (9, 5, 1, 9), (10, 5, 0, 9), (11, 8, 0, 90)];
        assert_eq!(decisions(steps), [true, false, false, true, true]);
    }
}
