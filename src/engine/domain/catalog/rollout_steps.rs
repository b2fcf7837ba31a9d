//! Applies the leader's steps to a rollout.
//!
//! Every limit is checked here, against the replicated state. A leader that is outdated, or that repeats a step after
//! an election, can therefore neither start a device twice nor exceed a wave.

use std::sync::Arc;

use bytes::Bytes;

use super::command::{LogPosition, SetPermanent};
use super::event::Event;
use super::mailbox_change::MailboxChange;
use super::rejection::{Limit, Rejection};
use super::state::Catalog;
use crate::domain::device_command::{CommandId, CommandStatus, MailboxCommand};
use crate::domain::fairness::is_contended;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::kind::Kind;
use crate::domain::principal::SpaceId;
use crate::domain::rollout::change::{DeviceStart, RolloutStep};
use crate::domain::rollout::progress::{PendingCount, Rollout, RolloutState};
use crate::domain::rollout::record::{RolloutRecord, RolloutStatus};
use crate::domain::rollout::spec::RolloutPayload;
use crate::domain::timestamp::Timestamp;
use crate::domain::twin;
use crate::mqtt::qos::QoS;

impl Catalog {
    /// Changes `rollout`, a copy that the caller then stores.
    pub(super) fn apply_rollout_steps(
        &mut self,
        rollout: &mut Rollout,
        position: LogPosition,
        at: Timestamp,
        steps: Vec<RolloutStep>,
        events: &mut Vec<Event>,
    ) {
        let stored_records = rollout.records.count();
        for step in steps {
            let is_running = rollout.state == RolloutState::Running;
            match step {
                RolloutStep::Start(device, start) if self.may_start(rollout, &device, &start) => {
                    let growth = rollout.records.count() - stored_records + 1;
                    if self.make_room_for_records(&rollout.registry, growth) {
                        self.start_device(rollout, &device, start, (position, at), events);
                    } else {
                        rollout.state = RolloutState::PausedForQuota;
                    }
                }
                RolloutStep::Move { device, from, to } => {
                    self.move_device(rollout, &device, (from, to), at, events)
                }
                RolloutStep::Count { pending, records } => {
                    let started_since = rollout.records.count().saturating_sub(records);
                    rollout.pending =
                        PendingCount { devices: pending.devices.saturating_sub(started_since), ..pending };
                }
                RolloutStep::Advance { wave } if wave == rollout.wave && rollout.can_advance() => {
                    match rollout.spec.waves.get(usize::from(wave) + 1) {
                        Some(next) if next.needs_approval => rollout.state = RolloutState::PausedForApproval,
                        _ => rollout.wave += 1,
                    }
                }
                RolloutStep::Finish if rollout.can_finish() && rollout.pending.devices == 0 => {
                    (rollout.state, rollout.finished_at) = (RolloutState::Done, Some(at));
                    return;
                }
                RolloutStep::PauseForQuota if is_running => rollout.state = RolloutState::PausedForQuota,
                _ => {}
            }
            // This replaces any other reason for a pause, so that a scheduled `resume` cannot override the stop.
            if rollout.has_too_many_failures() {
                rollout.state = RolloutState::PausedForFailures;
            }
        }
    }

    fn may_start(&self, rollout: &Rollout, device: &DeviceId, start: &DeviceStart) -> bool {
        let has_room = match start {
            DeviceStart::Unchanged { .. } => rollout.state == RolloutState::Running,
            _ => rollout.room() > 0,
        };
        has_room
            && rollout.records.get(device).is_none()
            && self.device_of_registry(&rollout.registry, device.as_str()).is_some_and(|it| !it.is_disabled)
    }

    fn start_device(
        &mut self,
        rollout: &mut Rollout,
        device: &DeviceId,
        start: DeviceStart,
        (position, at): (LogPosition, Timestamp),
        events: &mut Vec<Event>,
    ) {
        let command = if let DeviceStart::Send(id) = start { id } else { CommandId(0) };
        let status = match self.make_change(rollout, device, start, (position, at), events) {
            Ok(status) => status,
            Err(Rejection::TooMany {
                limit: Limit::CommandsPerDevice | Limit::PermanentTopicsPerEntity,
                ..
            }) => RolloutStatus::Error,
            Err(Rejection::TooMany { .. }) => {
                rollout.state = RolloutState::PausedForQuota;
                return;
            }
            // The device stays pending, and the leader tries again.
            Err(Rejection::OtherVersion { .. } | Rejection::SpoolFull) => return,
            Err(_) => RolloutStatus::Error,
        };
        let record = RolloutRecord { status, wave: rollout.wave, at, start_index: position.index, command };
        rollout.records.put(device, record);
        rollout.pending.devices = rollout.pending.devices.saturating_sub(1);
    }

    /// Stores the config or sends the command, and returns the device's first status.
    fn make_change(
        &mut self,
        rollout: &Rollout,
        device: &DeviceId,
        start: DeviceStart,
        (position, at): (LogPosition, Timestamp),
        events: &mut Vec<Event>,
    ) -> Result<RolloutStatus, Rejection> {
        let spec = &rollout.spec;
        let (part, config, version, status) = match (&spec.payload, start) {
            (RolloutPayload::Command(template), DeviceStart::Send(id)) => {
                let command = MailboxCommand {
                    subtopic: (!template.subtopic.is_empty()).then(|| template.subtopic.as_str().into()),
                    key: template.key.as_str().into(),
                    expects_reply: template.expects_reply,
                    attempts_max: template.attempts_max,
                    ..MailboxCommand::new(id, template.payload.clone(), at, spec.timeout_s)
                };
                self.change_mailbox(MailboxChange::send(device.clone(), command), events)?;
                return Ok(RolloutStatus::Started);
            }
            (RolloutPayload::Patch { part, .. }, DeviceStart::Patch { config, version }) => {
                let status = if spec.immediate { RolloutStatus::Succeeded } else { RolloutStatus::Started };
                (part, config, version, status)
            }
            (
                RolloutPayload::Patch { part, .. },
                DeviceStart::Unchanged { config: Some(config), version },
            ) => (part, config, version, RolloutStatus::Unchanged),
            (_, DeviceStart::Unchanged { config: None, .. }) => return Ok(RolloutStatus::Unchanged),
            _ => return Ok(RolloutStatus::Error),
        };
        let message = SetPermanent {
            space: SpaceId::Registry(rollout.registry.clone()),
            topic: twin::topic(device, Kind::Config, part).into(),
            payload: config,
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            at,
            origin: None,
            publisher: None,
            tag: None,
        };
        self.replace_stored(position, message, version, events).map(|_| status)
    }

    fn move_device(
        &mut self,
        rollout: &mut Rollout,
        device: &DeviceId,
        (from, to): (RolloutStatus, RolloutStatus),
        at: Timestamp,
        events: &mut Vec<Event>,
    ) {
        let record = rollout.records.get(device).filter(|it| it.status == from && from.is_active());
        let Some(record) = record.copied() else { return };
        rollout.records.put(device, RolloutRecord { status: to, at, ..record });
        // The result is known, so a command that waits for another attempt must not be sent again.
        let is_command = matches!(rollout.spec.payload, RolloutPayload::Command(_));
        let command = self.mailboxes.get(device, record.command).filter(|_| is_command);
        if command.is_some_and(|it| it.status == CommandStatus::Waiting) {
            self.withdraw_command(device, record.command, at, events);
        }
    }

    /// Forgets finished rollouts until a registry may add `growth` records. Returns whether it may.
    fn make_room_for_records(&mut self, registry: &RegistryId, growth: u64) -> bool {
        while !self.has_room_for_records(registry, growth) {
            let Some(old) = self.rollout_to_forget() else { return false };
            self.change_rollouts_of(&old.registry, |all| all.retain(|it| it.name != old.name));
        }
        true
    }

    fn has_room_for_records(&self, registry: &RegistryId, growth: u64) -> bool {
        let (total, max) = (self.rollouts.records.total() + growth, self.limits.rollout_records_max);
        if total > max {
            return false;
        }
        let space = SpaceId::Registry(registry.clone());
        let Some(folder) = self.folder_of_space(&space).filter(|_| is_contended(total, max)) else {
            return true;
        };
        max - total
            >= self.competitors(folder).reserve(self.rollouts.records.holding(folder, &space).plus(growth))
    }

    /// The oldest finished rollout with records, in the registry whose finished rollouts have the most records.
    fn rollout_to_forget(&self) -> Option<Arc<Rollout>> {
        let held = |registry: &&RegistryId| {
            self.rollouts.forgettable(registry).map(|it| it.records.count()).sum::<u64>()
        };
        let registry = self.rollouts.registries().max_by_key(held)?;
        self.rollouts.forgettable(registry).find(|it| it.records.count() > 0).cloned()
    }
}
