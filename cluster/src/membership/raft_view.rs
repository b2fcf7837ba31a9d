//! Reads the leadership and the membership from the metrics of a Raft core.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ServerState;
use tokio::time::timeout;

use crate::entries::raft::{Metrics, Raft, RaftMember, until_metrics};

/// Waits until the Raft metrics satisfy `wanted`. Returns `None` on timeout or if the core stops.
pub(super) async fn wait_for(
    raft: &Raft,
    limit: Duration,
    wanted: impl FnMut(&Metrics) -> bool + Send,
) -> Option<Metrics> {
    timeout(limit, until_metrics(raft, wanted)).await.ok().flatten()
}

pub(super) fn is_leader(metrics: &Metrics) -> bool {
    metrics.state == ServerState::Leader
}

/// Whether the node leads and has applied an entry of its own term, and so everything committed before.
pub(super) fn is_leading(metrics: &Metrics) -> bool {
    is_leader(metrics) && metrics.last_applied.is_some_and(|id| id.leader_id.term == metrics.current_term)
}

pub(super) fn is_joint(metrics: &Metrics) -> bool {
    metrics.membership_config.membership().get_joint_config().len() > 1
}

/// The voters; in a joint configuration, the new set.
pub(super) fn voters(metrics: &Metrics) -> BTreeSet<u64> {
    metrics.membership_config.membership().get_joint_config().last().cloned().unwrap_or_default()
}

pub(super) fn members(metrics: &Metrics) -> BTreeMap<u64, RaftMember> {
    metrics.membership_config.membership().nodes().map(|(id, peer)| (*id, peer.clone())).collect()
}
