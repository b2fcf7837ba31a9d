//! The background task that marks and unmarks silent devices on the leader, and watches the listening clock on every
//! node.

use std::time::Duration;

use rookery_background::task;
use rookery_cluster::{Lease, NodeStatus};
use rookery_thresholds::Threshold;
use tokio::sync::watch;
use tokio::time::sleep;

use super::tick_pacing::{SpoolLevel, TickPacing};
use crate::clock;
use crate::domain::catalog::{Catalog, Command, SilenceChange};
use crate::domain::id::DeviceId;
use crate::domain::listening_clock::ROUND_INTERVAL;
use crate::store::duty::Background;
use crate::store::handle::catalog::CatalogHandle;

const LOG_TARGET: &str = "rookery::store::leader::silence";

/// The most devices in one log entry, which holds the catalog's lock on every node.
const DEVICES_PER_ENTRY_MAX: Threshold = Threshold::new(250, 2);

/// The pause after a search is this many times as long as the search, which keeps searches within a tenth of a core.
const SEARCH_PAUSE_FACTOR: u32 = 9;

/// The pause after an entry is as long as the entry took, within these limits.
const ENTRY_PAUSE_MIN: Duration = Duration::from_millis(20);
const ENTRY_PAUSE_MAX: Duration = Duration::from_millis(500);

pub(in crate::store) struct SilenceReview {
    pub(in crate::store) catalog: CatalogHandle,
    pub(in crate::store) lease: Lease,
    pub(in crate::store) status: watch::Receiver<NodeStatus>,
}

impl SilenceReview {
    pub(in crate::store) fn start(self) -> Background {
        Background(tokio::spawn(task::essential("silent devices", async move {
            tokio::join!(self.review(), self.watch_clock());
        })))
    }

    async fn review(&self) {
        let mut pause = ROUND_INTERVAL;
        loop {
            sleep(pause).await;
            pause = ROUND_INTERVAL;
            if !self.leads() || !self.catalog.read(Catalog::has_silence_to_review) {
                continue;
            }
            let view = self.catalog.view();
            let search = tokio::task::spawn_blocking(move || {
                let begun = clock::thread_cpu_time();
                (view.devices_to_review(), clock::thread_cpu_time().saturating_sub(begun))
            });
            if let Ok((devices, cpu_time)) = search.await {
                pause = pause.max(cpu_time * SEARCH_PAUSE_FACTOR);
                self.propose(&devices).await;
            }
        }
    }

    /// Stops at the first failure. The next search finds the remaining devices again.
    async fn propose(&self, devices: &[DeviceId]) {
        let mut pacing = TickPacing::default();
        for piece in devices.chunks(DEVICES_PER_ENTRY_MAX.get()) {
            while !pacing.may_tick(SpoolLevel::of(&self.catalog), clock::monotonic()) {
                sleep(ENTRY_PAUSE_MIN).await;
            }
            if !self.leads() {
                return;
            }
            let begun = clock::monotonic();
            let review = SilenceChange::Review { at: clock::now(), devices: piece.to_vec() };
            if let Err(error) = self.catalog.propose(Command::ChangeSilence(review)).await {
                return tracing::debug!(target: LOG_TARGET, %error, "silent devices are not stored; will retry");
            }
            sleep(begun.elapsed().clamp(ENTRY_PAUSE_MIN, ENTRY_PAUSE_MAX)).await;
        }
    }

    fn leads(&self) -> bool {
        self.status.borrow().is_leader() && self.lease.is_valid()
    }

    async fn watch_clock(&self) {
        let mut known_ms = None;
        loop {
            let elapsed_ms = self.catalog.read(Catalog::listening_clock).map(|it| it.elapsed_ms);
            if std::mem::replace(&mut known_ms, elapsed_ms) != elapsed_ms {
                *self.catalog.waits().listened_at.lock() = elapsed_ms.map(|_| clock::monotonic());
            }
            sleep(ROUND_INTERVAL).await;
        }
    }
}

impl CatalogHandle {
    /// For how long the listening clock has stood still, as far as this node has seen. `None` while no registry has a
    /// threshold.
    pub fn silence_unchecked_for(&self) -> Option<Duration> {
        self.read(Catalog::listening_clock)?;
        self.waits().listened_at.lock().map(|at| at.elapsed())
    }
}
