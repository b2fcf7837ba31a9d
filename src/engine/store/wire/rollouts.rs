//! Encodes and decodes rollouts.

use std::sync::Arc;

use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::resource::{own, time};
use super::{WireError, required};
use crate::domain::catalog::Record;
use crate::domain::device_command::CommandId;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::rollout::change::{
    DeviceStart, RollbackRequest, RolloutAction, RolloutChange, RolloutStep,
};
use crate::domain::rollout::overrides::{Overrides, OverridingChange};
use crate::domain::rollout::previous_values::PreviousValues;
use crate::domain::rollout::progress::{BulkProgress, PendingCount, Rollout, RolloutState};
use crate::domain::rollout::record::{RolloutRecord, RolloutStatus, StatusCounts};
use crate::domain::rollout::record_set::RolloutRecords;
use crate::domain::rollout::spec::{CommandTemplate, Portion, RolloutPayload, RolloutSpec, parse_waves};
use pb::rollout::{Archive, Counts, InversePatches, Override};
use pb::rollout_change::{Action, Rollback, Steps};
use pb::rollout_spec::{Patch, Payload, Template};
use pb::rollout_step::{Config, Count, Kind, Overridden, Transition};

/// Leaves out the records.
pub(super) fn rollout_to_wire(rollout: &Rollout) -> pb::Rollout {
    pb::Rollout {
        id: rollout.id,
        registry_id: rollout.registry.to_string(),
        name: rollout.name.to_string(),
        spec: Some(spec_to_wire(&rollout.spec)),
        references: rollout.references.iter().map(SmolStr::to_string).collect(),
        created_at: rollout.created_at.nanoseconds,
        finished_at: rollout.finished_at.map(|at| at.nanoseconds),
        state: rollout.state as u32,
        wave: rollout.wave.into(),
        initial_matches: rollout.initial_matches,
        pending: Some(pending_to_wire(&rollout.pending)),
        accepted_failures: rollout.accepted_failures,
        accepted_successes: rollout.accepted_successes,
        independent_of: rollout.independent_of.clone(),
        applied_at: rollout.bulk.applied_at.map(|at| at.nanoseconds),
        has_deferred: rollout.bulk.has_deferred,
        canceled_up_to: rollout.bulk.canceled_up_to.as_ref().map(DeviceId::to_string),
        archive: rollout.records.is_archived().then(|| archive_to_wire(&rollout.records)),
        created_index: rollout.created_index,
        resumed_index: rollout.bulk.resumed_index,
        overrides: rollout.overrides.all().iter().map(override_to_wire).collect(),
        discarded_successes: rollout.records.discarded_successes(),
        kept_places: rollout.kept_places,
        is_rollback: rollout.is_rollback,
        rolled_back_by: rollout.rolled_back_by.as_ref().map(SmolStr::to_string),
        previous_values: previous_values_to_wire(&rollout.records.previous_values),
    }
}

fn previous_values_to_wire(table: &PreviousValues) -> Option<InversePatches> {
    table.is_complete().then(|| InversePatches { patches: table.all().cloned().collect() })
}

fn override_to_wire(change: &OverridingChange) -> Override {
    Override { name: change.name.to_string(), devices: change.devices, partly: change.partly }
}

fn override_from_wire(Override { name, devices, partly }: Override) -> OverridingChange {
    OverridingChange { name: name.into(), devices, partly }
}

fn archive_to_wire(records: &RolloutRecords) -> Archive {
    let counts = |&StatusCounts { started, watching, succeeded, failed, skipped }: &StatusCounts| Counts {
        started,
        watching,
        succeeded,
        failed,
        skipped,
    };
    Archive { waves: records.waves().iter().map(counts).collect() }
}

fn archive_from_wire(archive: Archive) -> RolloutRecords {
    let counts = |Counts { started, watching, succeeded, failed, skipped }: Counts| StatusCounts {
        started,
        watching,
        succeeded,
        failed,
        skipped,
    };
    RolloutRecords::archive(archive.waves.into_iter().map(counts).collect())
}

pub(super) fn rollout_from_wire(rollout: pb::Rollout) -> Result<Rollout, WireError> {
    let state = RolloutState::ALL.into_iter().find(|state| *state as u32 == rollout.state);
    let mut records = match rollout.archive {
        Some(archive) => archive_from_wire(archive),
        None => RolloutRecords::with_discarded_successes(rollout.discarded_successes),
    };
    if let Some(previous) = rollout.previous_values {
        records.previous_values = PreviousValues::complete(previous.patches.iter().map(own));
    }
    Ok(Rollout {
        id: rollout.id,
        registry: RegistryId::new(rollout.registry_id),
        name: rollout.name.into(),
        spec: Arc::new(spec_from_wire(required(rollout.spec, "specification of a rollout")?)?),
        references: rollout.references.into_iter().map(SmolStr::from).collect(),
        created_at: time(rollout.created_at),
        created_index: rollout.created_index,
        finished_at: rollout.finished_at.map(time),
        state: required(state, "state of a rollout")?,
        wave: wave_from_wire(rollout.wave)?,
        initial_matches: rollout.initial_matches,
        pending: pending_from_wire(rollout.pending)?,
        accepted_failures: rollout.accepted_failures,
        accepted_successes: rollout.accepted_successes,
        kept_places: rollout.kept_places,
        independent_of: rollout.independent_of,
        bulk: BulkProgress {
            applied_at: rollout.applied_at.map(time),
            has_deferred: rollout.has_deferred,
            canceled_up_to: rollout.canceled_up_to.map(DeviceId::new),
            resumed_index: rollout.resumed_index,
        },
        overrides: Overrides::new(rollout.overrides.into_iter().map(override_from_wire).collect()),
        is_rollback: rollout.is_rollback,
        rolled_back_by: rollout.rolled_back_by.map(SmolStr::from),
        records,
    })
}

fn spec_to_wire(spec: &RolloutSpec) -> pb::RolloutSpec {
    pb::RolloutSpec {
        selector: spec.selector.clone(),
        payload: Some(match &spec.payload {
            RolloutPayload::Patch { part, patch } => {
                Payload::Patch(Patch { part: part.to_string(), patch: patch.clone() })
            }
            RolloutPayload::Command(command) => Payload::Command(Template {
                payload: command.payload.clone(),
                subtopic: command.subtopic.to_string(),
                key: command.key.to_string(),
                expects_reply: command.expects_reply,
                attempts_max: command.attempts_max,
            }),
        }),
        done_when: spec.done_when.clone(),
        failed_when: spec.failed_when.clone(),
        waves: spec.wave_entries(),
        parallel: spec.parallel,
        timeout_s: spec.timeout_s,
        watch_s: spec.watch_s,
        failures_max: spec.failures_max.to_string(),
        expires_s: spec.expires_s,
        keep_open: spec.keep_open,
        immediate: spec.immediate,
        bulk: spec.bulk,
    }
}

fn spec_from_wire(spec: pb::RolloutSpec) -> Result<RolloutSpec, WireError> {
    Ok(RolloutSpec {
        selector: spec.selector,
        payload: match required(spec.payload, "payload of a rollout")? {
            Payload::Patch(Patch { part, patch }) => RolloutPayload::Patch { part: part.into(), patch },
            Payload::Command(command) => RolloutPayload::Command(CommandTemplate {
                payload: own(&command.payload),
                subtopic: command.subtopic.into(),
                key: command.key.into(),
                expects_reply: command.expects_reply,
                attempts_max: command.attempts_max,
            }),
        },
        done_when: spec.done_when,
        failed_when: spec.failed_when,
        waves: parse_waves(&spec.waves).map_err(|_| WireError::Malformed { field: "waves" })?,
        parallel: spec.parallel,
        timeout_s: spec.timeout_s,
        watch_s: spec.watch_s,
        failures_max: required(Portion::parse(&spec.failures_max), "failures_max")?,
        expires_s: spec.expires_s,
        keep_open: spec.keep_open,
        immediate: spec.immediate,
        bulk: spec.bulk,
    })
}

fn pending_to_wire(pending: &PendingCount) -> pb::PendingCount {
    pb::PendingCount {
        devices: pending.devices,
        waiting_for: pending.waiting_for.iter().map(SmolStr::to_string).collect(),
        errors: pending.errors,
        error: pending.error.clone(),
        at: pending.at.nanoseconds,
    }
}

fn pending_from_wire(pending: Option<pb::PendingCount>) -> Result<PendingCount, WireError> {
    let pb::PendingCount { devices, waiting_for, errors, error, at } = required(pending, "pending devices")?;
    let waiting_for = waiting_for.into_iter().map(SmolStr::from).collect();
    Ok(PendingCount { devices, waiting_for, errors, error, at: time(at) })
}

fn wave_from_wire(wave: u32) -> Result<u8, WireError> {
    wave.try_into().map_err(|_| WireError::UnknownValue { field: "wave", value: wave.into() })
}

fn status_from_wire(number: u32) -> Result<RolloutStatus, WireError> {
    required(RolloutStatus::ALL.into_iter().find(|status| *status as u32 == number), "status in a rollout")
}

pub(super) fn rollout_records_to_wire(
    registry: &RegistryId,
    name: &str,
    records: &[(DeviceId, RolloutRecord)],
) -> pb::RolloutRecords {
    let entries = records.iter().map(|(device, record)| pb::rollout_records::Entry {
        device_id: device.to_string(),
        status: record.status as u32,
        wave: record.wave.into(),
        at: record.at.nanoseconds,
        start_index: record.start_index,
        command_id: record.command.0,
        steady_s: record.steady_s,
        overridden_by: record.overridden_by.into(),
    });
    pb::RolloutRecords {
        registry_id: registry.to_string(),
        name: name.to_owned(),
        entries: entries.collect(),
    }
}

pub(super) fn rollout_records_from_wire(stored: pb::RolloutRecords) -> Result<Record, WireError> {
    let records = stored.entries.into_iter().map(|entry| {
        let record = RolloutRecord {
            status: status_from_wire(entry.status)?,
            wave: wave_from_wire(entry.wave)?,
            at: time(entry.at),
            start_index: entry.start_index,
            command: CommandId(entry.command_id),
            steady_s: entry.steady_s,
            overridden_by: required(entry.overridden_by.try_into().ok(), "overriding change")?,
        };
        Ok((DeviceId::new(entry.device_id), record))
    });
    Ok(Record::RolloutRecords {
        registry: RegistryId::new(stored.registry_id),
        name: stored.name.into(),
        records: records.collect::<Result<_, WireError>>()?,
    })
}

pub(super) fn rollout_change_to_wire(change: &RolloutChange) -> pb::RolloutChange {
    pb::RolloutChange {
        registry_id: change.registry.to_string(),
        name: change.name.to_string(),
        at: change.at.nanoseconds,
        action: Some(match &change.action {
            RolloutAction::Create(rollout) => Action::Create(rollout_to_wire(rollout)),
            RolloutAction::Pause => Action::Pause(true),
            RolloutAction::Resume { accept_failures } => Action::Resume(*accept_failures),
            RolloutAction::Approve { wave } => Action::Approve((*wave).into()),
            RolloutAction::Cancel => Action::Cancel(true),
            RolloutAction::Rollback(RollbackRequest { id, config, devices }) => {
                Action::Rollback(Rollback { id: *id, config: config.clone(), devices: *devices })
            }
            RolloutAction::Steps { id, steps } => {
                Action::Steps(Steps { id: *id, steps: steps.iter().map(step_to_wire).collect() })
            }
        }),
    }
}

pub(super) fn rollout_change_from_wire(change: pb::RolloutChange) -> Result<RolloutChange, WireError> {
    Ok(RolloutChange {
        registry: RegistryId::new(change.registry_id),
        name: change.name.into(),
        at: time(change.at),
        action: match required(change.action, "change of a rollout")? {
            Action::Create(rollout) => RolloutAction::Create(Box::new(rollout_from_wire(rollout)?)),
            Action::Pause(_) => RolloutAction::Pause,
            Action::Resume(accept_failures) => RolloutAction::Resume { accept_failures },
            Action::Approve(wave) => RolloutAction::Approve {
                wave: u8::try_from(wave).map_err(|_| WireError::Malformed { field: "approved wave" })?,
            },
            Action::Cancel(_) => RolloutAction::Cancel,
            Action::Rollback(Rollback { id, config, devices }) => {
                RolloutAction::Rollback(RollbackRequest { id, config, devices })
            }
            Action::Steps(Steps { id, steps }) => RolloutAction::Steps {
                id,
                steps: steps.into_iter().map(step_from_wire).collect::<Result<_, _>>()?,
            },
        },
    })
}

fn step_to_wire(step: &RolloutStep) -> pb::RolloutStep {
    let (device, kind) = match step {
        RolloutStep::Start(device, start) => (Some(device), start_to_wire(start)),
        RolloutStep::Move { device, from, to } => {
            (Some(device), Kind::Transition(Transition { from: *from as u32, to: *to as u32 }))
        }
        RolloutStep::Count { pending, records } => {
            (None, Kind::Count(Count { pending: Some(pending_to_wire(pending)), records: *records }))
        }
        RolloutStep::Advance { wave } => (None, Kind::Advance((*wave).into())),
        RolloutStep::Finish => (None, Kind::Finish(true)),
        RolloutStep::PauseForQuota => (None, Kind::PauseForQuota(true)),
        RolloutStep::Applied => (None, Kind::Applied(true)),
        RolloutStep::Baseline { device, steady_s } => (Some(device), Kind::Baseline(*steady_s)),
        RolloutStep::Release(device) => (Some(device), Kind::Release(true)),
    };
    pb::RolloutStep { device_id: device.map(DeviceId::to_string).unwrap_or_default(), kind: Some(kind) }
}

fn start_to_wire(start: &DeviceStart) -> Kind {
    match start.clone() {
        DeviceStart::Patch { config, version, previous } => {
            Kind::Patch(Config { config: Some(config), version, previous })
        }
        DeviceStart::Unchanged { config, version, previous } => {
            Kind::Unchanged(Config { config, version, previous })
        }
        DeviceStart::Send(id) => Kind::Send(id.0),
        DeviceStart::Unpatchable => Kind::Unpatchable(true),
        DeviceStart::Overridden { by, is_whole } => {
            Kind::Overridden(Overridden { name: by.into(), is_whole })
        }
    }
}

fn step_from_wire(step: pb::RolloutStep) -> Result<RolloutStep, WireError> {
    let device = DeviceId::new(step.device_id);
    Ok(match required(step.kind, "step of a rollout")? {
        Kind::Patch(Config { config, version, previous }) => RolloutStep::Start(
            device,
            DeviceStart::Patch {
                config: own(&required(config, "config")?),
                version,
                previous: previous.as_ref().map(own),
            },
        ),
        Kind::Unchanged(Config { config, version, previous }) => RolloutStep::Start(
            device,
            DeviceStart::Unchanged {
                config: config.as_ref().map(own),
                version,
                previous: previous.as_ref().map(own),
            },
        ),
        Kind::Send(id) => RolloutStep::Start(device, DeviceStart::Send(CommandId(id))),
        Kind::Unpatchable(_) => RolloutStep::Start(device, DeviceStart::Unpatchable),
        Kind::Transition(Transition { from, to }) => {
            RolloutStep::Move { device, from: status_from_wire(from)?, to: status_from_wire(to)? }
        }
        Kind::Count(Count { pending, records }) => {
            RolloutStep::Count { pending: pending_from_wire(pending)?, records }
        }
        Kind::Advance(wave) => RolloutStep::Advance { wave: wave_from_wire(wave)? },
        Kind::Finish(_) => RolloutStep::Finish,
        Kind::PauseForQuota(_) => RolloutStep::PauseForQuota,
        Kind::Applied(_) => RolloutStep::Applied,
        Kind::Overridden(Overridden { name, is_whole }) => {
            RolloutStep::Start(device, DeviceStart::Overridden { by: name.into(), is_whole })
        }
        Kind::Baseline(steady_s) => RolloutStep::Baseline { device, steady_s },
        Kind::Release(_) => RolloutStep::Release(device),
    })
}
