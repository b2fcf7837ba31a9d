//! `rookery queue` and `rookery partition`.

use prost_reflect::DynamicMessage;
use rookery_engine::domain::plain_text;
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::CommandContext;
use super::message::row;
use crate::arguments::Format;
use crate::arguments::queue::{PartitionCommand, QueuesCommand};
use crate::entity::{ENTITIES, SPACES};
use crate::error::CliError;
use crate::mqtt::properties::object;
use crate::output::table::{Column, EXPIRES_AT, OFFLINE_SINCE, OLDEST_AT};
use crate::output::value::{Spelling, Value};
use crate::output::{note, print_facts, remark};
use crate::resource::{entries, typed};

const QUEUES: &str = "rookery.admin.v1.QueueService";
const PARTITIONS: &str = "rookery.admin.v1.PartitionService";

const SESSION: Column = Column::new("ID", "session_id").whole();
const ENTITY: Column = Column::new("ENTITY", "entity_id").whole().place(6);
const ENTITY_NAME: Column = Column::new("NAME", "entity_name");
const CLIENT_ID: Column = Column::new("CLIENT ID", "client_id").place(1);
const WAITING: Column = Column::new("WAITING", "messages");
const DROPPED: Column = Column::new("DROPPED", "dropped").place(2);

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
];

const MESSAGE_COLUMNS: &[Column] = &[
    Column::new("TOPIC", "topic").whole(),
    Column::new("PAYLOAD", "payload"),
    Column::new("PUBLISHED AT", "at").place(1),
];

const PARTITION_COLUMNS: &[Column] = &[
    Column::new("PARTITION", "number"),
    Column::new("STATE", "state"),
    Column::new("LEADER", "leader"),
    Column::new("REPLICAS", "replicas"),
    Column::new("MISSING", "missing"),
    Column::new("MOVING TO", "wanted").place(1),
];

impl CommandContext {
    /// Runs one command.
    pub async fn queue(&mut self, command: &QueuesCommand) -> Result<(), CliError> {
        match command {
            QueuesCommand::List { space, entity, limit } => {
                let request = json!({
                    "space_id": self.id_if_given(SPACES, space.as_ref()).await?,
                    "entity_id": self.id_if_given(ENTITIES, entity.as_ref()).await?,
                    "limit": limit,
                });
                let answer = self.client.call(QUEUES, "List", request).await?;
                note_silent_partitions(typed::<pb::ListQueuesResponse>(&answer)?.silent_partitions);
                self.print_persistent(QUEUE_COLUMNS, &entries(&answer, "sessions"))
            }
            QueuesCommand::Peek { id, limit } => {
                let answer =
                    self.client.call(QUEUES, "Peek", json!({ "session_id": id, "limit": limit })).await?;
                let rows = entries(&answer, "messages").into_iter().map(|message| match self.format {
                    Format::Text => row(&message),
                    _ => object(&message, self.format.spelling()),
                });
                self.print_rows(MESSAGE_COLUMNS, rows.collect::<Result<_, _>>()?)
            }
            QueuesCommand::Purge { id, confirmed } => {
                confirmed.ask(&format!("Drop all messages that wait for {}?", plain_text::one_line(id)))?;
                let answer = self.client.call(QUEUES, "Purge", json!({ "session_id": id })).await?;
                print_facts(self.format, &answer)
            }
        }
    }

    /// Runs one command.
    pub async fn partition(&mut self, PartitionCommand::List: &PartitionCommand) -> Result<(), CliError> {
        let answer = self.client.call(PARTITIONS, "List", json!({})).await?;
        let partitions = entries(&answer, "partitions");
        if partitions.is_empty() {
            remark("no partitions: they start with the first persistent session");
        }
        let rows = partitions.iter().map(|partition| match self.format {
            Format::Text => typed(partition).map(partition_row),
            _ => Value::facts(partition, self.format.spelling()),
        });
        self.print_rows(PARTITION_COLUMNS, rows.collect::<Result<_, _>>()?)
    }

    /// Prints persistent sessions. In a table, one row has the fields of a session, its persistence and its queue.
    pub(super) fn print_persistent(
        &self,
        columns: &[Column],
        sessions: &[DynamicMessage],
    ) -> Result<(), CliError> {
        let rows = sessions.iter().map(|session| match self.format {
            Format::Text => Value::facts(session, Spelling::Snake).map(|it| Value::Object(flattened(it))),
            _ => Value::facts(session, self.format.spelling()),
        });
        self.print_rows(columns, rows.collect::<Result<_, _>>()?)
    }
}

fn flattened(object: Value) -> Vec<(String, Value)> {
    let Value::Object(fields) = object else { return Vec::new() };
    let parts = fields.into_iter().map(|(name, value)| match value {
        Value::Object(_) => flattened(value),
        _ => vec![(name, value)],
    });
    parts.flatten().collect()
}

/// Says which of the partitions of these sessions did not answer.
pub(super) fn note_unknown_queues(sessions: impl IntoIterator<Item = pb::Session>) {
    let unknown = sessions.into_iter().filter_map(|it| it.persistence).filter(|it| it.queue.is_none());
    note_silent_partitions(unknown.map(|it| it.partition).collect());
}

fn note_silent_partitions(mut numbers: Vec<u32>) {
    numbers.sort_unstable();
    numbers.dedup();
    if !numbers.is_empty() {
        let numbers = numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
        note(&format!("note: no answer from partition {numbers}: what waits there is not shown"));
    }
}

fn partition_row(partition: pb::Partition) -> Value {
    let pb::Partition { number, leader, replicas, missing, wanted, state, full } = partition;
    let texts = [
        ("number", number.to_string()),
        ("state", if full { format!("{state}, disk full") } else { state }),
        ("leader", leader),
        ("replicas", replicas.join(", ")),
        ("missing", missing.join(", ")),
        ("wanted", if wanted == replicas { String::new() } else { wanted.join(", ") }),
    ];
    Value::Object(texts.map(|(name, text)| (name.to_owned(), Value::Text(text))).into())
}
