//! Connection diagnosis: the `why` commands, `rookery refused` and `rookery session list --by-backlog`.

use rookery_engine::domain::credential::Fingerprint;
use rookery_engine::domain::plain_text;
use rookery_proto::rookery::messages::v1::RecentMessage;
use serde_json::json;

use super::CommandContext;
use super::recent::last_messages;
use crate::arguments::Format;
use crate::arguments::presence::{RefusedArguments, WhyArguments};
use crate::arguments::target::Target;
use crate::error::CliError;
use crate::next::quoted;
use crate::output::table::{Column, ID, seconds};
use crate::output::value::Value;
use crate::output::{note, print_facts, remark, terminal, write};
use crate::resource::{DEVICE, ResourceKind, entries};

pub(super) const STATUS: &str = "rookery.fleet.v1.StatusService";

/// Maximum number of entries in a `StatusService` response.
const ENTRIES_MAX: u32 = 1000;

const REFUSED_COLUMNS: &[Column] = &[
    Column::new("LAST ATTEMPT", "at").place(2),
    Column::new("ATTEMPTS", "attempts").place(3),
    Column::new("ADDRESS", "address"),
    Column::new("USERNAME", "login"),
    Column::new("CLIENT ID", "client_id").place(5),
    Column::new("PROBLEM", "problem"),
    Column::new("CERTIFICATE", "fingerprint").whole().place(4),
    Column::new("NODE", "node").place(6),
    Column::new("CODE", "code").whole().place(4),
    Column::new("COMMON NAME", "common_name").place(1),
];

/// Shown only if a CA derives a device name that differs from the certificate's common name.
const DEVICE_NAME: Column = Column::new("DEVICE NAME", "device_name").place(1);

/// Shown only if the name of a known client differs from its username. In piped output it follows the released columns.
const ENTITY_NAME: Column = Column::new("NAME", "entity_name").whole();

const REMEDY: Column = Column::new("REMEDY", "remedy");

const BACKLOG_COLUMNS: &[Column] = &[
    ID,
    Column::new("BYTES", "bytes"),
    Column::new("IN FLIGHT", "in_flight_messages").place(2),
    Column::new("QUEUED", "queued_messages").place(2),
    Column::new("ENTITY", "entity_id").whole().place(1),
    Column::new("NAME", "entity_name"),
    Column::new("CLIENT ID", "client_id").place(3),
    Column::new("NODE", "node").place(1),
];

impl CommandContext {
    /// Explains why a device is online or offline.
    pub(super) async fn why(&mut self, arguments: &WhyArguments) -> Result<(), CliError> {
        let id = DEVICE.id_allowing_stale(&mut self.client, &arguments.target.reference()).await?;
        let request = json!({ "device_id": id, "language": arguments.language.tag() });
        self.diagnose("GetDeviceStatus", request).await
    }

    /// Explains why the clients of a registry or broker are online or offline.
    pub(super) async fn why_backend(
        &mut self,
        kind: &'static ResourceKind,
        target: &Target,
    ) -> Result<(), CliError> {
        let id = kind.id_allowing_stale(&mut self.client, &target.reference()).await?;
        self.diagnose("GetBackendStatus", json!({ "space_id": id })).await
    }

    async fn diagnose(&mut self, method: &str, request: serde_json::Value) -> Result<(), CliError> {
        let answer = self.client.call(STATUS, method, request).await?;
        if self.format != Format::Text {
            return print_facts(self.format, &answer);
        }
        let status = Value::facts(&answer, self.format.spelling())?;
        self.note_silent_nodes(&status);
        write(&explained(&status))?;
        let last = |name: &str| answer.get_field_by_name(name).filter(|_| answer.has_field_by_name(name));
        let last = |name: &str| last(name)?.as_message()?.transcode_to::<RecentMessage>().ok();
        match last_messages(last("last_in").as_ref(), last("last_out").as_ref()) {
            lines if lines.is_empty() => Ok(()),
            lines => write(&format!("\n{lines}")),
        }
    }

    /// Lists refused clients, or prints the certificate of one.
    pub async fn refused(&mut self, arguments: &RefusedArguments) -> Result<(), CliError> {
        let limit = if arguments.fingerprint.is_some() { ENTRIES_MAX } else { arguments.limit };
        let answer = self.client.call(STATUS, "ListRefusedClients", json!({ "limit": limit })).await?;
        self.note_silent_nodes(&Value::facts(&answer, self.format.spelling())?);
        let clients = entries(&answer, "clients");
        let clients = clients.iter().map(|client| Value::facts(client, self.format.spelling()));
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        if let Some(text) = &arguments.fingerprint {
            return print_certificate(&clients, text);
        }
        let has_other_name =
            |client: &Value| !["", client.text("common_name")].contains(&client.text("device_name"));
        let device_name: &[Column] = if clients.iter().any(has_other_name) { &[DEVICE_NAME] } else { &[] };
        let is_named = |client: &Value| !["", client.text("login")].contains(&client.text("entity_name"));
        let name: &[Column] = if clients.iter().any(is_named) { &[ENTITY_NAME] } else { &[] };
        if self.format == Format::Text && terminal::width().is_some() {
            // A terminal is too narrow for the REMEDY column, so print the remedies below the table.
            self.print_rows(&[name, REFUSED_COLUMNS, device_name].concat(), clients.clone())?;
            write(&terminal::fitted(&remedies(&clients)))?;
        } else {
            self.print_rows(&[REFUSED_COLUMNS, device_name, &[REMEDY], name].concat(), clients.clone())?;
        }
        if clients.iter().any(|client| !client.text("fingerprint").is_empty()) {
            remark(
                "to create a device from an unknown certificate:\n  rookery refused CERTIFICATE | rookery device \
                 create NAME --registry-name REGISTRY --certificate-file -",
            );
        }
        Ok(())
    }

    /// Lists the sessions with the largest backlogs.
    pub(super) async fn backlogs(&mut self, limit: u32) -> Result<(), CliError> {
        let request = json!({ "limit": limit.min(ENTRIES_MAX) });
        let answer = self.client.call(STATUS, "ListBacklogs", request).await?;
        self.note_silent_nodes(&Value::facts(&answer, self.format.spelling())?);
        let rows = entries(&answer, "backlogs").into_iter().map(|backlog| {
            let backlog = Value::facts(&backlog, self.format.spelling())?;
            // One row for both the session and its queues.
            let parts = ["session", "queues"].into_iter().filter_map(|part| match backlog.get(part) {
                Some(Value::Object(fields)) => Some(fields.clone()),
                _ => None,
            });
            Ok(Value::Object(parts.flatten().collect()))
        });
        self.print_rows(BACKLOG_COLUMNS, rows.collect::<Result<Vec<_>, CliError>>()?)
    }

    /// Prints a note for each node that did not respond.
    pub(super) fn note_silent_nodes(&self, answer: &Value) {
        let Some(Value::List(nodes)) = answer.get("silent_nodes").or_else(|| answer.get("silentNodes"))
        else {
            return;
        };
        for node in nodes {
            if let Value::Text(node) = node {
                note(&format!("{node} is not responding: its events are missing"));
            }
        }
    }
}

/// Formats one `code: remedy` line for each distinct remedy.
fn remedies(clients: &[Value]) -> String {
    let mut lines = Vec::new();
    for client in clients.iter().filter(|client| !client.text("remedy").is_empty()) {
        let code = Some(client.text("code")).filter(|code| !code.is_empty()).unwrap_or("remedy");
        let line = format!("{code}: {}\n", plain_text::one_line(client.text("remedy")));
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines.concat()
}

fn print_certificate(clients: &[Value], text: &str) -> Result<(), CliError> {
    let not_found = || CliError::Argument {
        flag: "FINGERPRINT",
        rule: "must match a certificate in the list of refused clients".to_owned(),
        value: text.to_owned(),
    };
    let fingerprint = Fingerprint::parse(text).map_err(|_| not_found())?.to_string();
    let client =
        clients.iter().find(|client| client.text("fingerprint") == fingerprint).ok_or_else(not_found)?;
    write(client.text("certificate"))
}

/// Formats a diagnosis as text: the explanation, the advice, and the supporting events.
fn explained(status: &Value) -> String {
    let mut out = String::new();
    let mut say = |text: &str| {
        if !text.is_empty() {
            out.push_str(&terminal::fitted(&format!("{}\n", plain_text::one_line(text))));
        }
    };
    say(status.text("sentence"));
    say(status.text("advice"));
    if let Some(command) = status.get("missing_rule").and_then(|rule| rule_command(status, rule)) {
        out.push_str(&format!("  {command}\n"));
    }
    if let Some(Value::List(evidence)) = status.get("evidence").filter(|it| **it != Value::List(Vec::new())) {
        out.push('\n');
        for event in evidence {
            let (at, node, text) = (seconds(event.text("at")), event.text("node"), event.text("text"));
            out.push_str(&format!("{at} UTC  {node}  {}\n", plain_text::one_line(text)));
        }
    }
    out
}

/// Builds the command line that would add the missing topic rule.
fn rule_command(status: &Value, rule: &Value) -> Option<String> {
    let Some(Value::List(patterns)) = rule.get("publish") else { return None };
    let mut command = format!("rookery registry rule add --registry-id {}", status.text("registry_id"));
    for pattern in patterns {
        if let Value::Text(pattern) = pattern {
            command += &format!(" --publish {}", quoted(&plain_text::one_line(pattern)));
        }
    }
    if let Some(Value::Object(devices)) = rule.get("devices") {
        for (key, value) in devices {
            if let Value::Text(value) = value {
                command += &format!(" --devices {}", quoted(&format!("{key}={value}")));
            }
        }
    }
    Some(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_explanation_comes_first_and_device_text_is_escaped() {
        let status: Value = serde_json::from_str(
            r#"{"registry_id":"r1","sentence":"It was cut off.","advice":"Allow it.",
                "missing_rule":{"devices":{"id":"d1"},"publish":["it's/{name}"]},
                "evidence":[{"at":"2026-12-23T08:05:01.5Z","text":"a\nb\u001b[2J","node":"n1"}]}"#,
        )
        .unwrap();
        let expected = "It was cut off.\nAllow it.\n  rookery registry rule add --registry-id r1 --publish \
                        'it'\\''s/{name}' --devices id=d1\n\n2026-12-23 08:05:01 UTC  n1  a\\nb\\u{1b}[2J\n";
        assert_eq!(explained(&status), expected);
    }
}
