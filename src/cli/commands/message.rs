//! `rookery message`.

use std::fs;
use std::io::IsTerminal as _;

use clap::error::ErrorKind;
use prost_reflect::{DynamicMessage, Value as Field};
use rookery_engine::domain::plain_text;
use rookery_engine::domain::plain_text::abridged;
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_proto::rookery::messages::v1::Message;
use serde_json::json;

use super::CommandContext;
use super::listing::Listing;
use crate::arguments::Format;
use crate::arguments::message::{FollowMessages, MessageCommand, PublishMessages, StoredMessages};
use crate::arguments::target::Reference;
use crate::entity::{self, ENTITIES};
use crate::error::CliError;
use crate::mqtt::print::Print;
use crate::mqtt::properties::{dynamic, object, payload};
use crate::mqtt::publish::{
    NOT_RECEIVED, NOT_RETAINED, QUEUE_COMMAND_HINT, is_device_command, lines_of_stdin,
};
use crate::output::extent::known;
use crate::output::table::{Column, STORED_AT};
use crate::output::value::{Spelling, Value};
use crate::output::{counted, json, note, print_object, write_bytes};
use crate::resource::{DEVICE, Pages, typed};

pub(super) const MESSAGES: &str = "rookery.messages.v1.MessageService";

/// Largest page of stored messages.
const PAGE_MAX: u32 = 1000;

/// Characters of a payload that a table shows.
const PAYLOAD_CHARACTERS_MAX: usize = 80;

const NEITHER: &str = "note: nobody received the message, and it was not retained: this topic does not store messages. To reach a \
     device that connects later, publish to its config topic";

const COLUMNS: &[Column] = &[
    Column::new("TOPIC", "topic").whole(),
    Column::new("PAYLOAD", "payload"),
    Column::new("STORED BY", "publisher_id").whole().place(2),
    STORED_AT,
];

impl CommandContext {
    pub async fn message(&mut self, command: &MessageCommand) -> Result<(), CliError> {
        match command {
            MessageCommand::Publish(arguments) => self.publish_messages(arguments).await,
            MessageCommand::List { stored, limit } => {
                let request = self.stored(stored).await?;
                let pages = Pages::of_service(MESSAGES, "ReadStored", "messages", request);
                let format = self.format;
                let to_row = |message: &DynamicMessage| match format {
                    Format::Text => row(message),
                    _ => object(message, format.spelling()),
                };
                Listing::new(format, COLUMNS, limit.limit).print(self, pages, to_row).await
            }
            MessageCommand::Delete { stored, confirmed } => {
                let request = self.stored(stored).await?;
                let ids =
                    ["publisher_id", "space_id"].map(|field| request[field].as_str().unwrap_or_default());
                let owner = ids.into_iter().find(|id| !id.is_empty()).unwrap_or_default();
                let owner = self.client.describe(ENTITIES, owner).await?;
                let topics = match stored.topic.as_deref() {
                    None => "all topics".to_owned(),
                    Some(filter) => format!("{filter:?}"),
                };
                if self.needs_approval() {
                    let pages = Pages::of_service(MESSAGES, "ReadStored", "messages", request.clone());
                    let found = pages.take(&mut self.client, PAGE_MAX, PAGE_MAX).await.ok();
                    let bound = if found.as_ref().is_some_and(|(_, more)| *more) { "at least " } else { "" };
                    let count = known(found.map(|(messages, _)| messages.len() as u64), "stored message");
                    self.approve(&format!("permanently delete {bound}{count} on {topics} of {owner}"))
                        .await?;
                }
                let question = format!("Permanently delete the stored messages on {topics} of {owner}?");
                self.confirm(*confirmed, &question).await?;
                let mut deleted = 0;
                loop {
                    let answer = self.client.call(MESSAGES, "DeleteStored", request.clone()).await?;
                    let answer = Value::facts(&answer, Spelling::Snake)?;
                    deleted += answer.number("deleted").unwrap_or(0);
                    if answer.get("more") != Some(&Value::Bool(true)) {
                        break;
                    }
                }
                print_object(
                    self.format,
                    &Value::Object(vec![("deleted".into(), Value::Number(deleted.into()))]),
                )
            }
            MessageCommand::Follow(arguments) => self.follow(arguments).await,
        }
    }

    async fn publish_messages(&mut self, arguments: &PublishMessages) -> Result<(), CliError> {
        let id = entity::id_of(&mut self.client, ENTITIES, &arguments.publisher).await?;
        let source = &arguments.source;
        // Print each warning only once, even if many lines are published.
        let mut said = Vec::new();
        let mut say = |missed: Option<&'static str>| {
            if let Some(text) = missed.filter(|text| !said.contains(text)) {
                note(text);
                if text != NOT_RETAINED && is_device_command(&arguments.topic) {
                    note(QUEUE_COMMAND_HINT);
                }
                said.push(text);
            }
        };
        if source.stdin {
            let mut lines = lines_of_stdin();
            while let Some(line) = lines.recv().await {
                let line = line.map_err(|error| CliError::Stream { stream: "standard input", error })?;
                say(self.publish_message(&id, arguments, line.trim_suffix(b"\r")).await?);
            }
            return Ok(());
        }
        let payload = match &source.file {
            Some(path) => fs::read(path).map_err(CliError::reading(path))?,
            None => source.message.clone().unwrap_or_default().into_bytes(),
        };
        say(self.publish_message(&id, arguments, &payload).await?);
        Ok(())
    }

    /// Publishes one message. Returns a warning if it had no subscribers or `--retain` had no effect.
    async fn publish_message(
        &mut self,
        id: &str,
        arguments: &PublishMessages,
        payload: &[u8],
    ) -> Result<Option<&'static str>, CliError> {
        let message = Message {
            topic: arguments.topic.clone(),
            payload: payload.to_vec().into(),
            qos: arguments.qos.bits().into(),
            retain: arguments.retain,
            ..arguments.properties.message()
        };
        let message = Value::from_message(&dynamic(&message)?, Spelling::Snake)?;
        let request = json!({ "entity_id": id, "message": message });
        let answer = self.client.call(MESSAGES, "Publish", request).await?;
        let answer = Value::from_message(&answer, Spelling::Snake)?;
        let is_not = |field| answer.get(field) == Some(&Value::Bool(false));
        Ok(match (is_not("stored"), is_not("delivered"), arguments.retain) {
            (true, true, true) => Some(NEITHER),
            (true, true, false) => Some(NOT_RECEIVED),
            (true, false, true) => Some(NOT_RETAINED),
            _ => None,
        })
    }

    /// Resolves a name or ID to a registry or broker ID, or else to a device's registry ID and device ID.
    async fn space_and_device(&mut self, text: &str) -> Result<(String, Option<String>), CliError> {
        let found = entity::space_or_device(&mut self.client, text).await?;
        let id = found.id;
        if found.kind != DEVICE.word {
            return Ok((id, None));
        }
        let device = DEVICE.find(&mut self.client, &Reference::Id(id.clone())).await?;
        Ok((Value::from_message(&device, Spelling::Snake)?.text("registry_id").to_owned(), Some(id)))
    }

    /// The request that selects stored messages.
    async fn stored(&mut self, stored: &StoredMessages) -> Result<serde_json::Value, CliError> {
        let (space, device) = self.space_and_device(&stored.space).await?;
        let publisher = match (&stored.stored_by, device) {
            (Some(text), None) => entity::id_of(&mut self.client, ENTITIES, text).await?,
            (Some(text), Some(_)) => {
                let rule = "applies to a registry or broker, not to a device".to_owned();
                return Err(CliError::Argument { flag: "--stored-by", rule, value: text.clone() });
            }
            (None, device) => device.unwrap_or_default(),
        };
        let filter = stored.topic.clone().unwrap_or_default();
        Ok(json!({ "space_id": space, "filter": filter, "publisher_id": publisher }))
    }

    async fn follow(&mut self, arguments: &FollowMessages) -> Result<(), CliError> {
        let (space, device) = self.space_and_device(&arguments.space).await?;
        let filters = match (&arguments.topic, &device) {
            (Some(topic), _) => vec![topic.clone()],
            (None, Some(id)) => vec![format!("$devices/{id}/commands/#"), format!("$devices/{id}/config/#")],
            (None, None) => {
                // Exit as for a usage error. Clap cannot detect this one, because only the server knows the resource's
                // kind.
                let rule = "a registry or broker needs --topic <FILTER>\n";
                clap::Error::raw(ErrorKind::MissingRequiredArgument, rule).exit()
            }
        };
        let publisher_id = self.id_if_given(ENTITIES, arguments.publisher.as_ref()).await?;
        let client_id = arguments.client_id.clone().unwrap_or_default();
        let request = json!({
            "space_id": space, "device_id": device.unwrap_or_default(), "filter": filters[0], "more_filters": filters[1..],
            "publisher_id": publisher_id, "client_id": client_id,
        });
        let mut answers = self.client.watch(MESSAGES, "Follow", request).await?;
        note("following");
        let print = Print::new(self.format, arguments.details, &filters);
        // Scripts that read a pipe expect only the payload.
        let names_publisher =
            self.format == Format::Text && !arguments.details && std::io::stdout().is_terminal();
        let mut messages = 0;
        while arguments.count.is_none_or(|count| messages < count) {
            let answer = tokio::select! {
                answer = answers.next() => answer?,
                interrupted = tokio::signal::ctrl_c() => {
                    return interrupted.map_err(|error| CliError::Stream { stream: "signals", error });
                }
            };
            let Some(answer) = answer else { break };
            if let Some(Field::U64(left_out @ 1..)) = answer.get_field_by_name("left_out").as_deref() {
                let left_out = counted(*left_out, "message");
                note(&format!(
                    "{left_out} skipped: the rate exceeded 500 per second, or the reader is too slow"
                ));
            }
            let message = answer.get_field_by_name("message").filter(|_| answer.has_field_by_name("message"));
            let Some(message) = message.as_deref().and_then(Field::as_message) else { continue };
            let fields: Message = typed(message)?;
            let prefix = if names_publisher { publisher_prefix(&fields) } else { String::new() };
            if !write_bytes(&[prefix.into_bytes(), self.shown(message, &print)?].concat())? {
                break;
            }
            messages += 1;
        }
        Ok(())
    }

    fn shown(&self, message: &DynamicMessage, print: &Print) -> Result<Vec<u8>, CliError> {
        if matches!(self.format, Format::Json | Format::JsonRest) {
            return Ok(json::line(&object(message, self.format.spelling())?).into());
        }
        let topic = message.get_field_by_name("topic");
        let publish = PublishRef {
            topic: topic.as_deref().and_then(Field::as_str).unwrap_or_default(),
            payload: &payload(message),
            ..PublishRef::default()
        };
        Ok(print.message(&publish, more(message)?))
    }
}

/// Formats the publisher as `[name client-id] `, as far as it is known.
fn publisher_prefix(message: &Message) -> String {
    let name =
        if message.publisher_name.is_empty() { &message.publisher_id } else { &message.publisher_name };
    match format!("{name} {}", message.client_id).trim() {
        "" => String::new(),
        publisher => format!("[{}] ", plain_text::one_line(publisher)),
    }
}

/// The optional fields of a message.
fn more(message: &DynamicMessage) -> Result<Vec<(String, Value)>, CliError> {
    let Value::Object(mut fields) = object(message, Spelling::Snake)? else { return Ok(Vec::new()) };
    // Show the timestamp only for stored messages, which may be old.
    let is_stored = fields.iter().any(|(name, value)| name == "retain" && *value == Value::Bool(true));
    fields.retain(|(name, _)| match name.as_str() {
        "topic" | "payload" | "payload_base64" | "qos" => false,
        "at" => is_stored,
        _ => true,
    });
    Ok(fields)
}

/// Formats a message as a table row, with a truncated payload, or only the size of a binary one.
pub(super) fn row(message: &DynamicMessage) -> Result<Value, CliError> {
    let mut row = Value::from_message(message, Spelling::Snake)?;
    if let Value::Object(fields) = &mut row
        && let Some((_, shown)) = fields.iter_mut().find(|(name, _)| name == "payload")
    {
        let text = match String::from_utf8(payload(message)) {
            Ok(text) => abridged(&text, PAYLOAD_CHARACTERS_MAX, "..."),
            Err(error) => format!("({} bytes)", error.as_bytes().len()),
        };
        *shown = Value::Text(text);
    }
    Ok(row)
}
