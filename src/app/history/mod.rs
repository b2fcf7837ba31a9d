//! Records this node's activity over the last hour, day and week, for the console's charts.
//!
//! The [`sampler`] reads the node's counters every few seconds. The [`ledger`] keeps their averages in one [`ring`] per
//! range, and is saved to a [`file`]. The node that serves the API call merges the history of all nodes
//! (`api::grpc::history`).
//!
//! The history is not replicated, and a failure never stops the node: at worst a chart has a gap. The work runs on the
//! blocking pool, because the runtime's worker threads renew leases.

mod file;
mod ledger;
mod ring;
mod sampler;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::actors::environment::Environment;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::FolderId;
use rookery_engine::store::{NodeStatus, Store};

use rookery_proto::rookery::node::v1::{AskHistory, NodeHistory};
use smol_str::SmolStr;
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};

use self::ledger::Ledger;
use self::sampler::HistorySampler;
pub use self::sampler::SpaceBacklogs;
use super::monitor::disk;
use super::monitor::usage::ProcessUsage;
use crate::api::grpc::history::step_s;
use crate::pki::validity;

/// The file in the data directory.
const FILE_NAME: &str = "history.bin";

/// Samples are aligned to wall-clock multiples of this interval, so they end on step boundaries on every node.
const SAMPLE_INTERVAL_MS: u64 = 5000;

/// A request triggers a new sample if the last one is at least this old.
const SAMPLE_AGE_MIN: Duration = Duration::from_secs(1);

/// A crash loses at most this much history.
const SAVE_INTERVAL: Duration = Duration::from_mins(5);

/// Records the history of this node.
pub struct HistoryRecorder {
    path: PathBuf,
    environment: Arc<Environment>,
    status: watch::Receiver<NodeStatus>,
    /// Locked before `ledger`.
    sampler: Mutex<HistorySampler>,
    ledger: Mutex<Ledger>,
    /// The folder of each space at the last sample or request. Locked after `ledger`.
    folders: Mutex<HashMap<SmolStr, FolderId>>,
    /// Held while the file is written. Locked before `ledger`.
    saving: Mutex<()>,
    has_failed_to_save: AtomicBool,
    backlogs: Mutex<Arc<SpaceBacklogs>>,
    spaces_left_out: AtomicU64,
}

impl HistoryRecorder {
    /// Loads the history from the data directory, or starts empty if it is unreadable. Blocks on disk I/O.
    pub fn open(data_dir: &Path, environment: Arc<Environment>, store: &Store) -> Self {
        let path = data_dir.join(FILE_NAME);
        let ledger = file::read(&path).unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "the history cannot be read; the charts start empty");
            Ledger::default()
        });
        Self {
            path,
            environment: Arc::clone(&environment),
            status: store.status(),
            sampler: Mutex::new(HistorySampler::new(environment, store.queues())),
            ledger: Mutex::new(ledger),
            folders: Mutex::default(),
            saving: Mutex::default(),
            has_failed_to_save: AtomicBool::new(false),
            backlogs: Mutex::default(),
            spaces_left_out: AtomicU64::new(0),
        }
    }

    /// Samples and saves until the node stops. Also samples `usage`, so that an idle node needs one timer less.
    ///
    /// # Errors
    /// Sampling or saving panicked.
    pub async fn run(self: Arc<Self>, usage: Arc<ProcessUsage>) -> Result<(), JoinError> {
        let mut saved_at = clock::monotonic();
        loop {
            tokio::time::sleep(Duration::from_millis(SAMPLE_INTERVAL_MS - now_ms() % SAMPLE_INTERVAL_MS))
                .await;
            usage.mark();
            let is_due = saved_at.elapsed() >= SAVE_INTERVAL;
            if is_due {
                saved_at = clock::monotonic();
            }
            let recorder = Arc::clone(&self);
            let work = spawn_blocking(move || {
                recorder.sample(SAMPLE_AGE_MIN);
                if is_due {
                    recorder.save();
                }
            });
            match work.await {
                Err(error) if error.is_cancelled() => return Ok(()),
                outcome => outcome?,
            }
        }
    }

    /// Takes and records a sample, unless the last one is more recent than `age_min`. May block.
    pub fn sample(&self, age_min: Duration) {
        let mut sampler = self.sampler.lock();
        let Some(taken) = sampler.take(age_min) else { return };
        *self.backlogs.lock() = Arc::new(taken.backlogs);
        // With an unset clock, all recorded steps would appear to be in the future, and would be discarded.
        if clock::cluster_ns().is_none() || validity::trusted(clock::system_time()).is_none() {
            return;
        }
        let middle_ms =
            now_ms().saturating_sub(u64::from(taken.period.duration_ms).min(SAMPLE_INTERVAL_MS) / 2);
        let mut ledger = self.ledger.lock();
        // Without a lease the catalog may be stale, so a missing space has not necessarily been deleted.
        if taken.period.is_served {
            self.forget_deleted_spaces(&mut ledger, &taken.catalog);
        }
        let left_out = ledger.record(middle_ms / 1000, &taken.period);
        self.spaces_left_out.store(left_out, Ordering::Relaxed);
    }

    /// Also removes a space whose ID has been reused in another folder since the last sample.
    fn forget_deleted_spaces(&self, ledger: &mut Ledger, catalog: &Catalog) {
        let registries = catalog.all_registries().map(|it| (it.id.as_str(), &it.attributes.folder_id));
        let brokers = catalog.all_brokers().map(|it| (it.id.as_str(), &it.attributes.folder_id));
        let current: HashMap<_, _> =
            registries.chain(brokers).map(|(id, folder)| (SmolStr::new(id), folder.clone())).collect();
        let mut previous = self.folders.lock();
        ledger.retain(|id| {
            current.get(id).is_some_and(|folder| previous.get(id).is_none_or(|it| it == folder))
        });
        *previous = current;
    }

    /// Replaces the file. Blocks on disk. A failure is logged once, and the earlier file stays.
    pub fn save(&self) {
        // Leave the remaining space on a full disk to the Raft log.
        if disk::shortage(&self.status.borrow()).is_some() {
            return;
        }
        let _alone = self.saving.lock();
        let content = file::encode(&self.ledger.lock());
        let outcome = file::write(&self.path, content);
        let is_known = self.has_failed_to_save.swap(outcome.is_err(), Ordering::Relaxed);
        if let (Err(error), false) = (outcome, is_known) {
            tracing::warn!(path = %self.path.display(), %error, "the history cannot be saved");
        }
    }

    /// This node's data for a history request, including the current, incomplete step. May block.
    pub fn answer(&self, asked: &AskHistory) -> NodeHistory {
        self.sample(SAMPLE_AGE_MIN);
        let range = asked.range();
        let spaces = (!asked.is_total).then_some(asked.space_ids.as_slice());
        let mut ledger = self.ledger.lock();
        // An ID may have been reused since the last sample.
        if self.environment.lease.is_valid() {
            self.forget_deleted_spaces(&mut ledger, &self.environment.catalog.view());
        }
        let steps = ledger.read(range, clock::now().seconds(), spaces);
        NodeHistory { step_s: step_s(range), recorded: steps }
    }

    /// Queued messages in the partitions that this node leads, as of the last sample.
    pub fn backlogs(&self) -> Arc<SpaceBacklogs> {
        Arc::clone(&self.backlogs.lock())
    }

    /// How many registries and brokers the last sample skipped because the ledger was full.
    pub fn spaces_left_out(&self) -> u64 {
        self.spaces_left_out.load(Ordering::Relaxed)
    }
}

fn now_ms() -> u64 {
    clock::now().nanoseconds / 1_000_000
}
