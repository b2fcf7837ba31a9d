//! Applies the leader's steps to a rollout.
//!
//! Every limit is checked here, against the replicated state. A leader that is outdated, or that repeats a step after
//! an election, can therefore neither start a device twice nor exceed a wave.

use std::sync::Arc;

use bytes::Bytes;

use crate::domain::catalog::command::{LogPosition, SetPermanent};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::state::Catalog;
use crate::domain::device_command::{CommandId, CommandStatus};
use crate::domain::id::DeviceId;
use crate::domain::kind::Kind;
use crate::domain::principal::SpaceId;
use crate::domain::rollout::change::{DeviceStart, RolloutStep};
use crate::domain::rollout::health;
use crate::domain::rollout::progress::{PendingCount, Rollout, RolloutState};
use crate::domain::rollout::record::{RolloutRecord, RolloutStatus};
use crate::domain::rollout::spec::RolloutPayload;
use crate::domain::timestamp::Timestamp;
use crate::domain::twin;
use crate::mqtt::qos::QoS;

impl Catalog {
    /// Changes `rollout`, a copy that the caller then stores. Returns the devices whose commands the caller must then
    /// hand over.
    pub(super) fn apply_rollout_steps(
        &mut self,
        rollout: &mut Rollout,
        position: LogPosition,
        at: Timestamp,
        steps: Vec<RolloutStep>,
        events: &mut Vec<Event>,
    ) -> Vec<DeviceId> {
        let (stored_records, mut receivers) = (rollout.records.stored_count(), Vec::new());
        for step in steps {
            let is_running = rollout.state == RolloutState::Running;
            match step {
                RolloutStep::Start(device, DeviceStart::Overridden { by, is_whole })
                    if !self.has(Gate::KEPT_WAVE_PLACES)
                        && rollout.records.get(&device).is_some_and(|it| it.status.is_active()) =>
                {
                    override_active_device(rollout, &device, &by, is_whole, at);
                }
                RolloutStep::Start(device, start) if self.may_start(rollout, &device, &start) => {
                    let values =
                        start.previous().map_or(0, |it| rollout.records.previous_values.growth_for(it));
                    let growth = (rollout.records.stored_count() + 1 + values).saturating_sub(stored_records);
                    // A rollback adds at most as many records as its family has, and must not wait for room.
                    if rollout.is_rollback || self.make_room_for_records(&rollout.registry, growth) {
                        self.start_device(rollout, &device, start, (position, at), events);
                        receivers.extend(self.queues_commands(rollout).then_some(device));
                    } else if is_running {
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
                        Some(next) if next.needs_approval || rollout.is_wave_untested() => {
                            rollout.state = RolloutState::PausedForApproval
                        }
                        _ => rollout.wave += 1,
                    }
                }
                RolloutStep::Finish if rollout.can_finish() && rollout.pending.devices == 0 => {
                    (rollout.state, rollout.finished_at) = (RolloutState::Done, Some(at));
                    break;
                }
                RolloutStep::Applied if rollout.is_applying() => {
                    rollout.bulk.applied_at = Some(at);
                    rollout.bulk.has_deferred = rollout.pending.devices > 0;
                }
                RolloutStep::Applied if self.has(Gate::DEFERRED_COMMANDS) => {
                    rollout.bulk.has_deferred &= rollout.pending.devices > 0;
                }
                RolloutStep::Baseline { device, steady_s } => {
                    let record = rollout.records.get(&device).copied();
                    if let Some(record) = record.filter(|it| it.start_index == position.index) {
                        rollout.put_record(&device, RolloutRecord { steady_s, ..record });
                    }
                }
                RolloutStep::Release(device) => receivers.push(device),
                RolloutStep::PauseForQuota if is_running => rollout.state = RolloutState::PausedForQuota,
                _ => {}
            }
            // This replaces any other reason for a pause, so that a scheduled `resume` cannot override the stop.
            if rollout.has_too_many_failures() {
                rollout.state = RolloutState::PausedForFailures;
            }
        }
        receivers
    }

    /// Whether each start gives a device a record, whether or not its mailbox has room.
    fn queues_commands(&self, rollout: &Rollout) -> bool {
        self.has(Gate::DEFERRED_COMMANDS) && rollout.is_bulk_command()
    }

    fn may_start(&self, rollout: &Rollout, device: &DeviceId, start: &DeviceStart) -> bool {
        let has_room = match start {
            DeviceStart::Send(_) if self.queues_commands(rollout) => rollout.needs_pass(),
            DeviceStart::Unchanged { .. } => rollout.state == RolloutState::Running,
            DeviceStart::Overridden { .. } => true,
            _ => rollout.room() > 0,
        };
        let is_overridden = matches!(start, DeviceStart::Overridden { .. });
        let takes_disabled = self.has(Gate::ROLLBACK_OF_DISABLED) && rollout.may_be_rollback();
        has_room
            && rollout.records.stored(device).is_none_or(|it| is_overridden && it.status.is_superseded())
            && self
                .device_of_registry(&rollout.registry, device.as_str())
                .is_some_and(|it| !it.is_disabled || takes_disabled)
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
        let mut record = RolloutRecord {
            command,
            ..RolloutRecord::new(RolloutStatus::Started, rollout.wave, at, position.index)
        };
        if let DeviceStart::Overridden { by, .. } = &start {
            record.overridden_by = rollout.overrides.number_of(by);
            record.start_index = 0;
        }
        if matches!(start, DeviceStart::Send(_))
            && self.queues_commands(rollout)
            && let Some(owner) = self.devices.get(device).cloned()
        {
            self.queue_bulk_command(rollout, &owner, record, events);
            rollout.pending.devices = rollout.pending.devices.saturating_sub(1);
            return;
        }
        let (stores_config, previous) = (start.config().is_some(), start.previous().cloned());
        let status = match self.make_change(rollout, device, start, (position, at), events) {
            Ok(status) if stores_config => {
                record.command = CommandId(rollout.records.previous_values.add(previous));
                status
            }
            Ok(status) => status,
            Err(Rejection::TooMany {
                limit: Limit::CommandsPerDevice | Limit::PermanentTopicsPerEntity,
                ..
            }) => RolloutStatus::Error,
            // The device stays pending, and gets the command when there is room.
            Err(Rejection::TooMany { .. }) if rollout.spec.bulk && !rollout.spec.immediate => return,
            Err(Rejection::TooMany { .. }) => {
                rollout.state = RolloutState::PausedForQuota;
                return;
            }
            // The device stays pending, and the leader tries again.
            Err(Rejection::OtherVersion { .. } | Rejection::SpoolFull) => return,
            Err(_) => RolloutStatus::Error,
        };
        let steady_s = if status.is_active() { self.steady_s(rollout, device, at) } else { 0 };
        rollout.put_record(device, RolloutRecord { status, steady_s, ..record });
        rollout.pending.devices = rollout.pending.devices.saturating_sub(1);
    }

    /// How long a connection of a starting device must last, judging by its oldest one. From format 7 on, the
    /// leader corrects this with [`RolloutStep::Baseline`].
    fn steady_s(&self, rollout: &Rollout, device: &DeviceId, at: Timestamp) -> u32 {
        let watch_s = rollout.spec.watch_s;
        let device = self.devices.get(device).filter(|_| self.has(Gate::STEADY_CONNECTIONS) && watch_s > 0);
        let Some(device) = device else { return 0 };
        let active_at = self.monitoring(&device.id).and_then(|it| it.last_online_time);
        let opened_at = self.connections_of(device).map(|it| it.opened_at).min();
        opened_at.map_or(0, |opened_at| health::steady_s(watch_s, opened_at, active_at, at))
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
                if self.is_bulk_command_outdated(rollout, device, &template.key) {
                    return Ok(RolloutStatus::Replaced);
                }
                let Some(command) = rollout.command(id, at) else { return Ok(RolloutStatus::Error) };
                self.accept_command(device, &Arc::new(command), Some(rollout), events)?;
                return Ok(RolloutStatus::Started);
            }
            (RolloutPayload::Patch { part, .. }, DeviceStart::Patch { config, version, .. }) => {
                let status = if spec.immediate { RolloutStatus::Succeeded } else { RolloutStatus::Started };
                (part, config, version, status)
            }
            (
                RolloutPayload::Patch { part, .. },
                DeviceStart::Unchanged { config: Some(config), version, .. },
            ) => (part, config, version, RolloutStatus::Unchanged),
            (_, DeviceStart::Unchanged { config: None, .. }) => return Ok(RolloutStatus::Unchanged),
            (_, DeviceStart::Overridden { is_whole: true, .. }) => return Ok(RolloutStatus::Overridden),
            (_, DeviceStart::Overridden { .. }) => return Ok(RolloutStatus::PartlyOverridden),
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
        let is_late_failure = (from, to) == (RolloutStatus::Succeeded, RolloutStatus::Reported)
            && self.has(Gate::LATE_FAILURES)
            && rollout.rechecks_successes();
        let record = rollout
            .records
            .get(device)
            .filter(|it| it.status == from && (from.is_active() || is_late_failure));
        let Some(record) = record.copied() else { return };
        rollout.put_record(device, RolloutRecord { status: to, at, ..record });
        if to == RolloutStatus::Removed && self.has(Gate::KEPT_WAVE_PLACES) {
            rollout.kept_places += 1;
        }
        // The result is known, so a command that waits for another attempt must not be sent again.
        let is_command = matches!(rollout.spec.payload, RolloutPayload::Command(_));
        let command = self.mailboxes.get(device, record.command).filter(|_| is_command);
        if command.is_some_and(|it| it.status == CommandStatus::Waiting) {
            self.withdraw_command(device, record.command, at, events);
        }
    }
}

/// Skips a started or watched device of a patch, as logs of format 7 do. The record keeps its wave and `start_index`.
fn override_active_device(rollout: &mut Rollout, device: &DeviceId, by: &str, is_whole: bool, at: Timestamp) {
    let record = rollout.records.get(device).filter(|_| rollout.template().is_none());
    let Some(record) = record.copied() else { return };
    let status = if is_whole { RolloutStatus::Overridden } else { RolloutStatus::PartlyOverridden };
    let overridden_by = rollout.overrides.number_of(by);
    rollout.put_record(device, RolloutRecord { status, at, overridden_by, ..record });
}
