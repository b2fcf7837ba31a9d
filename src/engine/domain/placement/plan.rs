//! Plans the placement of all replicas: spread across zones, balanced across nodes, and with few moves.

use std::cmp::Reverse;

use smol_str::SmolStr;

use super::{Placement, PlacementChange, PlacementKind, new_replica, node_of};

/// A cluster member, as input to the planner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaHost {
    /// The node's ID in the catalog's Raft group.
    pub node: u32,
    /// Whether the node should hold replicas.
    pub is_candidate: bool,
    pub presence: HostPresence,
    /// An empty zone is not shared with any other node.
    pub zone: SmolStr,
}

/// The availability of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostPresence {
    /// The node is serving, and can receive new replicas.
    Serves,
    /// The node is offline. It keeps its voters, but receives no new replicas.
    Offline,
    /// The node has been offline for too long. It keeps only the voters that no other node can take.
    Overdue,
}

/// The number of partitions, and their replication factor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanSize {
    pub partitions: u16,
    /// Replicas per partition, if there are enough candidate nodes.
    pub replicas: usize,
}

/// Computes the necessary placement changes. `hosts` lists all cluster members. Skips partitions whose majority of
/// voters has left the cluster.
pub fn plan(
    present: &[Placement],
    size: PlanSize,
    hosts: &[ReplicaHost],
    mut random: impl FnMut() -> u32,
) -> Vec<PlacementChange> {
    let unplaced = Placement::default();
    let before: Vec<&Placement> =
        (0..size.partitions).map(|number| present.get(usize::from(number)).unwrap_or(&unplaced)).collect();
    let holders = holders(hosts, size.replicas);
    let mut layout = Layout::kept(&before, holders.iter().collect());
    for (partition, placement) in before.iter().enumerate() {
        layout.resize(partition, placement, size.replicas);
        while layout.improve(partition) {}
    }
    // Balancing the load may make a better zone available, so repeat both steps.
    while layout.move_replica() || (0..before.len()).any(|partition| layout.improve(partition)) {}
    while layout.move_preferred_leader() {}

    let mut changes = Vec::new();
    for ((partition, places), before) in (0..).zip(&layout.places).zip(before) {
        let nodes = places.iter().map(|place| layout.hosts[*place].node);
        let is_same = before.wanted.iter().map(|it| node_of(*it)).eq(nodes.clone());
        if places.is_empty() || is_same || before.is_lost(|node| hosts.iter().any(|it| it.node == node)) {
            continue;
        }
        // A bootstrap may be in progress. Reusing its replica IDs could bootstrap the partition twice.
        let kind = if before.is_founded() { PlacementKind::Move } else { PlacementKind::Found };
        let known = |node| before.replica_on(node).filter(|_| before.is_founded());
        let wanted = nodes.map(|node| known(node).unwrap_or_else(|| new_replica(node, random()))).collect();
        changes.push(PlacementChange { partition, replaces: before.version, wanted, kind });
    }
    changes
}

/// The nodes that may hold replicas. While too few candidates are serving and one is expected back, non-candidates are
/// included as overdue, and so keep the replicas that no other node can take. An evacuation must not leave two replicas
/// if waiting would keep three.
fn holders(hosts: &[ReplicaHost], replicas: usize) -> Vec<ReplicaHost> {
    let candidates = |presence| hosts.iter().filter(|it| it.is_candidate && it.presence == presence).count();
    let waits = candidates(HostPresence::Serves) < replicas && candidates(HostPresence::Offline) > 0;
    let holder = |host: &ReplicaHost| match host.is_candidate {
        true => Some(host.clone()),
        false => waits.then(|| ReplicaHost { presence: HostPresence::Overdue, ..host.clone() }),
    };
    hosts.iter().filter_map(holder).collect()
}

/// A plan under construction. Nodes are identified by their index in `hosts`.
struct Layout<'a> {
    hosts: Vec<&'a ReplicaHost>,
    /// The nodes of each partition. The first is the preferred leader.
    places: Vec<Vec<usize>>,
}

impl<'a> Layout<'a> {
    /// Starts from the currently desired replicas that can stay on their nodes.
    fn kept(before: &[&Placement], hosts: Vec<&'a ReplicaHost>) -> Self {
        let kept = |placement: &&Placement| {
            let place = |replica: &u64| hosts.iter().position(|it| it.node == node_of(*replica));
            placement.wanted.iter().filter_map(place).filter(|it| may_hold(hosts[*it], placement)).collect()
        };
        Self { places: before.iter().map(kept).collect(), hosts }
    }

    fn replicas(&self, host: usize) -> usize {
        self.places.iter().filter(|places| places.contains(&host)).count()
    }

    fn leader_count(&self, host: usize) -> usize {
        self.places.iter().filter(|places| places.first() == Some(&host)).count()
    }

    fn serving(&self) -> impl Iterator<Item = usize> {
        (0..self.hosts.len()).filter(|host| self.hosts[*host].presence == HostPresence::Serves)
    }

    /// How many replicas of a partition share the zone of `host`, apart from the one on `without`.
    fn neighbours(&self, partition: usize, host: usize, without: usize) -> usize {
        let zone = &self.hosts[host].zone;
        let shares = |other: &&usize| **other != without && self.hosts[**other].zone == *zone;
        if zone.is_empty() { 0 } else { self.places[partition].iter().filter(shares).count() }
    }

    fn exchange(&mut self, partition: usize, from: usize, to: usize) {
        self.places[partition].retain(|host| *host != from);
        self.places[partition].push(to);
    }

    /// Removes the worst replicas, or adds replicas, until there are `count`. Prefers nodes that still have the data,
    /// then less used zones, then less loaded nodes.
    fn resize(&mut self, partition: usize, before: &Placement, count: usize) {
        let cost = |layout: &Self, host: usize| {
            let ReplicaHost { node, presence, .. } = layout.hosts[host];
            let load = (layout.replicas(host), layout.leader_count(host));
            let is_new = !before.has_voter_on(*node);
            (*presence == HostPresence::Overdue, is_new, layout.neighbours(partition, host, host), load)
        };
        while self.places[partition].len() > count {
            let places = self.places[partition].iter().copied();
            let worst = places.max_by_key(|host| (self.hosts[*host].presence, cost(self, *host)));
            self.places[partition].retain(|host| Some(*host) != worst);
        }
        while self.places[partition].len() < count {
            let is_free =
                |host: &usize| !self.places[partition].contains(host) && may_hold(self.hosts[*host], before);
            let best = (0..self.hosts.len()).filter(is_free).min_by_key(|host| cost(self, *host));
            let Some(best) = best else { break };
            self.places[partition].push(best);
        }
    }

    /// Moves one replica off an overdue node, or to a zone with fewer replicas of the partition.
    fn improve(&mut self, partition: usize) -> bool {
        let mut places = self.places[partition].clone();
        places.sort_by_key(|host| Reverse((self.hosts[*host].presence, self.replicas(*host))));
        let found = places.iter().find_map(|&from| {
            let free = self.serving().filter(|host| !places.contains(host));
            let to = free.min_by_key(|to| (self.neighbours(partition, *to, from), self.replicas(*to)))?;
            let is_better = match self.hosts[from].presence {
                HostPresence::Serves => {
                    self.neighbours(partition, to, from) < self.neighbours(partition, from, from)
                }
                HostPresence::Offline => false,
                HostPresence::Overdue => true,
            };
            is_better.then_some((from, to))
        });
        found.map(|(from, to)| self.exchange(partition, from, to)).is_some()
    }

    /// Moves one replica to a less loaded node, if that improves the balance without worsening the zone spread.
    fn move_replica(&mut self) -> bool {
        let mut loads: Vec<(usize, usize)> = self.serving().map(|host| (self.replicas(host), host)).collect();
        loads.sort_unstable();
        let mut pairs = loads.iter().rev().flat_map(|from| loads.iter().map(move |to| (*from, *to)));
        let found = pairs.find_map(|((many, from), (few, to))| {
            let is_movable = |partition: &usize| {
                self.places[*partition].contains(&from)
                    && !self.places[*partition].contains(&to)
                    && self.neighbours(*partition, to, from) <= self.neighbours(*partition, from, from)
            };
            let movable = (0..self.places.len()).filter(|_| many > few + 1).filter(is_movable);
            // Prefer a move that does not change the leader, because it is cheaper.
            Some((movable.min_by_key(|partition| self.places[*partition][0] == from)?, from, to))
        });
        found.map(|(partition, from, to)| self.exchange(partition, from, to)).is_some()
    }

    /// Moves one preferred leadership from a node with many to a node with few, through intermediate nodes if the two
    /// share no partition. Returns whether a move was found.
    fn move_preferred_leader(&mut self) -> bool {
        let steps = self.serving().find_map(|from| self.leader_transfer_path(from));
        steps.iter().flatten().for_each(|(partition, position)| self.places[*partition].swap(0, *position));
        steps.is_some()
    }

    /// Finds the shortest chain of leader changes that ends at a node with at least two fewer preferred leaderships
    /// than `from`. Each step is a partition and the position of its new preferred leader.
    fn leader_transfer_path(&self, from: usize) -> Option<Vec<(usize, usize)>> {
        let (many, mut reached, mut next) = (self.leader_count(from), vec![(from, Vec::new())], 0);
        while let Some((holder, way)) = reached.get(next).cloned() {
            next += 1;
            let led = self.places.iter().enumerate().filter(|(_, places)| places.first() == Some(&holder));
            for (partition, places) in led {
                for (position, &host) in places.iter().enumerate() {
                    let serves = self.hosts[host].presence == HostPresence::Serves;
                    if !serves || reached.iter().any(|(known, _)| *known == host) {
                        continue;
                    }
                    let way = [way.as_slice(), &[(partition, position)]].concat();
                    if self.leader_count(host) + 1 < many {
                        return Some(way);
                    }
                    reached.push((host, way));
                }
            }
        }
        None
    }
}

fn may_hold(host: &ReplicaHost, placement: &Placement) -> bool {
    host.presence == HostPresence::Serves || placement.has_voter_on(host.node)
}
