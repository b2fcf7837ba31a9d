//! The API's interface to the node and its cluster, apart from the catalog, and helpers for querying other nodes. The
//! `app` module implements the interface.

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use rookery_engine::domain::address::CanonicalTopic;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::resolve::TopicOptions;
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::store::directory::backup::QueueBackup;
use rookery_engine::store::{ClusterMember, Evacuation, MembershipError, PartitionRecovery};
use rookery_proto::rookery::admin::v1::ClusterEvent;
use rookery_proto::rookery::node::v1::{Answer, answer, question};
use tokio::sync::broadcast;
use tonic::{Code, Status};
use zeroize::Zeroizing;

/// The cluster as this node knows it, without asking other nodes.
#[derive(Debug, Clone)]
pub struct Overview {
    /// Identifier of the cluster; empty while the node belongs to none.
    pub cluster_id: String,
    /// This node's Raft ID.
    pub own_id: u64,
    /// The leader's Raft ID, if known.
    pub leader_id: Option<u64>,
    /// How long a node may serve without contact with a quorum, in milliseconds.
    pub lease_ms: u32,
    /// How long a node keeps its clients while it is fenced, in milliseconds.
    pub fenced_drop_ms: u32,
    /// The format that the cluster writes.
    pub format: u32,
    /// The members, ordered by Raft ID.
    pub members: Vec<ClusterMember>,
}

/// A session that would get a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Match {
    pub session: SessionId,
    /// The topic as it would be delivered.
    pub name: Arc<str>,
    /// Granted QoS.
    pub qos: QoS,
}

/// A change to the membership or to a cluster-wide setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberChange {
    /// Removes the node permanently.
    Remove(u64),
    /// Makes the learner a voter.
    Promote(u64),
    /// Makes the voter the leader.
    TransferLeadership(u64),
    /// Sets the duration of leases, in milliseconds.
    SetLease(u32),
    /// Starts or cancels moving the node's replicas to other nodes.
    Evacuate(u64, Evacuation),
}

/// Operations on this node and its cluster.
pub trait Operators: Send + Sync + 'static {
    /// The cluster as this node knows it.
    fn overview(&self) -> Overview;

    /// When this node stopped serving; `None` while it serves. The session data in its catalog is at least that old.
    fn stale_since(&self) -> Option<Timestamp>;

    /// Why this node has not joined a cluster yet; `None` once it has.
    fn waits_for_cluster(&self) -> Option<String>;

    /// The key that signs tokens of service accounts ([`super::iam`]), the same on all nodes.
    fn token_key(&self) -> Zeroizing<[u8; 32]>;

    /// Sends a request to any node, including this one. Times out after five seconds.
    ///
    /// # Errors
    /// If the node does not respond.
    fn ask(&self, node_id: u64, question: question::Question) -> BoxFuture<'_, Result<Answer, String>>;

    /// Changes the membership or a cluster-wide setting.
    ///
    /// # Errors
    /// If the change is not allowed, or the cluster is unavailable.
    fn change(&self, change: MemberChange) -> BoxFuture<'_, Result<(), MembershipError>>;

    /// The subscriptions that a message to `topic` would reach, on all nodes; one entry for each delivered copy.
    fn matches(&self, space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Vec<Match>;

    /// This node's topic resolution options.
    fn topic_options(&self) -> TopicOptions;

    /// This node's `cluster.display_name`; empty if it is not set.
    fn display_name(&self) -> &str;

    /// This node's port for MQTT over TLS.
    fn mqtts_port(&self) -> Option<u16>;

    /// The PEM certificates that this node's clients should trust, without any other content of the CA file. Empty if
    /// the operator supplies the server certificate.
    fn server_authority(&self) -> BoxFuture<'_, String>;

    /// The number of subscriptions in a space, across all nodes.
    fn subscriptions(&self, space: &SpaceId) -> u64;

    /// Creates a catalog backup, and returns its last log index and its file.
    ///
    /// # Errors
    /// If the backup cannot be created.
    fn backup(&self) -> BoxFuture<'_, Result<(u64, std::fs::File), String>>;

    /// Starts a backup of the queues, which is appended to the catalog backup.
    fn queue_backup(&self) -> QueueBackup;

    /// Recovers the partitions that have lost their quorum. With `is_dry`, only returns the plan.
    ///
    /// # Errors
    /// If the recovery is rejected, or the cluster is unavailable.
    fn recover_partitions(
        &self,
        is_dry: bool,
    ) -> BoxFuture<'_, Result<Vec<PartitionRecovery>, MembershipError>>;

    /// Returns recent cluster events, and a receiver for new ones. A slow receiver misses events.
    fn events(&self) -> (Vec<ClusterEvent>, broadcast::Receiver<ClusterEvent>);
}

/// Sends a request to a node, and converts an error response to a gRPC status.
///
/// # Errors
/// The node's error, or UNAVAILABLE if the node does not respond.
pub async fn ask(
    operators: &dyn Operators,
    node_id: u64,
    question: question::Question,
) -> Result<answer::Answer, Status> {
    let answer = operators.ask(node_id, question).await.map_err(Status::unavailable)?;
    match answer.answer {
        Some(answer::Answer::Refused(text)) => Err(status_of(answer.refused_code, &text)),
        Some(answer) => Ok(answer),
        None => {
            Err(Status::unimplemented("the node does not support this request; it may run an older version"))
        }
    }
}

/// The responses of all nodes to one request.
#[derive(Debug)]
pub struct ClusterAnswers<T> {
    /// Pairs of node name and response.
    pub responses: Vec<(String, T)>,
    /// Nodes that did not respond, or whose release does not support the request.
    pub silent_nodes: Vec<String>,
}

/// Sends a request to all members concurrently. `take` extracts the expected response type.
pub async fn ask_all<T>(
    operators: &dyn Operators,
    question: &question::Question,
    take: impl Fn(answer::Answer) -> Option<T>,
) -> ClusterAnswers<T> {
    let overview = operators.overview();
    let asked = join_all(overview.members.iter().map(|member| {
        let question = question.clone();
        async move { (&member.name, ask(operators, member.node_id, question).await) }
    }));
    let mut answers = ClusterAnswers { responses: Vec::new(), silent_nodes: Vec::new() };
    for (name, answer) in asked.await {
        match answer.ok().and_then(&take) {
            Some(value) => answers.responses.push((name.clone(), value)),
            None => answers.silent_nodes.push(name.clone()),
        }
    }
    answers.silent_nodes.sort_unstable();
    answers
}

/// Encodes an error response. The receiver skips the text up to the first colon.
pub fn refusal(status: &Status) -> Answer {
    let text = format!("{:?}: {}", status.code(), status.message());
    Answer { answer: Some(answer::Answer::Refused(text)), refused_code: status.code().into() }
}

fn status_of(code: i32, text: &str) -> Status {
    match Code::from_i32(code) {
        Code::Ok => Status::internal(text),
        code => Status::new(code, text.split_once(": ").map_or(text, |(_, reason)| reason)),
    }
}

/// Finds a member by name or Raft ID. An empty string means this node.
///
/// # Errors
/// NOT_FOUND, or INVALID_ARGUMENT if several members have the name.
pub fn find_member(overview: &Overview, node: &str) -> Result<u64, Status> {
    if node.is_empty() {
        return Ok(overview.own_id);
    }
    let named: Vec<_> = overview.members.iter().filter(|member| member.name == node).collect();
    if named.len() > 1 {
        let ids: Vec<_> = named.iter().map(|it| format!("ID {} at {}", it.node_id, it.address)).collect();
        return Err(Status::invalid_argument(format!(
            "node: several members have the name {node:?}: {}; use an ID, and give each node a unique node.name",
            ids.join(", ")
        )));
    }
    let by_name = named.first().copied();
    let by_id = || {
        let id: u64 = node.parse().ok()?;
        overview.members.iter().find(|member| member.node_id == id)
    };
    let found = by_name.or_else(by_id).map(|member| member.node_id);
    found.ok_or_else(|| Status::not_found(format!("node: the cluster has no member {node:?}")))
}

/// Like [`find_member`], but a `node_id` other than 0 takes precedence. A removed node still finds itself.
///
/// # Errors
/// As [`find_member`].
pub fn select_member(overview: &Overview, node: &str, node_id: u64) -> Result<u64, Status> {
    if node_id == 0 {
        return find_member(overview, node);
    }
    if node_id == overview.own_id || overview.members.iter().any(|member| member.node_id == node_id) {
        return Ok(node_id);
    }
    Err(Status::not_found(format!("node_id: the cluster has no member with ID {node_id}")))
}

/// The name of a member, or its Raft ID if it is no longer a member.
pub fn member_name(overview: &Overview, node_id: u64) -> String {
    let member = overview.members.iter().find(|member| member.node_id == node_id);
    member.map_or_else(|| node_id.to_string(), |member| member.name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_errors_keep_their_code_and_text() {
        for status in
            [Status::not_found("session_id: gone"), Status::unavailable("busy"), Status::aborted("new")]
        {
            let Answer { answer: Some(answer::Answer::Refused(text)), refused_code } = refusal(&status)
            else {
                panic!("a refusal is one");
            };
            let decoded = status_of(refused_code, &text);
            assert_eq!((decoded.code(), decoded.message()), (status.code(), status.message()));
        }
        assert_eq!(status_of(0, "what: is this").code(), Code::Internal);
    }
}
