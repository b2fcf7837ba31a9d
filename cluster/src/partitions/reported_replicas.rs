//! Summarizes what the heartbeats say about the replicas, for the status.

use std::cmp::Reverse;

use super::handle::HeldReplica;
use super::peers::PartitionPeers;
use crate::entries::convert;

/// Collects `behind`, `held` and `searched` of [`super::PartitionStatus`] from the heartbeats.
pub(super) fn reported_replicas(peers: &PartitionPeers) -> (Vec<u64>, Vec<HeldReplica>, Vec<u64>) {
    let mut behind = Vec::new();
    let mut held = Vec::new();
    let mut searched = Vec::new();
    for (node_id, heartbeat) in peers.heartbeats() {
        behind.extend(&heartbeat.behind);
        searched.extend(heartbeat.knows_held.then_some(node_id));
        held.extend(heartbeat.held.iter().map(|it| {
            let replica = HeldReplica {
                partition: it.partition as u16,
                replica: it.replica,
                node_id,
                is_damaged: it.is_damaged,
            };
            (Reverse(it.last.map(convert::log_id)), replica)
        }));
    }
    held.sort_by_key(|(last, _)| *last);
    (behind, held.into_iter().map(|(_, replica)| replica).collect(), searched)
}
