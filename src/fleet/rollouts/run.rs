//! The leader's work on one rollout: turns signals and scans into steps.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rookery_engine::clock;
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::rollout::change::RolloutStep;
use rookery_engine::domain::rollout::health::ConnectionHistory;
use rookery_engine::domain::rollout::progress::{PendingCount, Rollout, RolloutState};
use rookery_engine::domain::rollout::record::RolloutStatus;
use rookery_engine::store::rollout_inbox::DeviceSignal;

use super::bulk::BulkPass;
use super::candidates::{Candidates, Eligibility};
use super::plan::{DeviceInView, PlanCache, RolloutPlan};
use super::ready::ReadyDevices;
use super::round::{Readiness, Round, RoundSteps};
use super::survey::Survey;

/// The pause between the starts of two scans, unless the CPU budget needs a longer one.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// The same for a bulk change without deferred devices. It has no deadlines, so a scan finds only lost signals.
const BULK_SCAN_INTERVAL: Duration = Duration::from_secs(10);
/// How long an applied bulk change stays `running`. Its start returns once it is applied, and scripts expect every
/// start to return this state.
const BULK_RUNNING_S: u64 = 1;
/// How often an unchanged count is stored again, to advance its time.
const RECOUNT_S: u64 = 10;
/// The devices that a scan examines between two checks of its CPU budget.
const SLICE_DEVICES: usize = 250;
/// The most queued devices that one round examines.
const EXAMINED_MAX: usize = 1000;

/// How far a scan has come.
#[derive(Default)]
enum ScanPhase {
    #[default]
    Idle,
    /// Examining the started and watched devices, after this position.
    Active(Option<(bool, DeviceId)>),
    /// Looking for late failures, after this device.
    Succeeded(DeviceId),
    Pending(Box<Survey>),
}

/// What the leader remembers about one rollout.
#[derive(Default)]
pub struct RolloutRun {
    ready: ReadyDevices,
    /// Of the started and watched devices that have connected or left.
    histories: HashMap<DeviceId, ConnectionHistory>,
    pass: Option<BulkPass>,
    phase: ScanPhase,
    scan_begun: Option<Instant>,
    /// Whether a scan has been through all devices.
    has_surveyed: bool,
}

impl RolloutRun {
    /// Handles the signals of the rollout's registry, and starts as many ready devices as fit.
    pub fn react(
        &mut self,
        round: &Round<'_>,
        rollout: &Arc<Rollout>,
        plans: &mut PlanCache,
        signals: &[DeviceSignal],
        steps: &mut RoundSteps,
    ) {
        if rollout.is_applying() && rollout.state == RolloutState::Running {
            self.pass
                .get_or_insert_with(|| BulkPass::new(round, rollout))
                .advance(round, rollout, plans, steps);
        } else {
            self.pass = None;
        }
        let mut signals = signals.iter().filter(|signal| signal.registry == rollout.registry).peekable();
        if (signals.peek().is_some() || self.has_backlog(rollout))
            && let Some(candidates) = Candidates::new(round.view, rollout, plans)
        {
            signals.for_each(|signal| self.handle(round, rollout, &candidates, signal, steps));
            self.start_queued(round, rollout, &candidates, steps);
        }
        // This comes after the results, so that a late failure keeps the next wave closed.
        if rollout.can_advance() {
            steps.results.push(RolloutStep::Advance { wave: rollout.wave });
        }
    }

    fn handle(
        &mut self,
        round: &Round<'_>,
        rollout: &Rollout,
        candidates: &Candidates<'_>,
        DeviceSignal { device, connections, .. }: &DeviceSignal,
        steps: &mut RoundSteps,
    ) {
        if let Some(record) = rollout.records.get(device) {
            if record.status.is_active() && !rollout.spec.bulk {
                self.histories.entry(device.clone()).or_default().note(connections, record.steady_s);
            }
            steps.results.extend(self.examine(round, rollout, candidates.plan(), device));
        } else if !rollout.is_applying() {
            self.ready.remove(rollout, device);
            match ready_to_start(round, rollout, candidates, device) {
                // An early wave is a sample of all ready devices, and not of those that send the most.
                Some((_, readiness)) if is_sampling(rollout) => self.ready.add(rollout, device, readiness),
                // Otherwise this device comes before the queued ones, because it may be awake only briefly.
                Some(ready) => self.start(round, rollout, candidates.plan(), ready, steps),
                None => {}
            }
        }
    }

    fn examine(
        &self,
        round: &Round<'_>,
        rollout: &Rollout,
        plan: &RolloutPlan,
        device: &DeviceId,
    ) -> Option<RolloutStep> {
        round.examine(rollout, plan, device, self.histories.get(device).copied().unwrap_or_default())
    }

    fn start_queued(
        &mut self,
        round: &Round<'_>,
        rollout: &Rollout,
        candidates: &Candidates<'_>,
        steps: &mut RoundSteps,
    ) {
        if self.awaits_survey(rollout) {
            return;
        }
        for readiness in [Readiness::Listening, Readiness::Unchanged] {
            for _ in 0..EXAMINED_MAX {
                let next = steps.has_room(rollout, readiness).then(|| self.ready.pop(readiness));
                let Some(device) = next.flatten() else { break };
                if let Some(ready) = ready_to_start(round, rollout, candidates, &device) {
                    self.start(round, rollout, candidates.plan(), ready, steps);
                }
            }
        }
    }

    /// Starts a ready device if there is room, and queues it otherwise.
    fn start(
        &mut self,
        round: &Round<'_>,
        rollout: &Rollout,
        plan: &RolloutPlan,
        (seen, readiness): (DeviceInView<'_>, Readiness),
        steps: &mut RoundSteps,
    ) {
        if !steps.has_room(rollout, readiness) {
            self.ready.add(rollout, &seen.device.id, readiness);
        } else if round.fits_quotas(rollout, seen, steps.starts.len()) {
            steps.add_start(seen.device.id.clone(), round.start_of(plan, seen, readiness));
        }
    }

    /// A scan finds the oldest devices first, so a sample must wait for its end.
    fn awaits_survey(&self, rollout: &Rollout) -> bool {
        is_sampling(rollout) && !self.has_surveyed
    }

    /// Whether more devices could start now.
    pub fn has_backlog(&self, rollout: &Rollout) -> bool {
        let can_start = self.ready.has(Readiness::Listening) && rollout.room() > 0
            || self.ready.has(Readiness::Unchanged) && rollout.state == RolloutState::Running;
        can_start && !self.awaits_survey(rollout) || self.pass.as_ref().is_some_and(|pass| !pass.is_resting())
    }

    /// Whether a scan is in progress or due. A rollout that seems to be done is checked at once.
    pub fn needs_scan(&self, rollout: &Rollout) -> bool {
        let interval = if has_pending_set(rollout) { SCAN_INTERVAL } else { BULK_SCAN_INTERVAL };
        !matches!(self.phase, ScanPhase::Idle)
            || self.scan_begun.is_none_or(|begun| begun.elapsed() >= interval)
            || rollout.can_finish() && rollout.pending.devices == 0
    }

    /// Scans one slice. Returns whether the scan has more to do.
    pub fn scan(
        &mut self,
        round: &Round<'_>,
        rollout: &Arc<Rollout>,
        plans: &mut PlanCache,
        steps: &mut RoundSteps,
    ) -> bool {
        let Some(plan) = plans.get(rollout) else { return false };
        self.phase = match std::mem::take(&mut self.phase) {
            ScanPhase::Idle => {
                self.scan_begun = Some(clock::monotonic());
                self.histories
                    .retain(|device, _| rollout.records.get(device).is_some_and(|it| it.status.is_active()));
                ScanPhase::Active(None)
            }
            ScanPhase::Active(position) => {
                let slice: Vec<_> = rollout.records.active_after(position).take(SLICE_DEVICES).collect();
                steps.results.extend(
                    slice.iter().filter_map(|(_, device)| self.examine(round, rollout, &plan, device)),
                );
                match slice.get(SLICE_DEVICES - 1).copied() {
                    Some(last) => ScanPhase::Active(Some(last.clone())),
                    None if round.rechecks_successes(rollout) => ScanPhase::Succeeded(DeviceId::new("")),
                    None => begin_count(round, rollout, steps),
                }
            }
            ScanPhase::Succeeded(position) => {
                let slice: Vec<_> = rollout.records.after(position.as_str()).take(SLICE_DEVICES).collect();
                let succeeded = slice.iter().filter(|(_, record)| record.status == RolloutStatus::Succeeded);
                steps
                    .results
                    .extend(succeeded.filter_map(|(device, _)| self.examine(round, rollout, &plan, device)));
                match slice.get(SLICE_DEVICES - 1).copied() {
                    Some((last, _)) => ScanPhase::Succeeded(last.clone()),
                    None => begin_count(round, rollout, steps),
                }
            }
            ScanPhase::Pending(mut survey) => {
                let is_complete = survey.advance(plans, SLICE_DEVICES, |plan, seen| {
                    if let Some(readiness) = round.readiness(&rollout.spec, plan, seen) {
                        self.ready.add(rollout, &seen.device.id, readiness);
                    }
                });
                if is_complete {
                    self.has_surveyed = true;
                    conclude(*survey, rollout, steps);
                    ScanPhase::Idle
                } else {
                    ScanPhase::Pending(survey)
                }
            }
        };
        !matches!(self.phase, ScanPhase::Idle)
    }
}

/// Whether the current wave takes only some of the devices.
fn is_sampling(rollout: &Rollout) -> bool {
    usize::from(rollout.wave) + 1 < rollout.spec.waves.len()
}

/// Whether scans look for pending devices. A bulk change has its own pass instead, unless that has deferred devices.
fn has_pending_set(rollout: &Rollout) -> bool {
    !rollout.spec.bulk || rollout.bulk.has_deferred
}

fn ready_to_start<'a>(
    round: &Round<'a>,
    rollout: &Rollout,
    candidates: &Candidates<'_>,
    device: &DeviceId,
) -> Option<(DeviceInView<'a>, Readiness)> {
    let seen = round.see(device).filter(|it| it.device.registry_id == rollout.registry);
    let seen = seen.filter(|it| matches!(candidates.eligibility(*it), Eligibility::Next))?;
    Some((seen, round.readiness(&rollout.spec, candidates.plan(), seen)?))
}

/// The last phase of a scan.
fn begin_count(round: &Round<'_>, rollout: &Arc<Rollout>, steps: &mut RoundSteps) -> ScanPhase {
    if has_pending_set(rollout) {
        return ScanPhase::Pending(Box::new(Survey::new(round.view.clone(), Arc::clone(rollout), round.now)));
    }
    let may_finish = rollout.bulk.applied_at.is_some_and(|at| round.now >= at.plus_seconds(BULK_RUNNING_S));
    if may_finish && rollout.can_finish() {
        steps.results.push(RolloutStep::Finish);
    }
    ScanPhase::Idle
}

/// Stores a count if it brings news, and ends the rollout if nothing is left.
fn conclude(survey: Survey, rollout: &Rollout, steps: &mut RoundSteps) {
    let (records, pending) = (survey.rollout.records.count(), survey.pending);
    let is_done = pending.devices == 0 && rollout.can_finish();
    let is_known = PendingCount { at: pending.at, ..rollout.pending.clone() } == pending;
    if is_done || !is_known || pending.at >= rollout.pending.at.plus_seconds(RECOUNT_S) {
        steps.results.push(RolloutStep::Count { pending, records });
    }
    if is_done {
        steps.results.push(RolloutStep::Finish);
    }
}
