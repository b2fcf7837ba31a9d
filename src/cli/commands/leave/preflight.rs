//! Checks that the cluster can do without a node, before `node leave` disconnects any client.
//!
//! The check uses the cluster status. The leader still decides on the removal itself.

use std::time::Instant;

use rookery_proto::rookery::admin::v1 as pb;
use tonic::Code;

use super::Leave;
use super::retry::is_retryable;
use crate::commands::CommandContext;
use crate::commands::node_target::{EndpointNode, is_working_voter};
use crate::error::CliError;
use crate::output::note;

impl CommandContext {
    /// Repeats the check until the command's timeout, and returns the node's state before any change.
    pub(super) async fn wait_until_removable(
        &mut self,
        node: &EndpointNode,
        leave: &Leave<'_>,
        begun: Instant,
    ) -> Result<pb::NodeDetails, CliError> {
        let mut reported = String::new();
        loop {
            match self.check_removable(node).await {
                Err(error) if is_retryable(&error) && begun.elapsed() < leave.limit => {
                    if std::mem::replace(&mut reported, error.to_string()) != reported {
                        note(&format!("{error}; trying again, and nothing is changed yet"));
                    }
                    self.pause_and_reconnect().await;
                }
                checked => {
                    return checked
                        .inspect_err(|_| note(&format!("{node} stays a member; nothing was changed")));
                }
            }
        }
    }

    async fn check_removable(&mut self, node: &EndpointNode) -> Result<pb::NodeDetails, CliError> {
        let details = self.node_details(node.selector()).await?;
        if details.removed {
            return Ok(details);
        }
        let nodes = self.typed_cluster_status().await?.nodes;
        match quorum_obstacle(node, &nodes) {
            Some(message) => Err(CliError::Refused {
                code: Code::FailedPrecondition,
                message,
                fields: Vec::new(),
                reason: String::new(),
            }),
            None => Ok(details),
        }
    }
}

/// A removal needs a majority of the voters, both with and without the node.
fn quorum_obstacle(node: &EndpointNode, nodes: &[pb::NodeStatus]) -> Option<String> {
    let voters: Vec<_> = nodes.iter().filter(|it| it.role == "voter").collect();
    let remaining: Vec<_> = voters.iter().copied().filter(|it| it.id != node.id).collect();
    if remaining.is_empty() {
        let alone = if nodes.len() == 1 { "runs alone and " } else { "" };
        return Some(format!("{node} {alone}is the last voter; a cluster needs one"));
    }
    // A fenced node may be the only one that cannot reach a member. If another voter serves, the cluster has a quorum,
    // and would have evicted a member that is really gone.
    let is_cut_off = nodes.iter().any(|it| it.id == node.id && is_fenced(it))
        && remaining.iter().any(|it| is_working_voter(it));
    let is_working = |it: &pb::NodeStatus| {
        is_working_voter(it) || is_cut_off && it.state == "unreachable" && !has_problem(it, "evicted")
    };
    let has_majority =
        |set: &[&pb::NodeStatus]| 2 * set.iter().filter(|it| is_working(it)).count() > set.len();
    if has_majority(&voters) && has_majority(&remaining) {
        return None;
    }
    let missing: Vec<_> = voters.iter().filter(|it| !is_working(it)).map(|it| it.name.as_str()).collect();
    Some(format!(
        "without {node} the voters would have no quorum; bring {} back first",
        missing.join(" and ")
    ))
}

fn is_fenced(node: &pb::NodeStatus) -> bool {
    node.state == "fenced" || has_problem(node, "fenced")
}

fn has_problem(node: &pb::NodeStatus, kind: &str) -> bool {
    node.problems.iter().any(|problem| problem.kind == kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(states: &[&str]) -> Vec<pb::NodeStatus> {
        let voter = |(state, id): (&&str, u64)| pb::NodeStatus {
            id,
            name: format!("n{id}"),
            role: "voter".to_owned(),
            state: (*state).to_owned(),
            ..Default::default()
        };
        states.iter().zip(1..).map(voter).collect()
    }

    #[test]
    fn a_node_may_leave_only_if_a_majority_remains() {
        let node = EndpointNode { id: 1, name: "n1".to_owned() };
        let obstacle = |states: &[&str]| quorum_obstacle(&node, &voters(states));
        assert_eq!(obstacle(&["leader", "draining"]), None);
        assert_eq!(obstacle(&["fenced", "leader", "follower"]), None);
        assert_eq!(obstacle(&["leader", "follower", "follower", "unreachable"]), None);
        assert!(obstacle(&["leader"]).unwrap().contains("last voter"));
        assert!(obstacle(&["leader", "follower", "unreachable"]).unwrap().contains("bring n3 back"));
    }

    /// A node that was fenced for a broken link could not leave, because it took the other end for dead.
    #[test]
    fn a_fenced_node_trusts_the_clusters_view_of_a_member_that_it_cannot_reach() {
        let node = EndpointNode { id: 1, name: "n1".to_owned() };
        let mut nodes = voters(&["fenced", "leader", "unreachable"]);
        assert_eq!(quorum_obstacle(&node, &nodes), None);
        nodes[2].problems.push(pb::NodeProblem { kind: "evicted".to_owned(), ..Default::default() });
        assert!(quorum_obstacle(&node, &nodes).is_some());
        assert!(quorum_obstacle(&node, &voters(&["fenced", "unreachable", "unreachable"])).is_some());
    }
}
