//! Tells whether one of the two serial parts of a node limits it: applying the catalog, or the partitions' thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rookery_engine::clock;
use rookery_engine::store::Store;

use crate::api::warnings::kind::WarningKind;
use crate::api::warnings::set::{Affected, WarningSet};

/// A part gets a notice if it was busy for more than this share of the last [`WINDOW`].
const BUSY_PERCENT_MAX: u64 = 70;
const WINDOW: Duration = Duration::from_mins(5);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// Samples of a total busy time, which cover the last [`WINDOW`].
#[derive(Default)]
struct BusyWindow(VecDeque<(Instant, Duration)>);

impl BusyWindow {
    fn add(&mut self, now: Instant, busy: Duration) {
        self.0.push_back((now, busy));
        while self.0.get(1).is_some_and(|(at, _)| now - *at >= WINDOW) {
            self.0.pop_front();
        }
    }

    /// The busy share in percent, if it is too high. `None` until the samples cover the window.
    fn overload_percent(&self) -> Option<u64> {
        let (&(began, before), &(ended, after)) = (self.0.front()?, self.0.back()?);
        let elapsed = Some(ended - began).filter(|elapsed| *elapsed >= WINDOW)?;
        let percent = (100 * after.saturating_sub(before).as_millis() / elapsed.as_millis()).min(100) as u64;
        (percent > BUSY_PERCENT_MAX).then_some(percent)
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
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    pub fn add_notices(&self, notices: &mut WarningSet<'_>) {
        let parts =
            [(&WarningKind::CATALOG_BUSY, &self.catalog), (&WarningKind::PARTITIONS_BUSY, &self.partitions)];
        for (kind, window) in parts {
            if let Some(percent) = window.lock().overload_percent() {
                let detail = format!("busy for {percent}% of the last {} minutes", WINDOW.as_secs() / 60);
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
        window.add(now, busy);
        let mut after = |minutes: u32, percent: u32| {
            for _ in 0..minutes * 6 {
                (now, busy) = (now + SAMPLE_INTERVAL, busy + SAMPLE_INTERVAL * percent / 100);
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
