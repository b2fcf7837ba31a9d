//! Assigns queues to partitions, and the replicas of each partition to nodes.
//!
//! The catalog's leader computes a [`plan`], and the catalog records the desired replicas. A partition's Raft
//! membership remains authoritative: its leader changes the membership to match, and reports when it has finished.

pub mod plan;

use smol_str::SmolStr;

use super::id::DeviceId;
use super::principal::Principal;
use super::stamp::Stamp;
use super::timestamp::Timestamp;
use crate::domain::stable_hash::stable_hash;

/// The default number of partitions. Only tests and benchmarks override it.
pub const PARTITIONS: u16 = 24;

/// The maximum number of partitions.
pub const PARTITIONS_MAX: u16 = 64;

/// A node's replica settings. They are stored in the catalog, so that every leader computes the same plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageSettings {
    /// Whether the node should hold replicas.
    pub stores: bool,
    /// The node's failure domain; empty if unknown.
    pub zone: SmolStr,
    /// The replication factor, if there are enough nodes. The highest value of any node applies.
    pub replicas: u8,
    /// After the node has been offline this long, its replicas are rebuilt on other nodes. 0 means never.
    pub replace_after_s: u64,
}

impl Default for StorageSettings {
    fn default() -> Self {
        Self { stores: true, zone: SmolStr::default(), replicas: 3, replace_after_s: 600 }
    }
}

/// A client's *home* partition, from a hash of its device ID, or else of its username and client ID. The hash (FNV-1a)
/// is part of the data format.
pub fn home(principal: &Principal, client_id: &str, partitions: u16) -> u16 {
    let client_id = if principal.device().is_some() { "" } else { client_id };
    partition_of(principal.id().bytes().chain([0]).chain(client_id.bytes()), partitions)
}

/// The partition for a new session: `preferred`, unless that is in the bit set `stopped` and another partition is not.
/// `random` spreads the displaced sessions evenly.
pub fn running_partition(preferred: u16, partitions: u16, stopped: u64, random: u64) -> u16 {
    let is_running = |partition: &u16| stopped >> partition & 1 == 0;
    if is_running(&preferred) {
        return preferred;
    }
    let running: Vec<u16> = (0..partitions.min(PARTITIONS_MAX)).filter(is_running).collect();
    random.checked_rem(running.len() as u64).map_or(preferred, |index| running[index as usize])
}

/// The partition for a message without a connection: the device's home partition, or else the topic's.
pub fn home_of_message(device: Option<&DeviceId>, topic: &[u8], partitions: u16) -> u16 {
    match device {
        Some(device) => partition_of(device.as_str().bytes().chain([0]), partitions),
        None => home_of_topic(topic, partitions),
    }
}

/// The partition for a message whose publisher is unknown. Hashing the topic preserves the order within that topic.
pub fn home_of_topic(topic: &[u8], partitions: u16) -> u16 {
    partition_of(topic.iter().copied(), partitions)
}

fn partition_of(bytes: impl Iterator<Item = u8>, partitions: u16) -> u16 {
    let hash = stable_hash(bytes);
    // Mix in the high bits, because the low bits of FNV-1a depend only on the low bits of each byte.
    let folded = hash ^ (hash >> 32);
    (folded % u64::from(partitions.clamp(1, PARTITIONS_MAX))) as u16
}

/// The node of a replica: the lower half of its Raft ID. The upper half is random, so that IDs are never reused.
pub const fn node_of(replica: u64) -> u32 {
    replica as u32
}

/// The desired and actual replicas of one partition, by Raft ID.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Placement {
    /// Changes with `wanted`.
    pub version: Stamp,
    /// The desired voters. The first is the preferred leader, and bootstraps the partition.
    pub wanted: Vec<u64>,
    /// The actual voters, as last reported; empty until the partition is bootstrapped.
    pub voters: Vec<u64>,
    /// All replicas that may hold data: the voters, and every replica that was in `wanted` since the last report.
    pub replicas: Vec<u64>,
    /// Whether the partition has reported that its voters match this version.
    pub is_settled: bool,
    /// After a quorum loss: the replica whose data the only voter recovers, and the stamp of that decision. Cleared by
    /// the next report.
    pub survivor: Option<(u64, Stamp)>,
}

/// A partition lost the majority of its replicas, and no operator has acknowledged that yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataLoss {
    /// The number of the partition.
    pub partition: u16,
    /// Identifies the loss, so that an acknowledgement cannot clear a later one.
    pub stamp: Stamp,
    /// When the partition was restarted.
    pub at: Timestamp,
    /// Whether no replica was left.
    pub is_total: bool,
    /// The persistent sessions that the partition held.
    pub sessions: u64,
}

/// A new set of desired replicas for a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementChange {
    pub partition: u16,
    /// The placement version that the plan is based on. The change is ignored if the current version differs.
    pub replaces: Stamp,
    /// As [`Placement::wanted`].
    pub wanted: Vec<u64>,
    pub kind: PlacementKind,
}

/// How a partition reaches its desired replicas. Except in a move, all of these replicas are new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlacementKind {
    /// The partition's leader changes the Raft membership.
    Move,
    /// The replicas bootstrap the partition. Ignored if it has been bootstrapped in the meantime.
    Found,
    /// The partition is bootstrapped again, empty, because its replicas were lost.
    Restart,
    /// The quorum was lost. The only desired replica recovers the data of this surviving replica on the same node.
    Continue(u64),
}

impl PlacementChange {
    /// Replaces all replicas of a partition with one on `node`, which recovers the data of `survivor`, if any.
    pub fn recovery(
        (partition, before): (u16, &Placement),
        node: u32,
        survivor: Option<u64>,
        random: u32,
    ) -> Self {
        let kind = survivor.map_or(PlacementKind::Restart, PlacementKind::Continue);
        Self { partition, replaces: before.version, wanted: vec![new_replica(node, random)], kind }
    }
}

fn new_replica(node: u32, random: u32) -> u64 {
    u64::from(random) << 32 | u64::from(node)
}

impl Placement {
    /// Whether the partition has been bootstrapped, and so may hold messages.
    pub fn is_founded(&self) -> bool {
        !self.voters.is_empty()
    }

    /// Whether the nodes that satisfy `is_left` are a majority of both the actual and the desired voters. During a
    /// move, either membership may be in effect.
    pub fn keeps_majority(&self, is_left: impl Fn(u32) -> bool) -> bool {
        !self.is_founded() || has_majority(&self.voters, &is_left) && has_majority(&self.wanted, &is_left)
    }

    /// Whether so many voters have left the cluster that the rest cannot form a quorum.
    pub fn is_lost(&self, is_member: impl Fn(u32) -> bool) -> bool {
        self.is_founded() && !has_majority(&self.voters, is_member)
    }

    /// The placement after a change.
    #[must_use]
    pub fn changed(self, change: PlacementChange, version: Stamp) -> Self {
        let Self { voters, mut replicas, survivor, .. } = match change.kind {
            PlacementKind::Move => self,
            PlacementKind::Found | PlacementKind::Restart => Self::default(),
            PlacementKind::Continue(survivor) => {
                Self { voters: change.wanted.clone(), survivor: Some((survivor, version)), ..Self::default() }
            }
        };
        for replica in &change.wanted {
            if !replicas.contains(replica) {
                replicas.push(*replica);
            }
        }
        Self { version, wanted: change.wanted, voters, replicas, is_settled: false, survivor }
    }

    /// Records that the actual voters now match the desired voters.
    pub fn settle(&mut self) {
        self.voters.clone_from(&self.wanted);
        self.replicas.clone_from(&self.wanted);
        (self.is_settled, self.survivor) = (true, None);
    }

    fn has_voter_on(&self, node: u32) -> bool {
        self.voters.iter().any(|replica| node_of(*replica) == node)
    }

    /// The replica that a node may hold.
    pub fn replica_on(&self, node: u32) -> Option<u64> {
        self.replicas.iter().copied().find(|replica| node_of(*replica) == node)
    }
}

fn has_majority(replicas: &[u64], is_left: impl Fn(u32) -> bool) -> bool {
    2 * replicas.iter().filter(|replica| is_left(node_of(**replica))).count() > replicas.len()
}

#[cfg(test)]
mod tests;
