//! Converts outputs. Their settings are protobuf fields in the API, and JSON with the same names in the catalog.

use rookery_egress::settings::headers;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_outputs::alarm_problems::AlarmRuleProblem;
use rookery_outputs::dead_letters::cause_of;
use rookery_proto::rookery::outputs::v1 as pb;
use serde_json::Value as Json;

use super::{keys, message, timestamp};
use crate::api::validate::FieldViolation;

/// Returns the settings in a request as JSON, including secret values.
///
/// # Errors
/// If a value cannot be represented in JSON, such as a number that is not finite.
pub fn keys_of(output: pb::Output) -> Result<Json, FieldViolation> {
    let (space_id, name, id, space_name) = Default::default();
    keys::to_json(&pb::Output {
        space_id,
        name,
        id,
        space_name,
        discard: false,
        created_at: None,
        status: None,
        ..output
    })
}

/// Converts an output's name and settings. Ignores unknown settings from later releases.
pub fn keys_to_pb(output: &Output) -> pb::Output {
    let mut keys = pb::Output { name: output.name.to_string(), ..keys::from_json(&output.definition) };
    // Applied elsewhere, a rule from format 11 must not get keys from its wildcards.
    if let Some(pb::output::Target::Alarm(alarm)) = &mut keys.target
        && output.alarm.is_some_and(|rule| !rule.has_keys)
    {
        alarm.key = Some(String::new());
    }
    keys
}

/// As [`keys_to_pb`], for a caller who must not see credentials.
pub fn keys_without_header_values(output: &Output) -> pb::Output {
    let mut settings = output.settings();
    let Some(http) = settings.get_mut("http") else { return keys_to_pb(output) };
    headers::hide_values(http);
    pb::Output { name: output.name.to_string(), ..keys::from_json(&settings.to_string()) }
}

/// Converts a problem of an alarm rule.
pub fn alarm_rule_problem(AlarmRuleProblem { kind, message, .. }: AlarmRuleProblem) -> pb::AlarmRuleProblem {
    pb::AlarmRuleProblem { kind: kind.as_str().to_owned(), message }
}

/// Converts a dead letter.
pub fn dead_letter(letter: &QueuedMessage) -> pb::DeadLetter {
    let (cause, mut published) = (cause_of(letter), message::queued(letter.clone()));
    let device = letter.envelope.as_ref().and_then(|envelope| envelope.device.as_ref());
    published.publisher_id = device.map(ToString::to_string).unwrap_or_default();
    pb::DeadLetter {
        id: letter.id(),
        message: Some(published),
        error: cause.map(|cause| cause.error.to_string()).unwrap_or_default(),
        time: cause.map(|cause| timestamp(cause.at)),
    }
}
