//! `rookery usage` and `rookery quota`.

use rookery_engine::domain::amount::{UNLIMITED, rounded_bytes};
use rookery_engine::domain::fairness::SharedResource;
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::CommandContext;
use crate::arguments::Format;
use crate::arguments::usage::{QuotaArguments, QuotaCommand, QuotaValue, UsageArguments};
use crate::error::CliError;
use crate::output::table::{self, Column};
use crate::output::value::Value;
use crate::output::{note, print_facts, print_object, remark, write};
use crate::resource::{entries, typed};

pub(super) const USAGE: &str = "rookery.admin.v1.UsageService";

const LIMIT_COLUMNS: &[Column] = &[
    Column::new("SCOPE", "scope"),
    Column::new("RESOURCE", "resource"),
    Column::new("USED", "used"),
    Column::new("LIMIT", "limit"),
    Column::new("FULL", "full"),
];

const USER_COLUMNS: &[Column] = &[
    Column::new("FOLDER", "folder"),
    Column::new("NAME", "name"),
    Column::new("STORED", "stored_bytes"),
    Column::new("QUEUED", "queue_bytes"),
    Column::new("COMMANDS", "command_bytes").place(1),
    Column::new("OUTPUTS", "outputs").place(4),
    Column::new("CONNECTIONS", "connections").place(2),
    Column::new("SESSIONS", "persistent_sessions").place(3),
];

const MEMORY_COLUMNS: &[Column] = &[
    Column::new("NODE", "node"),
    Column::new("MEMORY PART", "part"),
    Column::new("ESTIMATE", "estimate"),
    Column::new("SHARE", "share"),
];

fn note_silent_nodes(usage: &pb::Usage) {
    for node in &usage.silent_nodes {
        note(&format!("note: no response from {node}: the queues that it leads are not counted"));
    }
}

impl CommandContext {
    /// Prints the limits, the usage of each folder, registry and broker, and what each node's memory holds.
    pub async fn usage(&mut self, arguments: &UsageArguments) -> Result<(), CliError> {
        let request =
            json!({ "folder_id": arguments.folder.clone().unwrap_or_default(), "limit": arguments.limit });
        let answer = self.client.call(USAGE, "Get", request).await?;
        let usage: pb::Usage = typed(&answer)?;
        note_silent_nodes(&usage);
        if let Some(folder) = arguments.folder.as_ref().filter(|_| usage.folders.is_empty()) {
            note(&format!("note: folder {folder} has no registries, brokers or quotas"));
        }
        if self.format != Format::Text {
            return print_facts(self.format, &answer);
        }
        let mut limits = cluster_rows(&usage);
        limits.extend(usage.folders.iter().flat_map(quota_rows));
        if !limits.is_empty() {
            write(&(table::shown(LIMIT_COLUMNS, &limits) + "\n"))?;
        }
        let users: Vec<Value> = usage.folders.iter().flat_map(user_rows).collect();
        write(&table::shown(USER_COLUMNS, &users))?;
        for space in usage.folders.iter().flat_map(|it| &it.spaces).filter(|it| !it.at_fair_share.is_empty())
        {
            let resources = space.at_fair_share.join(", ");
            write(&format!("{} {} is at its fair share of {resources}\n", space.kind, name(space)))?;
        }
        let parts: Vec<Value> = usage.nodes.iter().flat_map(memory_rows).collect();
        if !parts.is_empty() && arguments.folder.is_none() {
            write(&format!("\n{}", table::shown(MEMORY_COLUMNS, &parts)))?;
        }
        let omitted: u64 = usage.folders.iter().map(|folder| folder.omitted_spaces).sum();
        if omitted > 0 {
            note(&format!("note: smaller registries and brokers are not shown ({omitted}); raise --limit"));
        }
        Ok(())
    }

    /// Runs one `quota` command.
    pub async fn quota(&mut self, command: &QuotaCommand) -> Result<(), CliError> {
        let request = match command {
            QuotaCommand::List => return self.list_quotas().await,
            QuotaCommand::Set { folder, quotas } => update_request(folder, quotas),
            QuotaCommand::Clear { folder } => {
                json!({ "folder_id": folder, "remove": SharedResource::ALL.map(SharedResource::as_str) })
            }
        };
        if let QuotaCommand::Set { folder, .. } | QuotaCommand::Clear { folder } = command
            && self.client.guards_folder()
        {
            self.client.check_folder("the quota", folder).await?;
        }
        let answer = self.client.call(USAGE, "UpdateQuotas", request).await?;
        print_facts(self.format, &answer)?;
        if let QuotaCommand::Set { folder, .. } = command {
            self.warn_if_folder_is_empty(folder).await;
        }
        Ok(())
    }

    /// An empty folder may be misspelled. This is not an error, because quotas can precede a folder's first resource.
    async fn warn_if_folder_is_empty(&mut self, folder: &str) {
        const EDITS_MAX: usize = 2;
        let Ok(folders) = self.client.readable_folders().await else { return };
        let closest = folders.iter().map(|known| (strsim::osa_distance(&known.id, folder), &known.id)).min();
        let advice = match closest {
            Some((0, _)) => return,
            Some((1..=EDITS_MAX, id)) => format!("did you mean {id:?}?"),
            _ => "check the spelling.".to_owned(),
        };
        note(&format!(
            "warning: folder {folder:?} has no registries or brokers; {advice} To undo, use `rookery quota clear`"
        ));
    }

    async fn list_quotas(&mut self) -> Result<(), CliError> {
        let answer = self.client.call(USAGE, "Get", json!({})).await?;
        note_silent_nodes(&typed(&answer)?);
        let mut rows = Vec::new();
        for folder in entries(&answer, "folders") {
            let quotas = quota_rows(&typed(&folder)?);
            if self.format == Format::Text {
                rows.extend(quotas);
            } else if !quotas.is_empty() {
                rows.push(Value::facts(&folder, self.format.spelling())?);
            }
        }
        if self.format != Format::Text {
            return print_object(self.format, &Value::List(rows));
        }
        if rows.is_empty() {
            remark("no folder has quotas; set them with `rookery quota set`");
        }
        write(&table::shown(LIMIT_COLUMNS, &rows))
    }
}

fn update_request(folder: &str, arguments: &QuotaArguments) -> serde_json::Value {
    let given = [
        (SharedResource::StoredBytes, arguments.stored_bytes),
        (SharedResource::QueueBytes, arguments.queue_bytes),
        (SharedResource::CommandBytes, arguments.command_bytes),
        (SharedResource::Outputs, arguments.outputs),
        (SharedResource::Connections, arguments.connections),
        (SharedResource::PersistentSessions, arguments.persistent_sessions),
    ];
    let mut quotas = json!({});
    let mut remove = Vec::new();
    for (resource, value) in given {
        match value {
            Some(QuotaValue::Max(max)) => quotas[resource.as_str()] = json!(max),
            Some(QuotaValue::Unlimited) => remove.push(resource.as_str()),
            None => {}
        }
    }
    json!({ "folder_id": folder, "quotas": quotas, "remove": remove })
}

fn amount(amounts: Option<pb::ResourceAmounts>, resource: SharedResource) -> Option<u64> {
    match resource {
        SharedResource::StoredBytes => amounts?.stored_bytes,
        SharedResource::QueueBytes => amounts?.queue_bytes,
        SharedResource::CommandBytes => amounts?.command_bytes,
        SharedResource::Outputs => amounts?.outputs,
        SharedResource::Connections => amounts?.connections,
        SharedResource::PersistentSessions => amounts?.persistent_sessions,
    }
}

fn limit_row(
    scope: &str,
    resource: &str,
    used: u64,
    limit: Option<u64>,
    format: impl Fn(u64) -> String,
) -> Value {
    let mut row = Value::Object(Vec::new());
    row.push_text("scope", scope);
    row.push_text("resource", resource);
    row.push_text("used", &format(used));
    row.push_text("limit", &limit.map_or_else(|| UNLIMITED.to_owned(), format));
    if let Some(limit) = limit {
        row.push_text("full", &format!("{}%", used.saturating_mul(100).checked_div(limit).unwrap_or(100)));
    }
    row
}

fn cluster_rows(usage: &pb::Usage) -> Vec<Value> {
    let resources = SharedResource::ALL.into_iter().filter_map(|resource| {
        let used = amount(usage.used, resource)?;
        Some(limit_row("cluster", resource.as_str(), used, amount(usage.limits, resource), |it| {
            resource.format(it)
        }))
    });
    let memory = usage.nodes.iter().map(|node| {
        limit_row(&format!("node {}", node.name), "memory", node.used_bytes, node.limit_bytes, rounded_bytes)
    });
    resources.chain(usage.history.iter().flat_map(history_rows)).chain(memory).collect()
}

/// Operations, finished rollouts and finished commands make room for new ones, so they are shown without a limit.
fn history_rows(history: &pb::HistoryUsage) -> [Value; 4] {
    let kept = |resource: &str, used: &str| {
        let mut row = Value::Object(Vec::new());
        row.push_text("scope", "cluster");
        row.push_text("resource", resource);
        row.push_text("used", used);
        row
    };
    let max = Some(history.rollout_records_max);
    [
        limit_row("cluster", "rollout_records", history.rollout_records, max, |it| it.to_string()),
        kept("finished_rollout_records", &history.finished_rollout_records.to_string()),
        kept("finished_command_bytes", &rounded_bytes(history.finished_command_bytes)),
        kept("operations", &history.operations.to_string()),
    ]
}

/// The parts of a node's memory that are not empty.
fn memory_rows(node: &pb::NodeMemory) -> Vec<Value> {
    let total: u64 = node.parts.iter().map(|part| part.bytes).sum();
    let row = |part: &pb::MemoryPartUsage| {
        let mut row = Value::Object(Vec::new());
        row.push_text("node", &node.name);
        row.push_text("part", &part.name);
        row.push_text("estimate", &rounded_bytes(part.bytes));
        row.push_text("share", &format!("{}%", part.bytes.saturating_mul(100) / total));
        row
    };
    node.parts.iter().filter(|part| part.bytes > 0).map(row).collect()
}

fn quota_rows(folder: &pb::FolderUsage) -> Vec<Value> {
    let scope = format!("folder {}", folder.folder_id);
    let row = |resource: SharedResource| {
        let quota = amount(folder.quotas, resource)?;
        Some(limit_row(&scope, resource.as_str(), amount(folder.used, resource)?, Some(quota), |it| {
            resource.format(it)
        }))
    };
    SharedResource::ALL.into_iter().filter_map(row).collect()
}

/// One row for each registry and broker, after a row with the folder's total if there are several.
fn user_rows(folder: &pb::FolderUsage) -> Vec<Value> {
    let row = |name: &str, used: Option<pb::ResourceAmounts>| {
        let mut row = Value::Object(Vec::new());
        row.push_text("folder", &folder.folder_id);
        row.push_text("name", name);
        for resource in SharedResource::ALL {
            row.push_text(resource.as_str(), &resource.format(amount(used, resource).unwrap_or_default()));
        }
        row
    };
    let total = (folder.spaces.len() > 1 || folder.omitted_spaces > 0).then(|| row("(total)", folder.used));
    total.into_iter().chain(folder.spaces.iter().map(|space| row(name(space), space.used))).collect()
}

fn name(space: &pb::SpaceUsage) -> &str {
    if space.name.is_empty() { &space.id } else { &space.name }
}
