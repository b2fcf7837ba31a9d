//! `rookery node leave`: removes a node gracefully and for good.

mod hold;

use std::path::Path;
use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::store::departure;
use serde_json::json;
use tonic::Code;

use super::CommandContext;
use crate::arguments::cluster::Confirmed;
use crate::error::CliError;
use crate::kubernetes::{self, PodFate};
use crate::output::note;
use crate::output::value::Value;

const CLUSTER: &str = "rookery.admin.v1.ClusterService";
const NODE: &str = "rookery.admin.v1.NodeService";

/// Time between two attempts to be removed.
const AGAIN: Duration = Duration::from_secs(1);

/// Longest time in which Kubernetes is asked. It is also at most a quarter of the command's time: the rest is for
/// draining.
const ASKING_MAX: Duration = Duration::from_secs(60);

/// How a node leaves.
pub(super) struct Leave<'a> {
    /// Sessions ended per second.
    pub(super) rate: u32,
    /// Time limit for the whole command.
    pub(super) limit: Duration,
    /// The node's data directory, if it is known.
    pub(super) data_dir: Option<&'a Path>,
    /// Whether to ask for confirmation.
    pub(super) confirmed: Confirmed,
}

impl CommandContext {
    /// Drains the node that the endpoint reaches, and removes it from its cluster; with `if_scaled_down` only if
    /// Kubernetes says that its pod is being scaled away. A node that will come back first waits until the others can
    /// do without it.
    pub(super) async fn leave(&mut self, leave: &Leave<'_>, if_scaled_down: bool) -> Result<(), CliError> {
        let begun = clock::monotonic();
        let fate = match if_scaled_down {
            false => PodFate::Surplus,
            true => kubernetes::fate(ASKING_MAX.min(leave.limit / 4)).await.unwrap_or_else(|error| {
                note(&format!("{error}; the node stays a member"));
                error.assumed_fate()
            }),
        };
        let asking = begun.elapsed();
        let details = self.client.call(NODE, "GetStatus", json!({})).await?;
        let details = Value::facts(&details, self.format.spelling())?;
        let name = details.get("status").map(|status| status.text("name")).filter(|name| !name.is_empty());
        let node = name.ok_or_else(|| CliError::Answer("a node without a name".to_owned()))?.to_owned();
        if !if_scaled_down {
            let question =
                format!("{node} leaves its cluster for good, and its clients look for other nodes. Go on?");
            leave.confirmed.ask(&question)?;
        }
        let drained = self.drain(&node, leave.rate, Some(leave.limit.saturating_sub(asking))).await;
        if fate == PodFate::Returns {
            self.wait_for_others(&node, leave.limit.saturating_sub(begun.elapsed())).await;
        }
        if fate != PodFate::Surplus {
            return drained.map(|_| note(&format!("{node} is drained and stays a member")));
        }
        if let Err(error) = drained {
            note(&error.to_string());
        }
        loop {
            match self.client.call(CLUSTER, "RemoveMember", json!({ "node": node })).await {
                Ok(_) => break,
                // The answer may be lost with the connection to the cluster.
                Err(_) if self.is_removed().await => break,
                Err(error) if may_pass(&error) && begun.elapsed() < leave.limit => {
                    note(&format!("{error}; trying again"))
                }
                Err(error) => return Err(error),
            }
            tokio::time::sleep(AGAIN).await;
        }
        note(&format!("{node} was removed from its cluster"));
        match leave.data_dir {
            Some(data_dir) => departure::mark(data_dir, &node).map_err(|error| CliError::File {
                action: "mark",
                path: data_dir.to_owned(),
                error,
            }),
            None => {
                note(
                    "its data directory is of no use any more: empty it before a node of this name joins again",
                );
                Ok(())
            }
        }
    }
}

impl CommandContext {
    /// Whether the node knows that it was removed.
    async fn is_removed(&mut self) -> bool {
        let details = self.client.call(NODE, "GetStatus", json!({})).await;
        let details = details.and_then(|details| Value::facts(&details, self.format.spelling()));
        details.is_ok_and(|details| matches!(details.get("removed"), Some(Value::Bool(true))))
    }
}

/// Whether the cluster may be able to remove the node on a retry: leadership may still be moving, for example.
fn may_pass(error: &CliError) -> bool {
    match error {
        CliError::Refused { code, .. } => matches!(code, Code::FailedPrecondition | Code::Unavailable),
        CliError::Unreachable { .. } => true,
        _ => false,
    }
}
