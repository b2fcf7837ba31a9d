//! The application's callbacks for node-to-node traffic, and the public description of a cluster member.

use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;

/// A boxed future.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Handles messages and requests from other nodes. The payloads are opaque to this package.
pub trait PeerService: Send + Sync + 'static {
    /// Receives a chunk that another node passed to [`crate::Links::send`]. Chunks from one node and epoch arrive in
    /// order, exactly once. The chunk is acknowledged, and the next one delivered, only after the future completes.
    fn deliver(&self, from: LinkSource, chunk: Bytes) -> BoxFuture<()>;

    /// Called when `node_id` has accepted all chunks up to `sequence`.
    fn acknowledged(&self, node_id: u64, sequence: u64);

    /// Called when the peer or this node is evicted or registers again. Outstanding chunks will never be acknowledged,
    /// so stop waiting for them. Sequence numbers are not reset. Runs while the log entry is applied, so it must be
    /// short and must not block. If this node was evicted, its clients get no acknowledgements because its lease has
    /// ended.
    fn link_ended(&self, node_id: u64);

    /// Called when the connection to the node opens or closes, and when a backlog that exceeded
    /// [`crate::link::BACKLOG_LIMIT`] has fallen to half of that limit. To avoid a lost wakeup, check the load again
    /// after deciding to wait for this call.
    fn link_changed(&self, node_id: u64);

    /// Called when the node has left the cluster permanently, after its link has ended. Must not block.
    fn node_removed(&self, _node_id: u64) {}

    /// Handles a request that another node sent with [`crate::ClusterNode::ask`].
    fn answer(&self, from: u64, question: Bytes) -> BoxFuture<Result<Bytes, String>>;
}

/// Where a chunk comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LinkSource {
    /// The Raft ID of the sender.
    pub node_id: u64,
    /// The sender's epoch. No state carries over to a new epoch.
    pub epoch: u64,
}

/// A member's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    /// Takes part in elections and counts toward the quorum.
    Voter,
    /// Holds the whole state and serves clients, without a vote.
    Learner,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterMember {
    /// The member's Raft ID.
    pub node_id: u64,
    /// The name shown to operators.
    pub name: String,
    /// The advertised peer address.
    pub address: String,
    /// Voter or learner.
    pub role: MemberRole,
    /// The current epoch; `None` if the member is evicted or has not registered yet.
    pub epoch: Option<u64>,
}

/// The [`PeerService`] of a standalone node: drops chunks and rejects requests.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

impl PeerService for NoPeers {
    fn deliver(&self, _from: LinkSource, _chunk: Bytes) -> BoxFuture<()> {
        Box::pin(std::future::ready(()))
    }

    fn acknowledged(&self, _node_id: u64, _sequence: u64) {}

    fn link_ended(&self, _node_id: u64) {}

    fn link_changed(&self, _node_id: u64) {}

    fn answer(&self, _from: u64, _question: Bytes) -> BoxFuture<Result<Bytes, String>> {
        Box::pin(std::future::ready(Err("this node does not handle peer requests".to_owned())))
    }
}
