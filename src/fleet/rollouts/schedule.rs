//! Gives the runs of all unfinished rollouts their turns, and limits the CPU time of their scans.
//!
//! Rollouts and bulk changes have separate budgets, which together stay below a tenth of a core. A thousand open bulk
//! commands therefore delay no rollout.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rookery_engine::domain::rollout::change::RolloutChange;
use rookery_engine::domain::rollout::progress::{Rollout, RolloutState};
use rookery_engine::store::rollout_inbox::DeviceSignal;
use rookery_thresholds::Threshold;

use super::plan::PlanCache;
use super::round::{Round, RoundSteps};
use super::run::RolloutRun;

/// The longest wait between two rounds, and the pause after a failed proposal.
pub const IDLE_WAIT: Duration = Duration::from_millis(250);
/// The shortest pause between two rounds without a backlog, so that signals are handled in batches.
pub const ROUND_GAP: Duration = Duration::from_millis(10);
/// The signals of one round, and the results after which a scan waits for the next round.
pub const BATCH_MAX: Threshold = Threshold::new(1000, 3);
/// The CPU time that the scans of one budget may use in one round.
const SCAN_TIME: Duration = Duration::from_millis(10);
/// After working for a time, the scans of rollouts may work again this many times later.
const ROLLOUT_PERIOD_FACTOR: u32 = 15;
/// The same for bulk changes.
const BULK_PERIOD_FACTOR: u32 = 31;

/// The CPU budget for the scans of either rollouts or bulk changes.
#[derive(Default)]
struct ScanBudget {
    rests_until: Option<Instant>,
    /// The position of the rollout that scanned last.
    position: usize,
}

impl ScanBudget {
    fn rest(&self, round: &Round<'_>) -> Duration {
        self.rests_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(round.monotonic))
    }
}

/// The runs of all unfinished rollouts.
pub struct RolloutSchedule {
    by_id: HashMap<u64, RolloutRun>,
    plans: PlanCache,
    /// For rollouts, and then for bulk changes.
    budgets: [ScanBudget; 2],
    /// The CPU time that this thread has used.
    cpu_time: fn() -> Duration,
}

impl RolloutSchedule {
    pub fn new(cpu_time: fn() -> Duration) -> Self {
        Self { by_id: HashMap::new(), plans: PlanCache::default(), budgets: Default::default(), cpu_time }
    }

    /// Returns the changes to propose, and how long to wait for signals afterwards.
    pub fn decide(&mut self, round: &Round<'_>, signals: &[DeviceSignal]) -> (Vec<RolloutChange>, Duration) {
        let mut rollouts: Vec<_> =
            round.view.unfinished_rollouts().map(|it| (it, RoundSteps::default())).collect();
        let (known, ids) = (self.by_id.len(), rollouts.iter().map(|(it, _)| it.id).collect::<HashSet<_>>());
        self.by_id.retain(|id, _| ids.contains(id));
        if self.by_id.len() < known {
            self.plans.retain(&ids);
        }
        for is_bulk in [false, true] {
            self.scan(round, &mut rollouts, is_bulk);
        }
        let (mut changes, mut wait) = (Vec::new(), IDLE_WAIT);
        for (rollout, mut steps) in rollouts {
            // Any steps end an expired rollout, and withdraw the next commands of a canceled one.
            if round.now >= rollout.expires_at() || rollout.state == RolloutState::Canceling {
                changes.push(RolloutChange::steps(rollout, round.now, Vec::new()));
                continue;
            }
            let run = self.by_id.entry(rollout.id).or_default();
            run.react(round, rollout, &mut self.plans, signals, &mut steps);
            if run.has_backlog(round, rollout) {
                wait = Duration::ZERO;
            } else if run.needs_scan(round, rollout) {
                wait = wait.min(self.budgets[usize::from(rollout.spec.bulk)].rest(round).max(ROUND_GAP));
            }
            let batches = [steps.results, steps.starts].into_iter().filter(|batch| !batch.is_empty());
            changes.extend(batches.map(|batch| RolloutChange::steps(rollout, round.now, batch)));
        }
        (changes, wait)
    }

    /// Some changes of the last round may not have been applied.
    pub fn note_lost_steps(&mut self) {
        self.by_id.values_mut().for_each(RolloutRun::forget_scans);
    }

    /// Lets the rollouts of one budget take turns, so that a large fleet does not delay the deadlines of a small one.
    fn scan(&mut self, round: &Round<'_>, rollouts: &mut [(&Arc<Rollout>, RoundSteps)], is_bulk: bool) {
        let budget = &mut self.budgets[usize::from(is_bulk)];
        if !budget.rest(round).is_zero() {
            return;
        }
        let (cpu_time, mut used) = (self.cpu_time, Duration::ZERO);
        for _ in 0..rollouts.len() {
            budget.position = (budget.position + 1) % rollouts.len();
            let (rollout, steps) = &mut rollouts[budget.position];
            let run = self.by_id.entry(rollout.id).or_default();
            let mut has_more = rollout.spec.bulk == is_bulk && run.needs_scan(round, rollout);
            while has_more && steps.results.len() < BATCH_MAX.get() && !steps.is_full() && used < SCAN_TIME {
                let begun = cpu_time();
                has_more = run.scan(round, rollout, &mut self.plans, steps);
                used += cpu_time().saturating_sub(begun);
            }
            if used >= SCAN_TIME {
                break;
            }
        }
        let factor = if is_bulk { BULK_PERIOD_FACTOR } else { ROLLOUT_PERIOD_FACTOR };
        budget.rests_until = Some(round.monotonic + used * factor);
    }
}
