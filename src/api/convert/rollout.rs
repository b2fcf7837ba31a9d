//! Converts rollouts between the API and the domain.

use bytes::Bytes;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::rollout::overrides::OverridingChange;
use rookery_engine::domain::rollout::progress::{Rollout, RolloutState};
use rookery_engine::domain::rollout::record::{RolloutRecord, StatusCounts};
use rookery_engine::domain::rollout::spec::{
    CommandTemplate, FILE_BYTES_MAX, RolloutPayload, RolloutSpec, RolloutSpecError, duration_text,
    parse_duration, parse_failures_max, parse_waves,
};
use rookery_engine::domain::twin::TwinDocument;
use rookery_proto::rookery::devices::v1 as pb;

use super::timestamp;
use crate::api::validate::{FieldViolation, subtopic};

/// As for a single command.
const SUBTOPIC_CHARACTERS_MAX: usize = 1000;
const KEY_CHARACTERS_MAX: usize = 128;

/// Validates a specification, except for its expressions, and fills in the defaults.
///
/// # Errors
/// The first invalid field.
pub fn spec_from_pb(given: pb::RolloutSpec) -> Result<RolloutSpec, FieldViolation> {
    let payload = payload_from_pb(&given)?;
    complete(given, payload).map_err(|error| FieldViolation::new(format!("spec.{}", error.key), error.rule))
}

fn complete(given: pb::RolloutSpec, payload: RolloutPayload) -> Result<RolloutSpec, RolloutSpecError> {
    let expires_s =
        (!given.expires.is_empty()).then(|| parse_duration("expires", &given.expires)).transpose()?;
    let usual = match given.bulk {
        true => RolloutSpec::bulk_change(payload, expires_s),
        false => RolloutSpec::new(payload, given.immediate),
    };
    let seconds =
        |key, text: &str, usual_s| if text.is_empty() { Ok(usual_s) } else { parse_duration(key, text) };
    let spec = RolloutSpec {
        selector: given.r#where,
        payload: usual.payload,
        done_when: given.done_when,
        failed_when: given.failed_when,
        waves: if given.waves.is_empty() { usual.waves } else { parse_waves(&given.waves)? },
        parallel: given.parallel.unwrap_or(usual.parallel),
        timeout_s: seconds("timeout", &given.timeout, usual.timeout_s)?,
        watch_s: seconds("watch", &given.watch, usual.watch_s)?,
        failures_max: match given.failures_max.as_str() {
            "" => usual.failures_max,
            text => parse_failures_max(text)?,
        },
        expires_s: expires_s.unwrap_or(usual.expires_s),
        keep_open: given.keep_open,
        immediate: given.immediate || usual.immediate,
        bulk: given.bulk,
    };
    spec.check().map(|()| spec)
}

fn payload_from_pb(spec: &pb::RolloutSpec) -> Result<RolloutPayload, FieldViolation> {
    match (&spec.config, &spec.command) {
        (Some(_), Some(_)) => Err(FieldViolation::new("spec.command", "cannot be used with config")),
        (None, None) => Err(FieldViolation::new("spec.config", "is required, unless there is a command")),
        (Some(config), None) => {
            check_length("spec.part", &spec.part, SUBTOPIC_CHARACTERS_MAX)?;
            subtopic("spec.part", &spec.part)?;
            Ok(RolloutPayload::Patch {
                part: spec.part.as_str().into(),
                patch: patch_from_pb("spec.config", config)?,
            })
        }
        (None, Some(_)) if !spec.part.is_empty() => {
            Err(FieldViolation::new("spec.part", "needs config; a command has a subtopic instead"))
        }
        (None, Some(command)) => command_from_pb(command).map(RolloutPayload::Command),
    }
}

/// Normalizes a merge patch.
///
/// # Errors
/// If it is not a JSON object, is empty, or is too large.
pub fn patch_from_pb(field: &str, config: &str) -> Result<String, FieldViolation> {
    let patch = TwinDocument::parse(config.as_bytes()).map_err(|error| FieldViolation::new(field, error))?;
    if patch.is_empty() {
        return Err(FieldViolation::new(field, "must not be empty"));
    }
    let text = patch.to_string();
    if text.len() > FILE_BYTES_MAX {
        let rule = format!("must have at most {FILE_BYTES_MAX} bytes (got {})", text.len());
        return Err(FieldViolation::new(field, rule));
    }
    Ok(text)
}

fn command_from_pb(command: &pb::RolloutCommand) -> Result<CommandTemplate, FieldViolation> {
    check_length("spec.command.subtopic", &command.subtopic, SUBTOPIC_CHARACTERS_MAX)?;
    subtopic("spec.command.subtopic", &command.subtopic)?;
    check_length("spec.command.key", &command.key, KEY_CHARACTERS_MAX)?;
    if !command.payload.is_empty() && !command.binary_payload.is_empty() {
        return Err(FieldViolation::new("spec.command.binary_payload", "cannot be used with payload"));
    }
    Ok(CommandTemplate {
        payload: [command.payload.as_bytes(), &command.binary_payload[..]].concat().into(),
        subtopic: command.subtopic.as_str().into(),
        key: command.key.as_str().into(),
        expects_reply: command.reply,
        attempts_max: command.max_attempts.unwrap_or(1),
    })
}

fn check_length(field: &str, text: &str, max: usize) -> Result<(), FieldViolation> {
    match text.chars().count() {
        count if count > max => {
            Err(FieldViolation::new(field, format!("must have at most {max} characters (got {count})")))
        }
        _ => Ok(()),
    }
}

fn spec_to_pb(spec: &RolloutSpec) -> pb::RolloutSpec {
    let (config, part, command) = match &spec.payload {
        RolloutPayload::Patch { part, patch } => (Some(patch.clone()), part.to_string(), None),
        RolloutPayload::Command(command) => (None, String::new(), Some(command_to_pb(command))),
    };
    pb::RolloutSpec {
        r#where: spec.selector.clone(),
        config,
        part,
        command,
        done_when: spec.done_when.clone(),
        failed_when: spec.failed_when.clone(),
        waves: spec.wave_entries(),
        parallel: Some(spec.parallel),
        timeout: duration_text(spec.timeout_s),
        watch: duration_text(spec.watch_s),
        failures_max: spec.failures_max.to_string(),
        expires: duration_text(spec.expires_s),
        keep_open: spec.keep_open,
        immediate: spec.immediate,
        bulk: spec.bulk,
    }
}

fn command_to_pb(command: &CommandTemplate) -> pb::RolloutCommand {
    let text = str::from_utf8(&command.payload).ok();
    pb::RolloutCommand {
        payload: text.unwrap_or_default().to_owned(),
        binary_payload: if text.is_some() { Bytes::new() } else { command.payload.clone() },
        subtopic: command.subtopic.to_string(),
        reply: command.expects_reply,
        max_attempts: Some(command.attempts_max),
        key: command.key.to_string(),
    }
}

fn counts_to_pb(pending: u64, counts: StatusCounts) -> pb::RolloutCounts {
    let StatusCounts { started, watching, succeeded, failed, skipped } = counts;
    pb::RolloutCounts { pending, started, watching, succeeded, failed, skipped }
}

/// A rollout with its progress.
pub fn rollout(rollout: &Rollout) -> pb::Rollout {
    let waves = rollout.spec.waves.iter().enumerate().map(|(index, wave)| pb::RolloutWave {
        size: rollout.size_of_waves(index + 1) - rollout.size_of_waves(index),
        needs_approval: wave.needs_approval,
        counts: Some(counts_to_pb(0, rollout.records.of_wave(index))),
    });
    pb::Rollout {
        name: rollout.name.to_string(),
        state: rollout.state.as_str().to_owned(),
        reason: rollout.state.reason().to_owned(),
        wave: u32::from(rollout.wave) + 1,
        counts: Some(counts_to_pb(rollout.pending_devices(), rollout.records.total())),
        waiting_for: rollout.pending.waiting_for.iter().map(ToString::to_string).collect(),
        errors: rollout.pending.errors,
        error: rollout.pending.error.clone(),
        counted_time: Some(timestamp(rollout.pending.at)),
        created_time: Some(timestamp(rollout.created_at)),
        spec: Some(spec_to_pb(&rollout.spec)),
        registry_id: rollout.registry.to_string(),
        waves: waves.collect(),
        expires_time: Some(timestamp(rollout.expires_at())),
        finished_time: rollout.finished_at.map(timestamp),
        failures_exceeded: rollout.state == RolloutState::PausedForFailures,
        applying: is_busy(rollout),
        overrides: Vec::new(),
        archived: rollout.records.is_archived(),
        overridden_by: overrides(rollout.overrides.all()),
        overtakes: Vec::new(),
        devices_via_gateway: 0,
        rolled_back_by: rollout.rolled_back_by.as_deref().unwrap_or_default().to_owned(),
        family: rollout.references.iter().filter(|_| rollout.is_rollback).map(ToString::to_string).collect(),
        restores: Vec::new(),
        uncovered: Vec::new(),
    }
}

/// The changes that have overridden a rollout for at least one device.
pub fn overrides(changes: &[OverridingChange]) -> Vec<pb::RolloutOverride> {
    let counted = changes.iter().filter(|it| it.devices > 0);
    counted
        .map(|it| pb::RolloutOverride { name: it.name.to_string(), devices: it.devices, partly: it.partly })
        .collect()
}

/// Whether the leader is still working through the devices of a bulk change.
pub fn is_busy(rollout: &Rollout) -> bool {
    rollout.is_applying() && rollout.state == RolloutState::Running
        || rollout.state == RolloutState::Canceling
}

/// The record of one device. The ID of a deleted device may have been reused in another registry, whose names the
/// caller must not see.
pub fn device(
    catalog: &Catalog,
    rollout: &Rollout,
    id: &DeviceId,
    record: &RolloutRecord,
) -> pb::RolloutDevice {
    let device = catalog.device_of_registry(&rollout.registry, id.as_str());
    let status = record.status;
    // The end of a bulk command is also its end for each device that it has not reached.
    let has_ended = rollout.is_bulk_command()
        && rollout.state.is_finished()
        && (status.is_active() || status.is_unstarted());
    let overridden_by = if status.is_overridden() { rollout.overrides.name_for(record) } else { "" };
    pb::RolloutDevice {
        device_id: id.to_string(),
        device_name: device.map(|device| device.name.to_string()).unwrap_or_default(),
        status: status.as_str().to_owned(),
        reason: if has_ended { rollout.state.as_str() } else { status.reason() }.to_owned(),
        overridden_by: overridden_by.to_owned(),
        time: Some(timestamp(record.at)),
        wave: u32::from(record.wave) + 1,
    }
}
