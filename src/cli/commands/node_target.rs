//! Finds out which node a command acts on, and whether a data directory belongs to that node.

use std::fmt;
use std::path::Path;

use rookery_engine::store::{MemberIdentity, STORAGE_DIRECTORY};
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::{CLUSTER, CommandContext, NODE};
use crate::error::CliError;
use crate::output::{remark, terminal};
use crate::resource::typed;

/// The node that the endpoint reaches.
pub struct EndpointNode {
    pub id: u64,
    /// The node's name, or its ID if the node was removed and has forgotten its name.
    pub name: String,
}

impl EndpointNode {
    /// An empty name selects the endpoint's node in every release. The ID keeps a command on that node if a load
    /// balancer sends a later connection elsewhere.
    pub(super) fn selector(&self) -> NodeSelector<'static> {
        NodeSelector { node: "", node_id: self.id }
    }
}

impl fmt::Display for EndpointNode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.name)
    }
}

/// The fields of a request that select a node.
#[derive(Clone, Copy)]
pub(super) struct NodeSelector<'a> {
    node: &'a str,
    node_id: u64,
}

impl<'a> NodeSelector<'a> {
    /// The name or ID that the user has typed.
    pub(super) fn argument(node: &'a str) -> Self {
        Self { node, node_id: 0 }
    }

    /// Adds the selector to the other fields of a request.
    pub(super) fn request(self, mut fields: serde_json::Value) -> serde_json::Value {
        fields["node"] = self.node.into();
        fields["node_id"] = self.node_id.into();
        fields
    }
}

/// Whose data a directory holds, compared with the node at the endpoint.
pub enum DirectoryOwner {
    SameNode(MemberIdentity),
    OtherNode(MemberIdentity),
    /// The directory holds no node's data. It may only supply a token and a CA.
    Nobody,
}

/// Whether a node counts toward the quorum. A drained node still votes.
pub fn is_working_voter(node: &pb::NodeStatus) -> bool {
    node.role == "voter"
        && !matches!(node.state.as_str(), "unreachable" | "fenced")
        && node.problems.iter().all(|problem| problem.kind != "fenced")
}

impl CommandContext {
    pub async fn endpoint_node(&mut self) -> Result<EndpointNode, CliError> {
        let details: pb::NodeDetails = typed(&self.client.call(NODE, "GetStatus", json!({})).await?)?;
        match details.status {
            Some(status) if !status.name.is_empty() => Ok(EndpointNode { id: status.id, name: status.name }),
            Some(status) if details.removed => {
                Ok(EndpointNode { id: status.id, name: status.id.to_string() })
            }
            _ => Err(CliError::Answer("a node without a name".to_owned())),
        }
    }

    /// The status of every node.
    pub async fn typed_cluster_status(&mut self) -> Result<pb::ClusterStatus, CliError> {
        typed(&self.client.call(CLUSTER, "GetStatus", json!({})).await?)
    }

    pub(super) async fn node_details(&mut self, node: NodeSelector<'_>) -> Result<pb::NodeDetails, CliError> {
        typed(&self.client.call(NODE, "GetStatus", node.request(json!({}))).await?)
    }

    /// Compares the node ID and the cluster ID. Every release reports both, even on a node that was removed.
    pub async fn owner_of(
        &mut self,
        data_dir: &Path,
        node: &EndpointNode,
    ) -> Result<DirectoryOwner, CliError> {
        let stored = MemberIdentity::of(&data_dir.join(STORAGE_DIRECTORY));
        let Some(stored) = stored.map_err(|error| CliError::NotDone(error.to_string()))? else {
            return Ok(DirectoryOwner::Nobody);
        };
        if stored.node_id == node.id && self.typed_cluster_status().await?.cluster_id == stored.cluster_id {
            return Ok(DirectoryOwner::SameNode(stored));
        }
        Ok(DirectoryOwner::OtherNode(stored))
    }

    /// The name of the node that a name, an ID or an empty selector stands for. The name is only displayed, so a failed
    /// lookup does not fail the command.
    pub(super) async fn resolved_name(&mut self, selector: &str) -> String {
        if selector.is_empty() {
            return self
                .endpoint_node()
                .await
                .map_or_else(|_| "the endpoint's node".to_owned(), |it| it.name);
        }
        let Ok(id) = selector.parse::<u64>() else { return selector.to_owned() };
        let answer = self.client.call(CLUSTER, "ListMembers", json!({})).await;
        let listed = answer.and_then(|answer| typed::<pb::ListMembersResponse>(&answer));
        let members = listed.unwrap_or_default().members;
        // As on the server, a name takes precedence over an ID.
        let named = members.iter().find(|member| member.name == selector);
        let found = named.or_else(|| members.iter().find(|member| member.id == id));
        found.map_or(selector, |member| &member.name).to_owned()
    }

    /// Tells a user at a terminal what has happened to which node.
    pub(super) async fn remark_on_node(&mut self, selector: &str, predicate: &str) {
        if terminal::is_watched() {
            remark(&format!("{} {predicate}", self.resolved_name(selector).await));
        }
    }
}
