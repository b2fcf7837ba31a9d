//! `rookery session` and `rookery space`.

use rookery_engine::domain::plain_text;
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::CommandContext;
use super::listing::Listing;
use super::queue::{OFFLINE_COLUMNS, note_unknown_queues};
use crate::arguments::Format;
use crate::arguments::cluster::{SessionCommand, SpaceCommand, TrafficMeasure};
use crate::entity::{self, ENTITIES};
use crate::error::CliError;
use crate::output::extent::enumeration;
use crate::output::table::{CONNECTED_AT, Column, ID, NAME};
use crate::output::value::Value;
use crate::output::{counted, note, print_facts, print_object, remark, table, terminal, write};
use crate::resource::{Pages, ResourceKind, entries, typed};

pub(super) const SESSIONS: &str = "rookery.admin.v1.SessionService";
pub(super) const SPACES: &str = "rookery.admin.v1.SpaceService";

/// Maximum page size for sessions, shared subscriptions and topic spaces.
pub(super) const PAGE_MAX: u32 = 1000;

const SESSION_COLUMNS: &[Column] = &[
    ID,
    Column::new("NODE", "node").place(1),
    Column::new("TYPE", "entity_type").place(4),
    Column::new("ENTITY", "entity_id").whole(),
    Column::new("NAME", "entity_name"),
    Column::new("CLIENT ID", "client_id"),
    Column::new("ADDRESS", "address").place(2),
    Column::new("SUBSCRIPTIONS", "subscriptions").place(5),
    CONNECTED_AT,
];

const TRAFFIC_COLUMNS: &[Column] = &[
    Column::new("NAME", "entity_name"),
    Column::new("CLIENT ID", "client_id"),
    Column::new("MSG/S IN", "messages_received_per_second"),
    Column::new("MSG/S OUT", "messages_sent_per_second"),
    Column::new("BYTES/S IN", "bytes_received_per_second").place(1),
    Column::new("BYTES/S OUT", "bytes_sent_per_second").place(1),
    Column::new("MESSAGES IN", "messages_received").place(2),
    Column::new("MESSAGES OUT", "messages_sent").place(2),
    Column::new("NODE", "node").place(3),
    ID.place(4),
];

pub(super) const SPACE_COLUMNS: &[Column] = &[
    ID,
    Column::new("TYPE", "type").place(4),
    NAME,
    Column::new("SESSIONS", "sessions").place(1),
    Column::new("SUBSCRIPTIONS", "subscriptions").place(3),
    Column::new("DEVICES", "devices").place(2),
];

const TARGET_COLUMNS: &[Column] = &[
    Column::new("NODE", "node").place(1),
    Column::new("SESSION", "session_id").whole().place(3),
    Column::new("ENTITY", "entity_id").whole(),
    Column::new("CLIENT ID", "client_id"),
    Column::new("QOS", "qos").place(4),
    Column::new("TOPIC", "topic").place(2),
    Column::new("GROUP", "group"),
];

impl CommandContext {
    pub async fn session(&mut self, command: &SessionCommand) -> Result<(), CliError> {
        match command {
            SessionCommand::List { by_backlog: true, limit, .. } => {
                self.backlogs(limit.limit.unwrap_or(PAGE_MAX)).await
            }
            SessionCommand::List {
                space,
                entity,
                client_id,
                node,
                offline,
                limit,
                by_traffic,
                by_backlog: _,
            } => {
                let text = |given: &Option<String>| given.clone().unwrap_or_default();
                let request = json!({
                    "space_id": self.id_if_given(entity::SPACES, space.as_ref()).await?,
                    "entity_id": self.id_if_given(ENTITIES, entity.as_ref()).await?,
                    "client_id_prefix": text(client_id),
                    "node": text(node),
                    "offline": offline,
                });
                if let Some(measure) = by_traffic {
                    return self.busiest_sessions(request, *measure, limit.limit.unwrap_or(PAGE_MAX)).await;
                }
                let pages = Pages::of_service(SESSIONS, "List", "sessions", request);
                match offline {
                    true => self.offline_sessions(pages, limit.limit).await,
                    false => self.print_pages(pages, limit.limit, SESSION_COLUMNS, "space_id").await,
                }
            }
            SessionCommand::Show { id } => {
                let id = self.session_to_show(id).await?;
                let answer = self.client.call(SESSIONS, "Get", json!({ "session_id": id })).await?;
                note_unknown_queues(typed::<pb::SessionDetails>(&answer)?.session);
                print_facts(self.format, &answer)
            }
            SessionCommand::Kick { ids } => {
                let ids = self.sessions_to_kick(ids).await?;
                if ids.len() > 1 {
                    self.approve(&format!("disconnect {}", enumeration("session", &ids, ids.len()))).await?;
                }
                for id in ids {
                    self.client.call(SESSIONS, "Kick", json!({ "session_id": id })).await?;
                }
                print_object(self.format, &Value::Object(Vec::new()))
            }
            SessionCommand::Delete { ids, discard, confirmed } => {
                let mut targets = Vec::new();
                for id in ids {
                    targets.push(self.affected_session(id).await?);
                }
                self.approve_for_queues("permanently delete", ids).await?;
                let question = format!("Permanently delete {}, and all queued messages?", targets.join("; "));
                self.confirm(*confirmed, &question).await?;
                for (id, target) in ids.iter().zip(targets) {
                    self.client
                        .call(SESSIONS, "Delete", json!({ "session_id": id, "discard": discard }))
                        .await?;
                    remark(&format!("deleted {target}"));
                }
                print_object(self.format, &Value::Object(Vec::new()))
            }
        }
    }

    async fn busiest_sessions(
        &mut self,
        mut request: serde_json::Value,
        measure: TrafficMeasure,
        limit: u32,
    ) -> Result<(), CliError> {
        request["page_size"] = limit.min(PAGE_MAX).into();
        request["order"] = json!(match measure {
            TrafficMeasure::MessagesIn => "MESSAGES_RECEIVED",
            TrafficMeasure::MessagesOut => "MESSAGES_SENT",
            TrafficMeasure::BytesIn => "BYTES_RECEIVED",
            TrafficMeasure::BytesOut => "BYTES_SENT",
        });
        let answer = self.client.call(SESSIONS, "List", request).await?;
        let found: pb::ListSessionsResponse = typed(&answer)?;
        for node in found.silent_nodes {
            note(&format!("note: {node} is not responding: its sessions are missing"));
        }
        self.print_flattened(TRAFFIC_COLUMNS, &entries(&answer, "sessions")).await?;
        if self.format == Format::Text {
            remark(
                "note: only open connections are listed; to find a client that reconnects for each burst, run \
                 rookery message follow REGISTRY --details",
            );
        }
        Ok(())
    }

    async fn offline_sessions(&mut self, pages: Pages, limit: Option<u32>) -> Result<(), CliError> {
        let pages = pages.inspecting(|page| {
            note_unknown_queues(typed::<pb::ListSessionsResponse>(page)?.sessions);
            Ok(())
        });
        self.list_flattened(pages, limit, OFFLINE_COLUMNS).await
    }

    pub async fn space(&mut self, command: &SpaceCommand) -> Result<(), CliError> {
        match command {
            SpaceCommand::List(limit) => {
                let pages = Pages::of_service(SPACES, "List", "spaces", json!({}));
                self.print_pages(pages, limit.limit, SPACE_COLUMNS, "id").await
            }
            SpaceCommand::Routes { topic, publisher } => {
                let publisher = entity::id_of(&mut self.client, ENTITIES, publisher).await?;
                let request = json!({ "topic": topic, "entity_id": publisher });
                let answer = self.client.call(SPACES, "GetRoutes", request).await?;
                if self.format != Format::Text {
                    return print_facts(self.format, &answer);
                }
                let route = Value::facts(&answer, self.format.spelling())?;
                let stored =
                    if route.get("permanent") == Some(&Value::Bool(true)) { ", permanent" } else { "" };
                let total = route.number("total").unwrap_or(0);
                let topic = plain_text::one_line(route.text("canonical_topic"));
                let head = format!("{topic}{stored}: {}\n", counted(total, "session"));
                let targets = match route.get("targets") {
                    Some(Value::List(targets)) => targets.clone(),
                    _ => Vec::new(),
                };
                write(&(terminal::fitted(&head) + &table::shown(TARGET_COLUMNS, &targets)))?;
                let outputs = typed::<pb::GetRoutesResponse>(&answer)?.outputs;
                if !outputs.is_empty() {
                    remark(&format!("outputs that take this topic: {}", outputs.join(", ")));
                }
                Ok(())
            }
        }
    }

    pub(super) async fn id_if_given(
        &mut self,
        kinds: &[&'static ResourceKind],
        text: Option<&String>,
    ) -> Result<String, CliError> {
        match text {
            Some(text) => entity::id_of(&mut self.client, kinds, text).await,
            None => Ok(String::new()),
        }
    }

    /// Prints the entries of a paginated method, including fields with default values.
    async fn print_pages(
        &mut self,
        pages: Pages,
        limit: Option<u32>,
        columns: &[Column],
        space_field: &'static str,
    ) -> Result<(), CliError> {
        let spelling = self.format.spelling();
        let listing = Listing::new(self.format, columns, limit).with_folders(space_field);
        listing.print(self, pages, |message| Value::facts(message, spelling)).await
    }
}
