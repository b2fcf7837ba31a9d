//! The lease status that a node reports to operators.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{LivenessControl, LivenessCore};
use crate::interface::formats::Formats;
use crate::interface::lease::{LeaseState, now_ns};

/// This node's lease state and, on the leader, the state of all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Liveness {
    /// Whether this node is serving or fenced.
    pub state: LeaseState,
    /// This process's epoch, even if it is fenced; `None` while it is not registered.
    pub epoch: Option<u64>,
    /// The cluster's lease length.
    pub lease: Duration,
    /// How long this node's lease lasts unless it is renewed; `None` while it has none.
    pub remaining: Option<Duration>,
    /// How long ago a leader last responded to this node; `None` if none ever has.
    pub leader_heard: Option<Duration>,
    /// Members that this node cannot reach.
    pub unreachable: BTreeSet<u64>,
    /// Why the Raft core is not running, if it is down.
    pub down: Option<String>,
    /// On the leader, the time since a quorum last confirmed its leadership.
    pub quorum_heard: Option<Duration>,
    /// The number of callers waiting at the [`crate::Barrier`].
    pub waiting: usize,
    /// On the leader, the state of every node, including itself. Empty on other nodes.
    pub nodes: Vec<NodeLiveness>,
}

/// The leader's view of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeLiveness {
    /// The node's Raft ID.
    pub node_id: u64,
    /// The node's epoch; `None` while it is not registered.
    pub epoch: Option<u64>,
    /// The time since the node's last lease request to this leader, if any.
    pub last_contact: Option<Duration>,
    /// Whether the last request arrived within half a lease length.
    pub is_reachable: bool,
    /// The index of the node's last applied entry.
    pub applied_index: u64,
    /// The index up to which all side effects are complete on the node.
    pub effective_index: u64,
    /// The index of the node's last log entry.
    pub log_index: u64,
    /// How far the node's applied index is behind the leader's.
    pub lag: u64,
    /// The members that the node cannot reach.
    pub unreachable: BTreeSet<u64>,
    /// The node's release version.
    pub version: String,
    /// The data formats that the node can write; `None` if it has not reported them to this leader.
    pub formats: Option<Formats>,
    /// The reason for a pending eviction.
    pub evicting: Option<String>,
}

impl LivenessControl {
    /// This node's current lease state.
    pub(crate) fn report(&self) -> Liveness {
        let inner = &self.inner;
        let now = now_ns();
        let since = |at_ns: u64| (at_ns > 0).then(|| Duration::from_nanos(now.saturating_sub(at_ns)));
        let down = match &*inner.core.lock() {
            LivenessCore::Down { reason, .. } => Some(reason.clone()),
            LivenessCore::Running(_) => None,
        };
        let lease = &inner.applied.lease;
        let (nodes, quorum_heard) = self.known_nodes();
        Liveness {
            state: lease.state().borrow().clone(),
            epoch: inner.applied.own_epoch(),
            lease: inner.lease_time().current,
            remaining: lease.remaining(),
            leader_heard: since(inner.renewal_state.borrow().at_ns),
            unreachable: inner.unreachable.borrow().clone(),
            down,
            quorum_heard,
            waiting: inner.applied.barrier.waiting(),
            nodes,
        }
    }

    fn known_nodes(&self) -> (Vec<NodeLiveness>, Option<Duration>) {
        let inner = &self.inner;
        let mut grants = inner.grants.lock();
        let running = inner.running();
        let now = inner.refresh(&mut grants, running.as_ref());
        let quorum_time = grants.quorum_time(now);
        let quorum_heard = quorum_time.map(|at| Duration::from_nanos(now.saturating_sub(at)));
        let Some((applied_index, nodes)) = grants.known() else { return (Vec::new(), quorum_heard) };
        let half_lease = inner.lease_time().current / 2;
        let row = |(node_id, known): (&u64, &super::known_node::KnownNode)| {
            let last_contact = (known.last_request_at > 0)
                .then(|| Duration::from_nanos(now.saturating_sub(known.last_request_at)));
            NodeLiveness {
                node_id: *node_id,
                epoch: Some(known.epoch).filter(|epoch| *epoch != 0),
                last_contact,
                is_reachable: last_contact.is_some_and(|ago| ago <= half_lease),
                applied_index: known.applied_index,
                effective_index: known.effective_index,
                log_index: known.log_index,
                lag: applied_index.saturating_sub(known.applied_index),
                unreachable: known.unreachable.clone(),
                version: known.version.clone(),
                formats: known.formats,
                evicting: known.pending_eviction.map(|pending_eviction| pending_eviction.reason.to_string()),
            }
        };
        (nodes.iter().map(row).collect(), quorum_heard)
    }
}
