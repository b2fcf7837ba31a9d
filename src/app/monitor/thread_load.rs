//! Tells whether one of the two serial parts of a node limits it: applying the catalog, or the partitions' thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rookery_engine::clock;
use rookery_engine::store::Store;
use rookery_thresholds::Threshold;

use crate::api::warnings::kind::WarningKind;
use crate::api::warnings::set::{Affected, WarningSet};

/// A part gets a notice if it was busy for more than this share of the last [`WINDOW`]. With tiny thresholds, any work
/// is enough, so that a test needs no load.
const BUSY_PERCENT_MAX: Threshold<u32> = Threshold::new(70, 0);
const WINDOW: Threshold<Duration> = Threshold::new(Duration::from_mins(5), Duration::from_secs(3));
const SAMPLE_INTERVAL: Threshold<Duration> = Threshold::new(Duration::from_secs(10), Duration::from_secs(1));

/// Samples of a total busy time, which cover the last [`WINDOW`].
#[derive(Default)]
struct BusyWindow(VecDeque<(Instant, Duration)>);

impl BusyWindow {
    fn add(&mut self, now: Instant, busy: Duration) {
        self.0.push_back((now, busy));
        while self.0.get(1).is_some_and(|(at, _)| now - *at >= WINDOW.get()) {
            self.0.pop_front();
        }
    }

    /// The busy share in percent, if it is too high. `None` until the samples cover the window.
    fn overload_percent(&self) -> Option<u64> {
        let (&(began, before), &(ended, after)) = (self.0.front()?, self.0.back()?);
        let elapsed = Some(ended - began).filter(|elapsed| *elapsed >= WINDOW.get())?;
        let busy = after.saturating_sub(before).min(elapsed);
        let percent = (100 * busy.as_millis() / elapsed.as_millis()) as u64;
        (busy * 100 > elapsed * BUSY_PERCENT_MAX.get()).then_some(percent)
    }
}

/// The recent load of the node's serial parts.
#[derive(Default)]
pub struct ThreadLoad {
    catalog: Mutex<BusyWindow>,
    partitions: Mutex<BusyWindow>,
}

impl ThreadLoad {
    /// Takes samples for as long as the node runs.
    pub async fn watch(self: Arc<Self>, store: Arc<Store>) {
        loop {
            let now = clock::monotonic();
            self.catalog.lock().add(now, store.catalog().apply_time());
            self.partitions.lock().add(now, store.queues().metrics().storage.busy_time());
            tokio::time::sleep(SAMPLE_INTERVAL.get()).await;
        }
    }

    pub fn add_notices(&self, notices: &mut WarningSet<'_>) {
        let parts =
            [(&WarningKind::CATALOG_BUSY, &self.catalog), (&WarningKind::PARTITIONS_BUSY, &self.partitions)];
        for (kind, window) in parts {
            if let Some(percent) = window.lock().overload_percent() {
                let minutes = WINDOW.normal().as_secs() / 60;
                let detail = format!("busy for {percent}% of the last {minutes} minutes");
                notices.add(kind, Affected::Cluster, percent, &detail);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_load_gets_a_notice() {
        let (mut window, mut now, mut busy) = (BusyWindow::default(), clock::monotonic(), Duration::ZERO);
        let interval = SAMPLE_INTERVAL.get();
        window.add(now, busy);
        let mut after = |minutes: u32, percent: u32| {
            for _ in 0..minutes * 6 {
                (now, busy) = (now + interval, busy + interval * percent / 100);
                window.add(now, busy);
            }
            assert!(window.0.len() <= 31);
            window.overload_percent()
        };
        assert_eq!(after(4, 100), None, "the node has just started");
        assert_eq!(after(60, 70), None);
        assert_eq!(after(5, 90), Some(90));
        assert_eq!(after(2, 0), None);
        assert_eq!([after(5, 0), after(3, 100)], [None, None], "an import of three minutes");
    }
}
