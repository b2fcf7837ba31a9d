//! Which partition a client's queue is in, and which nodes hold the replicas of each partition.
//!
//! The catalog's leader [`plan`]s, and the catalog records what is wanted. The Raft membership of a partition remains
//! the truth: its leader moves towards what is wanted, and reports when it is there.

use super::principal::Principal;
use super::stamp::Stamp;

/// The number of partitions, unless a test or a measurement asks for another.
pub const PARTITIONS: u16 = 24;

/// The most that may be asked for.
pub const PARTITIONS_MAX: u16 = 64;

/// Replicas of a partition, if there are as many nodes.
pub const REPLICAS: usize = 3;

/// The partition of a client's queue: by its device, or else by its login and client identifier. The hash (FNV-1a) is
/// part of the format.
pub fn home(principal: &Principal, client_id: &str, partitions: u16) -> u16 {
    let client_id = if principal.device().is_some() { "" } else { client_id };
    partition_of(principal.id().bytes().chain([0]).chain(client_id.bytes()), partitions)
}

/// What stands in for the home of a publisher where that is not known: it keeps the order of one topic.
pub fn home_of_topic(topic: &[u8], partitions: u16) -> u16 {
    partition_of(topic.iter().copied(), partitions)
}

fn partition_of(bytes: impl Iterator<Item = u8>, partitions: u16) -> u16 {
    let hash = bytes
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    // The low bits of this hash depend on the low bits of the bytes alone.
    let folded = hash ^ (hash >> 32);
    (folded % u64::from(partitions.clamp(1, PARTITIONS_MAX))) as u16
}

/// The node of a replica. The upper half of a replica's Raft identifier is random, so that none is used twice.
pub const fn node_of(replica: u64) -> u32 {
    replica as u32
}

/// Where one partition is, by the Raft identifiers of its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Placement {
    /// Changes with `wanted`.
    pub version: Stamp,
    /// Who is to vote. The first is the preferred leader, and founds the partition.
    pub wanted: Vec<u64>,
    /// Who votes, as last reported; empty until the partition is founded.
    pub voters: Vec<u64>,
    /// All that may hold data: those above, and those that were wanted since the last report.
    pub replicas: Vec<u64>,
    /// Whether the partition has reported that it is as this version wants it.
    pub is_settled: bool,
}

/// New wanted replicas for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementChange {
    /// Its number.
    pub partition: u16,
    /// The version that was planned for; another one is left alone.
    pub replaces: Stamp,
    /// As [`Placement::wanted`].
    pub wanted: Vec<u64>,
    /// Whether the partition is founded anew, by replicas that are all new. What it held is lost.
    pub begins_anew: bool,
}

/// A member of the cluster, as placing sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaHost {
    /// Its Raft identifier in the catalog.
    pub node: u32,
    /// Whether it is to hold replicas.
    pub is_candidate: bool,
    /// Whether it has an epoch.
    pub serves: bool,
}

impl Placement {
    /// Whether the partition may hold messages.
    pub fn is_founded(&self) -> bool {
        !self.voters.is_empty()
    }

    /// Whether the nodes that pass `is_left` are a majority both of the voters and of those that are wanted. While
    /// replicas move, either may be in force.
    pub fn keeps_majority(&self, is_left: impl Fn(u32) -> bool) -> bool {
        !self.is_founded() || has_majority(&self.voters, &is_left) && has_majority(&self.wanted, &is_left)
    }

    /// The placement after a change.
    #[must_use]
    pub fn changed(self, change: PlacementChange, version: Stamp) -> Self {
        let Self { voters, mut replicas, .. } = if change.begins_anew { Self::default() } else { self };
        for replica in &change.wanted {
            if !replicas.contains(replica) {
                replicas.push(*replica);
            }
        }
        Self { version, wanted: change.wanted, voters, replicas, is_settled: false }
    }

    /// The partition is as it is wanted.
    pub fn settle(&mut self) {
        self.voters.clone_from(&self.wanted);
        self.replicas.clone_from(&self.wanted);
        self.is_settled = true;
    }

    fn has_voter_on(&self, node: u32) -> bool {
        self.voters.iter().any(|replica| node_of(*replica) == node)
    }

    fn replica_on(&self, node: u32) -> Option<u64> {
        self.replicas.iter().copied().find(|replica| node_of(*replica) == node)
    }
}

fn has_majority(replicas: &[u64], is_left: impl Fn(u32) -> bool) -> bool {
    2 * replicas.iter().filter(|replica| is_left(node_of(**replica))).count() > replicas.len()
}

/// The changes that give each of `count` partitions its replicas, with even numbers of replicas and of first places on
/// the candidates, and few moves. `hosts` are all members. A node that is down keeps its voters, and gets nothing new.
pub fn plan(
    present: &[Placement],
    count: u16,
    hosts: &[ReplicaHost],
    mut random: impl FnMut() -> u32,
) -> Vec<PlacementChange> {
    let candidates: Vec<ReplicaHost> = hosts.iter().copied().filter(|host| host.is_candidate).collect();
    let is_member = |node| hosts.iter().any(|host| host.node == node);
    let unplaced = Placement::default();
    let of = |partition: u16| present.get(usize::from(partition)).unwrap_or(&unplaced);
    let is_lost = |it: &Placement| it.is_founded() && !has_majority(&it.voters, is_member);
    let before: Vec<&Placement> =
        (0..count).map(|it| if is_lost(of(it)) { &unplaced } else { of(it) }).collect();
    let mut layout = Layout::kept(&before, &candidates);
    layout.fill(&before);
    while layout.move_replica() {}
    while layout.move_first_place() {}

    let mut changes = Vec::new();
    for ((partition, nodes), before) in (0..count).zip(layout.nodes).zip(before) {
        if nodes.is_empty() || before.wanted.iter().map(|it| node_of(*it)).eq(nodes.iter().copied()) {
            continue;
        }
        // The founder may be at work already. With the same identifiers a partition could be founded twice.
        let begins_anew = !before.is_founded();
        let replica = |node: u32| {
            let known = before.replica_on(node).filter(|_| !begins_anew);
            known.unwrap_or_else(|| u64::from(random()) << 32 | u64::from(node))
        };
        let wanted = nodes.into_iter().map(replica).collect();
        changes.push(PlacementChange { partition, replaces: of(partition).version, wanted, begins_anew });
    }
    changes
}

/// A plan in the making.
struct Layout<'a> {
    candidates: &'a [ReplicaHost],
    /// By partition.
    nodes: Vec<Vec<u32>>,
}

impl<'a> Layout<'a> {
    /// The wanted replicas that can stay.
    fn kept(before: &[&Placement], candidates: &'a [ReplicaHost]) -> Self {
        let kept = |placement: &&Placement| {
            let may_stay = |node: &u32| {
                candidates.iter().any(|it| it.node == *node && (it.serves || placement.has_voter_on(*node)))
            };
            placement.wanted.iter().map(|replica| node_of(*replica)).filter(may_stay).collect()
        };
        Self { candidates, nodes: before.iter().map(kept).collect() }
    }

    fn replicas(&self, node: u32) -> usize {
        self.nodes.iter().filter(|nodes| nodes.contains(&node)).count()
    }

    fn first_places(&self, node: u32) -> usize {
        self.nodes.iter().filter(|nodes| nodes.first() == Some(&node)).count()
    }

    fn serving(&self) -> impl Iterator<Item = u32> + use<'a> {
        self.candidates.iter().filter(|host| host.serves).map(|host| host.node)
    }

    /// Adds the replicas that are missing: where the data still is, or else where the fewest are.
    fn fill(&mut self, before: &[&Placement]) {
        for (partition, placement) in before.iter().enumerate() {
            while self.nodes[partition].len() < REPLICAS {
                let free = self.candidates.iter().filter(|host| {
                    !self.nodes[partition].contains(&host.node)
                        && (host.serves || placement.has_voter_on(host.node))
                });
                let best = free.map(|host| host.node).min_by_key(|node| {
                    (!placement.has_voter_on(*node), self.replicas(*node), self.first_places(*node))
                });
                let Some(node) = best else { break };
                self.nodes[partition].push(node);
            }
        }
    }

    /// Moves one replica from the fullest node to the emptiest, if that makes them more even.
    fn move_replica(&mut self) -> bool {
        let from = self.serving().max_by_key(|node| self.replicas(*node));
        let to = self.serving().min_by_key(|node| self.replicas(*node));
        let Some((from, to)) =
            from.zip(to).filter(|(from, to)| self.replicas(*from) > self.replicas(*to) + 1)
        else {
            return false;
        };
        // A move costs least where the leader can stay.
        let movable = self.nodes.iter_mut().filter(|nodes| nodes.contains(&from) && !nodes.contains(&to));
        let Some(nodes) = movable.min_by_key(|nodes| nodes[0] == from) else { return false };
        nodes.retain(|node| *node != from);
        nodes.push(to);
        true
    }

    /// Hands one first place from a node that has many to one that has few, through others if the two share no
    /// partition. Returns whether it did.
    fn move_first_place(&mut self) -> bool {
        self.serving().any(|from| {
            let Some(steps) = self.way_to_fewer(from) else { return false };
            for (partition, position) in steps {
                self.nodes[partition].swap(0, position);
            }
            true
        })
    }

    /// The shortest chain of partitions, each with the position of its next first node, that ends at a node with at
    /// least two first places fewer than `from`.
    fn way_to_fewer(&self, from: u32) -> Option<Vec<(usize, usize)>> {
        let (many, mut reached, mut next) = (self.first_places(from), vec![(from, Vec::new())], 0);
        while let Some((holder, way)) = reached.get(next).cloned() {
            next += 1;
            let led = self.nodes.iter().enumerate().filter(|(_, nodes)| nodes.first() == Some(&holder));
            for (partition, nodes) in led {
                for (position, node) in nodes.iter().enumerate() {
                    if reached.iter().any(|(known, _)| known == node) || !self.serving().any(|it| it == *node)
                    {
                        continue;
                    }
                    let way = [way.as_slice(), &[(partition, position)]].concat();
                    if self.first_places(*node) + 1 < many {
                        return Some(way);
                    }
                    reached.push((*node, way));
                }
            }
        }
        None
    }
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
