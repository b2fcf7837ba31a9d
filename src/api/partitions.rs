//! Computes partition health from the placement in the catalog and the heartbeats that this node receives.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::placement::plan::ReplicaHost;
use rookery_engine::domain::placement::{Placement, node_of};
use rookery_engine::store::queues::Queues;
use rookery_engine::store::{ClusterMember, replica_hosts};
use rookery_proto::rookery::admin::v1 as pb;
use smol_str::SmolStr;

use super::operators::{Overview, member_name};

/// The health of one partition. Nodes are given by their Raft IDs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionCondition {
    leader: Option<u64>,
    /// Empty until the partition is initialized.
    voters: Vec<u64>,
    /// The voters that do not serve, or whose replicas do not run.
    missing: Vec<u64>,
    /// The voters that serve, and are catching up.
    behind: Vec<u64>,
    /// The zones of the in-sync voters; `None` if any of them has no zone.
    zones: Option<Vec<SmolStr>>,
    wanted: Vec<u64>,
    is_settled: bool,
    is_full: bool,
}

/// All partitions by number. Members serve if they are registered and not among `silent_nodes`. Replicas on
/// `unfit_nodes` count as missing, whatever their heartbeats say.
pub fn conditions(
    catalog: &Catalog,
    queues: &Queues,
    members: &[ClusterMember],
    silent_nodes: &[u64],
    unfit_nodes: &[u64],
) -> Vec<PartitionCondition> {
    let serves = |node: u64| {
        let is_registered = members.iter().any(|member| member.node_id == node && member.epoch.is_some());
        is_registered && !silent_nodes.contains(&node)
    };
    let reported = queues.partitions();
    let behind = queues.behind();
    let running = queues.running_replicas();
    let condition = |(number, placement): (usize, &Placement)| {
        let (leader, is_full) = reported.get(number).map_or((None, false), |it| (it.leader_node, it.is_full));
        let mut condition =
            PartitionCondition { is_full, ..PartitionCondition::new(placement, leader, serves) };
        let mut zones = Vec::new();
        for voter in placement.voters.iter().filter(|voter| serves(node_of(**voter).into())) {
            let node = node_of(*voter);
            if !running.contains(voter) || unfit_nodes.contains(&node.into()) {
                condition.missing.push(node.into());
            } else if behind.contains(voter) {
                condition.behind.push(node.into());
            } else {
                zones.push(catalog.storage_of(node).map(|it| it.zone.clone()).unwrap_or_default());
            }
        }
        condition.zones =
            Some(zones).filter(|zones| !zones.is_empty() && !zones.iter().any(SmolStr::is_empty));
        condition
    };
    catalog.placements().iter().enumerate().map(condition).collect()
}

/// Summarizes partition health. The caller fills in `offline_sessions` and `losses`.
pub fn summary(partitions: &[PartitionCondition]) -> pb::QueueHealth {
    let count =
        |is_so: fn(&PartitionCondition) -> bool| partitions.iter().filter(|it| is_so(it)).count() as u32;
    let founded = partitions.iter().filter(|it| it.is_founded());
    pb::QueueHealth {
        partitions: partitions.len() as u32,
        starting: count(|it| !it.is_founded()),
        leaderless: count(PartitionCondition::is_leaderless),
        under_replicated: count(PartitionCondition::is_under_replicated),
        moving: count(|it| it.is_founded() && !it.is_settled),
        full: count(|it| it.is_full),
        survives_node_losses: founded.clone().map(PartitionCondition::spare).min().unwrap_or(0) as u32,
        survives_zone_losses: founded.map(PartitionCondition::spare_zones).min().flatten(),
        offline_sessions: 0,
        losses: Vec::new(),
    }
}

/// The state of one node's replicas.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeReplicas {
    /// Partitions in which the node votes.
    pub held: usize,
    /// Partitions of the node without a known leader. They are not counted in the next two fields.
    pub leaderless: usize,
    /// Replicas that do not run or have not caught up.
    pub out_of_sync: usize,
    /// Under-replicated partitions that are waiting for a new replica on the node.
    pub to_rebuild: usize,
    /// Whether a replica of another node does not run or has not caught up.
    pub are_others_out_of_sync: bool,
    /// Whether an under-replicated partition is waiting for a new replica on another node.
    pub are_others_rebuilding: bool,
}

/// Sums up the replicas of one node.
pub fn replicas_of(node: u64, partitions: &[PartitionCondition]) -> NodeReplicas {
    let mut replicas = NodeReplicas::default();
    for partition in partitions {
        let out_of_sync = || partition.missing.iter().chain(&partition.behind);
        replicas.are_others_out_of_sync |= out_of_sync().any(|other| *other != node);
        replicas.are_others_rebuilding |= partition.is_under_replicated()
            && partition.wanted.iter().any(|other| *other != node && !partition.voters.contains(other));
        let is_held = partition.voters.contains(&node);
        replicas.held += usize::from(is_held);
        if !is_held && !partition.wanted.contains(&node) {
            continue;
        }
        if partition.is_leaderless() {
            replicas.leaderless += 1;
        } else if is_held {
            replicas.out_of_sync += usize::from(out_of_sync().any(|other| *other == node));
        } else {
            replicas.to_rebuild += usize::from(partition.is_under_replicated());
        }
    }
    replicas
}

/// Each member's replica and leader counts, ordered by node name.
pub fn nodes(
    catalog: &Catalog,
    partitions: &[PartitionCondition],
    overview: &Overview,
) -> Vec<pb::PartitionNode> {
    let node = |host: ReplicaHost| {
        let id = u64::from(host.node);
        let role = match catalog.evacuated_until(host.node) {
            Some(_) => "evacuated",
            None if host.is_candidate => "stores",
            None => "none",
        };
        pb::PartitionNode {
            id,
            name: member_name(overview, id),
            zone: host.zone.to_string(),
            role: role.to_owned(),
            replicas: catalog.placements().iter().filter_map(|it| it.replica_on(host.node)).count() as u32,
            wanted: partitions.iter().filter(|it| it.wanted.contains(&id)).count() as u32,
            leads: partitions.iter().filter(|it| it.leader == Some(id)).count() as u32,
        }
    };
    let hosts = replica_hosts(catalog, &overview.members).into_iter().filter(|_| !partitions.is_empty());
    let mut nodes: Vec<_> = hosts.map(node).collect();
    nodes.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    nodes
}

impl PartitionCondition {
    fn new(placement: &Placement, leader: Option<u64>, serves: impl Fn(u64) -> bool) -> Self {
        let nodes = |replicas: &[u64]| -> Vec<u64> {
            replicas.iter().map(|replica| u64::from(node_of(*replica))).collect()
        };
        let voters = nodes(&placement.voters);
        Self {
            // The last known leader may have failed since its last heartbeat.
            leader: leader.filter(|node| serves(*node)),
            missing: voters.iter().copied().filter(|node| !serves(*node)).collect(),
            voters,
            behind: Vec::new(),
            zones: None,
            wanted: nodes(&placement.wanted),
            is_settled: placement.is_settled,
            is_full: false,
        }
    }

    fn is_founded(&self) -> bool {
        !self.voters.is_empty()
    }

    fn is_leaderless(&self) -> bool {
        self.is_founded() && self.leader.is_none()
    }

    fn is_under_replicated(&self) -> bool {
        self.is_founded() && self.in_sync() < self.voters.len().max(self.wanted.len())
    }

    /// The number of voters that run and have caught up.
    fn in_sync(&self) -> usize {
        self.voters.len() - self.missing.len() - self.behind.len()
    }

    /// How many more voters the partition can lose and keep its quorum.
    fn spare(&self) -> usize {
        // Only a leader can tell which replicas have caught up.
        if self.leader.is_none() {
            return 0;
        }
        self.in_sync().saturating_sub(self.voters.len() / 2 + 1)
    }

    /// How many more zones the partition can lose in the worst case.
    fn spare_zones(&self) -> Option<u32> {
        let mut zones = self.zones.clone()?;
        zones.sort_unstable();
        let mut sizes: Vec<usize> = zones.chunk_by(PartialEq::eq).map(<[_]>::len).collect();
        sizes.sort_unstable();
        let lost = sizes.iter().rev().scan(0, |lost, size| {
            *lost += size;
            Some(*lost)
        });
        Some(lost.take_while(|lost| *lost <= self.spare()).count() as u32)
    }

    fn state(&self) -> &'static str {
        match self {
            _ if !self.is_founded() => "starting",
            _ if self.is_leaderless() => "leaderless",
            _ if self.is_under_replicated() => "under-replicated",
            _ if !self.is_settled => "moving",
            _ => "ok",
        }
    }

    /// Converts to the API type, with node names instead of IDs.
    pub fn to_pb(&self, number: u32, overview: &Overview) -> pb::Partition {
        let names = |nodes: &[u64]| {
            let mut names: Vec<String> = nodes.iter().map(|node| member_name(overview, *node)).collect();
            names.sort_unstable();
            names
        };
        pb::Partition {
            number,
            leader: self.leader.map(|node| member_name(overview, node)).unwrap_or_default(),
            replicas: names(&self.voters),
            missing: names(&self.missing),
            wanted: names(&self.wanted),
            state: self.state().to_owned(),
            full: self.is_full,
            behind: names(&self.behind),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes from 8 on do not serve.
    fn partition(voters: &[u64], wanted: &[u64], leader: Option<u64>) -> PartitionCondition {
        let replicas = |nodes: &[u64]| nodes.iter().map(|node| 77 << 32 | node).collect::<Vec<_>>();
        let placement = Placement {
            version: Default::default(),
            wanted: replicas(wanted),
            voters: replicas(voters),
            replicas: Vec::new(),
            is_settled: voters == wanted,
            survivor: None,
        };
        PartitionCondition::new(&placement, leader, |node| node < 8)
    }

    #[test]
    fn a_zone_may_be_lost_if_the_others_have_a_majority_of_every_partition() {
        let survives = |zones: &[&str]| {
            let nodes: Vec<u64> = (1..=zones.len() as u64).collect();
            let zones = Some(zones.iter().map(SmolStr::new).collect());
            summary(&[PartitionCondition { zones, ..partition(&nodes, &nodes, Some(1)) }])
                .survives_zone_losses
        };
        assert_eq!([survives(&["a", "b", "c"]), survives(&["a", "b", "a"])], [Some(1), Some(0)]);
        assert_eq!(
            [survives(&["a", "b", "c", "a", "b"]), survives(&["a", "b", "c", "d", "e"])],
            [Some(1), Some(2)]
        );
        assert_eq!(summary(&[partition(&[1], &[1], Some(1))]).survives_zone_losses, None);
    }

    #[test]
    fn the_weakest_initialized_partition_determines_fault_tolerance() {
        let cases = [
            (partition(&[1], &[1], Some(1)), "ok", 0),
            (partition(&[1, 2, 3], &[1, 2, 3], Some(2)), "ok", 1),
            (partition(&[1, 2, 3], &[1, 2, 4], Some(2)), "moving", 1),
            (partition(&[1], &[1, 2, 3], Some(1)), "under-replicated", 0),
            (partition(&[1, 2, 3, 4, 8], &[1, 2, 3, 4, 8], Some(1)), "under-replicated", 1),
            (partition(&[1, 2, 8], &[1, 2, 8], Some(8)), "leaderless", 0),
            (partition(&[1, 2, 3], &[1, 2, 3], None), "leaderless", 0),
            (
                PartitionCondition { behind: vec![3], ..partition(&[1, 2, 3], &[1, 2, 3], Some(1)) },
                "under-replicated",
                0,
            ),
            (partition(&[1, 8, 9], &[1, 8, 9], None), "leaderless", 0),
        ];
        let (starting, strong) = (partition(&[], &[1], None), partition(&[1, 2, 3, 4, 5], &[1], Some(1)));
        assert_eq!(starting.state(), "starting");
        for (partition, state, survives) in cases {
            assert_eq!(partition.state(), state, "{partition:?}");
            let all = summary(&[starting.clone(), strong.clone(), partition]);
            assert_eq!(
                (all.survives_node_losses, all.leaderless),
                (survives, (state == "leaderless").into())
            );
        }
    }
}
