//! One round of the leader's decisions: whether a device can start, how it starts, and what a started device needs.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use rookery_engine::domain::address::DEVICES;
use rookery_engine::domain::catalog::{Catalog, Device, Gate};
use rookery_engine::domain::device_command::{CommandId, CommandStatus};
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::resolve::TopicOptions;
use rookery_engine::domain::rollout::change::{DeviceStart, RolloutStep};
use rookery_engine::domain::rollout::decision::{CommandProgress, DeviceObservation, decide};
use rookery_engine::domain::rollout::judged::{DeviceConnection, JudgedConnections};
use rookery_engine::domain::rollout::progress::{Rollout, RolloutState};
use rookery_engine::domain::rollout::record::RolloutStatus;
use rookery_engine::domain::rollout::spec::{RolloutPayload, RolloutSpec};
use rookery_engine::domain::session::Session;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::twin::topic;
use rookery_engine::store::rollout_inbox::ConnectionSignal;
use rookery_thresholds::Threshold;

use super::plan::{DeviceInView, RolloutPlan};
use crate::fleet::twin::document;

/// The limits of one proposal, which the catalog applies under its lock.
const STARTS_MAX: Threshold = Threshold::new(250, 2);
const START_BYTES_MAX: Threshold = Threshold::new(200 * 1024, 20);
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
    /// The same moment, for pauses.
    pub monotonic: Instant,
    /// This node, and when it became the leader.
    pub leader: (u32, Timestamp),
    pub settings: RolloutSettings,
}

/// Why a device can get its record now.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// The device would receive the change. It needs room in the wave.
    Listening,
    /// The device has already reported the patch's values.
    Unchanged,
    /// The device has taken a newer change.
    Overridden,
}

impl Readiness {
    pub const ALL: [Self; 3] = [Self::Listening, Self::Unchanged, Self::Overridden];
}

impl<'a> Round<'a> {
    /// `None` if the device was deleted.
    pub fn see(&self, device: &DeviceId) -> Option<DeviceInView<'a>> {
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

    /// Whether a connection of the device would receive the change.
    pub fn is_listening(&self, spec: &RolloutSpec, seen: DeviceInView<'_>) -> bool {
        self.connections(seen, spec)
            .any(|it| seen.catalog.subscribes_to(it, &target_topic(spec, seen.device), self.settings.topics))
    }

    /// The connections of a device, as the health checks see them. None if the rollout has no such checks.
    pub fn open_connections(&self, spec: &RolloutSpec, seen: DeviceInView<'_>) -> Vec<DeviceConnection> {
        let watched = self.connections(seen, spec).filter(|_| spec.watch_s > 0);
        let described = |it: &Arc<Session>| {
            self.describe(spec, seen.device, it, self.view.subscriber_of(it.id).unwrap_or(it))
        };
        watched.map(described).collect()
    }

    /// Adds the connection events of a started or watched device to what the leader remembers.
    pub fn note_connections(
        &self,
        rollout: &Rollout,
        device: &DeviceId,
        signals: &[ConnectionSignal],
        judged: &mut JudgedConnections,
    ) {
        let Some((seen, record)) = self.see(device).zip(rollout.records.get(device)) else { return };
        for ConnectionSignal { connection, subscriber, end } in signals {
            judged.note(
                &self.describe(&rollout.spec, seen.device, connection, subscriber),
                *end,
                record.steady_s,
            );
        }
    }

    fn describe(
        &self,
        spec: &RolloutSpec,
        device: &Device,
        connection: &Session,
        subscriber: &Session,
    ) -> DeviceConnection {
        DeviceConnection {
            id: connection.id,
            client_id: connection.client_id.clone(),
            opened_at: connection.opened_at,
            is_subscribed: self.view.has_subscription_to(
                subscriber,
                &target_topic(spec, device),
                self.settings.topics,
            ),
        }
    }

    /// Whether a connected device could be sent its deferred or waiting copy of a bulk command now.
    pub fn can_release(&self, rollout: &Rollout, device: &DeviceId) -> bool {
        let seen = self.see(device).filter(|it| self.view.connections_of(it.device).next().is_some());
        let Some((seen, record)) = seen.zip(rollout.records.stored(device)) else { return false };
        if record.status == RolloutStatus::Deferred {
            return rollout.command(record.command, self.now).map(Arc::new).is_some_and(|command| {
                self.view.has_room_to_send(seen.device, &command, false)
                    && self.view.has_recipient(seen.device, &command)
            });
        }
        let command = self.view.require_command(device, record.command);
        command
            .is_ok_and(|it| it.status == CommandStatus::Waiting && self.view.has_recipient(seen.device, it))
    }

    /// `None` if a pending device must wait until it subscribes.
    pub fn readiness(
        &self,
        spec: &RolloutSpec,
        plan: &RolloutPlan,
        seen: DeviceInView<'_>,
    ) -> Option<Readiness> {
        if spec.immediate {
            return Some(Readiness::Listening);
        }
        if plan.is_unchanged_for(seen) {
            return Some(Readiness::Unchanged);
        }
        self.is_listening(spec, seen).then_some(Readiness::Listening)
    }

    /// The change for a device that is ready, and is not overridden.
    pub fn start_of(&self, plan: &RolloutPlan, seen: DeviceInView<'_>, readiness: Readiness) -> DeviceStart {
        let Some((part, patch)) = &plan.patch else { return DeviceStart::Send(CommandId(rand::random())) };
        let twin = seen.twin(part);
        let before = match document(twin.config.as_ref()) {
            None if twin.config.is_some() => return DeviceStart::Unpatchable,
            before => before.unwrap_or_default(),
        };
        let mut after = before.clone();
        after.merge(patch);
        let (config, version) = (after.to_string(), twin.version());
        let previous = self.view.has(Gate::ROLLBACKS).then(|| patch.inverse(&before).to_string().into());
        match readiness {
            _ if config.len() > self.settings.config_bytes_max => DeviceStart::Unpatchable,
            Readiness::Unchanged if after == before => {
                DeviceStart::Unchanged { config: None, version, previous: None }
            }
            Readiness::Unchanged => DeviceStart::Unchanged { config: Some(config.into()), version, previous },
            _ => DeviceStart::Patch { config: config.into(), version, previous },
        }
    }

    /// The step that a device with a record needs, if any.
    pub fn examine(
        &self,
        rollout: &Rollout,
        plan: &RolloutPlan,
        device: &DeviceId,
        judged: &mut JudgedConnections,
    ) -> Option<RolloutStep> {
        let record = rollout.records.get(device).filter(|it| {
            it.status.is_active() || it.status == RolloutStatus::Succeeded && rollout.rechecks_successes()
        })?;
        // A disabled device keeps a bulk command, as it keeps a single one.
        let is_present =
            |it: &Device| it.registry_id == rollout.registry && (rollout.spec.bulk || !it.is_disabled);
        let seen = self.see(device).filter(|it| is_present(it.device));
        let observation = match seen {
            None => DeviceObservation { is_removed: true, ..DeviceObservation::default() },
            Some(seen) => {
                let command =
                    plan.patch.is_none().then(|| self.view.require_command(device, record.command).ok());
                let open = self.open_connections(&rollout.spec, seen);
                judged.seed(&open);
                DeviceObservation {
                    done: plan.done(seen, record.start_index),
                    failed: plan.failed(seen, record.start_index),
                    command: command.flatten().map(|it| CommandProgress::of(it)).unwrap_or_default(),
                    ..judged.observe(
                        &open,
                        &self.view.monitoring(device).unwrap_or_default(),
                        record.steady_s,
                    )
                }
            }
        };
        let to = decide(&rollout.spec, record, &observation, self.now, self.leader.1)?;
        Some(RolloutStep::Move { device: device.clone(), from: record.status, to })
    }
}

/// The topic that a device must subscribe to before it starts.
pub fn target_topic(spec: &RolloutSpec, device: &Device) -> String {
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
    /// With their baselines, and the releases of bulk commands.
    pub starts: Vec<RolloutStep>,
    /// The devices in `starts`.
    devices: usize,
    /// The starts that take room in the wave.
    listening: u64,
    bytes: usize,
}

impl RoundSteps {
    /// Whether one more device can start in this round.
    pub fn has_room(&self, rollout: &Rollout, readiness: Readiness) -> bool {
        let in_rollout = match readiness {
            Readiness::Listening => self.listening < rollout.room(),
            Readiness::Unchanged => rollout.state == RolloutState::Running,
            Readiness::Overridden => true,
        };
        in_rollout && !self.is_full()
    }

    /// Whether the proposal has reached its limits.
    pub fn is_full(&self) -> bool {
        self.devices >= STARTS_MAX.get() || self.bytes >= START_BYTES_MAX.get()
    }

    pub fn add_release(&mut self, device: DeviceId) {
        self.devices += 1;
        self.starts.push(RolloutStep::Release(device));
    }

    pub fn add_start(&mut self, device: DeviceId, start: DeviceStart) {
        self.devices += 1;
        self.listening +=
            u64::from(!matches!(start, DeviceStart::Unchanged { .. } | DeviceStart::Overridden { .. }));
        self.bytes += start.config().map_or(0, Bytes::len) + start.previous().map_or(0, Bytes::len);
        self.starts.push(RolloutStep::Start(device, start));
    }
}
