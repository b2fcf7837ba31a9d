//! The leader's work on one rollout: turns signals and scans into steps.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::rollout::change::RolloutStep;
use rookery_engine::domain::rollout::judged::{JudgedConnections, baseline_s};
use rookery_engine::domain::rollout::progress::{PendingCount, Rollout};
use rookery_engine::domain::rollout::record::RolloutStatus;
use rookery_engine::store::rollout_inbox::DeviceSignal;
use rookery_thresholds::Threshold;

use super::bulk::BulkPass;
use super::candidates::{Candidates, Eligibility};
use super::plan::{DeviceInView, PlanCache, RolloutPlan};
use super::ready::ReadyDevices;
use super::round::{Readiness, Round, RoundSteps};
use super::survey::Survey;

/// The pause between the starts of two scans, unless the CPU budget needs a longer one.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// How long an applied bulk change stays `running`. Its start returns once it is applied, and scripts expect every
/// start to return this state.
const BULK_RUNNING_S: u64 = 1;
/// How often an unchanged count is stored again, to advance its time.
const RECOUNT_S: u64 = 10;
/// The devices that a scan examines between two checks of its CPU budget.
const SLICE_DEVICES: Threshold = Threshold::new(250, 2);
/// The most queued devices that one round examines.
const EXAMINED_MAX: Threshold = Threshold::new(1000, 3);

/// How far a scan has come.
#[derive(Default)]
enum ScanPhase {
    #[default]
    Idle,
    /// Examining the started and watched devices, after this position.
    Active(Option<(bool, DeviceId)>),
    /// Looking for late failures, after this device.
    Succeeded(DeviceId),
    /// Looking for connected devices whose deferred bulk command has room by now, after this device.
    Deferred(DeviceId),
    Pending(Box<Survey>),
}

/// What the leader remembers about one rollout.
#[derive(Default)]
pub struct RolloutRun {
    ready: ReadyDevices,
    /// Of the started and watched devices, if the rollout has health checks.
    connections: HashMap<DeviceId, JudgedConnections>,
    pass: Option<BulkPass>,
    phase: ScanPhase,
    scan_begun: Option<Instant>,
    /// Whether a scan has been through all devices.
    has_surveyed: bool,
    /// A bulk change's `resumed_index` when its started devices were last scanned. They need one scan per election and
    /// one per `resume`, because the catalog keeps their records current.
    scanned_since: Option<u64>,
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
        if rollout.needs_pass() {
            self.pass
                .get_or_insert_with(|| BulkPass::new(round, rollout))
                .advance(round, rollout, plans, steps);
        } else {
            self.pass = None;
        }
        let has_run = rollout.bulk.applied_at.is_some_and(|at| round.now >= at.plus_seconds(BULK_RUNNING_S));
        if has_run && !rollout.bulk.has_deferred && rollout.can_finish() {
            steps.results.push(RolloutStep::Finish);
        }
        // The catalog itself reacts to the devices of a bulk change.
        if rollout.spec.bulk {
            return;
        }
        let mut signals = signals.iter().filter(|signal| signal.registry == rollout.registry).peekable();
        if (signals.peek().is_some() || self.has_backlog(round, rollout))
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

    /// Makes the next scan examine the started devices again, after steps may have been lost.
    pub fn forget_scans(&mut self) {
        self.scanned_since = None;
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
            if record.status.is_active() && rollout.spec.watch_s > 0 {
                round.note_connections(
                    rollout,
                    device,
                    connections,
                    self.connections.entry(device.clone()).or_default(),
                );
            }
            steps.results.extend(self.examine(round, rollout, candidates.plan(), device));
        } else if !rollout.is_applying() {
            self.ready.remove(rollout, device);
            match ready_to_start(round, rollout, candidates, device) {
                // An early wave is a sample of all ready devices, and not of those that send the most.
                Some((_, readiness)) if is_sampling(rollout) => self.ready.add(rollout, device, readiness),
                // Otherwise this device comes before the queued ones, because it may be awake only briefly.
                Some(ready) => self.start(round, rollout, candidates, ready, steps),
                None => {}
            }
        }
    }

    fn examine(
        &mut self,
        round: &Round<'_>,
        rollout: &Rollout,
        plan: &RolloutPlan,
        device: &DeviceId,
    ) -> Option<RolloutStep> {
        let is_checked = rollout.spec.watch_s > 0 && rollout.records.get(device)?.status.is_active();
        match is_checked {
            true => round.examine(rollout, plan, device, self.connections.entry(device.clone()).or_default()),
            false => round.examine(rollout, plan, device, &mut JudgedConnections::default()),
        }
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
        for readiness in Readiness::ALL {
            for _ in 0..EXAMINED_MAX.get() {
                let next = steps.has_room(rollout, readiness).then(|| self.ready.pop(readiness));
                let Some(device) = next.flatten() else { break };
                if let Some(ready) = ready_to_start(round, rollout, candidates, &device) {
                    self.start(round, rollout, candidates, ready, steps);
                }
            }
        }
    }

    /// Starts a ready device if there is room, and queues it otherwise.
    fn start(
        &mut self,
        round: &Round<'_>,
        rollout: &Rollout,
        candidates: &Candidates<'_>,
        (seen, readiness): (DeviceInView<'_>, Readiness),
        steps: &mut RoundSteps,
    ) {
        let device = &seen.device.id;
        if !steps.has_room(rollout, readiness) {
            self.ready.add(rollout, device, readiness);
        } else if let Some(overridden) = candidates.overridden(seen) {
            steps.add_start(device.clone(), overridden);
        } else {
            steps.add_start(device.clone(), round.start_of(candidates.plan(), seen, readiness));
            if readiness == Readiness::Listening && rollout.spec.watch_s > 0 && !rollout.spec.immediate {
                self.take_baseline(round, rollout, seen, steps);
            }
        }
    }

    /// Takes the baseline of a starting device from the connection that its health is then judged on.
    fn take_baseline(
        &mut self,
        round: &Round<'_>,
        rollout: &Rollout,
        seen: DeviceInView<'_>,
        steps: &mut RoundSteps,
    ) {
        let (device, open) = (seen.device.id.clone(), round.open_connections(&rollout.spec, seen));
        let mut judged = JudgedConnections::default();
        judged.seed(&open);
        self.connections.insert(device.clone(), judged);
        let active_at = round.view.monitoring(&device).and_then(|it| it.last_online_time);
        let steady_s = baseline_s(rollout.spec.watch_s, &open, active_at, round.now);
        steps.starts.push(RolloutStep::Baseline { device, steady_s });
    }

    /// A scan finds the oldest devices first, so a sample must wait for its end.
    fn awaits_survey(&self, rollout: &Rollout) -> bool {
        is_sampling(rollout) && !self.has_surveyed
    }

    /// Whether more devices could start now.
    pub fn has_backlog(&self, round: &Round<'_>, rollout: &Rollout) -> bool {
        let can_start =
            |readiness| self.ready.has(readiness) && RoundSteps::default().has_room(rollout, readiness);
        Readiness::ALL.into_iter().any(can_start) && !self.awaits_survey(rollout)
            || self.pass.as_ref().is_some_and(|pass| !pass.is_resting(round))
    }

    /// Whether a scan is in progress or due. A rollout that seems to be done is checked at once.
    pub fn needs_scan(&self, round: &Round<'_>, rollout: &Rollout) -> bool {
        let has_waited = self.scan_begun.is_none_or(|begun| round.monotonic >= begun + SCAN_INTERVAL);
        if !matches!(self.phase, ScanPhase::Idle) {
            true
        } else if rollout.spec.bulk {
            let can_release = rollout.deferred_devices() > 0 && !rollout.holds_commands();
            self.scanned_since != Some(rollout.bulk.resumed_index) || can_release && has_waited
        } else {
            has_waited || rollout.can_finish() && rollout.pending.devices == 0
        }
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
        let slice_len = SLICE_DEVICES.get();
        self.phase = match std::mem::take(&mut self.phase) {
            ScanPhase::Idle => self.begin_scan(round, rollout),
            ScanPhase::Active(position) => {
                let slice: Vec<_> = rollout.records.active_after(position).take(slice_len).collect();
                let was_resumed = rollout.bulk.resumed_index > 0 && !rollout.holds_commands();
                for (_, device) in &slice {
                    steps.results.extend(self.examine(round, rollout, &plan, device));
                    if was_resumed && round.can_release(rollout, device) {
                        steps.add_release(device.clone());
                    }
                }
                match slice.get(slice_len - 1).copied() {
                    Some(last) => ScanPhase::Active(Some(last.clone())),
                    None if rollout.rechecks_successes() => ScanPhase::Succeeded(DeviceId::new("")),
                    None => last_phase(round, rollout),
                }
            }
            ScanPhase::Succeeded(position) => {
                let slice: Vec<_> = rollout.records.after(position.as_str()).take(slice_len).collect();
                for (device, _) in
                    slice.iter().filter(|(_, record)| record.status == RolloutStatus::Succeeded)
                {
                    steps.results.extend(self.examine(round, rollout, &plan, device));
                }
                match slice.get(slice_len - 1).copied() {
                    Some((last, _)) => ScanPhase::Succeeded(last.clone()),
                    None => last_phase(round, rollout),
                }
            }
            ScanPhase::Deferred(position) => {
                let slice: Vec<_> =
                    rollout.records.unstarted_after(position.as_str()).take(slice_len).collect();
                for (device, _) in slice.iter().filter(|(device, _)| round.can_release(rollout, device)) {
                    steps.add_release((*device).clone());
                }
                slice
                    .get(slice_len - 1)
                    .map_or(ScanPhase::Idle, |(last, _)| ScanPhase::Deferred((*last).clone()))
            }
            ScanPhase::Pending(mut survey) => {
                let is_complete = survey.advance(plans, slice_len, |plan, seen, is_overridden| {
                    let usual = || round.readiness(&rollout.spec, plan, seen);
                    if let Some(readiness) = is_overridden.then_some(Readiness::Overridden).or_else(usual) {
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

    fn begin_scan(&mut self, round: &Round<'_>, rollout: &Arc<Rollout>) -> ScanPhase {
        self.scan_begun = Some(round.monotonic);
        self.connections
            .retain(|device, _| rollout.records.get(device).is_some_and(|it| it.status.is_active()));
        let since = rollout.bulk.resumed_index;
        if rollout.spec.bulk && self.scanned_since.replace(since) == Some(since) {
            return last_phase(round, rollout);
        }
        ScanPhase::Active(None)
    }
}

/// Whether the current wave takes only some of the devices.
fn is_sampling(rollout: &Rollout) -> bool {
    usize::from(rollout.wave) + 1 < rollout.spec.waves.len()
}

fn ready_to_start<'a>(
    round: &Round<'a>,
    rollout: &Rollout,
    candidates: &Candidates<'_>,
    device: &DeviceId,
) -> Option<(DeviceInView<'a>, Readiness)> {
    let seen = round.see(device).filter(|it| it.device.registry_id == rollout.registry)?;
    match candidates.eligibility(seen) {
        Eligibility::Next => Some((seen, round.readiness(&rollout.spec, candidates.plan(), seen)?)),
        Eligibility::Overridden => Some((seen, Readiness::Overridden)),
        _ => None,
    }
}

/// The phase that looks for devices without the change.
fn last_phase(round: &Round<'_>, rollout: &Arc<Rollout>) -> ScanPhase {
    if !rollout.spec.bulk {
        ScanPhase::Pending(Box::new(Survey::new(round.view.clone(), Arc::clone(rollout), round.now)))
    } else if rollout.deferred_devices() > 0 && !rollout.holds_commands() {
        ScanPhase::Deferred(DeviceId::new(""))
    } else {
        ScanPhase::Idle
    }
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
