//! Runs an alarm rule on a sequence of sample messages.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use rookery_egress::error::{InvalidKey, require};
use rookery_engine::domain::alarm::{
    ALARM_KEYS_MAX, AlarmContext, AlarmEffect, AlarmObservation, AlarmRule, AlarmStepKind, DeviceAlarms,
};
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

/// The alarms of a preview, with their changes so far.
struct PreviewedAlarm {
    rule: AlarmRule,
    /// The time of second 0.
    zero: Timestamp,
    alarms: DeviceAlarms,
    changes: Vec<PreviewChange>,
    error: Option<String>,
}

impl PreviewedAlarm {
    fn observe(&mut self, seen: &AlarmObservation) {
        let running_time = &RunningTime::default();
        let context =
            AlarmContext { now: seen.at, running_time, muted_until: None, has_keys: true, has_room: true };
        let Ok(effect) = self.alarms.observe(self.rule, seen, &context) else {
            self.error
                .get_or_insert_with(|| format!("alarm.key: a device has at most {ALARM_KEYS_MAX} keys"));
            return;
        };
        let Some(AlarmEffect { alarms, steps }) = effect else { return };
        self.alarms = alarms;
        for step in steps {
            let (state, fields) = match step.kind {
                AlarmStepKind::Started | AlarmStepKind::Restarted => ("pending", step.alarm.fields_json()),
                AlarmStepKind::Ended => ("ended", "{}"),
                AlarmStepKind::Raised | AlarmStepKind::Muted => ("raised", step.alarm.fields_json()),
                AlarmStepKind::Cleared => ("cleared", seen.fields.json()),
            };
            self.changes.push(PreviewChange {
                at_s: (i128::from(step.at.nanoseconds) - i128::from(self.zero.nanoseconds)) as f64 / 1e9,
                state: state.to_owned(),
                fields: fields.to_owned(),
                key: step.key.to_string(),
                labels: step
                    .alarm
                    .labels
                    .iter()
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect(),
            });
        }
    }

    /// Raises the pending alarms that are due by `until`, in order.
    fn run_timers(&mut self, until: Timestamp) {
        let deadlines = self
            .alarms
            .alarms()
            .map(|(key, it)| (it.timer_start().plus_seconds(self.rule.for_s.into()), key.clone()));
        for (deadline, key) in deadlines.filter(|(deadline, _)| *deadline <= until).collect::<BTreeSet<_>>() {
            self.observe(&AlarmObservation::of_timer(key, deadline));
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
    let mut previewed = PreviewedAlarm {
        rule,
        zero: template.at,
        alarms: DeviceAlarms::default(),
        changes: Vec::new(),
        error: None,
    };
    let (mut missing_keys, mut skips) = (BTreeSet::new(), Vec::new());
    let messages = if sequence.is_empty() { &single[..] } else { sequence };
    for PreviewMessage { at_s, payload } in messages {
        let offset_ns = Duration::from_secs_f64(*at_s).as_nanos() as u64;
        let at = Timestamp::from_nanoseconds(template.at.nanoseconds + offset_ns);
        let message = QueuedMessage { at, payload: payload.clone(), ..template.clone() };
        let prefix = if sequence.is_empty() { String::new() } else { format!("at {at_s} s: ") };
        previewed.run_timers(at);
        let made = match renderer.render(&message, catalog) {
            Ok(made) => made,
            Err(cause) => {
                previewed.error.get_or_insert_with(|| format!("{prefix}{cause}"));
                continue;
            }
        };
        missing_keys.extend(made.missing_keys);
        skips.extend(made.records.is_empty().then_some(made.skipped));
        for record in made.records {
            if let Some(reading) = record.alarm {
                previewed.observe(&reading.observation(at, &record.body));
            } else if let Some(cause) = record.error {
                previewed.error.get_or_insert_with(|| format!("{prefix}{cause}"));
            }
        }
    }
    previewed.run_timers(Timestamp::from_nanoseconds(u64::MAX));
    PreviewResponse {
        changes: previewed.changes,
        error: previewed.error.unwrap_or_default(),
        missing_keys: missing_keys.into_iter().collect(),
        skipped: if skips.len() == messages.len() { skips[0] } else { "" }.to_owned(),
        ..PreviewResponse::default()
    }
}

#[cfg(test)]
mod tests;
