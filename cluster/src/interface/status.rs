//! The status that a node reports.

use std::collections::BTreeMap;
use std::fmt;

use crate::interface::peer::MemberRole;

/// A node's lifecycle state or Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// Opening the log and replaying it. No command is accepted.
    Starting,
    /// Belongs to no cluster yet and is trying to join one. No command is accepted.
    Joining,
    /// Leads its cluster: commands are accepted.
    Leader,
    /// Follows a leader.
    Follower,
    /// Campaigns in an election.
    Candidate,
    /// Receives the log but has no vote.
    Learner,
    /// The disk is full or below its reserve. Commands are rejected, reads are served, and acknowledged data is kept.
    /// The node recovers automatically.
    StorageFull,
    /// A disk write failed. Commands are rejected and reads are served from memory while the node reopens its storage
    /// automatically.
    StorageFailed,
    /// The replica panicked, broke its contract or diverged from the cluster. Commands are rejected until the process
    /// is restarted.
    ReplicaFailed,
    /// Shut down.
    Closed,
}

impl NodeState {
    /// The name shown to operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            NodeState::Starting => "starting",
            NodeState::Joining => "joining",
            NodeState::Leader => "leader",
            NodeState::Follower => "follower",
            NodeState::Candidate => "candidate",
            NodeState::Learner => "learner",
            NodeState::StorageFull => "storage full",
            NodeState::StorageFailed => "storage failed",
            NodeState::ReplicaFailed => "replica failed",
            NodeState::Closed => "closed",
        }
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The state of a requested snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotProgress {
    /// The snapshot is on disk, and covers the log up to this index.
    Written(u64),
    /// The snapshot is being written, and will cover at least this index.
    Pending(u64),
}

/// A snapshot of a node's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The lifecycle state or Raft role.
    pub state: NodeState,
    /// Random ID of the cluster, 32 hexadecimal digits; empty while the node belongs to none.
    pub cluster_id: String,
    /// Raft ID of this node; never used again for another node. 0 while the node belongs to no cluster.
    pub node_id: u64,
    /// The node's role; `None` while it is not in the membership.
    pub role: Option<MemberRole>,
    /// Raft ID of the leader this node knows of.
    pub leader_id: Option<u64>,
    /// Raft term.
    pub term: u64,
    /// Index of the last log entry of this node; `None` while the log is empty.
    pub log_index: Option<u64>,
    /// Index of the last entry that the replica has applied.
    pub applied_index: Option<u64>,
    /// Index of the last entry that the newest snapshot covers.
    pub snapshot_index: Option<u64>,
    /// On the leader, the match index of each other member, or 0 if it is unknown. Empty on other nodes.
    pub replicated: BTreeMap<u64, u64>,
    /// Bytes free on the file system of the data directory, at most a second old.
    pub disk_free_bytes: u64,
    /// Size of that file system.
    pub disk_total_bytes: u64,
    /// Below this many free bytes commands are refused.
    pub disk_reserve_bytes: u64,
    /// The error in [`NodeState::StorageFailed`] or [`NodeState::ReplicaFailed`], or the reason for waiting in
    /// [`NodeState::Joining`].
    pub failure: Option<String>,
}

impl NodeStatus {
    /// Whether this node considers itself the Raft leader. It may still lack a valid [`crate::Lease`].
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader_id == Some(self.node_id)
    }
}
