//! Plans for clusters that grow, shrink and lose nodes.

use proptest::prelude::{ProptestConfig, any, proptest};

use super::plan::{HostPresence, PlanSize, ReplicaHost, plan};
use super::*;
use crate::domain::id::{BrokerId, DeviceId, RegistryId};

/// Partitions as a catalog would record them.
#[derive(Default)]
struct Cluster {
    placements: Vec<Placement>,
    drawn: u32,
    has_five_replicas: bool,
}

fn host(node: u32, is_candidate: bool, serves: bool) -> ReplicaHost {
    let presence = if serves { HostPresence::Serves } else { HostPresence::Offline };
    ReplicaHost { node, is_candidate, presence, zone: "".into() }
}

/// One candidate node per letter, numbered from 1. The letter is the node's zone.
fn in_zones(zones: &str) -> Vec<ReplicaHost> {
    (1..)
        .zip(zones.chars())
        .map(|(node, zone)| ReplicaHost { zone: zone.to_string().into(), ..host(node, true, true) })
        .collect()
}

/// The given candidates, of which some are down.
fn hosts(nodes: impl IntoIterator<Item = u32>, down: &[u32]) -> Vec<ReplicaHost> {
    nodes.into_iter().map(|node| host(node, true, !down.contains(&node))).collect()
}

impl Cluster {
    fn settled(nodes: u32) -> Self {
        let mut cluster = Self::default();
        cluster.follow(&hosts(1..=nodes, &[]));
        cluster.settle();
        cluster
    }

    fn size(&self) -> PlanSize {
        PlanSize { partitions: PARTITIONS, replicas: if self.has_five_replicas { 5 } else { 3 } }
    }

    /// The most replicas that one partition has in one zone.
    fn crowding(&self, hosts: &[ReplicaHost]) -> usize {
        let zone = |replica: &u64| &hosts[node_of(*replica) as usize - 1].zone;
        let most = |it: &Placement| {
            it.wanted
                .iter()
                .map(|one| it.wanted.iter().filter(|other| zone(other) == zone(one)).count())
                .max()
        };
        self.placements.iter().filter_map(most).max().unwrap()
    }

    /// Applies the planned changes, and checks that a second plan is empty.
    fn follow(&mut self, hosts: &[ReplicaHost]) -> Vec<PlacementChange> {
        let size = self.size();
        let changes = plan(&self.placements, size, hosts, || {
            self.drawn += 1;
            self.drawn
        });
        self.placements.resize(PARTITIONS.into(), Placement::default());
        for change in &changes {
            let placement = &mut self.placements[usize::from(change.partition)];
            assert_eq!(change.replaces, placement.version);
            *placement = placement.clone().changed(change.clone(), (placement.version.index + 1).into());
        }
        assert_eq!(plan(&self.placements, size, hosts, || 0), [], "a plan is final");
        changes
    }

    /// Returns how many replicas were made.
    fn settle(&mut self) -> usize {
        let made = |it: &Placement| it.wanted.iter().filter(|replica| !it.voters.contains(replica)).count();
        let count = self.placements.iter().map(made).sum();
        self.placements.iter_mut().for_each(Placement::settle);
        count
    }

    fn replicas(&self, node: u32) -> usize {
        self.placements.iter().flat_map(|it| &it.wanted).filter(|it| node_of(**it) == node).count()
    }

    fn assert_even(&self, nodes: &[u32]) {
        let spread = |count: &dyn Fn(u32) -> usize| {
            let counts = nodes.iter().map(|node| count(*node));
            counts.clone().max().unwrap() - counts.min().unwrap()
        };
        let leader_count = |node| self.placements.iter().filter(|it| node_of(it.wanted[0]) == node).count();
        assert!(
            spread(&|node| self.replicas(node)) <= 1 && spread(&leader_count) <= 1,
            "{:?}",
            self.placements
        );
        for placement in &self.placements {
            let used = nodes.iter().filter(|node| placement.wanted.iter().any(|it| node_of(*it) == **node));
            assert_eq!([used.count(), placement.wanted.len()], [nodes.len().min(self.size().replicas); 2]);
        }
    }
}

#[test]
fn home_partitions_are_stable_and_balanced() {
    let broker = Principal::Broker(BrokerId::new("b"));
    let device = |id: &str| Principal::Device { device: DeviceId::new(id), registry: RegistryId::new("r") };
    // Stored sessions and nodes of other releases depend on these values.
    assert_eq!(
        [home(&device("d1"), "a", 24), home(&device("d1"), "b", 24), home(&broker, "a", 24)],
        [18, 18, 3]
    );
    let mut counts = [0; PARTITIONS as usize];
    for number in 0..24_000 {
        counts[usize::from(home(&broker, &format!("client-{number}"), PARTITIONS))] += 1;
    }
    assert!(counts.iter().all(|count| (850..1_150).contains(count)), "{counts:?}");
}

#[test]
fn a_joining_node_gets_its_share_and_nothing_else_moves() {
    let mut cluster = Cluster::settled(1);
    for nodes in 2..=7 {
        assert!(
            cluster.follow(&hosts(1..=nodes, &[])).iter().all(|change| change.kind == PlacementKind::Move)
        );
        cluster.assert_even(&(1..=nodes).collect::<Vec<_>>());
        assert_eq!(cluster.settle(), cluster.replicas(nodes));
    }
}

#[test]
fn a_cluster_shrinks_to_one_node_by_evacuation() {
    let mut cluster = Cluster::settled(5);
    for last in (2..=5).rev() {
        let mut members = hosts(1..=last, &[]);
        members.last_mut().unwrap().is_candidate = false;
        assert_eq!(cluster.placements.iter().all(|it| it.keeps_majority(|node| node != last)), last > 2);
        assert!(cluster.follow(&members).iter().all(|change| change.kind == PlacementKind::Move));
        cluster.assert_even(&(1..last).collect::<Vec<_>>());
        cluster.settle();
        assert!(cluster.placements.iter().all(|it| it.keeps_majority(|node| node != last)));
    }
}

/// An evacuation must not leave two replicas, because the partition would stop if either lost its volume.
#[test]
fn an_evacuation_waits_for_an_offline_node_if_no_other_is_free() {
    let (mut cluster, mut members) = (Cluster::settled(4), hosts(1..=4, &[3]));
    members[3].is_candidate = false;
    cluster.follow(&members);
    cluster.settle();
    assert!(cluster.placements.iter().all(|it| it.voters.len() == 3));
    assert_eq!(cluster.replicas(4), 6, "it keeps those that the absent node lacks");
    members[2].presence = HostPresence::Serves;
    cluster.follow(&members);
    cluster.assert_even(&[1, 2, 3]);
}

#[test]
fn a_node_that_is_down_keeps_its_replicas_and_gets_none() {
    let mut cluster = Cluster::settled(5);
    assert_eq!(cluster.follow(&hosts(1..=5, &[2, 4])), []);
    assert_eq!(cluster.follow(&hosts(1..=6, &[6])), []);
}

#[test]
fn a_move_to_a_node_that_fails_is_taken_back_and_later_repeated_with_its_identifiers() {
    let mut cluster = Cluster::settled(3);
    cluster.follow(&hosts(1..=4, &[]));
    let moving = cluster.placements.clone();
    cluster.follow(&hosts(1..=4, &[4]));
    assert!(cluster.placements.iter().all(|it| it.voters.iter().all(|voter| it.wanted.contains(voter))));
    cluster.follow(&hosts(1..=4, &[]));
    for (before, now) in moving.iter().zip(&cluster.placements) {
        assert!(before.replica_on(4).is_none_or(|replica| now.replica_on(4) == Some(replica)));
        assert!(now.replicas.iter().filter(|it| node_of(**it) == 4).count() <= 1);
    }
}

#[test]
fn an_unfounded_partition_that_changes_gets_only_new_identifiers() {
    let mut cluster = Cluster::default();
    cluster.follow(&hosts(1..=3, &[]));
    let before = cluster.placements.clone();
    assert_eq!(cluster.follow(&hosts(1..=3, &[1])).len(), usize::from(PARTITIONS));
    for (before, now) in before.iter().zip(&cluster.placements) {
        assert!(now.replicas.iter().all(|it| !before.replicas.contains(it) && node_of(*it) != 1));
    }
}

#[test]
fn a_partition_whose_majority_has_left_is_not_moved() {
    let mut cluster = Cluster::settled(5);
    let before = cluster.placements.clone();
    let changes = cluster.follow(&hosts(1..=3, &[]));
    for (partition, before) in (0..).zip(before) {
        let is_lost = before.has_voter_on(4) && before.has_voter_on(5);
        assert_eq!(before.is_lost(|node| node <= 3), is_lost);
        assert!(!is_lost || changes.iter().all(|change| change.partition != partition));
    }
}

#[test]
fn a_node_that_is_overdue_is_replaced_where_another_is_free() {
    let mut members = hosts(1..=5, &[]);
    members[1].presence = HostPresence::Overdue;
    assert_eq!(Cluster::settled(3).follow(&members[..3]), []);
    let mut cluster = Cluster::settled(5);
    let held = cluster.replicas(2);
    cluster.follow(&members);
    cluster.assert_even(&[1, 3, 4, 5]);
    assert!((held..=held + 2).contains(&cluster.settle()));
    members[1].presence = HostPresence::Offline;
    assert_eq!(
        cluster.follow(&members),
        [],
        "a new leader, which has not waited as long, takes nothing back"
    );
}

#[test]
fn replicas_avoid_sharing_a_zone_and_are_even_as_far_as_that_allows() {
    let mut cluster = Cluster::settled(3);
    for (zones, crowding) in [("aab", 2), ("aabc", 1), ("aabcbc", 1), ("aabcbcabc", 1)] {
        cluster.follow(&in_zones(zones));
        cluster.settle();
        assert_eq!(cluster.crowding(&in_zones(zones)), crowding, "{zones}");
        let replicas: Vec<usize> = (1..=zones.len() as u32).map(|node| cluster.replicas(node)).collect();
        match zones {
            "aabc" => assert_eq!(replicas, [12, 12, 24, 24]),
            _ => cluster.assert_even(&(1..=zones.len() as u32).collect::<Vec<_>>()),
        }
    }
}

#[test]
fn the_number_of_replicas_changes_both_ways() {
    let (mut cluster, members) = (Cluster::default(), in_zones("abcabc"));
    for (has_five_replicas, crowding) in [(false, 1), (true, 2), (false, 1)] {
        cluster.has_five_replicas = has_five_replicas;
        cluster.follow(&members);
        cluster.settle();
        cluster.assert_even(&[1, 2, 3, 4, 5, 6]);
        assert_eq!(cluster.crowding(&members), crowding);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_plan_with_zones_and_absences_is_final_and_spreads_in_the_end(
        zones in "abc[a-d]{0,6}",
        absences in proptest::collection::vec(any::<[u8; 2]>(), 0..4),
    ) {
        let (mut cluster, all) = (Cluster::settled(3), in_zones(&zones));
        for [away, overdue] in absences {
            let mut members = all.clone();
            members[usize::from(away) % all.len()].presence = HostPresence::Offline;
            members[usize::from(overdue) % all.len()].presence = HostPresence::Overdue;
            cluster.follow(&members);
            cluster.settle();
        }
        cluster.follow(&all);
        assert_eq!(cluster.crowding(&all), 1);
    }

    #[test]
    fn random_changes_lose_no_partition_and_end_balanced(
        steps in proptest::collection::vec((1_u8..32, any::<u8>(), any::<bool>()), 1..8),
    ) {
        let mut cluster = Cluster::settled(3);
        let members = |candidates: u8, serving: u8| -> Vec<ReplicaHost> {
            let has = |set: u8, node: u32| set & 1 << (node - 1) != 0;
            (1..=5).map(|node| host(node, has(candidates, node), has(serving, node))).collect()
        };
        for (candidates, serving, settles) in steps {
            assert!(cluster.follow(&members(candidates, serving)).iter().all(|change| change.kind == PlacementKind::Move));
            if settles {
                cluster.settle();
            }
        }
        cluster.follow(&members(31, 31));
        cluster.assert_even(&[1, 2, 3, 4, 5]);
    }
}

#[test]
fn a_new_session_avoids_stopped_partitions_unless_all_are_stopped() {
    let chosen = |stopped| [0, 1, 2].map(|random| super::running_partition(1, 4, stopped, random));
    assert_eq!(chosen(0b0100), [1, 1, 1]);
    assert_eq!(chosen(0b0110), [0, 3, 0]);
    assert_eq!(chosen(0b1111), [1, 1, 1]);
}
