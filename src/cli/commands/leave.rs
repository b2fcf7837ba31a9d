//! `rookery node leave`: drains a node and removes it from the cluster permanently.

mod hold;
mod replicas;
mod retry;

use std::path::Path;
use std::time::{Duration, Instant};

use rookery_engine::clock;
use rookery_engine::store::departure;
use serde_json::json;

use self::retry::is_retryable;
use super::node_target::{DirectoryOwner, EndpointNode};
use super::{CLUSTER, CommandContext, NODE};
use crate::arguments::cluster::Confirmed;
use crate::error::CliError;
use crate::kubernetes::{self, PodFate};
use crate::output::note;
use crate::output::value::Value;

/// Retry delay.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long the preStop hook retries each of the node and the Kubernetes API. Each also gets at most a quarter of the
/// command's timeout, to leave time for draining.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a node tries to leave a cluster whose voters may have been stopped with it.
const DISPENSABLE_MAX: Duration = Duration::from_secs(15);

/// The options of `node leave`.
pub(super) struct Leave<'a> {
    /// Clients to disconnect per second.
    pub(super) rate: u32,
    /// Time limit for the whole command.
    pub(super) limit: Duration,
    /// The node's data directory, if it is known.
    pub(super) data_dir: Option<&'a Path>,
    /// Whether to ask for confirmation.
    pub(super) confirmed: Confirmed,
}

impl CommandContext {
    /// Drains the node at the endpoint and removes it from its cluster. With `if_scaled_down`, removes it only if
    /// Kubernetes is scaling its pod away. If the pod will be recreated, waits until the cluster can tolerate its
    /// absence.
    pub(super) async fn leave(&mut self, leave: &Leave<'_>, if_scaled_down: bool) -> Result<(), CliError> {
        let begun = clock::monotonic();
        let patience = QUERY_TIMEOUT.min(leave.limit / 4);
        // Only the hook retries. An interactive user should see a failure immediately.
        let target = self.own_node(if if_scaled_down { patience } else { Duration::ZERO }).await?;
        let node = target.name.clone();
        let mut owner = None;
        let fate = if if_scaled_down {
            self.ask_kubernetes(&node, leave, patience).await
        } else {
            owner = self.check_directory(leave, &target).await.ok();
            let question = format!(
                "{node} will leave its cluster permanently, and its clients will have to reconnect to other \
                     nodes. Continue?"
            );
            leave.confirmed.ask(&question)?;
            PodFate::Surplus
        };
        self.report_progress(leave, &format!("{node} is waiting for its clients to disconnect")).await;
        let drained = self.drain_with_retries(&node, leave, begun).await;
        if let Err(error) = &drained {
            self.report_progress(leave, &error.to_string()).await;
        }
        if fate == PodFate::Returns {
            self.wait_for_others(&node, leave, begun).await;
            self.wait_for_replicas(&node, leave, begun).await;
        }
        if matches!(fate, PodFate::Returns | PodFate::Stopped) {
            drained?;
            self.report_progress(leave, &format!("{node} is drained and stays a member")).await;
            return Ok(());
        }
        if owner.is_none() {
            // The hook checks only now, so that the check never delays a drain.
            owner = self.check_directory(leave, &target).await.ok();
        }
        if fate == PodFate::Dispensable {
            let brief = Leave { limit: leave.limit.min(begun.elapsed() + DISPENSABLE_MAX), ..*leave };
            if self.remove_with_retries(&node, &brief, begun).await.is_err() {
                return Ok(());
            }
        } else {
            self.hand_over_replicas(&node, leave, begun).await;
            self.remove_with_retries(&node, leave, begun).await?;
        }
        note(&format!("{node} was removed from its cluster"));
        let owner = match owner {
            Some(owner) => owner,
            None => self.check_directory(leave, &target).await.map_err(|error| {
                CliError::NotDone(format!(
                    "the data directory was not marked, because its node is unknown: {error}; run the command again"
                ))
            })?,
        };
        match (leave.data_dir, owner) {
            (Some(data_dir), DirectoryOwner::SameNode(identity)) => {
                departure::mark(data_dir, &node, &identity).map_err(|error| CliError::File {
                    action: "mark",
                    path: data_dir.to_owned(),
                    error,
                })
            }
            _ => {
                note("its data directory is now obsolete: empty it before a node with this name joins again");
                Ok(())
            }
        }
    }

    /// Finds out whose data the directory holds, and warns if that is not the leaving node.
    async fn check_directory(
        &mut self,
        leave: &Leave<'_>,
        target: &EndpointNode,
    ) -> Result<DirectoryOwner, CliError> {
        let Some(data_dir) = leave.data_dir else { return Ok(DirectoryOwner::Nobody) };
        let owner = self.owner_of(data_dir, target).await?;
        if let DirectoryOwner::OtherNode(other) = &owner {
            note(&format!(
                "warning: this command acts on {}, which --endpoint reaches; {} belongs to another node ({other}) \
                 and stays unchanged",
                target.name,
                data_dir.display()
            ));
        }
        Ok(owner)
    }

    async fn ask_kubernetes(&mut self, node: &str, leave: &Leave<'_>, patience: Duration) -> PodFate {
        self.report_progress(
            leave,
            &format!("{node} is asking Kubernetes whether its pod will be recreated"),
        )
        .await;
        match kubernetes::fate(patience).await {
            Ok(fate) => fate,
            Err(error) => {
                self.report_progress(leave, &format!("{error}; the node stays a member")).await;
                error.assumed_fate()
            }
        }
    }

    /// Removes the node from its cluster, retrying until the command's timeout.
    async fn remove_with_retries(
        &mut self,
        node: &str,
        leave: &Leave<'_>,
        begun: Instant,
    ) -> Result<(), CliError> {
        loop {
            match self.client.call(CLUSTER, "RemoveMember", json!({ "node": node })).await {
                Ok(_) => return Ok(()),
                // The removal disconnects the node from the cluster, so the response may be lost.
                Err(_) if self.is_removed().await => return Ok(()),
                Err(error) if is_retryable(&error) && begun.elapsed() < leave.limit => {
                    self.report_progress(leave, &format!("{error}; trying again")).await;
                }
                Err(error) => {
                    self.report_progress(leave, &format!("{node} stays a member: {error}")).await;
                    return Err(error);
                }
            }
            self.pause_and_reconnect().await;
        }
    }

    /// Whether the node knows that it was removed.
    async fn is_removed(&mut self) -> bool {
        let details = self.client.call(NODE, "GetStatus", json!({})).await;
        let details = details.and_then(|details| Value::facts(&details, self.format.spelling()));
        details.is_ok_and(|details| matches!(details.get("removed"), Some(Value::Bool(true))))
    }
}
