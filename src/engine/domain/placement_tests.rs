//! Plans for clusters that grow, shrink and lose nodes.

use proptest::prelude::{ProptestConfig, any, proptest};

use super::*;
use crate::domain::id::{BrokerId, DeviceId, RegistryId};

/// Partitions as a catalog would record them.
#[derive(Default)]
struct Cluster {
    placements: Vec<Placement>,
    drawn: u32,
}

/// The given candidates, of which some are down.
fn hosts(nodes: impl IntoIterator<Item = u32>, down: &[u32]) -> Vec<ReplicaHost> {
    nodes
        .into_iter()
        .map(|node| ReplicaHost { node, is_candidate: true, serves: !down.contains(&node) })
        .collect()
}

impl Cluster {
    fn settled(nodes: u32) -> Self {
        let mut cluster = Self::default();
        cluster.follow(&hosts(1..=nodes, &[]));
        cluster.settle();
        cluster
    }

    /// Makes the planned changes, and checks that none is left.
    fn follow(&mut self, hosts: &[ReplicaHost]) -> Vec<PlacementChange> {
        let changes = plan(&self.placements, PARTITIONS, hosts, || {
            self.drawn += 1;
            self.drawn
        });
        self.placements.resize(PARTITIONS.into(), Placement::default());
        for change in &changes {
            let placement = &mut self.placements[usize::from(change.partition)];
            assert_eq!(change.replaces, placement.version);
            *placement = placement.clone().changed(change.clone(), (placement.version.index + 1).into());
        }
        assert_eq!(plan(&self.placements, PARTITIONS, hosts, || 0), [], "a plan is final");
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
        let first_places = |node| self.placements.iter().filter(|it| node_of(it.wanted[0]) == node).count();
        assert!(
            spread(&|node| self.replicas(node)) <= 1 && spread(&first_places) <= 1,
            "{:?}",
            self.placements
        );
        for placement in &self.placements {
            let used = nodes.iter().filter(|node| placement.wanted.iter().any(|it| node_of(*it) == **node));
            assert_eq!([used.count(), placement.wanted.len()], [nodes.len().min(REPLICAS); 2]);
        }
    }
}

#[test]
fn homes_are_fixed_and_even() {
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
        assert!(cluster.follow(&hosts(1..=nodes, &[])).iter().all(|change| !change.begins_anew));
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
        assert!(cluster.follow(&members).iter().all(|change| !change.begins_anew));
        cluster.assert_even(&(1..last).collect::<Vec<_>>());
        cluster.settle();
        assert!(cluster.placements.iter().all(|it| it.keeps_majority(|node| node != last)));
    }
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
fn a_partition_is_lost_when_the_members_are_no_majority_of_its_voters() {
    let mut cluster = Cluster::settled(5);
    let before = cluster.placements.clone();
    let changes = cluster.follow(&hosts(1..=3, &[]));
    for (partition, before) in (0..).zip(before) {
        let is_lost = changes.iter().any(|change| change.partition == partition && change.begins_anew);
        assert_eq!(is_lost, before.has_voter_on(4) && before.has_voter_on(5));
    }
    cluster.settle();
    assert!(cluster.follow(&hosts([9], &[])).iter().all(|it| it.begins_anew && it.wanted.len() == 1));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn whatever_happens_nothing_is_lost_and_all_is_even_in_the_end(
        steps in proptest::collection::vec((1_u8..32, any::<u8>(), any::<bool>()), 1..8),
    ) {
        let mut cluster = Cluster::settled(3);
        let members = |candidates: u8, serving: u8| -> Vec<ReplicaHost> {
            let has = |set: u8, node: u32| set & 1 << (node - 1) != 0;
            (1..=5).map(|node| ReplicaHost { node, is_candidate: has(candidates, node), serves: has(serving, node) }).collect()
        };
        for (candidates, serving, settles) in steps {
            assert!(cluster.follow(&members(candidates, serving)).iter().all(|change| !change.begins_anew));
            if settles {
                cluster.settle();
            }
        }
        cluster.follow(&members(31, 31));
        cluster.assert_even(&[1, 2, 3, 4, 5]);
    }
}
