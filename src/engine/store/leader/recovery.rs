//! A partition that has lost its majority continues from its longest remaining replica. Without one, it continues from
//! the readable data of a damaged replica, or else starts empty.
//!
//! That happens automatically once the lost nodes have been removed from the cluster, and otherwise on request.

use rookery_cluster::partitions::PartitionStatus;

use crate::domain::catalog::{Catalog, Command};
use crate::domain::placement::plan::{HostPresence, ReplicaHost};
use crate::domain::placement::{Placement, PlacementChange, PlacementKind, node_of};

const LOG_TARGET: &str = "rookery::store::leader::recovery";

/// A summary of the recovery of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRecovery {
    /// The partition number.
    pub partition: u16,
    /// The node with the surviving replica, or `None` if the partition restarts empty.
    pub survivor: Option<u32>,
    /// The nodes whose replicas are abandoned.
    pub lost: Vec<u32>,
    /// The number of persistent sessions in the partition.
    pub sessions: u64,
    /// Whether the survivor's files are damaged.
    pub is_damaged: bool,
}

/// Whether every serving node has reported its replicas.
fn is_searched(catalog: &Catalog, status: &PartitionStatus) -> bool {
    catalog.epochs().all(|(node, _)| status.searched.contains(&node.into()))
}

fn is_damaged(status: &PartitionStatus, replica: u64) -> bool {
    status.damaged_nodes.contains(&node_of(replica).into())
}

/// Marks the recoveries that continue from damaged files.
pub(in crate::store) fn mark_damaged(recoveries: &mut [PartitionRecovery], status: &PartitionStatus) {
    for recovery in recoveries {
        recovery.is_damaged =
            recovery.survivor.is_some_and(|node| status.damaged_nodes.contains(&node.into()));
    }
}

fn change(
    (partition, placement): (u16, &Placement),
    hosts: &[ReplicaHost],
    status: &PartitionStatus,
) -> Option<PlacementChange> {
    let serving = || hosts.iter().filter(|host| host.presence == HostPresence::Serves);
    let mut held = status.held.iter().filter(|it| it.partition == partition);
    let longest = held.find(|it| placement.replicas.contains(&it.replica));
    let is_salvageable =
        |voter: &&u64| is_damaged(status, **voter) && serving().any(|host| host.node == node_of(**voter));
    if longest.is_none()
        && let Some(&voter) = placement.voters.iter().find(is_salvageable)
    {
        // During a salvage, the voter is a successor without data. A second recovery would continue from nothing.
        let recovery =
            || PlacementChange::recovery((partition, placement), node_of(voter), Some(voter), rand::random());
        return placement.survivor.is_none().then(recovery);
    }
    let node = match longest {
        Some(held) => serving().find(|host| u64::from(host.node) == held.node_id),
        None => serving().max_by_key(|host| host.is_candidate),
    };
    let survivor = longest.map(|held| held.replica);
    Some(PlacementChange::recovery((partition, placement), node?.node, survivor, rand::random()))
}

/// The recoveries of partitions whose majority has left the cluster. Also returns whether any recovery must wait,
/// either for heartbeats or for an offline member that may have the longest replica.
pub(in crate::store) fn of_lost(
    catalog: &Catalog,
    hosts: &[ReplicaHost],
    status: &PartitionStatus,
) -> (Vec<PlacementChange>, bool) {
    let is_member = |node| hosts.iter().any(|host| host.node == node);
    let is_offline =
        |replica: &u64| is_member(node_of(*replica)) && catalog.epoch_of_node(node_of(*replica)).is_none();
    let lost: Vec<_> = (0..).zip(catalog.placements()).filter(|(_, it)| it.is_lost(is_member)).collect();
    let ready =
        lost.iter().filter(|(_, it)| is_searched(catalog, status) && !it.voters.iter().any(is_offline));
    (ready.filter_map(|it| change(*it, hosts, status)).collect(), !lost.is_empty())
}

/// The changes for the partitions that have neither a leader nor an undamaged majority among the serving nodes, or
/// whose only replica is damaged. Returns `None` until all serving nodes have reported their replicas.
pub(in crate::store) fn of_stuck(
    catalog: &Catalog,
    hosts: &[ReplicaHost],
    status: &PartitionStatus,
) -> Option<Vec<PlacementChange>> {
    let is_stuck = |(partition, placement): &(u16, &Placement)| {
        let intact = || status.held.iter().filter(|it| !it.is_damaged);
        let holds = |node| intact().any(|it| (it.partition, it.node_id) == (*partition, u64::from(node)));
        let is_only_copy_damaged = matches!(placement.voters[..], [voter] if is_damaged(status, voter));
        is_only_copy_damaged
            || status.leaders.get(usize::from(*partition)) == Some(&None) && !placement.keeps_majority(holds)
    };
    let stuck = (0..).zip(catalog.placements()).filter(is_stuck);
    let is_known = catalog.placements().is_empty() || is_searched(catalog, status);
    is_known.then(|| stuck.filter_map(|it| change(it, hosts, status)).collect())
}

/// Summarizes a placement change if it is a recovery. `catalog` is the state before the change.
pub(in crate::store) fn describe(catalog: &Catalog, change: &PlacementChange) -> Option<PartitionRecovery> {
    let kept = match change.kind {
        PlacementKind::Continue(replica) => Some(replica),
        PlacementKind::Restart => None,
        PlacementKind::Move | PlacementKind::Found => return None,
    };
    let voters = &catalog.placements().get(usize::from(change.partition))?.voters;
    Some(PartitionRecovery {
        partition: change.partition,
        survivor: kept.and(change.wanted.first().copied().map(node_of)),
        lost: voters.iter().copied().filter(|voter| Some(*voter) != kept).map(node_of).collect(),
        sessions: catalog.sessions_of_partition(change.partition).count() as u64,
        is_damaged: false,
    })
}

/// Logs the data loss that a command has caused. `catalog` is the state before the command.
pub(in crate::store) fn log(catalog: &Catalog, command: &Command) {
    let Command::Place(changes) = command else { return };
    let recoveries = changes.iter().filter_map(|change| describe(catalog, change));
    let (continued, empty): (Vec<_>, Vec<_>) = recoveries.partition(|it| it.survivor.is_some());
    let facts = |some: &[PartitionRecovery]| -> (Vec<u16>, u64) {
        (some.iter().map(|it| it.partition).collect(), some.iter().map(|it| it.sessions).sum())
    };
    if !continued.is_empty() {
        let (partitions, sessions) = facts(&continued);
        tracing::warn!(
            target: LOG_TARGET,
            ?partitions,
            sessions,
            "these partitions were recovered from one replica or a backup: messages that only other nodes had are lost"
        );
    }
    if !empty.is_empty() {
        let (partitions, sessions) = facts(&empty);
        tracing::error!(
            target: LOG_TARGET,
            ?partitions,
            sessions,
            "no replica of these partitions is left: they restart empty, and their sessions have ended"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_only_replica_is_continued_once() {
        let voter = 7 << 32 | 1;
        let placement = Placement { voters: vec![voter], replicas: vec![voter], ..Placement::default() };
        let hosts =
            [ReplicaHost { node: 1, is_candidate: true, presence: HostPresence::Serves, zone: "".into() }];
        let damaged = PartitionStatus { damaged_nodes: vec![1], ..PartitionStatus::default() };
        let without_files = change((0, &placement), &hosts, &PartitionStatus::default()).unwrap();
        assert_eq!(without_files.kind, PlacementKind::Restart);

        let first = change((0, &placement), &hosts, &damaged).unwrap();
        assert_eq!(first.kind, PlacementKind::Continue(voter));
        assert_eq!(change((0, &placement.changed(first, 1.into())), &hosts, &damaged), None);
    }
}
