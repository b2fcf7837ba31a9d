//! Runs an alarm rule on a sequence of sample messages.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use rookery_egress::error::{InvalidKey, require};
use rookery_engine::domain::alarm::{Alarm, AlarmFields, AlarmObservation, AlarmRule, AlarmStepKind};
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::running_time::RunningTime;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::outputs::v1::{PreviewChange, PreviewMessage, PreviewResponse};

use crate::record::Renderer;

const MESSAGES_MAX: usize = 100;
/// A year.
const AT_S_MAX: f64 = 31_536_000.0;

/// Checks a sequence that is not empty. `payload` is the single message that it replaces.
pub(crate) fn check_sequence(sequence: &[PreviewMessage], payload: &Bytes) -> Result<(), InvalidKey> {
    require(payload.is_empty(), "sequence", "replaces `payload`: give only one of them")?;
    require(
        sequence.len() <= MESSAGES_MAX,
        "sequence",
        format_args!("must have at most {MESSAGES_MAX} messages (got {})", sequence.len()),
    )?;
    let mut earliest_s = 0.0;
    for (index, PreviewMessage { at_s, .. }) in sequence.iter().enumerate() {
        require(
            (earliest_s..=AT_S_MAX).contains(at_s),
            &format!("sequence[{index}].at_s"),
            format_args!("must be {earliest_s} to {AT_S_MAX}, because times must not decrease (got {at_s})"),
        )?;
        earliest_s = *at_s;
    }
    Ok(())
}

/// The alarm of a preview, with its changes so far.
struct PreviewedAlarm {
    rule: AlarmRule,
    /// The time of second 0.
    zero: Timestamp,
    alarm: Option<Alarm>,
    changes: Vec<PreviewChange>,
}

impl PreviewedAlarm {
    fn observe(&mut self, seen: &AlarmObservation) {
        for step in self.rule.advance(&mut self.alarm, seen, seen.at, &RunningTime::default()) {
            let (state, fields) = match step.kind {
                AlarmStepKind::Started | AlarmStepKind::Restarted => ("pending", step.alarm.fields_json()),
                AlarmStepKind::Ended => ("ended", "{}"),
                AlarmStepKind::Raised => ("raised", step.alarm.fields_json()),
                AlarmStepKind::Cleared => ("cleared", seen.fields.json()),
            };
            self.changes.push(PreviewChange {
                at_s: Duration::from_nanos(step.at.nanoseconds - self.zero.nanoseconds).as_secs_f64(),
                state: state.to_owned(),
                fields: fields.to_owned(),
            });
        }
    }
}

/// Each message is `template` with another time and payload. A sequence without messages is `template` alone.
pub(crate) fn run_sequence(
    catalog: &Catalog,
    (renderer, rule): (&Renderer, AlarmRule),
    template: &QueuedMessage,
    sequence: &[PreviewMessage],
) -> PreviewResponse {
    let single = [PreviewMessage { at_s: 0.0, payload: template.payload.clone() }];
    let mut previewed = PreviewedAlarm { rule, zero: template.at, alarm: None, changes: Vec::new() };
    let (mut error, mut missing_keys, mut skips) = (None, BTreeSet::new(), Vec::new());
    let messages = if sequence.is_empty() { &single[..] } else { sequence };
    for PreviewMessage { at_s, payload } in messages {
        let offset_ns = Duration::from_secs_f64(*at_s).as_nanos() as u64;
        let at = Timestamp::from_nanoseconds(template.at.nanoseconds + offset_ns);
        let message = QueuedMessage { at, payload: payload.clone(), ..template.clone() };
        let made = match renderer.render(&message, catalog) {
            Ok(made) => made,
            Err(cause) => {
                let prefix = if sequence.is_empty() { String::new() } else { format!("at {at_s} s: ") };
                error = error.or(Some(format!("{prefix}{cause}")));
                continue;
            }
        };
        missing_keys.extend(made.missing_keys);
        match made.records.first().and_then(|record| Some((record.alarm.as_ref()?, &record.body))) {
            Some((reading, body)) => {
                let fields = AlarmFields::new(&String::from_utf8_lossy(body));
                previewed.observe(&AlarmObservation { at, verdict: reading.verdict, fields });
            }
            None => skips.push(made.skipped),
        }
    }
    if let Some(start) = previewed.alarm.as_ref().map(|alarm| alarm.start) {
        previewed.observe(&AlarmObservation::of_timer(start.plus_seconds(rule.for_s.into())));
    }
    PreviewResponse {
        changes: previewed.changes,
        error: error.unwrap_or_default(),
        missing_keys: missing_keys.into_iter().collect(),
        skipped: if skips.len() == messages.len() { skips[0] } else { "" }.to_owned(),
        ..PreviewResponse::default()
    }
}

#[cfg(test)]
mod tests;
