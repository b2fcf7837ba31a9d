//! The one pass of a bulk change over the devices that match.
//!
//! The matches come from one view, so the change cannot select devices through its own effects. After an election, the
//! new leader makes another pass, over the matching devices that have no record.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rookery_engine::domain::catalog::Device;
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::rollout::change::RolloutStep;
use rookery_engine::domain::rollout::progress::{PendingCount, Rollout};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_thresholds::Threshold;

use super::candidates::Candidates;
use super::plan::PlanCache;
use super::round::{Readiness, Round, RoundSteps};
use super::survey::Survey;

/// The most devices that one round tests against `where`, and the most matches that it examines.
const EXAMINED_MAX: Threshold = Threshold::new(2000, 3);
/// The pause after a piece of which the catalog accepted nothing, for example because the spool is full.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// A pass in progress.
pub struct BulkPass {
    survey: Survey,
    is_surveyed: bool,
    /// The matches that have yet to be proposed, each with its creation time, because an ID can be used again.
    matches: VecDeque<(DeviceId, Timestamp)>,
    /// The piece of the previous round.
    proposed: Vec<(DeviceId, Timestamp)>,
    resumes_at: Instant,
}

impl BulkPass {
    pub fn new(round: &Round<'_>, rollout: &Arc<Rollout>) -> Self {
        Self {
            survey: Survey::new(round.view.clone(), Arc::clone(rollout), round.now),
            is_surveyed: false,
            matches: VecDeque::new(),
            proposed: Vec::new(),
            resumes_at: round.monotonic,
        }
    }

    /// Whether the pass is pausing before a retry.
    pub fn is_resting(&self, round: &Round<'_>) -> bool {
        round.monotonic < self.resumes_at
    }

    /// Adds the next piece to `steps`, or the steps that end the pass.
    pub fn advance(
        &mut self,
        round: &Round<'_>,
        rollout: &Arc<Rollout>,
        plans: &mut PlanCache,
        steps: &mut RoundSteps,
    ) {
        self.requeue_rejected(round, rollout);
        let candidates = Candidates::new(round.view, rollout, plans);
        let Some(candidates) = candidates.filter(|_| !self.is_resting(round)) else { return };
        if !self.is_surveyed && self.matches.len() < EXAMINED_MAX.get() {
            let matches = &mut self.matches;
            self.is_surveyed = self.survey.advance(plans, EXAMINED_MAX.get(), |_, seen, _| {
                matches.push_back((seen.device.id.clone(), seen.device.created_at));
            });
        }
        for _ in 0..EXAMINED_MAX.get() {
            let next = (!steps.is_full()).then(|| self.matches.pop_front());
            let Some((device, created_at)) = next.flatten() else { break };
            let is_same = |it: &Device| it.registry_id == rollout.registry && it.created_at == created_at;
            let seen = round.see(&device).filter(|it| is_same(it.device) && candidates.admits(*it));
            let Some(seen) = seen.filter(|_| rollout.records.stored(&device).is_none()) else { continue };
            let usual = || round.start_of(candidates.plan(), seen, Readiness::Listening);
            let start = candidates.restoring(seen, round.settings.config_bytes_max);
            steps.add_start(
                device.clone(),
                start.or_else(|| candidates.overridden(seen)).unwrap_or_else(usual),
            );
            self.proposed.push((device, created_at));
        }
        if self.is_surveyed && self.matches.is_empty() && self.proposed.is_empty() {
            let pending = PendingCount { devices: 0, ..self.survey.pending.clone() };
            let count = RolloutStep::Count { pending, records: rollout.records.count() };
            steps.results.extend([count, RolloutStep::Applied]);
        }
    }

    /// A start has no effect if the device's config has changed meanwhile, or if its proposal was lost.
    fn requeue_rejected(&mut self, round: &Round<'_>, rollout: &Rollout) {
        let count = self.proposed.len();
        self.proposed.retain(|(device, _)| rollout.records.stored(device).is_none());
        if count > 0 && self.proposed.len() == count {
            self.resumes_at = round.monotonic + RETRY_PAUSE;
        }
        self.matches.extend(self.proposed.drain(..));
    }
}
