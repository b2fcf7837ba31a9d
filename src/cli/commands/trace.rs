//! `rookery trace`.

use prost_reflect::DynamicMessage;
use rookery_engine::domain::plain_text;
use rookery_proto::rookery::messages::v1::{self as pb, trace_event::Direction, trace_outcome::Kind};
use serde_json::json;

use super::CommandContext;
use super::message::MESSAGES;
use crate::arguments::Format;
use crate::arguments::trace::TraceArguments;
use crate::entity::ENTITIES;
use crate::error::CliError;
use crate::mqtt::properties::object;
use crate::output::{counted, json, note, write_bytes, yaml};
use crate::resource::{entries, typed};

/// Characters of a payload that a line shows.
const PAYLOAD_CHARACTERS_MAX: usize = 80;

impl CommandContext {
    pub async fn trace(&mut self, arguments: &TraceArguments) -> Result<(), CliError> {
        let request = json!({
            "entity_id": self.id_if_given(ENTITIES, arguments.entity.as_ref()).await?,
            "client_id": arguments.client_id.as_deref().unwrap_or_default(),
            "ip_address": arguments.address.map(|address| address.to_string()).unwrap_or_default(),
            "duration_s": arguments.duration,
        });
        let mut answers = self.client.watch(MESSAGES, "Trace", request).await?;
        let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
        let (mut has_started, mut shown, mut silent_nodes) = (false, 0, Vec::new());
        loop {
            let answer = tokio::select! {
                answer = answers.next() => answer?,
                result = &mut interrupted => {
                    return result.map_err(|error| CliError::Stream { stream: "signals", error });
                }
            };
            let Some(answer) = answer else { break };
            if !std::mem::replace(&mut has_started, true) {
                note("tracing; times are in UTC");
            }
            let response: pb::TraceResponse = typed(&answer)?;
            for node in response.silent_nodes.iter().filter(|node| !silent_nodes.contains(*node)) {
                note(&format!("note: {node} is not responding: its clients are not traced"));
            }
            silent_nodes = response.silent_nodes;
            for event in entries(&answer, "events") {
                shown += 1;
                if !write_bytes(formatted(&event, self.format)?.as_bytes())? || arguments.count == Some(shown)
                {
                    return Ok(());
                }
            }
            if response.skipped > 0 {
                note(&format!("{} skipped", counted(response.skipped, "packet")));
            }
        }
        note("the trace has ended; use --duration for a longer one");
        Ok(())
    }
}

fn formatted(event: &DynamicMessage, format: Format) -> Result<String, CliError> {
    Ok(match format {
        Format::Text => format!("{}\n", plain_text::one_line(&line(&typed(event)?))),
        Format::Yaml => format!("---\n{}", yaml::to_yaml(&object(event, format.spelling())?)),
        Format::Json | Format::JsonRest => json::line(&object(event, format.spelling())?),
    })
}

fn line(event: &pb::TraceEvent) -> String {
    let at = event.at.unwrap_or_default();
    let (hour, minute, second) = (at.seconds / 3600 % 24, at.seconds / 60 % 60, at.seconds % 60);
    let name = [&event.entity_name, &event.entity_id].into_iter().find(|it| !it.is_empty());
    let client = format!("{} {}", name.unwrap_or(&event.ip_address), event.client_id);
    let direction = match event.direction() {
        Direction::In => "in ",
        Direction::Out => "out",
        Direction::Unspecified => "   ",
    };
    let mut parts = vec![
        format!("{hour:02}:{minute:02}:{second:02}.{:03}", at.nanos / 1_000_000),
        format!("{} [{}] {direction} {}", event.node, client.trim_end(), event.r#type),
    ];
    match event.r#type.as_str() {
        "CONNECT" => parts.push(format!("from {}", event.ip_address)),
        "PUBLISH" => parts.push(format!("{} {}", event.topic, payload(event))),
        _ => {}
    }
    parts.extend((!event.details.is_empty()).then(|| format!("({})", event.details)));
    parts.extend(event.outcome.as_ref().map(|it| format!("-> {}", outcome(it))));
    parts.join(" ")
}

/// The start of a text payload, or the size of a binary one.
fn payload(event: &pb::TraceEvent) -> String {
    let size = counted(event.payload_bytes.into(), "byte");
    let text = event.payload.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    match text.char_indices().nth(PAYLOAD_CHARACTERS_MAX) {
        Some((end, _)) => format!("'{}...' <{size}>", &text[..end]),
        None if text.len() == event.payload.len() => format!("'{text}'"),
        None => format!("<{size}>"),
    }
}

fn outcome(outcome: &pb::TraceOutcome) -> String {
    let mut parts = vec![match outcome.kind() {
        Kind::Rejected => return format!("rejected: {}", outcome.reason),
        Kind::Unmatched => "no subscribers".to_owned(),
        Kind::Routed | Kind::Unspecified => counted(outcome.sessions.into(), "session"),
        Kind::Command => "command mailbox".to_owned(),
        Kind::Duplicate => "duplicate, not delivered again".to_owned(),
    }];
    parts.extend(outcome.outputs.iter().map(|name| format!("output {name}")));
    parts.extend(outcome.stored.then(|| "to be stored".to_owned()));
    parts.extend((!outcome.reason.is_empty()).then(|| outcome.reason.clone()));
    parts.join(", ")
}
