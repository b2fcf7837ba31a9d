//! `rookery queue`.

use std::cmp::Reverse;

use prost_reflect::DynamicMessage;
use rookery_engine::domain::plain_text;
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::CommandContext;
use super::listing::Listing;
use super::message::row;
use crate::arguments::Format;
use crate::arguments::queue::QueuesCommand;
use crate::entity::{ENTITIES, SPACES};
use crate::error::CliError;
use crate::mqtt::properties::object;
use crate::output::table::{Column, EXPIRES_AT, OFFLINE_SINCE, OLDEST_AT};
use crate::output::value::{Spelling, Value};
use crate::output::{note, print_facts};
use crate::resource::{Pages, entries, typed};

const QUEUES: &str = "rookery.admin.v1.QueueService";

const SESSION: Column = Column::new("ID", "session_id").whole();
pub(super) const ENTITY: Column = Column::new("ENTITY", "entity_id").whole().place(6);
const ENTITY_NAME: Column = Column::new("NAME", "entity_name");
pub(super) const CLIENT_ID: Column = Column::new("CLIENT ID", "client_id").place(1);
pub(super) const WAITING: Column = Column::new("WAITING", "messages");
pub(super) const DROPPED: Column = Column::new("DROPPED", "dropped").place(2);

pub(super) const OFFLINE_COLUMNS: &[Column] = &[
    SESSION,
    ENTITY,
    ENTITY_NAME,
    CLIENT_ID,
    OFFLINE_SINCE,
    EXPIRES_AT,
    Column::new("SUBSCRIPTIONS", "subscriptions").place(7),
    WAITING,
    OLDEST_AT,
    DROPPED,
];

const QUEUE_COLUMNS: &[Column] = &[
    SESSION,
    ENTITY,
    ENTITY_NAME,
    CLIENT_ID,
    WAITING,
    Column::new("BYTES", "bytes"),
    OLDEST_AT,
    DROPPED,
    OFFLINE_SINCE,
    Column::new("PARTITION", "partition").place(7),
    Column::new("GROUP", "name").place(1),
    Column::new("DROP REASON", "last_drop_reason").place(8),
];

const MESSAGE_COLUMNS: &[Column] = &[
    Column::new("TOPIC", "topic").whole(),
    Column::new("PAYLOAD", "payload"),
    Column::new("PUBLISHED AT", "at").place(1),
    Column::new("ID", "id").whole(),
];

impl CommandContext {
    pub async fn queue(&mut self, command: &QueuesCommand) -> Result<(), CliError> {
        match command {
            QueuesCommand::List { space, entity, limit } => {
                let request = json!({
                    "space_id": self.id_if_given(SPACES, space.as_ref()).await?,
                    "entity_id": self.id_if_given(ENTITIES, entity.as_ref()).await?,
                    "limit": limit,
                });
                let answer = self.client.call(QUEUES, "List", request).await?;
                self.print_queues(&answer).await
            }
            QueuesCommand::Peek { id, limit } => {
                let answer =
                    self.client.call(QUEUES, "Peek", json!({ "session_id": id, "limit": limit })).await?;
                let pb::PeekQueueResponse { silent_partitions, message_ids, .. } = typed(&answer)?;
                note_silent_partitions(silent_partitions);
                let rows = entries(&answer, "messages").into_iter().map(|message| match self.format {
                    Format::Text => row(&message),
                    _ => object(&message, self.format.spelling()),
                });
                let mut rows: Vec<Value> = rows.collect::<Result<_, _>>()?;
                rows.iter_mut().zip(message_ids).for_each(|(row, id)| row.push("id", Value::Text(id)));
                self.print_rows(MESSAGE_COLUMNS, rows)
            }
            QueuesCommand::Remove { id, message_id, confirmed } => {
                let target = self.affected_session(id).await?;
                let question = format!("Delete message {message_id} from the queue of {target}?");
                self.confirm(*confirmed, &plain_text::one_line(&question)).await?;
                let request = json!({ "session_id": id, "message_id": message_id });
                print_facts(self.format, &self.client.call(QUEUES, "RemoveMessage", request).await?)
            }
            QueuesCommand::Purge { id, confirmed } => {
                let target = self.affected_session(id).await?;
                self.approve_for_queues("empty the queue of", std::slice::from_ref(id)).await?;
                self.confirm(*confirmed, &format!("Delete all messages queued for {target}?")).await?;
                let answer = self.client.call(QUEUES, "Purge", json!({ "session_id": id })).await?;
                print_facts(self.format, &answer)
            }
        }
    }

    /// Prints sessions and shared subscriptions in one list, largest queue first.
    async fn print_queues(&mut self, answer: &DynamicMessage) -> Result<(), CliError> {
        let pb::ListQueuesResponse { sessions, groups, silent_partitions } = typed(answer)?;
        note_silent_partitions(silent_partitions);
        let of_sessions = sessions.into_iter().map(|session| session.persistence?.queue);
        let queues = of_sessions.chain(groups.into_iter().map(|group| group.queue));
        let mut owners: Vec<_> =
            queues.zip([entries(answer, "sessions"), entries(answer, "groups")].concat()).collect();
        owners.sort_by_key(|(queue, _)| Reverse(queue.as_ref().map(|queue| queue.bytes)));
        let rows = owners.iter().map(|(_, owner)| {
            let mut row = flat_row(owner, self.format)?;
            // Show a stable ID: the persistent session's, or else the shared subscription's.
            if self.format == Format::Text && row.get(SESSION.field).is_none() {
                row.push(SESSION.field, Value::Text(row.text("id").to_owned()));
            }
            Ok(row)
        });
        let rows = rows.collect::<Result<_, CliError>>()?;
        self.print_with_folders(QUEUE_COLUMNS, rows, "space_id").await
    }

    /// Prints a list of messages, flattening nested fields for a table.
    pub(super) async fn print_flattened(
        &mut self,
        columns: &[Column],
        owners: &[DynamicMessage],
    ) -> Result<(), CliError> {
        let rows = owners.iter().map(|owner| flat_row(owner, self.format)).collect::<Result<_, _>>()?;
        self.print_with_folders(columns, rows, "space_id").await
    }

    /// As [`Self::print_flattened`], for a paginated method.
    pub(super) async fn list_flattened(
        &mut self,
        pages: Pages,
        limit: Option<u32>,
        columns: &[Column],
    ) -> Result<(), CliError> {
        let format = self.format;
        let listing = Listing::new(format, columns, limit).with_folders("space_id");
        listing.print(self, pages, |owner| flat_row(owner, format)).await
    }
}

/// Converts a message to a row. For a table, nested objects such as the queue are flattened.
fn flat_row(owner: &DynamicMessage, format: Format) -> Result<Value, CliError> {
    match format {
        Format::Text => Value::facts(owner, Spelling::Snake).map(|it| Value::Object(flattened(it))),
        _ => Value::facts(owner, format.spelling()),
    }
}

/// Recursively replaces nested objects with their fields.
pub(super) fn flattened(object: Value) -> Vec<(String, Value)> {
    let Value::Object(fields) = object else { return Vec::new() };
    let parts = fields.into_iter().map(|(name, value)| match value {
        Value::Object(_) => flattened(value),
        _ => vec![(name, value)],
    });
    parts.flatten().collect()
}

/// Prints a note if the partition of any of these sessions did not respond.
pub(super) fn note_unknown_queues(sessions: impl IntoIterator<Item = pb::Session>) {
    let unknown = sessions.into_iter().filter_map(|it| it.persistence).filter(|it| it.queue.is_none());
    note_silent_partitions(unknown.map(|it| it.partition).collect());
}

/// Prints a note that these partitions did not respond, unless the list is empty.
pub(super) fn note_silent_partitions(mut numbers: Vec<u32>) {
    numbers.sort_unstable();
    numbers.dedup();
    if !numbers.is_empty() {
        let numbers = numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
        note(&format!("note: no response from partition {numbers}: messages queued there are not shown"));
    }
}
