//! `rookery alarm list --watch`. After a lost connection, it prints only what has changed meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prost_reflect::{DynamicMessage, Value as Field};
use rookery_background::Backoff;
use rookery_engine::domain::plain_text;
use rookery_engine::store::Feature;
use rookery_engine::store::features::FORMAT_12;
use rookery_proto::rookery::devices::v1 as pb;
use serde_json::Value as Json;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::{ALARMS, muted_line, problem_line, row};
use crate::arguments::Format;
use crate::arguments::alarm::AlarmFilters;
use crate::client::{AnswerStream, is_retryable};
use crate::commands::CommandContext;
use crate::error::CliError;
use crate::output::table::seconds;
use crate::output::{json, note, write_bytes, yaml};
use crate::resource::typed;

const WATCHES: Feature = Feature::since(FORMAT_12, "watches of alarms");
/// The server sends `synced` every 10 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(45);
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// The registry, the rule and the ID.
type AlarmIdentity = (String, String, String);

/// Runs until it is interrupted, its reader is gone, or a reconnect cannot help.
pub(super) async fn run(
    context: &mut CommandContext,
    request: Json,
    filters: &AlarmFilters,
) -> Result<(), CliError> {
    context.client.require_feature(WATCHES).await?;
    tokio::select! {
        ended = reconnect(context, request, filters) => ended,
        result = tokio::signal::ctrl_c() => result.map_err(|error| CliError::Stream { stream: "signals", error }),
    }
}

async fn reconnect(
    context: &mut CommandContext,
    request: Json,
    filters: &AlarmFilters,
) -> Result<(), CliError> {
    let mut shown = ShownAlarms {
        format: context.format,
        filters,
        active: BTreeMap::new(),
        notes: BTreeSet::new(),
        is_outdated: false,
    };
    let mut backoff = RECONNECT;
    loop {
        let ended = match context.client.watch(ALARMS, "Watch", request.clone()).await {
            Ok(answers) => shown.follow(answers).await,
            Err(error) => Err(error),
        };
        let Err(error) = ended else { return Ok(()) };
        if !is_transient(&error) {
            return Err(error);
        }
        if !std::mem::replace(&mut shown.is_outdated, true) {
            note(&format!("warning: {error}; reconnecting"));
            backoff.reset();
        }
        sleep(backoff.next_delay()).await;
    }
}

/// A broken stream has one of several codes.
fn is_transient(error: &CliError) -> bool {
    let broken = [Code::Unknown, Code::Internal, Code::Cancelled, Code::DeadlineExceeded];
    is_retryable(error) || matches!(error, CliError::Refused { code, .. } if broken.contains(code))
}

/// What has been printed.
struct ShownAlarms<'a> {
    format: Format,
    filters: &'a AlarmFilters,
    active: BTreeMap<AlarmIdentity, DynamicMessage>,
    /// The notes that still apply. Each is printed once.
    notes: BTreeSet<String>,
    /// Whether the user was last told that the connection is lost.
    is_outdated: bool,
}

impl ShownAlarms<'_> {
    /// Succeeds once standard output has no reader.
    async fn follow(&mut self, mut answers: AnswerStream) -> Result<(), CliError> {
        // The alarms from earlier connections that this one has not listed yet.
        let mut unconfirmed: BTreeSet<_> = self.active.keys().cloned().collect();
        loop {
            let silent = |_| CliError::from(Status::unavailable("the server has stopped responding"));
            let answer = timeout(SILENCE_MAX, answers.next()).await.map_err(silent)??;
            let answer = answer.ok_or_else(|| CliError::from(Status::unavailable("the watch has ended")))?;
            let response: pb::WatchAlarmsResponse = typed(&answer)?;
            let message = answer.get_field_by_name("alarm").and_then(|it| it.as_message().cloned());
            let mut changed = Vec::new();
            if let Some((alarm, message)) = response.alarm.as_ref().zip(message) {
                let identity = (alarm.registry_id.clone(), alarm.name.clone(), alarm.id.clone());
                unconfirmed.remove(&identity);
                changed.extend(self.update(identity, alarm, message));
            } else if response.synced {
                for identity in std::mem::take(&mut unconfirmed) {
                    changed.extend(self.active.remove(&identity).map(as_cleared));
                }
                self.update_notes(&response);
            }
            for message in changed {
                if !write_bytes(formatted(&message, self.format)?.as_bytes())? {
                    return Ok(());
                }
            }
        }
    }

    /// Returns the message if it is news.
    fn update(
        &mut self,
        identity: AlarmIdentity,
        alarm: &pb::Alarm,
        message: DynamicMessage,
    ) -> Option<DynamicMessage> {
        if alarm.state == "cleared" {
            return self.active.remove(&identity).map(|_| message);
        }
        if !self.active.contains_key(&identity) && !self.selects(alarm) {
            return None;
        }
        let before = self.active.insert(identity, message.clone());
        before
            .is_none_or(|it| it.get_field_by_name("state") != message.get_field_by_name("state"))
            .then_some(message)
    }

    fn selects(&self, alarm: &pb::Alarm) -> bool {
        let AlarmFilters { severity, search } = self.filters;
        let contains = |search: String| {
            let labels = alarm.labels.values();
            let mut texts = [&alarm.device_id, &alarm.device_name, &alarm.key].into_iter().chain(labels);
            texts.any(|text| text.to_lowercase().contains(&search))
        };
        severity.as_ref().is_none_or(|it| *it == alarm.severity)
            && search.as_ref().map(|it| it.trim().to_lowercase()).is_none_or(contains)
    }

    fn update_notes(&mut self, synced: &pb::WatchAlarmsResponse) {
        if std::mem::take(&mut self.is_outdated) {
            note("note: connected, and up to date");
        }
        let muted = synced.counts.as_ref().map(|counts| counts.muted).filter(|muted| *muted > 0);
        let notes: BTreeSet<_> =
            synced.problems.iter().map(problem_line).chain(muted.map(muted_line)).collect();
        notes.difference(&self.notes).for_each(|line| note(line));
        if notes.is_empty() && !self.notes.is_empty() {
            note("note: no rule has a problem, and no alarm is muted");
        }
        self.notes = notes;
    }
}

/// An alarm that has ended while the connection was lost, for an unknown reason.
fn as_cleared(mut alarm: DynamicMessage) -> DynamicMessage {
    alarm.set_field_by_name("state", Field::String("cleared".to_owned()));
    alarm
}

fn formatted(alarm: &DynamicMessage, format: Format) -> Result<String, CliError> {
    let value = row(alarm, format)?;
    Ok(match format {
        Format::Text => {
            let raised = format!("since {} UTC", seconds(value.text("raised_time")));
            let first = ["state", "severity", "name", "device_name", "key"].map(|field| value.text(field));
            let last = ["reason", "acknowledged_by", "labels", "fields"].map(|field| value.text(field));
            let parts = first.into_iter().chain([raised.as_str()]).chain(last).filter(|it| !it.is_empty());
            format!("{}\n", plain_text::one_line(&parts.collect::<Vec<_>>().join("  ")))
        }
        Format::Yaml => format!("---\n{}", yaml::to_yaml(&value)),
        Format::Json | Format::JsonRest => json::line(&value),
    })
}
