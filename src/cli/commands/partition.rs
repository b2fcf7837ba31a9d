//! `rookery partition` and `rookery node evacuate`.

use std::time::Duration;

use prost_reflect::DynamicMessage;
use rookery_engine::clock;
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::CommandContext;
use super::node_target::NodeSelector;
use crate::arguments::Format;
use crate::arguments::cluster::EvacuateArguments;
use crate::arguments::queue::PartitionCommand;
use crate::error::CliError;
use crate::output::table::{Column, NAME};
use crate::output::value::Value;
use crate::output::{counted, note, print_facts, print_object, remark};
use crate::resource::{entries, typed};

const NODE: &str = "rookery.admin.v1.NodeService";
const PARTITIONS: &str = "rookery.admin.v1.PartitionService";

/// Polling interval while replicas move.
pub(super) const MOVE_POLL: Duration = Duration::from_millis(500);

const PARTITION_COLUMNS: &[Column] = &[
    Column::new("PARTITION", "number"),
    Column::new("STATE", "state"),
    Column::new("LEADER", "leader"),
    Column::new("REPLICAS", "replicas"),
    Column::new("MISSING", "missing"),
    Column::new("MOVING TO", "wanted").place(1),
];

const NODE_COLUMNS: &[Column] = &[
    NAME,
    Column::new("ZONE", "zone"),
    Column::new("ROLE", "role"),
    Column::new("REPLICAS", "replicas"),
    Column::new("WANTED", "wanted"),
    Column::new("LEADS", "leads"),
];

const VERIFIED_COLUMNS: &[Column] = &[
    Column::new("PARTITION", "number"),
    Column::new("RESULT", "result"),
    Column::new("MATCHING", "matching"),
    Column::new("DIFFERING", "differing"),
    Column::new("MISSING", "missing"),
];

const RECOVERED_COLUMNS: &[Column] = &[
    Column::new("PARTITION", "number"),
    Column::new("RECOVERED FROM", "survivor"),
    Column::new("LOST REPLICAS", "lost"),
    Column::new("SESSIONS", "sessions"),
];

impl CommandContext {
    pub async fn partition(&mut self, command: &PartitionCommand) -> Result<(), CliError> {
        match *command {
            PartitionCommand::List { by_node } => {
                let answer = self.client.call(PARTITIONS, "List", json!({})).await?;
                if entries(&answer, "partitions").is_empty() {
                    remark("no partitions: they start with the first persistent session or output");
                }
                match by_node {
                    true => self.print_entries(NODE_COLUMNS, &entries(&answer, "nodes"), node_row),
                    false => {
                        self.print_entries(PARTITION_COLUMNS, &entries(&answer, "partitions"), partition_row)
                    }
                }
            }
            PartitionCommand::Verify { timeout } => {
                self.verify_partitions(Duration::from_secs(timeout)).await
            }
            PartitionCommand::AcknowledgeLoss => {
                let answer = self.client.call(PARTITIONS, "AcknowledgeLosses", json!({})).await?;
                let count = typed::<pb::AcknowledgeLossesResponse>(&answer)?.partitions.len();
                remark(&format!("acknowledged the data loss of {}", counted(count as u64, "partition")));
                print_facts(self.format, &answer)
            }
            PartitionCommand::Recover { dry_run, .. } => {
                if !dry_run && self.needs_approval() {
                    let plan = self.client.call(PARTITIONS, "Recover", json!({ "dry_run": true })).await?;
                    let count =
                        crate::output::counted(entries(&plan, "partitions").len() as u64, "partition");
                    self.approve(&format!("recover {count}, which can lose acknowledged messages")).await?;
                }
                let answer = self.client.call(PARTITIONS, "Recover", json!({ "dry_run": dry_run })).await?;
                self.print_entries(RECOVERED_COLUMNS, &entries(&answer, "partitions"), recovered_row)?;
                losses(&typed::<pb::RecoverPartitionsResponse>(&answer)?.partitions, dry_run)
                    .iter()
                    .for_each(|it| note(it));
                Ok(())
            }
        }
    }

    async fn verify_partitions(&mut self, limit: Duration) -> Result<(), CliError> {
        let result_of = |entry: &DynamicMessage| {
            typed::<pb::VerifiedPartition>(entry).map(|it| it.result).unwrap_or_default()
        };
        let is_running = |entry: &DynamicMessage| result_of(entry) == "running";
        let begun = clock::monotonic();
        let mut results = entries(&self.client.call(PARTITIONS, "Verify", json!({})).await?, "partitions");
        while results.iter().any(is_running) && begun.elapsed() < limit {
            let left = results.iter().filter(|entry| is_running(entry)).count();
            note(&format!("{} left", counted(left as u64, "partition")));
            let answer = self.client.call(PARTITIONS, "Verify", json!({ "resume": true })).await?;
            // Keep finished results: a later comparison would hide a difference that has been repaired.
            for (known, new) in results.iter_mut().zip(entries(&answer, "partitions")) {
                if is_running(known) {
                    *known = new;
                }
            }
        }
        self.print_entries(VERIFIED_COLUMNS, &results, verified_row)?;
        let failed =
            results.iter().map(result_of).filter(|it| it != "consistent" && it != "unreplicated").count();
        if failed == 0 {
            return Ok(());
        }
        let partitions = counted(failed as u64, "partition");
        Err(CliError::NotDone(format!("the replicas of {partitions} differ or could not be compared")))
    }

    fn print_entries<M: prost::Message + Default>(
        &self,
        columns: &[Column],
        entries: &[DynamicMessage],
        row: fn(M) -> Value,
    ) -> Result<(), CliError> {
        let rows = entries.iter().map(|entry| match self.format {
            Format::Text => typed(entry).map(row),
            _ => Value::facts(entry, self.format.spelling()),
        });
        self.print_rows(columns, rows.collect::<Result<_, _>>()?)
    }

    pub(super) async fn partitions(&mut self) -> Result<pb::ListPartitionsResponse, CliError> {
        typed(&self.client.call(PARTITIONS, "List", json!({})).await?)
    }

    /// Starts evacuating a node and returns its name and ID. A duration of 0 means indefinitely, and `None` cancels.
    pub(super) async fn set_evacuated(
        &mut self,
        node: NodeSelector<'_>,
        duration_s: Option<u64>,
    ) -> Result<pb::EvacuateNodeResponse, CliError> {
        let seconds = duration_s.map_or(0, |seconds| u32::try_from(seconds).unwrap_or(u32::MAX));
        let request = node.request(json!({ "cancel": duration_s.is_none(), "duration_s": seconds }));
        typed(&self.client.call(NODE, "Evacuate", request).await?)
    }

    /// `rookery node evacuate`. All nodes are marked first, so that no replica moves from one of them to another.
    pub(super) async fn evacuate(&mut self, arguments: &EvacuateArguments) -> Result<(), CliError> {
        let EvacuateArguments { nodes, cancel, duration, no_wait, timeout } = arguments;
        let own = [String::new()];
        let nodes = if nodes.is_empty() { &own[..] } else { nodes };
        if !cancel {
            self.approve_for_nodes("move all queue replicas off", nodes).await?;
        }
        let marked = self.set_all_evacuated(nodes, (!cancel).then(|| duration.unwrap_or(0).into())).await?;
        let names: Vec<_> = marked.iter().map(|it| it.node.as_str()).collect();
        let action = if *cancel { "cancelled the evacuation of" } else { "evacuating" };
        crate::output::remark(&format!("{action} {}", names.join(", ")));
        if !(*cancel || *no_wait) {
            self.wait_until_evacuated(&marked, Duration::from_secs(*timeout)).await?;
        }
        print_object(self.format, &Value::Object(Vec::new()))
    }

    /// If one node is refused, cancels the evacuations that this call has begun.
    async fn set_all_evacuated(
        &mut self,
        nodes: &[String],
        duration_s: Option<u64>,
    ) -> Result<Vec<pb::EvacuateNodeResponse>, CliError> {
        let before = match duration_s {
            Some(_) if nodes.len() > 1 => Some(self.partitions().await?),
            _ => None,
        };
        let mut marked: Vec<pb::EvacuateNodeResponse> = Vec::new();
        for node in nodes {
            let result = self.set_evacuated(NodeSelector::argument(node), duration_s).await;
            if let (Err(_), Some(before)) = (&result, &before) {
                for (earlier, it) in nodes.iter().zip(&marked) {
                    // Without partitions, the list does not show whether the node was evacuated before.
                    if before.nodes.is_empty() || is_evacuated(before, it.node_id, &it.node) {
                        note(&format!("{} stays evacuated until `rookery node evacuate --cancel`", it.node));
                    } else {
                        self.undo_evacuation(NodeSelector::argument(earlier), &it.node).await;
                    }
                }
            }
            marked.push(result?);
        }
        Ok(marked)
    }

    /// Cancels an evacuation that a failed command has begun, or says how to.
    pub(super) async fn undo_evacuation(&mut self, node: NodeSelector<'_>, name: &str) {
        match self.set_evacuated(node, None).await {
            Ok(_) => note(&format!("cancelled the evacuation of {name}")),
            Err(error) => note(&format!(
                "warning: {name} may still be evacuated: {error}; run `rookery node evacuate --cancel` for that node"
            )),
        }
    }

    async fn wait_until_evacuated(
        &mut self,
        nodes: &[pb::EvacuateNodeResponse],
        limit: Duration,
    ) -> Result<(), CliError> {
        let (begun, mut told) = (clock::monotonic(), 0);
        loop {
            let list = self.partitions().await?;
            let left = nodes.iter().map(|it| replicas_on(&list, it.node_id, &it.node)).sum();
            if left == 0 {
                if list.partitions.iter().any(|partition| partition.wanted.len() < 3) {
                    note(
                        "warning: fewer than three nodes now store queues, so the queues cannot survive a node \
                         failure",
                    );
                }
                return Ok(());
            }
            if told == 0 {
                note(
                    "the evacuation continues if you interrupt this command; repeat it with --cancel to undo it",
                );
            }
            let text = format!("{} left", counted(left, "replica"));
            if begun.elapsed() >= limit {
                let text = format!("{text}, which are still moving; see `rookery partition list`");
                return Err(CliError::NotDone(text));
            }
            if std::mem::replace(&mut told, left) != left {
                note(&text);
            }
            tokio::time::sleep(MOVE_POLL).await;
        }
    }
}

/// Finds a node by its ID, or by its name if the server is too old to report IDs.
fn find_node<'a>(list: &'a pb::ListPartitionsResponse, id: u64, name: &str) -> Option<&'a pb::PartitionNode> {
    list.nodes.iter().find(|node| if node.id == 0 || id == 0 { node.name == name } else { node.id == id })
}

/// How many replicas the node has.
pub(super) fn replicas_on(list: &pb::ListPartitionsResponse, id: u64, name: &str) -> u64 {
    find_node(list, id, name).map_or(0, |node| node.replicas.into())
}

pub(super) fn is_evacuated(list: &pb::ListPartitionsResponse, id: u64, name: &str) -> bool {
    find_node(list, id, name).is_some_and(|node| node.role == "evacuated")
}

/// Describes the data loss that a recovery causes.
fn losses(partitions: &[pb::RecoveredPartition], is_dry: bool) -> Vec<String> {
    let count = |is_kept: bool| {
        let some = partitions.iter().filter(|it| it.survivor.is_empty() != is_kept);
        let sessions = counted(some.clone().map(|it| it.sessions).sum(), "session");
        Some(some.count() as u64)
            .filter(|count| *count > 0)
            .map(|count| (counted(count, "partition"), sessions))
    };
    let kept = count(true).map(|(partitions, sessions)| {
        format!("kept: {sessions} in {partitions}; their latest messages may be missing or duplicated")
    });
    let lost = count(false).map(|(partitions, sessions)| {
        format!("lost: {sessions} in {partitions} with all their messages, and the messages of shared subscriptions \
             there")
    });
    let last = match partitions {
        [] => Some("every partition has a leader or a majority: there is nothing to recover"),
        _ => is_dry.then_some("nothing was changed; add --accept-data-loss to recover"),
    };
    let damaged = partitions.iter().any(|it| it.damaged).then(|| {
        "damaged files: readable messages are kept, and the node's log lists what is lost".to_owned()
    });
    kept.into_iter().chain(damaged).chain(lost).chain(last.map(str::to_owned)).collect()
}

fn texts<const N: usize>(texts: [(&str, String); N]) -> Value {
    Value::Object(texts.map(|(name, text)| (name.to_owned(), Value::Text(text))).into())
}

fn partition_row(partition: pb::Partition) -> Value {
    let pb::Partition { number, leader, replicas, missing, wanted, state, full, behind } = partition;
    let behind = behind.iter().map(|node| format!("{node} (catching up)"));
    texts([
        ("number", number.to_string()),
        ("state", if full { format!("{state}, disk full") } else { state }),
        ("leader", leader),
        ("replicas", replicas.join(", ")),
        ("missing", missing.into_iter().chain(behind).collect::<Vec<_>>().join(", ")),
        ("wanted", if wanted == replicas { String::new() } else { wanted.join(", ") }),
    ])
}

fn node_row(pb::PartitionNode { name, zone, role, replicas, wanted, leads, .. }: pb::PartitionNode) -> Value {
    let [replicas, wanted, leads] = [replicas, wanted, leads].map(|count| count.to_string());
    texts([
        ("name", name),
        ("zone", zone),
        ("role", role),
        ("replicas", replicas),
        ("wanted", wanted),
        ("leads", leads),
    ])
}

fn verified_row(partition: pb::VerifiedPartition) -> Value {
    texts([
        ("number", partition.number.to_string()),
        ("result", partition.result),
        ("matching", partition.matching.join(", ")),
        ("differing", partition.differing.join(", ")),
        ("missing", partition.missing.join(", ")),
    ])
}

fn recovered_row(
    pb::RecoveredPartition { number, survivor, lost, sessions, .. }: pb::RecoveredPartition,
) -> Value {
    texts([
        ("number", number.to_string()),
        ("survivor", if survivor.is_empty() { "nothing".to_owned() } else { survivor }),
        ("lost", lost.join(", ")),
        ("sessions", sessions.to_string()),
    ])
}
