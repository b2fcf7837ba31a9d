//! `rookery command`: sends commands to devices and reports their status.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::DynamicMessage;
use rookery_engine::clock;
use rookery_engine::domain::device_command::PAYLOAD_BYTES_MAX;
use rookery_engine::domain::plain_text::abridged;
use rookery_engine::input::file;
use rookery_proto::rookery::devices::v1 as pb;
use serde_json::json;

use super::CommandContext;
use super::rollout_texts::warn_about_overtaken;
use crate::arguments::Format;
use crate::arguments::device_command::{CommandToSend, MailboxAction, NamedCommand};
use crate::arguments::target::Reference;
use crate::error::CliError;
use crate::output::table::{Column, ID};
use crate::output::value::{Spelling, Value};
use crate::output::{note, print_object};
use crate::resource::{DEVICE, entries, typed};

pub(super) const COMMANDS: &str = "rookery.devices.v1.CommandService";

/// Maximum long-poll time of one call. Must be below the client's call timeout.
const WAIT_MAX_S: u64 = 25;

/// Characters of a payload or reply that a table shows.
const CELL_CHARACTERS_MAX: usize = 60;

const COLUMNS: &[Column] = &[
    ID,
    Column::new("STATUS", "status"),
    Column::new("ATTEMPTS", "attempts").place(3),
    Column::new("CREATED AT", "created_time").place(2),
    Column::new("EXPIRES AT", "expires_time").place(5),
    Column::new("SUBTOPIC", "subtopic").place(4),
    Column::new("PAYLOAD", "payload"),
    Column::new("REPLY", "reply").place(1),
];

impl CommandContext {
    pub async fn device_command(&mut self, command: &MailboxAction) -> Result<(), CliError> {
        match command {
            MailboxAction::Call(arguments) => self.call_device(arguments).await,
            MailboxAction::Send(arguments) => {
                arguments.bulk.check().unwrap_or_else(|error| error.exit());
                let payload = payload_of(arguments.message.as_deref(), arguments.file.as_deref())?;
                if let Some(selection) = arguments.bulk.selection() {
                    let spec = rollout_spec(arguments, &payload);
                    return self
                        .start_bulk_change(
                            "command",
                            selection,
                            spec,
                            arguments.bulk.dry_run,
                            arguments.wait.wait_s,
                        )
                        .await;
                }
                let sent = self.send_command(arguments, &payload).await?;
                self.report_command(sent, arguments.wait.wait_s).await
            }
            MailboxAction::Get { command, wait } => {
                let found = self.call_for_command("Get", command).await?;
                self.report_command(found, wait.wait_s).await
            }
            MailboxAction::List { device } => {
                let id = self.device_id(device).await?;
                let answer = self.client.call(COMMANDS, "List", DEVICE.by_id(&id)).await?;
                let commands = entries(&answer, "commands");
                let rows = commands.iter().map(|command| match self.format {
                    Format::Text => row(command),
                    _ => Value::facts_with_nulls(command, self.format.spelling()),
                });
                self.print_rows(COLUMNS, rows.collect::<Result<_, _>>()?)
            }
            MailboxAction::Cancel(command) => {
                let canceled = self.call_for_command("Cancel", command).await?;
                self.print_command(&canceled)
            }
        }
    }

    pub(super) async fn device_id(&mut self, name_or_id: &str) -> Result<String, CliError> {
        DEVICE.id_of(&mut self.client, &Reference::Either(name_or_id.to_owned())).await
    }

    async fn send_command(
        &mut self,
        arguments: &CommandToSend,
        payload: &[u8],
    ) -> Result<DynamicMessage, CliError> {
        let request = json!({
            "device_id": self.device_id(arguments.device.as_deref().unwrap_or_default()).await?,
            "payload": STANDARD.encode(payload),
            "subtopic": arguments.subtopic.as_deref().unwrap_or_default(),
            "expires_in_s": arguments.expires,
            "key": arguments.key.as_deref().unwrap_or_default(),
            "expect_reply": arguments.reply,
            "max_attempts": arguments.max_attempts.unwrap_or(0),
        });
        let sent = self.client.call(COMMANDS, "Send", request).await?;
        let command: pb::Command = typed(&sent)?;
        warn_about_overtaken(command.overtakes.iter());
        if command.via_gateway {
            note(
                "warning: the device reports through a gateway and cannot receive commands; send them to the gateway",
            );
        }
        if arguments.max_attempts.is_some() && command.max_attempts == 0 {
            note("warning: the server is too old for --max-attempts, and may send the command more often");
        }
        Ok(sent)
    }

    async fn call_for_command(
        &mut self,
        method: &str,
        named: &NamedCommand,
    ) -> Result<DynamicMessage, CliError> {
        let request = json!({ "device_id": self.device_id(&named.device).await?, "command_id": named.id });
        self.client.call(COMMANDS, method, request).await
    }

    /// Prints a command. With `wait_s`, first waits for it to finish, and fails unless it succeeded.
    async fn report_command(
        &mut self,
        mut answer: DynamicMessage,
        wait_s: Option<u32>,
    ) -> Result<(), CliError> {
        let Some(wait_s) = wait_s else { return self.print_command(&answer) };
        let waited = self.wait_until_done(&mut answer, wait_s).await;
        // Print even if waiting failed: the command is stored, and the user needs its ID to check it later.
        self.print_command(&answer)?;
        waited?;
        let pb::Command { id, device_id, status, done, failure_reason, .. } = typed(&answer)?;
        let failure = match status.as_str() {
            _ if !done => format!(
                "command {id} is still pending ({status}), so the device can still execute it. Follow it with \
                 `rookery command get {device_id} {id}`, or withdraw it with `rookery command cancel {device_id} {id}`"
            ),
            "sent" | "delivered" | "succeeded" => return Ok(()),
            _ if failure_reason.is_empty() => format!("command {id} finished with status {status}"),
            _ => format!("command {id} finished with status {status}: {failure_reason}"),
        };
        Err(CliError::NotDone(failure))
    }

    async fn wait_until_done(&mut self, answer: &mut DynamicMessage, wait_s: u32) -> Result<(), CliError> {
        let begun = clock::monotonic();
        loop {
            let command: pb::Command = typed(answer)?;
            let left_s = u64::from(wait_s).saturating_sub((clock::monotonic() - begun).as_secs());
            if command.done || left_s == 0 {
                return Ok(());
            }
            let request = json!({
                "device_id": command.device_id, "command_id": command.id, "wait_s": left_s.min(WAIT_MAX_S),
            });
            *answer = self.client.call(COMMANDS, "Get", request).await?;
        }
    }

    pub(super) fn print_command(&self, answer: &DynamicMessage) -> Result<(), CliError> {
        let shown = match self.format {
            Format::Text => as_text_output(answer)?,
            _ => Value::facts_with_nulls(answer, self.format.spelling())?,
        };
        print_object(self.format, &shown)
    }
}

pub(super) fn payload_of(message: Option<&str>, path: Option<&Path>) -> Result<Vec<u8>, CliError> {
    Ok(match path {
        Some(path) if path == Path::new("-") => {
            read_payload(io::stdin()).map_err(|error| CliError::Stream { stream: "standard input", error })?
        }
        Some(path) => {
            File::open(file::expand(path)).and_then(read_payload).map_err(CliError::reading(path))?
        }
        None => message.unwrap_or_default().into(),
    })
}

/// The rollout for `--where`. It keeps the defaults of a single command, and ends when that command would expire.
fn rollout_spec(arguments: &CommandToSend, payload: &[u8]) -> serde_json::Value {
    let command = json!({
        "binary_payload": STANDARD.encode(payload),
        "subtopic": arguments.subtopic.as_deref().unwrap_or_default(),
        "key": arguments.key.as_deref().unwrap_or_default(),
        "reply": arguments.reply,
        "max_attempts": arguments.max_attempts.unwrap_or(0),
    });
    let expires = format!("{}s", arguments.expires);
    json!({ "command": command, "timeout": expires, "expires": expires })
}

fn read_payload(source: impl Read) -> io::Result<Vec<u8>> {
    let mut payload = Vec::new();
    match source.take(PAYLOAD_BYTES_MAX as u64 + 1).read_to_end(&mut payload)? {
        ..=PAYLOAD_BYTES_MAX => Ok(payload),
        _ => Err(file::invalid("the payload of a command must have at most 64 KiB")),
    }
}

/// Formats a command for text output: status first, unset fields omitted, and UTF-8 payloads decoded.
fn as_text_output(answer: &DynamicMessage) -> Result<Value, CliError> {
    let command: pb::Command = typed(answer)?;
    let all = Value::from_message(answer, Spelling::Snake)?;
    let mut shown = Value::Object(Vec::new());
    shown.push_text("status", &command.status);
    if !command.outcome.is_empty() {
        shown.push_text("outcome", &command.outcome);
    }
    shown.push_text("id", &command.id);
    shown.push("done", Value::Bool(command.done));
    shown.push("attempts", Value::Number(command.attempts.into()));
    for name in [
        "max_attempts",
        "failure_reason",
        "created_time",
        "delivered_time",
        "expires_time",
        "subtopic",
        "key",
        "replaced_by",
    ] {
        if let Some(value) = all.get(name) {
            shown.push(name, value.clone());
        }
    }
    if command.call {
        shown.push("call", Value::Bool(true));
    }
    let parts = [
        ("payload", &command.payload, command.payload_bytes),
        ("reply", &command.reply, command.reply_bytes),
    ];
    for (name, bytes, whole_bytes) in parts {
        if bytes.len() < whole_bytes as usize {
            shown.push_text(&format!("{name}_truncated"), &format!("{} of {whole_bytes} bytes", bytes.len()));
        }
        match as_text(bytes) {
            Some("") => {}
            Some(text) => shown.push_text(name, text),
            None => shown.push_text(&format!("{name}_base64"), &STANDARD.encode(bytes)),
        }
    }
    Ok(shown)
}

fn row(answer: &DynamicMessage) -> Result<Value, CliError> {
    let command: pb::Command = typed(answer)?;
    let mut row = Value::facts(answer, Spelling::Snake)?;
    // The status of an answered call says more: whether the device succeeded.
    if matches!(command.outcome.as_str(), "not-sent" | "unknown") {
        row.replace("status", Value::Text(command.outcome.clone()));
    }
    for (name, bytes) in [("payload", &command.payload), ("reply", &command.reply)] {
        let cell = match as_text(bytes) {
            Some(text) => abridged(text, CELL_CHARACTERS_MAX, "..."),
            None => "(not text)".to_owned(),
        };
        row.replace(name, Value::Text(cell));
    }
    Ok(row)
}

/// Decodes UTF-8. Tolerates a partial last character, because the server truncates at a multiple of 1 KiB.
fn as_text(bytes: &[u8]) -> Option<&str> {
    match str::from_utf8(bytes) {
        Err(error) if error.error_len().is_none() && bytes.len().is_multiple_of(1024) => {
            str::from_utf8(&bytes[..error.valid_up_to()]).ok()
        }
        text => text.ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_was_cut_within_a_character_is_still_text() {
        let long = format!("a{}", "я".repeat(600));
        assert_eq!(as_text(&long.as_bytes()[..1024]), Some(&long[..1023]));
        assert_eq!([as_text(b"a\xd1"), as_text(&[0xff; 1024])], [None, None]);
    }
}
