//! The one pass of a bulk change over the devices that match.
//!
//! The matches come from one view, so the change cannot select devices through its own effects. After an election, the
//! new leader makes another pass, over the matching devices that have no record.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rookery_engine::clock;
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::rollout::change::RolloutStep;
use rookery_engine::domain::rollout::progress::{PendingCount, Rollout};

use super::plan::PlanCache;
use super::round::{Readiness, Round, RoundSteps};
use super::survey::Survey;

/// The most devices that one round tests against `where`, and the most matches that it examines.
const EXAMINED_MAX: usize = 2000;
/// The pause after a piece of which the catalog accepted nothing, for example because the spool is full.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A pass in progress.
pub struct BulkPass {
    survey: Survey,
    is_surveyed: bool,
    /// The matches that have yet to be proposed.
    matches: VecDeque<DeviceId>,
    /// The piece of the previous round.
    proposed: Vec<DeviceId>,
    /// The matches for which the command quota had no room.
    deferred: u64,
    resumes_at: Instant,
}

impl BulkPass {
    pub fn new(round: &Round<'_>, rollout: &Arc<Rollout>) -> Self {
        Self {
            survey: Survey::new(round.view.clone(), Arc::clone(rollout), round.now),
            is_surveyed: false,
            matches: VecDeque::new(),
            proposed: Vec::new(),
            deferred: 0,
            resumes_at: clock::monotonic(),
        }
    }

    /// Whether the pass is pausing before a retry.
    pub fn is_resting(&self) -> bool {
        clock::monotonic() < self.resumes_at
    }

    /// Adds the next piece to `steps`, or the steps that end the pass.
    pub fn advance(
        &mut self,
        round: &Round<'_>,
        rollout: &Rollout,
        plans: &mut PlanCache,
        steps: &mut RoundSteps,
    ) {
        self.requeue_rejected(rollout);
        let Some(plan) = plans.get(rollout).filter(|_| !self.is_resting()) else { return };
        if !self.is_surveyed && self.matches.len() < EXAMINED_MAX {
            let matches = &mut self.matches;
            self.is_surveyed =
                self.survey.advance(plans, EXAMINED_MAX, |_, seen| matches.push_back(seen.device.id.clone()));
        }
        for _ in 0..EXAMINED_MAX {
            let next = steps.has_room(rollout, Readiness::Listening).then(|| self.matches.pop_front());
            let Some(device) = next.flatten() else { break };
            let seen = round.see(&device).filter(|it| it.device.registry_id == rollout.registry);
            let Some(seen) =
                seen.filter(|it| !it.device.is_disabled && rollout.records.get(&device).is_none())
            else {
                continue;
            };
            if round.fits_quotas(rollout, seen, self.proposed.len()) {
                steps.add_start(device.clone(), round.start_of(&plan, seen, Readiness::Listening));
                self.proposed.push(device);
            } else {
                self.deferred += 1;
            }
        }
        if self.is_surveyed && self.matches.is_empty() && self.proposed.is_empty() {
            let pending = PendingCount { devices: self.deferred, ..self.survey.pending.clone() };
            let count = RolloutStep::Count { pending, records: rollout.records.count() };
            steps.results.extend([count, RolloutStep::Applied]);
        }
    }

    /// A start has no effect if the device's config has changed meanwhile, or if its proposal was lost.
    fn requeue_rejected(&mut self, rollout: &Rollout) {
        let count = self.proposed.len();
        self.proposed.retain(|device| rollout.records.get(device).is_none());
        if count > 0 && self.proposed.len() == count {
            self.resumes_at = clock::monotonic() + RETRY_PAUSE;
        }
        self.matches.extend(self.proposed.drain(..));
    }
}
