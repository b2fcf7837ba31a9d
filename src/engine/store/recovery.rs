//! Partitions that have lost their majority go on from their longest replica that is left, or else empty.
//!
//! That happens by itself when the lost nodes are no members any more, and at an operator's word while they still are.

use rookery_cluster::partitions::PartitionStatus;

use crate::domain::catalog::{Catalog, Command};
use crate::domain::placement::plan::{HostPresence, ReplicaHost};
use crate::domain::placement::{Placement, PlacementChange, PlacementKind, node_of};

const LOG_TARGET: &str = "rookery::store::recovery";

/// What the recovery of one partition does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRecovery {
    /// Its number.
    pub partition: u16,
    /// The node whose replica goes on.
    pub survivor: Option<u32>,
    /// The nodes whose replicas are given up.
    pub lost: Vec<u32>,
    /// Its persistent sessions.
    pub sessions: u64,
}

/// Whether every node that serves has told which replicas it has.
fn is_searched(catalog: &Catalog, status: &PartitionStatus) -> bool {
    catalog.epochs().all(|(node, _)| status.searched.contains(&node.into()))
}

fn change(
    (partition, placement): (u16, &Placement),
    hosts: &[ReplicaHost],
    status: &PartitionStatus,
) -> Option<PlacementChange> {
    let serving = || hosts.iter().filter(|host| host.presence == HostPresence::Serves);
    let mut held = status.held.iter().filter(|it| it.partition == partition);
    let longest = held.find(|it| placement.replicas.contains(&it.replica));
    let node = match longest {
        Some(held) => serving().find(|host| u64::from(host.node) == held.node_id),
        None => serving().max_by_key(|host| host.is_candidate),
    };
    let survivor = longest.map(|held| held.replica);
    Some(PlacementChange::recovery((partition, placement), node?.node, survivor, rand::random()))
}

/// The changes for the partitions whose majority has left the cluster, and whether some have to wait: for heartbeats,
/// or for a member that is away and may have the longest replica.
pub(super) fn of_lost(
    catalog: &Catalog,
    hosts: &[ReplicaHost],
    status: &PartitionStatus,
) -> (Vec<PlacementChange>, bool) {
    let is_member = |node| hosts.iter().any(|host| host.node == node);
    let is_away =
        |replica: &u64| is_member(node_of(*replica)) && catalog.epoch_of_node(node_of(*replica)).is_none();
    let lost: Vec<_> = (0..).zip(catalog.placements()).filter(|(_, it)| it.is_lost(is_member)).collect();
    let ready = lost.iter().filter(|(_, it)| is_searched(catalog, status) && !it.voters.iter().any(is_away));
    (ready.filter_map(|it| change(*it, hosts, status)).collect(), !lost.is_empty())
}

/// The changes for the partitions that have no leader, and no majority among the nodes that serve. `None` while not all
/// of those have told which replicas they have.
pub(super) fn of_stuck(
    catalog: &Catalog,
    hosts: &[ReplicaHost],
    status: &PartitionStatus,
) -> Option<Vec<PlacementChange>> {
    let is_stuck = |(partition, placement): &(u16, &Placement)| {
        let holds =
            |node| status.held.iter().any(|it| (it.partition, it.node_id) == (*partition, u64::from(node)));
        status.leaders.get(usize::from(*partition)) == Some(&None) && !placement.keeps_majority(holds)
    };
    let stuck = (0..).zip(catalog.placements()).filter(is_stuck);
    let is_known = catalog.placements().is_empty() || is_searched(catalog, status);
    is_known.then(|| stuck.filter_map(|it| change(it, hosts, status)).collect())
}

/// What a change loses, if it is a recovery. `catalog` is the one before it.
pub(super) fn describe(catalog: &Catalog, change: &PlacementChange) -> Option<PartitionRecovery> {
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
    })
}

/// Says what a command has lost. `catalog` is the one before it.
pub(super) fn log(catalog: &Catalog, command: &Command) {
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
            "these partitions go on from one replica or a backup: messages that only other nodes had are lost"
        );
    }
    if !empty.is_empty() {
        let (partitions, sessions) = facts(&empty);
        tracing::error!(
            target: LOG_TARGET,
            ?partitions,
            sessions,
            "no replica of these partitions is left: they begin anew, and their sessions have ended"
        );
    }
}
