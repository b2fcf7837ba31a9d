//! Proposes the commands of one rule on this node, one at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Rejection};
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::copies::each_partition;
use rookery_engine::store::StoreError;
use tokio::time::{Instant, sleep, sleep_until};

use super::draft::{AlarmDraft, AlarmPlan, OwnMarks};
use crate::health::OutputHealth;
use crate::host::OutputHost;
use crate::pace::now;

/// Limits a rule to 20 commands a second on each node.
const COMMAND_INTERVAL: Duration = Duration::from_millis(50);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why a draft was not stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum AlarmWriteError {
    #[error("new alarms wait, because a node is low on memory")]
    LowMemory,
    #[error(transparent)]
    Store(#[from] StoreError),
}

struct WriterTurn {
    marks: OwnMarks,
    next_command_at: Instant,
}

pub(super) struct AlarmWriter {
    pub host: Arc<OutputHost>,
    pub output: Arc<Output>,
    pub health: Arc<OutputHealth>,
    /// The partitions that the runner reads, and since when.
    led: Mutex<BTreeMap<u16, Instant>>,
    turn: tokio::sync::Mutex<WriterTurn>,
}

impl AlarmWriter {
    pub fn new(host: Arc<OutputHost>, output: Arc<Output>, health: Arc<OutputHealth>) -> Self {
        let turn = WriterTurn { marks: OwnMarks::new(), next_command_at: now() };
        Self { host, output, health, led: Mutex::default(), turn: turn.into() }
    }

    pub fn set_partitions(&self, partitions: u64) {
        let mut led = self.led.lock();
        *led = each_partition(partitions).map(|it| (it, led.get(&it).copied().unwrap_or_else(now))).collect();
    }

    /// Since when this node has led each of its partitions.
    pub fn led(&self) -> BTreeMap<u16, Instant> {
        self.led.lock().clone()
    }

    /// Stores the changes that `fill` adds to a draft. It runs again if the catalog has changed meanwhile.
    /// The call may be canceled at any point.
    pub async fn write<T>(&self, fill: impl Fn(&mut AlarmDraft<'_>) -> T) -> Result<T, AlarmWriteError> {
        let environment = &self.host.environment;
        let (budget, mut turn) = (environment.budget(), self.turn.lock().await);
        let mut admission = None;
        loop {
            let Some((filled, AlarmPlan { batch, cost, marks })) = self.plan(&turn.marks, &fill) else {
                admission = None;
                sleep(READY_POLL_INTERVAL).await;
                continue;
            };
            if cost.lacks_memory {
                return Err(AlarmWriteError::LowMemory);
            }
            if cost.growth_bytes > 0 && admission.is_none() {
                sleep_until(turn.next_command_at).await;
                admission = self.host.alarm_growth.acquire().await.ok();
                budget.until_not_overdrawn().await;
                // The memory may have run out meanwhile.
                continue;
            }
            if let Some(mut batch) = batch {
                let has_readers = |catalog: &Catalog| catalog.has_lifecycle_readers(&self.output.space);
                let has_events = cost.event_bytes > 0 && environment.catalog.read(has_readers);
                if has_events {
                    self.host.alarm_events.until_room(environment).await;
                }
                sleep_until(turn.next_command_at).await;
                turn.next_command_at = now() + COMMAND_INTERVAL;
                batch.at = clock::now();
                // Until the outcome is known, these partitions have to be claimed again.
                for (partition, _) in &batch.marks {
                    turn.marks.remove(partition);
                }
                budget.charge(cost.growth_bytes as usize);
                match environment.catalog.observe_alarms(batch).await {
                    Err(StoreError::Rejected(
                        Rejection::ChangedConcurrently { .. } | Rejection::NotFound { .. },
                    )) => {
                        continue;
                    }
                    stored => stored?,
                }
                if has_events {
                    self.host.alarm_events.add(environment.catalog.read(Catalog::stamp), cost.event_bytes);
                }
            }
            cost.refusal.into_iter().for_each(|refusal| self.health.alarms.note_refusal(refusal));
            turn.marks = marks;
            return Ok(filled);
        }
    }

    /// `None` while the running time lacks a pause, and after a change of the rule, for which the runner stops.
    fn plan<T>(&self, own: &OwnMarks, fill: impl Fn(&mut AlarmDraft<'_>) -> T) -> Option<(T, AlarmPlan)> {
        let handle = &self.host.environment.catalog;
        let (at, may_expire) = (clock::now(), handle.may_expire());
        let catalog = handle.view();
        let output = catalog.output_of_queue(self.output.id)?;
        if !may_expire || output.revision != self.output.revision || output.is_paused {
            return None;
        }
        let mut draft =
            AlarmDraft::new(&catalog, output, own, at, handle.alarm_room(&output.space, &catalog));
        let filled = fill(&mut draft);
        let led = self.led.lock().keys().map(|partition| 1_u64 << partition).sum();
        Some((filled, draft.into_plan(led)))
    }
}
