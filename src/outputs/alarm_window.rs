//! Holds back the alarm commands of a node until the partitions have consumed the events of its earlier commands.
//!
//! The catalog drops no alarm event, so this is what keeps a storm from filling the spool and delaying stored messages.
//! Only the node's own events count, because a busy cluster's spool is never short.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::stamp::Stamp;
use tokio::time::sleep;

/// About 13,000 events. Each rule can exceed this by one command.
const WINDOW_BYTES: u64 = 4 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// For each command whose events may be in the spool: a stamp after those events, and their size.
#[derive(Default)]
pub(crate) struct AlarmEventWindow(Mutex<VecDeque<(Stamp, u64)>>);

impl AlarmEventWindow {
    pub fn add(&self, stamp: Stamp, bytes: u64) {
        self.0.lock().push_back((stamp, bytes));
    }

    /// Stopped partitions are ignored, or one of them would halt every alarm.
    pub async fn until_room(&self, environment: &Environment) {
        loop {
            let handle = &environment.catalog;
            if self.has_room(handle.read(|catalog| handle.spool_progress(catalog)).first_unconsumed) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn has_room(&self, first_unconsumed: Option<Stamp>) -> bool {
        let mut commands = self.0.lock();
        commands.retain(|(stamp, _)| first_unconsumed.is_some_and(|first| first <= *stamp));
        commands.iter().map(|(_, bytes)| bytes).sum::<u64>() < WINDOW_BYTES
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::clock;
    use rookery_engine::store::partition_progress::PartitionProgress;

    use super::*;

    /// A partition that kept its leader, but consumed nothing, stopped the alarms of all others.
    #[test]
    fn a_partition_that_consumes_nothing_closes_the_window_only_for_a_while() {
        let (window, mut progress, start) =
            (AlarmEventWindow::default(), PartitionProgress::default(), clock::monotonic());
        let has_room = [0, 9, 10, 60].map(|second| {
            window.add((5 + second).into(), WINDOW_BYTES);
            let positions = [Some(Stamp::from(1)), None].into_iter();
            window.has_room(progress.update(positions, start + Duration::from_secs(second)).first_unconsumed)
        });
        assert_eq!(has_room, [false, false, true, true]);
    }

    #[test]
    fn only_the_unconsumed_events_of_this_node_close_the_window() {
        let window = AlarmEventWindow::default();
        assert!(window.has_room(Some(1.into())));
        window.add(5.into(), WINDOW_BYTES / 2);
        window.add(9.into(), WINDOW_BYTES / 2);
        assert_eq!([1, 5, 6].map(|first| window.has_room(Some(first.into()))), [false, false, true]);
        window.add(12.into(), WINDOW_BYTES);
        assert!(!window.has_room(Some(10.into())) && window.has_room(None));
    }
}
