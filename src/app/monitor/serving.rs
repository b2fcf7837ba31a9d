//! Whether this node is serving, and if not, since when or why. Status, probes and metrics all use these functions.

use rookery_engine::clock;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::{Lease, LeaseState, NodeState, NodeStatus, now_ns};

/// Converts a reading of the monotonic lease clock to wall-clock time.
pub fn time_of_day(at_ns: u64) -> Timestamp {
    let age_ns = now_ns().saturating_sub(at_ns);
    Timestamp::from_nanoseconds(clock::now().nanoseconds.saturating_sub(age_ns))
}

/// When the node lost its lease; `None` while it has one.
pub fn fenced_since(lease: &Lease) -> Option<Timestamp> {
    if lease.is_valid() {
        return None;
    }
    match &*lease.state().borrow() {
        LeaseState::Fenced { since_ns, .. } => Some(time_of_day(*since_ns)),
        // The lease has only just expired, and its state has not been updated yet.
        LeaseState::Serving { .. } => Some(clock::now()),
    }
}

/// Why the node has not joined a cluster yet; `None` once it has.
pub fn waits_for_cluster(status: &NodeStatus) -> Option<String> {
    let reason =
        || status.failure.clone().unwrap_or_else(|| "it is contacting the nodes listed in --join".to_owned());
    (status.state == NodeState::Joining).then(reason)
}
