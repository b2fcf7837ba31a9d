//! Publishes the node's status and member list to the application, based on the Raft metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::ServerState;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::entries::nodes::Nodes;
use crate::entries::raft::{LogId, Membership, Metrics};
use crate::interface::peer::{ClusterMember, MemberRole};
use crate::interface::status::{NodeState, NodeStatus};
use crate::membership::foreign_clusters::ForeignClusters;
use crate::storage::disk::DiskGuard;
use crate::storage::local_member::LocalMember;
use crate::transport::Channels;

/// The watch channels that the application subscribes to.
pub(crate) struct NodeView {
    guard: Arc<DiskGuard>,
    pub(crate) status: watch::Sender<NodeStatus>,
    pub(crate) members: watch::Sender<Arc<Vec<ClusterMember>>>,
    /// The membership log ID and node table from which [`Self::members`] was built.
    members_from: Mutex<Option<(Option<LogId>, Arc<Nodes>)>>,
    /// The `join` addresses that belong to another cluster.
    pub(crate) foreign_clusters: watch::Sender<Arc<ForeignClusters>>,
}

impl NodeView {
    /// The view of a node that is starting.
    pub(crate) fn new(guard: Arc<DiskGuard>) -> NodeView {
        let status = first_status(&guard);
        NodeView {
            guard,
            status: watch::channel(status).0,
            members: watch::channel(Arc::default()).0,
            members_from: Mutex::new(None),
            foreign_clusters: watch::channel(Arc::default()).0,
        }
    }

    /// Whether the published status names `node_id` as the leader.
    pub(crate) fn shows_leader(&self, node_id: u64) -> bool {
        self.status.borrow().leader_id == Some(node_id)
    }

    /// Publishes the cluster ID and this node's Raft ID.
    pub(crate) fn show_membership(&self, local_member: &LocalMember) {
        self.update(|status| {
            status.cluster_id.clone_from(&local_member.cluster_id);
            status.node_id = local_member.node_id;
            status.snapshot_index = local_member.snapshots.current_index();
        });
    }

    /// Publishes the state of a running Raft core.
    pub(crate) fn show_core(&self, metrics: &Metrics, has_leader_contact: bool, local_member: &LocalMember) {
        let is_full = self.guard.check().is_err();
        self.update(|status| {
            renew(status, metrics, is_full);
            if status.leader_id != Some(metrics.id) && !has_leader_contact {
                status.leader_id = None;
            }
            status.snapshot_index = local_member.snapshots.current_index();
        });
    }

    /// Publishes the members if they may have changed, and updates their addresses in `channels`.
    pub(crate) fn show_members(&self, metrics: &Metrics, nodes: Arc<Nodes>, channels: &Channels) {
        let entry = *metrics.membership_config.log_id();
        let mut made_from = self.members_from.lock();
        if made_from.as_ref().is_some_and(|(known, table)| *known == entry && Arc::ptr_eq(table, &nodes)) {
            return;
        }
        let membership = metrics.membership_config.membership();
        channels.set_addresses(addresses(membership));
        self.members.send_replace(Arc::new(members(membership, &nodes)));
        *made_from = Some((entry, nodes));
    }

    /// Publishes the status while no Raft core is running.
    pub(crate) fn show_down(&self, state: NodeState, failure: Option<String>, applied_index: Option<u64>) {
        self.update(|status| {
            status.state = state;
            status.failure = failure;
            status.leader_id = None;
            status.replicated.clear();
            status.applied_index = applied_index;
        });
    }

    fn update(&self, change: impl FnOnce(&mut NodeStatus)) {
        self.status.send_if_modified(|status| {
            let before = status.clone();
            change(status);
            status.disk_free_bytes = self.guard.free_bytes();
            status.disk_total_bytes = self.guard.total_bytes();
            *status != before
        });
    }
}

/// The members' advertised addresses.
fn addresses(membership: &Membership) -> BTreeMap<u64, String> {
    membership.nodes().map(|(node_id, peer)| (*node_id, peer.address.clone())).collect()
}

/// The members with their epochs.
fn members(membership: &Membership, nodes: &Nodes) -> Vec<ClusterMember> {
    let member = |(node_id, peer): (&u64, &crate::entries::raft::RaftMember)| ClusterMember {
        node_id: *node_id,
        name: peer.name.clone(),
        address: peer.address.clone(),
        role: role(membership, *node_id),
        epoch: nodes.epoch(*node_id),
    };
    membership.nodes().map(member).collect()
}

fn role(membership: &Membership, node_id: u64) -> MemberRole {
    match membership.voter_ids().any(|voter| voter == node_id) {
        true => MemberRole::Voter,
        false => MemberRole::Learner,
    }
}

/// Updates a status from the metrics.
fn renew(status: &mut NodeStatus, metrics: &Metrics, is_full: bool) {
    let membership = metrics.membership_config.membership();
    status.state = match metrics.state {
        _ if is_full => NodeState::StorageFull,
        ServerState::Leader => NodeState::Leader,
        ServerState::Follower => NodeState::Follower,
        ServerState::Candidate => NodeState::Candidate,
        ServerState::Learner => NodeState::Learner,
        ServerState::Shutdown => NodeState::Closed,
    };
    status.failure = None;
    status.role = membership.get_node(&metrics.id).map(|_| role(membership, metrics.id));
    status.leader_id = metrics.current_leader;
    status.term = metrics.current_term;
    renew_indexes(status, metrics);
}

/// Updates the fields of a status that change with every entry.
pub(crate) fn renew_indexes(status: &mut NodeStatus, metrics: &Metrics) {
    status.log_index = metrics.last_log_index;
    status.applied_index = metrics.last_applied.map(|id| id.index);
    status.replicated.clear();
    if let Some(replication) = &metrics.replication {
        let others = replication.iter().filter(|(node_id, _)| **node_id != metrics.id);
        let matched = others.map(|(node_id, matched)| (*node_id, matched.map_or(0, |id| id.index)));
        status.replicated.extend(matched);
    }
}

fn first_status(guard: &DiskGuard) -> NodeStatus {
    NodeStatus {
        state: NodeState::Starting,
        cluster_id: String::new(),
        node_id: 0,
        role: None,
        leader_id: None,
        term: 0,
        log_index: None,
        applied_index: None,
        snapshot_index: None,
        replicated: BTreeMap::new(),
        disk_free_bytes: guard.free_bytes(),
        disk_total_bytes: guard.total_bytes(),
        disk_reserve_bytes: guard.reserve_bytes(),
        failure: None,
    }
}
