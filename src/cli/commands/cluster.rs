//! `rookery cluster` and `rookery node`.

use std::path::Path;
use std::time::Duration;

use prost_reflect::DynamicMessage;
use rookery_engine::clock;
use rookery_engine::domain::plain_text;
use serde_json::json;

use super::health::{self, nodes};
use super::leave::Leave;
use super::node_target::NodeSelector;
use super::{CLUSTER, CommandContext, NODE};
use crate::arguments::Format;
use crate::arguments::cluster::{ClusterCommand, NodeCommand, OptionalNode};
use crate::error::CliError;
use crate::output::table::{Column, ID, NAME};
use crate::output::value::Value;
use crate::output::{
    counted, json, note, print_facts, print_object, table, terminal, write, write_while_read,
};
use crate::resource::entries;

/// Polling interval for drain progress.
const DRAIN_POLL: Duration = Duration::from_millis(500);

/// How long a draining node may be out of service before the command fails. Longer than a leader election.
const LOST_MAX: Duration = Duration::from_secs(15);

/// On a terminal, the columns that show problems come first, and those needed only for diagnosis last.
const NODE_COLUMNS: &[Column] = &[
    NAME,
    ID.place(8),
    Column::new("ADDRESS", "address").place(7),
    Column::new("ROLE", "role").place(1),
    Column::new("STATE", "state"),
    Column::new("TERM", "term").place(11),
    Column::new("LOG", "log_index").place(10),
    Column::new("APPLIED", "applied_index").place(9),
    Column::new("LAG", "lag").place(4),
    Column::new("CONNECTIONS", "connections").place(2),
    Column::new("SESSIONS", "sessions").place(3),
    Column::new("UPTIME S", "uptime_s").place(5),
    Column::new("VERSION", "version").place(6),
    Column::new("NEWEST FORMAT", "newest_format").place(13),
    Column::new("STATE HASH", "state_hash").place(12),
    Column::new("REASON", "reason"),
];

const MEMBER_COLUMNS: &[Column] = &[
    ID,
    NAME,
    Column::new("ADDRESS", "address"),
    Column::new("ROLE", "role"),
    Column::new("REGISTERED", "registered"),
];

impl CommandContext {
    pub async fn cluster(&mut self, command: &ClusterCommand) -> Result<(), CliError> {
        match command {
            ClusterCommand::Status => self.cluster_status().await,
            ClusterCommand::Members => {
                let answer = self.client.call(CLUSTER, "ListMembers", json!({})).await?;
                let members = entries(&answer, "members");
                let rows = members.iter().map(|member| Value::facts(member, self.format.spelling()));
                self.print_rows(MEMBER_COLUMNS, rows.collect::<Result<Vec<_>, _>>()?)
            }
            ClusterCommand::Remove { node, confirmed } => self.remove(&node.node, *confirmed).await,
            ClusterCommand::Promote(node) => self.promote(&node.node).await,
            ClusterCommand::TransferLeader { node } => {
                let request = json!({ "node": node.as_deref().unwrap_or_default() });
                let answer = self.client.call(CLUSTER, "TransferLeadership", request).await?;
                print_facts(self.format, &answer)
            }
            ClusterCommand::SetLease { lease_ms } => {
                self.client.call(CLUSTER, "SetLease", json!({ "lease_ms": lease_ms })).await?;
                print_object(self.format, &Value::Object(Vec::new()))
            }
            ClusterCommand::Rebalance { rate, tolerance, dry_run } => {
                self.rebalance(*rate, *tolerance, *dry_run).await
            }
            ClusterCommand::Events => self.events().await,
            ClusterCommand::Recover(_) | ClusterCommand::Wait { .. } => Ok(()),
        }
    }

    async fn cluster_status(&mut self) -> Result<(), CliError> {
        let answer = self.client.call(CLUSTER, "GetStatus", json!({})).await?;
        let status = Value::facts(&answer, self.format.spelling())?;
        match self.format {
            Format::Text => write_status(&status)?,
            _ => print_facts(self.format, &answer)?,
        }
        health::verdict(&status)
    }

    /// Prints rows as a table in text format, and as an array in other formats.
    pub(super) fn print_rows(&self, columns: &[Column], rows: Vec<Value>) -> Result<(), CliError> {
        match self.format {
            Format::Text => write(&table::shown(columns, &rows)),
            _ => print_object(self.format, &Value::List(rows)),
        }
    }

    async fn events(&mut self) -> Result<(), CliError> {
        let mut events = self.client.watch(CLUSTER, "WatchEvents", json!({})).await?;
        while let Some(event) = events.next().await? {
            let is_late =
                event.get_field_by_name("learned_late").is_some_and(|it| it.as_bool() == Some(true));
            let remark = if is_late { " (at this time or earlier)" } else { "" };
            let event = Value::facts(&event, self.format.spelling())?;
            let line = match self.format {
                Format::Text => {
                    let node = Some(event.text("node")).filter(|node| !node.is_empty()).unwrap_or("-");
                    let text = plain_text::one_line(event.text("text"));
                    format!("{} {} {node} {text}{remark}\n", event.text("at"), event.text("kind"))
                }
                _ => json::line(&event),
            };
            if !write_while_read(&line)? {
                break;
            }
        }
        Ok(())
    }

    /// `is_binding` says whether `data_dir` comes from the flag, and so names the node that the user means.
    pub async fn node(
        &mut self,
        command: &NodeCommand,
        data_dir: Option<&Path>,
        is_binding: bool,
    ) -> Result<(), CliError> {
        match command {
            NodeCommand::Status(node) => self.node_call("GetStatus", node).await,
            NodeCommand::Drain { node, rate, no_wait, timeout } => {
                let wait = (!no_wait).then(|| Duration::from_secs(*timeout));
                let selector = NodeSelector::argument(name(node));
                self.approve_for_nodes("disconnect all clients of", &[name(node).to_owned()]).await?;
                let mut answer = self.drain(selector, *rate, None).await?;
                if wait.is_some() && sessions_left(&answer) > 0 {
                    note("the drain continues if you interrupt this command; `rookery node undrain` ends it");
                    answer = self.drain(selector, *rate, wait).await?;
                }
                let mut facts = Value::facts(&answer, self.format.spelling())?;
                if let Value::Object(fields) = &mut facts {
                    fields.push(("node".to_owned(), Value::Text(self.resolved_name(name(node)).await)));
                }
                print_object(self.format, &facts)
            }
            NodeCommand::Leave { rate, timeout, if_scaled_down, confirmed } => {
                let (rate, limit, confirmed) = (*rate, Duration::from_secs(*timeout), *confirmed);
                let leave =
                    Leave { rate, limit, data_dir, is_binding, confirmed, if_scaled_down: *if_scaled_down };
                self.leave(&leave).await
            }
            NodeCommand::Evacuate(arguments) => self.evacuate(arguments).await,
            NodeCommand::Rejoin(_) => Ok(()),
            NodeCommand::Undrain(node) => {
                self.node_call("Undrain", node).await?;
                self.remark_on_node(name(node), "is no longer draining").await;
                Ok(())
            }
            NodeCommand::Snapshot(node) => {
                self.snapshot(name(node)).await?;
                self.remark_on_node(name(node), "has a current snapshot").await;
                Ok(())
            }
            NodeCommand::LogLevel { filter, node } => {
                let request = json!({ "node": node.as_deref().unwrap_or_default(), "filter": filter });
                self.client.call(NODE, "SetLogFilter", request).await?;
                self.remark_on_node(
                    node.as_deref().unwrap_or_default(),
                    "uses this log level until it restarts",
                )
                .await;
                print_object(self.format, &Value::Object(Vec::new()))
            }
        }
    }

    async fn node_call(&mut self, method: &str, node: &OptionalNode) -> Result<(), CliError> {
        let answer = self.client.call(NODE, method, json!({ "node": name(node) })).await?;
        print_facts(self.format, &answer)
    }

    /// Takes a snapshot, and waits for it however long it takes.
    async fn snapshot(&mut self, node: &str) -> Result<(), CliError> {
        let mut min_index = 0;
        loop {
            let request = json!({ "node": node, "allow_pending": true, "min_index": min_index });
            let answer = self.client.call(NODE, "CreateSnapshot", request).await?;
            let mut facts = Value::facts(&answer, self.format.spelling())?;
            if facts.get("pending") != Some(&Value::Bool(true)) {
                if let Value::Object(fields) = &mut facts {
                    fields.retain(|(name, _)| name != "pending");
                }
                return print_object(self.format, &facts);
            }
            if min_index == 0 && terminal::is_watched() {
                note("the node is still writing the snapshot");
            }
            min_index = answer.get_field_by_name("index").and_then(|index| index.as_u64()).unwrap_or(0);
        }
    }

    /// Drains a node and, if asked to, waits until no session is left.
    pub(super) async fn drain(
        &mut self,
        node: NodeSelector<'_>,
        rate: u32,
        wait: Option<Duration>,
    ) -> Result<DynamicMessage, CliError> {
        let request = node.request(json!({ "sessions_per_second": rate }));
        let begun = clock::monotonic();
        let mut served = begun;
        loop {
            let answer = self.client.call(NODE, "Drain", request.clone()).await?;
            let left = sessions_left(&answer);
            match wait {
                Some(limit) if left > 0 && begun.elapsed() < limit => {
                    if self.node_details(node).await?.serving {
                        served = clock::monotonic();
                    } else if served.elapsed() > LOST_MAX {
                        // The node drops its clients by itself, and cannot report that to the cluster.
                        let reason = "cannot drain: the node has lost its cluster";
                        return Err(CliError::NotDone(reason.to_owned()));
                    }
                    note(&format!("{} left", counted(left, "session")));
                    tokio::time::sleep(DRAIN_POLL).await;
                }
                Some(_) if left > 0 => {
                    return Err(CliError::NotDone(format!(
                        "{left} sessions are left; the node is still draining"
                    )));
                }
                _ => return Ok(answer),
            }
        }
    }
}

fn sessions_left(progress: &DynamicMessage) -> u64 {
    progress.get_field_by_name("sessions_left").and_then(|count| count.as_u64()).unwrap_or(0)
}

fn name(node: &OptionalNode) -> &str {
    node.node.as_deref().unwrap_or_default()
}

fn write_status(status: &Value) -> Result<(), CliError> {
    let leader = match status.text("leader") {
        "" => "none",
        leader => leader,
    };
    let format = status.number("format").unwrap_or_default();
    let head = format!("cluster {}, leader {leader}, format {format}\n", status.text("cluster_id"));
    let mut nodes: Vec<_> =
        nodes(status).iter().map(short_hash).map(health::without_unknown_counters).collect();
    if terminal::width().is_some() {
        nodes.sort_by_key(|node| health::complaint(node).is_none());
    }
    write(&(terminal::fitted(&head) + &table::shown(NODE_COLUMNS, &nodes)))?;
    if let Some(queues) = health::queues(status) {
        write(&terminal::fitted(&format!("queues: {queues}\n")))?;
    }
    for line in health::findings(status) {
        write(&terminal::fitted(&format!("{}\n", plain_text::one_line(&line))))?;
    }
    if let Some(step) = health::next_step(status) {
        note(&terminal::fitted(&format!("next: {step}")));
    }
    Ok(())
}

/// Shortens the state hash in a node's row to `PREFIX@INDEX`.
fn short_hash(node: &Value) -> Value {
    let mut node = node.clone();
    if let Value::Object(fields) = &mut node {
        for (field, value) in fields.iter_mut().filter(|(field, _)| field == "state_hash") {
            let hash: String = value.text("hash").chars().take(12).collect();
            *value = match value.number("index") {
                Some(index) => Value::Text(format!("{hash}@{index}")),
                None => Value::Text(String::new()),
            };
            debug_assert_eq!(field, "state_hash");
        }
    }
    node
}
