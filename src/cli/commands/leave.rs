//! `rookery node leave`: drains a node and removes it from the cluster permanently.
//!
//! For an operator, the command runs a [`preflight`] check, and a failure is followed by an [`undo`]. As a Kubernetes
//! hook it does neither, because the pod stops in any case.

mod hold;
mod preflight;
mod replicas;
mod retry;
mod undo;

use std::path::Path;
use std::time::{Duration, Instant};

use rookery_engine::clock;
use rookery_engine::store::directory::departure;
use serde_json::json;

use self::retry::is_retryable;
use super::node_target::{DirectoryOwner, EndpointNode};
use super::{CLUSTER, CommandContext, NODE};
use crate::arguments::cluster::Confirmed;
use crate::error::CliError;
use crate::kubernetes::{self, PodFate};
use crate::output::note;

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
    /// Whether the command runs as a Kubernetes preStop hook.
    /// Whether the user means the node of `data_dir`, so that the endpoint must not reach another one.
    pub(super) is_binding: bool,
    pub(super) if_scaled_down: bool,
}

impl CommandContext {
    /// Drains the node at the endpoint and removes it from its cluster. With `if_scaled_down`, removes it only if
    /// Kubernetes is scaling its pod away. If the pod will be recreated, waits until the cluster can tolerate its
    /// absence.
    pub(super) async fn leave(&mut self, leave: &Leave<'_>) -> Result<(), CliError> {
        let begun = clock::monotonic();
        if leave.if_scaled_down {
            return self.leave_if_scaled_down(leave, begun).await;
        }
        // Only the hook retries this call. An interactive user should see a wrong endpoint immediately.
        let node = &self.endpoint_node().await?;
        let owner = self.check_directory(leave, node).await;
        let owner = if leave.is_binding { Some(owner?) } else { owner.ok() };
        self.approve_for_nodes("drain and permanently remove", std::slice::from_ref(&node.name)).await?;
        let question = format!(
            "{node} will leave its cluster permanently, and its clients will have to reconnect to other nodes. \
             Continue?"
        );
        self.confirm(leave.confirmed, &question).await?;
        let details = self.wait_until_removable(node, leave, begun).await?;
        if !details.removed {
            let changes = self.announce_changes(node, details.draining).await?;
            // Clients that outlast the timeout do not prevent the removal, which disconnects them.
            let _reported = self.drain_and_report(node, leave, begun).await;
            self.hand_over_replicas(node, leave, begun).await;
            if let Err(error) = self.remove_with_retries(node, leave, begun).await {
                self.undo_leave(node, changes, &error).await;
                return Err(error);
            }
        }
        self.mark_departed(node, leave, owner).await
    }

    async fn leave_if_scaled_down(&mut self, leave: &Leave<'_>, begun: Instant) -> Result<(), CliError> {
        let patience = QUERY_TIMEOUT.min(leave.limit / 4);
        let node = &self.own_node(patience).await?;
        let fate = self.ask_kubernetes(node, leave, patience).await;
        let drained = self.drain_and_report(node, leave, begun).await;
        if fate == PodFate::Returns {
            self.wait_for_others(node, leave, begun).await;
            self.wait_for_replicas(node, leave, begun).await;
        }
        if matches!(fate, PodFate::Returns | PodFate::Stopped) {
            drained?;
            self.report_progress(node, leave, &format!("{node} is drained and stays a member")).await;
            return Ok(());
        }
        // The hook checks only now, so that the check never delays a drain.
        let owner = self.check_directory(leave, node).await.ok();
        if fate == PodFate::Dispensable {
            let brief = Leave { limit: leave.limit.min(begun.elapsed() + DISPENSABLE_MAX), ..*leave };
            if self.remove_with_retries(node, &brief, begun).await.is_err() {
                return Ok(());
            }
        } else {
            self.hand_over_replicas(node, leave, begun).await;
            self.remove_with_retries(node, leave, begun).await?;
        }
        self.mark_departed(node, leave, owner).await
    }

    async fn drain_and_report(
        &mut self,
        node: &EndpointNode,
        leave: &Leave<'_>,
        begun: Instant,
    ) -> Result<(), CliError> {
        self.report_progress(node, leave, &format!("{node} is waiting for its clients to disconnect")).await;
        let drained = self.drain_with_retries(node, leave, begun).await;
        if let Err(error) = &drained {
            self.report_progress(node, leave, &error.to_string()).await;
        }
        drained
    }

    /// Marks the data directory of the removed node. `owner` is `None` if the earlier check of the directory failed.
    async fn mark_departed(
        &mut self,
        node: &EndpointNode,
        leave: &Leave<'_>,
        owner: Option<DirectoryOwner>,
    ) -> Result<(), CliError> {
        note(&format!("{node} was removed from its cluster"));
        let owner = match owner {
            Some(owner) => owner,
            None => self.check_directory(leave, node).await.map_err(|error| {
                CliError::NotDone(format!(
                    "the data directory was not marked, because its node is unknown: {error}; run the command again"
                ))
            })?,
        };
        match (leave.data_dir, owner) {
            (Some(data_dir), DirectoryOwner::SameNode(identity)) => {
                departure::mark(data_dir, &node.name, &identity).map_err(|error| CliError::File {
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

    /// Finds out whose data the directory holds, and fails or warns if that is not the leaving node.
    async fn check_directory(
        &mut self,
        leave: &Leave<'_>,
        target: &EndpointNode,
    ) -> Result<DirectoryOwner, CliError> {
        let Some(data_dir) = leave.data_dir else { return Ok(DirectoryOwner::Nobody) };
        let owner = self.owner_of(data_dir, target).await?;
        if let DirectoryOwner::OtherNode(other) = &owner {
            if leave.is_binding && !leave.if_scaled_down {
                return Err(CliError::NotDone(format!(
                    "--endpoint reaches {target}, but {} belongs to another node ({other}): set --endpoint to the \
                     address of the node that should leave, and --data-dir to its directory",
                    data_dir.display()
                )));
            }
            note(&format!(
                "warning: this command acts on {}, which --endpoint reaches; {} belongs to another node ({other}) \
                 and stays unchanged",
                target.name,
                data_dir.display()
            ));
        }
        Ok(owner)
    }

    async fn ask_kubernetes(
        &mut self,
        node: &EndpointNode,
        leave: &Leave<'_>,
        patience: Duration,
    ) -> PodFate {
        self.report_progress(
            node,
            leave,
            &format!("{node} is asking Kubernetes whether its pod will be recreated"),
        )
        .await;
        match kubernetes::fate(patience).await {
            Ok(fate) => fate,
            Err(error) => {
                self.report_progress(node, leave, &format!("{error}; the node stays a member")).await;
                error.assumed_fate()
            }
        }
    }

    /// Removes the node from its cluster, retrying until the command's timeout.
    async fn remove_with_retries(
        &mut self,
        node: &EndpointNode,
        leave: &Leave<'_>,
        begun: Instant,
    ) -> Result<(), CliError> {
        if self.is_removed(node).await {
            return Ok(());
        }
        // `RemoveMember` rejects an empty name.
        let request = json!({ "node": node.name, "node_id": node.id });
        loop {
            match self.client.call(CLUSTER, "RemoveMember", request.clone()).await {
                Ok(_) => return Ok(()),
                // The removal disconnects the node from the cluster, so the response may be lost.
                Err(_) if self.is_removed(node).await => return Ok(()),
                Err(error)
                    if is_retryable(&error)
                        && begun.elapsed() < leave.limit
                        && self.prepare_retry(node, leave).await =>
                {
                    self.report_progress(node, leave, &format!("{error}; trying again")).await;
                }
                Err(error) => {
                    let outcome = if undo::is_refusal(&error) { "stays" } else { "may still be" };
                    self.report_progress(node, leave, &format!("{node} {outcome} a member: {error}")).await;
                    return Err(error);
                }
            }
            self.pause_and_reconnect().await;
        }
    }

    /// Handles the effects of other nodes that leave at the same time. Returns false if they have all left, so that
    /// further attempts would only prolong an outage.
    async fn prepare_retry(&mut self, node: &EndpointNode, leave: &Leave<'_>) -> bool {
        if leave.if_scaled_down {
            return true;
        }
        let Ok(status) = self.typed_cluster_status().await else { return true };
        if status.leader == node.name {
            // A drain gives up leadership only once, and another draining node may have handed it back. If this call
            // fails, the next removal reports that the node is the leader.
            let _ = self.client.call(CLUSTER, "TransferLeadership", json!({})).await;
        }
        status.nodes.iter().any(|other| other.id != node.id)
    }

    /// Whether the node knows that it was removed.
    async fn is_removed(&mut self, node: &EndpointNode) -> bool {
        let details = self.node_details(node.selector()).await;
        details.is_ok_and(|it| it.removed && it.status.is_some_and(|status| status.id == node.id))
    }
}
