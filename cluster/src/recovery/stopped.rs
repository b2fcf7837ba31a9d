//! What a stopped node's files, and the other members, say about the node's membership.

use std::path::Path;

use futures::future::join_all;

use super::recover::Known;
use crate::entries::raft::Membership;
use crate::interface::error::ClusterStartError;
use crate::pki::{self, PeerIdentity};
use crate::storage::credentials;
use crate::storage::identity::{self, DataDir};
use crate::storage::snapshot::store;
use crate::transport::Channels;
use crate::transport::removal_probe::reports_removal;

/// Identifies a node among all clusters. Unlike a name, it is never reused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberIdentity {
    /// The ID of the cluster.
    pub cluster_id: String,
    /// The Raft ID.
    pub node_id: u64,
}

impl MemberIdentity {
    /// Reads the identity of a directory, whose node may be running. `None` if it belongs to no cluster.
    ///
    /// # Errors
    /// If the identity file is unreadable or damaged.
    pub fn of(data_dir: &Path) -> Result<Option<Self>, ClusterStartError> {
        let found = identity::membership_of(data_dir)?;
        Ok(found.map(|PeerIdentity { cluster_id, node_id }| Self { cluster_id, node_id }))
    }
}

impl std::fmt::Display for MemberIdentity {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "node ID {} of cluster {}", self.node_id, self.cluster_id)
    }
}

/// A node's membership according to its own log.
#[derive(Debug)]
pub struct RecordedMembership {
    /// The node's last recorded name.
    pub name: Option<String>,
    /// Whether the cluster has no other member.
    pub is_sole_member: bool,
    /// Whether the log has the node's removal.
    pub is_removed: bool,
    node_id: u64,
    members: Membership,
}

/// A locked data directory, in which no node can start until this value is dropped.
#[derive(Debug)]
pub struct StoppedNode(DataDir);

impl StoppedNode {
    /// Locks the directory, and creates it if necessary.
    ///
    /// # Errors
    /// [`ClusterStartError::Locked`] if a node runs in the directory.
    pub fn lock(data_dir: &Path) -> Result<Self, ClusterStartError> {
        DataDir::lock(data_dir).map(Self)
    }

    /// Reads the snapshot and the log. Blocks on disk.
    ///
    /// # Errors
    /// If a file is damaged.
    pub fn membership(&self, node_id: u64) -> Result<RecordedMembership, ClusterStartError> {
        let data_dir = &self.0.path;
        let snapshot = store::read_newest(data_dir)?;
        let known = Known::open(data_dir, &data_dir.join("log"), snapshot.as_ref())?;
        let is_sole_member = known.membership.nodes().map(|(member, _)| *member).eq([node_id]);
        Ok(RecordedMembership {
            name: known.peers.get(&node_id).map(|own| own.name.clone()),
            is_sole_member,
            is_removed: known.nodes.is_removed(node_id),
            node_id,
            members: known.membership,
        })
    }

    /// Asks the other voters whether this node was removed. `None` if too few answer.
    pub async fn ask_if_removed(&self, recorded: &RecordedMembership) -> Option<bool> {
        let channels = Channels::new(None);
        channels.set_identity(pki::tls::member_client(&credentials::load(&self.0.path).ok()??).ok()?);
        let voters: Vec<u64> = recorded.members.voter_ids().collect();
        let others = voters.iter().copied().filter(|voter| *voter != recorded.node_id);
        let answers = join_all(others.map(|voter| ask_voter(&channels, voter, recorded))).await;
        if answers.contains(&Some(true)) {
            return Some(true);
        }
        // The removal is not in this node's log, so only a majority of silent voters could have committed it.
        let silent = answers.iter().filter(|answer| answer.is_none()).count();
        (!voters.is_empty() && silent <= voters.len() / 2).then_some(false)
    }
}

async fn ask_voter(channels: &Channels, voter: u64, recorded: &RecordedMembership) -> Option<bool> {
    let channel = channels.channel_at(voter, &recorded.members.get_node(&voter)?.address).ok()?;
    reports_removal(channel, recorded.node_id).await
}
