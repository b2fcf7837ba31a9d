//! The leader's work on one rollout: turns signals and scans into steps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rookery_engine::clock;
use rookery_engine::domain::address::DEVICES;
use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::device_command::CommandId;
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::resolve::TopicOptions;
use rookery_engine::domain::rollout::change::{DeviceStart, RolloutStep};
use rookery_engine::domain::rollout::decision::{CommandProgress, DeviceObservation, decide};
use rookery_engine::domain::rollout::progress::{PendingCount, Rollout, RolloutState};
use rookery_engine::domain::rollout::spec::{RolloutPayload, RolloutSpec};
use rookery_engine::domain::session::Session;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::twin::topic;
use rookery_engine::store::rollout_inbox::DeviceSignal;

use super::candidates::{Candidates, Eligibility};
use super::plan::{DeviceInView, PlanCache, RolloutPlan};
use super::survey::Survey;
use crate::api::twin::document;

/// The pause between the starts of two scans, unless the CPU budget needs a longer one.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// How often an unchanged count is stored again, to advance its time.
const RECOUNT_S: u64 = 10;
/// The devices that a scan examines between two checks of its CPU budget.
const SLICE_DEVICES: usize = 250;
/// The most devices that wait for room. A later scan finds the others again.
const QUEUED_MAX: usize = 100_000;
/// The limits of one proposal, which the catalog applies under its lock.
const STARTS_MAX: usize = 250;
const START_BYTES_MAX: usize = 200 * 1024;
/// The most queued devices that one round examines.
const EXAMINED_MAX: usize = 1000;
/// For this long after an election, older connections on other nodes may belong to a node that has failed.
const EVICTION_S: u32 = 10;

/// The node's settings that rollouts depend on.
#[derive(Debug, Clone, Copy)]
pub struct RolloutSettings {
    /// The largest config after merging.
    pub config_bytes_max: usize,
    pub topics: TopicOptions,
}

/// The inputs of one round of decisions.
pub struct Round<'a> {
    /// A view between two log entries, so that a config's version identifies one message.
    pub view: &'a Catalog,
    pub now: Timestamp,
    /// This node, and when it became the leader.
    pub leader: (u32, Timestamp),
    pub settings: RolloutSettings,
}

/// Why a device can get its record now.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Readiness {
    /// The device would receive the change. It needs room in the wave.
    Listening,
    /// The device has already reported the patch's values.
    Unchanged,
}

impl<'a> Round<'a> {
    fn see(&self, device: &DeviceId) -> Option<DeviceInView<'a>> {
        self.view.device(device.as_str()).map(|device| DeviceInView {
            catalog: self.view,
            device,
            now: self.now,
        })
    }

    /// The connections of a device that are known to be real. The catalog still lists those of a failed node.
    fn connections<'s>(
        &self,
        seen: DeviceInView<'s>,
        spec: &RolloutSpec,
    ) -> impl Iterator<Item = &'s Arc<Session>> + use<'s> {
        let (node, elected_at) = self.leader;
        let is_settled = self.now >= elected_at.plus_seconds(spec.timeout_s.min(EVICTION_S).into());
        let all = seen.catalog.connections_of(seen.device);
        all.filter(move |it| is_settled || it.id.node == node || it.opened_at >= elected_at)
    }

    fn readiness(&self, spec: &RolloutSpec, plan: &RolloutPlan, seen: DeviceInView<'_>) -> Option<Readiness> {
        if spec.immediate {
            return Some(Readiness::Listening);
        }
        if plan.is_reported_by(seen) {
            return Some(Readiness::Unchanged);
        }
        let listens = |it: &Arc<Session>| {
            seen.catalog.subscribes_to(it, &target_topic(spec, seen.device), self.settings.topics)
        };
        self.connections(seen, spec).any(listens).then_some(Readiness::Listening)
    }

    fn start_of(&self, plan: &RolloutPlan, seen: DeviceInView<'_>, readiness: Readiness) -> DeviceStart {
        let Some((part, patch)) = &plan.patch else { return DeviceStart::Send(CommandId(rand::random())) };
        let twin = seen.twin(part);
        let before = match document(twin.config.as_ref()) {
            None if twin.config.is_some() => return DeviceStart::Unpatchable,
            before => before.unwrap_or_default(),
        };
        let mut after = before.clone();
        after.merge(patch);
        let (config, version) = (after.to_string(), twin.version());
        match readiness {
            _ if config.len() > self.settings.config_bytes_max => DeviceStart::Unpatchable,
            Readiness::Listening => DeviceStart::Patch { config: config.into(), version },
            Readiness::Unchanged => {
                DeviceStart::Unchanged { config: (after != before).then(|| config.into()), version }
            }
        }
    }

    /// The step that a started or watched device needs, if any. `connected_at` comes from a signal.
    fn examine(
        &self,
        rollout: &Rollout,
        plan: &RolloutPlan,
        device: &DeviceId,
        connected_at: Option<Timestamp>,
    ) -> Option<RolloutStep> {
        let record = rollout.records.get(device).filter(|it| it.status.is_active())?;
        let observation = match self.see(device).filter(|it| !it.device.is_disabled) {
            None => DeviceObservation { is_removed: true, ..DeviceObservation::default() },
            Some(seen) => {
                let command =
                    plan.patch.is_none().then(|| self.view.require_command(device, record.command).ok());
                DeviceObservation {
                    is_removed: false,
                    done: plan.done(seen, record.start_index),
                    failed: plan.failed(seen, record.start_index),
                    command: command.flatten().map(|it| CommandProgress::of(it)).unwrap_or_default(),
                    connected_at: self
                        .connections(seen, &rollout.spec)
                        .next()
                        .map(|_| self.now)
                        .or(connected_at),
                }
            }
        };
        let to = decide(&rollout.spec, record, &observation, self.now, self.leader.1)?;
        Some(RolloutStep::Move { device: device.clone(), from: record.status, to })
    }
}

/// The topic that a device must subscribe to before it starts.
fn target_topic(spec: &RolloutSpec, device: &Device) -> String {
    match &spec.payload {
        RolloutPayload::Patch { part, .. } => topic(&device.id, Kind::Config, part),
        RolloutPayload::Command(command) => {
            let id = if command.expects_reply { CommandId(0).to_string() } else { String::new() };
            let levels = [DEVICES, device.id.as_str(), "commands", command.subtopic.as_str(), id.as_str()];
            levels.into_iter().filter(|level| !level.is_empty()).collect::<Vec<_>>().join("/")
        }
    }
}

/// The steps of one round for one rollout.
#[derive(Default)]
pub struct RoundSteps {
    /// Proposed first, so that a failure pauses the rollout before more devices start.
    pub results: Vec<RolloutStep>,
    pub starts: Vec<RolloutStep>,
    /// The starts that take room in the wave.
    listening: u64,
    bytes: usize,
}

impl RoundSteps {
    fn has_room(&self, rollout: &Rollout, readiness: Readiness) -> bool {
        let in_rollout = match readiness {
            Readiness::Listening => self.listening < rollout.room(),
            Readiness::Unchanged => rollout.state == RolloutState::Running,
        };
        in_rollout && self.starts.len() < STARTS_MAX && self.bytes < START_BYTES_MAX
    }

    fn add_start(&mut self, device: DeviceId, start: DeviceStart) {
        self.listening += u64::from(!matches!(start, DeviceStart::Unchanged { .. }));
        if let DeviceStart::Patch { config, .. } | DeviceStart::Unchanged { config: Some(config), .. } =
            &start
        {
            self.bytes += config.len();
        }
        self.starts.push(RolloutStep::Start(device, start));
    }
}

/// The devices that were ready when they were last examined.
#[derive(Default)]
struct ReadyDevices {
    listening: BTreeSet<DeviceId>,
    unchanged: BTreeSet<DeviceId>,
}

impl ReadyDevices {
    fn of(&mut self, readiness: Readiness) -> &mut BTreeSet<DeviceId> {
        match readiness {
            Readiness::Listening => &mut self.listening,
            Readiness::Unchanged => &mut self.unchanged,
        }
    }

    fn add(&mut self, device: &DeviceId, readiness: Readiness) {
        let queue = self.of(readiness);
        if queue.len() < QUEUED_MAX {
            queue.insert(device.clone());
        }
    }
}

/// How far a scan has come.
#[derive(Default)]
enum ScanPhase {
    #[default]
    Idle,
    /// Examining the started and watched devices, after this position.
    Records(Option<(bool, DeviceId)>),
    Pending(Box<Survey>),
}

/// What the leader remembers about one rollout.
#[derive(Default)]
pub struct RolloutRun {
    ready: ReadyDevices,
    phase: ScanPhase,
    scan_begun: Option<Instant>,
}

impl RolloutRun {
    /// Handles the signals of the rollout's registry, and starts as many ready devices as fit.
    pub fn react(
        &mut self,
        round: &Round<'_>,
        rollout: &Rollout,
        plans: &mut PlanCache,
        signals: &[DeviceSignal],
        steps: &mut RoundSteps,
    ) {
        if rollout.can_advance() {
            steps.results.push(RolloutStep::Advance { wave: rollout.wave });
        }
        let mut signals = signals.iter().filter(|signal| signal.registry == rollout.registry).peekable();
        if signals.peek().is_none() && !self.has_backlog(rollout) {
            return;
        }
        let Some(candidates) = Candidates::new(round.view, rollout, plans) else { return };
        // These devices come before the queued ones, because they may be awake only briefly.
        for DeviceSignal { device, connected_at, .. } in signals {
            steps.results.extend(round.examine(rollout, candidates.plan(), device, *connected_at));
            self.offer(round, rollout, &candidates, device, steps);
        }
        for readiness in [Readiness::Listening, Readiness::Unchanged] {
            for _ in 0..EXAMINED_MAX {
                let next = steps.has_room(rollout, readiness).then(|| self.ready.of(readiness).pop_first());
                let Some(device) = next.flatten() else { break };
                self.offer(round, rollout, &candidates, &device, steps);
            }
        }
    }

    /// Starts a device if it is ready and there is room. Queues a ready device otherwise.
    fn offer(
        &mut self,
        round: &Round<'_>,
        rollout: &Rollout,
        candidates: &Candidates<'_>,
        device: &DeviceId,
        steps: &mut RoundSteps,
    ) {
        self.ready.listening.remove(device);
        self.ready.unchanged.remove(device);
        let seen = round.see(device).filter(|it| it.device.registry_id == rollout.registry);
        let Some(seen) = seen.filter(|it| matches!(candidates.eligibility(*it), Eligibility::Next)) else {
            return;
        };
        match round.readiness(&rollout.spec, candidates.plan(), seen) {
            Some(readiness) if steps.has_room(rollout, readiness) => {
                steps.add_start(device.clone(), round.start_of(candidates.plan(), seen, readiness));
            }
            Some(readiness) => self.ready.add(device, readiness),
            None => {}
        }
    }

    /// Whether queued devices could start now.
    pub fn has_backlog(&self, rollout: &Rollout) -> bool {
        !self.ready.listening.is_empty() && rollout.room() > 0
            || !self.ready.unchanged.is_empty() && rollout.state == RolloutState::Running
    }

    /// Whether a scan is in progress or due. A rollout that seems to be done is checked at once.
    pub fn needs_scan(&self, rollout: &Rollout) -> bool {
        !matches!(self.phase, ScanPhase::Idle)
            || self.scan_begun.is_none_or(|begun| begun.elapsed() >= SCAN_INTERVAL)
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
                ScanPhase::Records(None)
            }
            ScanPhase::Records(position) => {
                let slice: Vec<_> = rollout.records.active_after(position).take(SLICE_DEVICES).collect();
                steps.results.extend(
                    slice.iter().filter_map(|(_, device)| round.examine(rollout, &plan, device, None)),
                );
                match slice.get(SLICE_DEVICES - 1).copied() {
                    Some(last) => ScanPhase::Records(Some(last.clone())),
                    None => ScanPhase::Pending(Box::new(Survey::new(
                        round.view.clone(),
                        Arc::clone(rollout),
                        round.now,
                    ))),
                }
            }
            ScanPhase::Pending(mut survey) => {
                let is_complete = survey.advance(plans, SLICE_DEVICES, |plan, seen| {
                    if let Some(readiness) = round.readiness(&rollout.spec, plan, seen) {
                        self.ready.add(&seen.device.id, readiness);
                    }
                });
                if is_complete {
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
