//! `rookery group`: inspects shared subscriptions.

use prost_reflect::DynamicMessage;
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::CommandContext;
use super::queue::{CLIENT_ID, DROPPED, ENTITY, WAITING, flattened, note_silent_partitions};
use crate::arguments::Format;
use crate::arguments::group::GroupCommand;
use crate::entity::{ENTITIES, SPACES};
use crate::error::CliError;
use crate::output::table::{self, Column, ID, OFFLINE_SINCE, OLDEST_AT};
use crate::output::value::{Spelling, Value};
use crate::output::{note, print_facts, print_object, write};
use crate::resource::{Pages, entries, typed};

pub(super) const GROUPS: &str = "rookery.admin.v1.GroupService";

const GROUP_COLUMNS: &[Column] = &[
    ID,
    ENTITY,
    Column::new("NAME", "entity_name").place(3),
    Column::new("GROUP", "name"),
    Column::new("FILTER", "topic_filter").place(5),
    Column::new("MEMBERS", "members"),
    Column::new("CONNECTED", "connected_members").place(1),
    Column::new("SLOW", "slow_members"),
    WAITING,
    Column::new("BYTES", "bytes").place(7),
    OLDEST_AT.place(1),
    DROPPED,
];

const MEMBER_COLUMNS: &[Column] = &[
    Column::new("SESSION", "id").whole(),
    CLIENT_ID.place(0),
    Column::new("STATE", "state"),
    Column::new("NODE", "node").place(2),
    Column::new("QOS", "qos").place(5),
    Column::new("IN FLIGHT", "in_flight_messages"),
    Column::new("UNACKNOWLEDGED FOR", "waited").place(1),
    Column::new("ADDRESS", "address").place(4),
    OFFLINE_SINCE,
];

impl CommandContext {
    pub async fn group(&mut self, command: &GroupCommand) -> Result<(), CliError> {
        match command {
            GroupCommand::List { space, entity, name, limit } => {
                let request = json!({
                    "space_id": self.id_if_given(SPACES, space.as_ref()).await?,
                    "entity_id": self.id_if_given(ENTITIES, entity.as_ref()).await?,
                    "name_prefix": name.clone().unwrap_or_default(),
                });
                let pages = Pages::of_service(GROUPS, "List", "groups", request).inspecting(|page| {
                    let page: pb::ListGroupsResponse = typed(page)?;
                    note_silence(page.silent_partitions, &page.silent_nodes);
                    Ok(())
                });
                self.list_flattened(pages, limit.limit, GROUP_COLUMNS).await
            }
            GroupCommand::Show { id } => {
                let answer = self.client.call(GROUPS, "Get", json!({ "group_id": id })).await?;
                let details: pb::GroupDetails = typed(&answer)?;
                note_silence(details.silent_partitions, &details.silent_nodes);
                if self.format != Format::Text {
                    return print_facts(self.format, &answer);
                }
                if let Some(group) = Value::facts(&answer, Spelling::Snake)?.get("group") {
                    print_object(self.format, group)?;
                }
                let rows =
                    entries(&answer, "members").iter().map(member_row).collect::<Result<Vec<_>, _>>()?;
                write(&table::shown(MEMBER_COLUMNS, &rows))
            }
        }
    }
}

fn note_silence(partitions: Vec<u32>, nodes: &[String]) {
    note_silent_partitions(partitions);
    for node in nodes {
        note(&format!("note: no response from {node}: slow members on that node are not shown"));
    }
}

fn member_row(message: &DynamicMessage) -> Result<Value, CliError> {
    let member: pb::GroupMember = typed(message)?;
    let state = match member.queues {
        _ if member.session.is_some_and(|session| session.connected_at.is_none()) => "offline",
        None => "unknown",
        Some(_) if member.slow => "slow",
        Some(_) => "ok",
    };
    let mut row = Value::Object(flattened(Value::facts(message, Spelling::Snake)?));
    row.push_text("state", state);
    if let Some(queues) = member.queues.filter(|queues| queues.in_flight_messages > 0) {
        row.push_text("waited", &format!("{}s", queues.oldest_in_flight_s));
    }
    Ok(row)
}
