//! What the replicas do when disks run out of space.
//!
//! A partition refuses messages only if it has no majority of voters with room. A node in the minority would therefore
//! keep filling its disk, so it *pauses* its replicas: they ignore entries and snapshots, as if the node were down, and
//! hand over their leadership. A voter that its partition needs for a majority is not paused, because consumers must
//! be able to drain the queues.

use super::environment::QueueSpace;
use super::handle::QueueDisk;
use super::owner::{PartitionLayout, ReplicaSet, node_of};
use super::peers::PartitionPeers;
use crate::interface::disk_space::{DiskReserve, DiskSpace};

/// How far this node's free space has fallen into its reserve.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DiskPressure {
    #[default]
    None,
    /// The node does not count towards a majority with room, but its replicas keep up.
    Full,
    /// The node pauses its replicas. It resumes them only when the whole reserve is free, which prevents flapping.
    Pausing,
    /// Only the catalog's reserve is left, so not even a needed replica may catch up.
    Exhausted,
}

impl DiskPressure {
    pub(super) fn next(self, free_bytes: u64, reserve: DiskReserve) -> DiskPressure {
        if free_bytes >= reserve.queue_bytes {
            DiskPressure::None
        } else if free_bytes < reserve.exhausted_below_bytes() {
            DiskPressure::Exhausted
        } else if free_bytes < reserve.paused_below_bytes() || self >= DiskPressure::Pausing {
            DiskPressure::Pausing
        } else {
            DiskPressure::Full
        }
    }
}

/// The disk space of an outdated replica.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReplicaSpace {
    pub(super) used_bytes: u64,
    /// What the replica would take after a refill, at most.
    pub(super) refill_bytes: u64,
}

/// How much space this node lacks for its reserve and its next compaction.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskShortfall {
    missing_bytes: u64,
    compaction_bytes: u64,
}

impl DiskShortfall {
    pub(super) fn new(space: QueueSpace, reserve_bytes: u64) -> DiskShortfall {
        let QueueSpace { disk, compaction_bytes } = space;
        let missing_bytes = reserve_bytes.saturating_add(compaction_bytes).saturating_sub(disk.free_bytes);
        DiskShortfall { missing_bytes, compaction_bytes }
    }

    /// Whether the shortfall ends once these replicas have been deleted and refilled. The space that they free in the
    /// tree also frees its share of the space that is set aside for compacting the tree.
    pub(super) fn ends_after_refill(self, replicas: &[ReplicaSpace], tree_bytes: u64) -> bool {
        let used_bytes: u64 = replicas.iter().map(|replica| replica.used_bytes).sum();
        let refill_bytes: u64 = replicas.iter().map(|replica| replica.refill_bytes).sum();
        let saved_bytes = u128::from(used_bytes.saturating_sub(refill_bytes));
        let freed_bytes =
            (saved_bytes * u128::from(tree_bytes + self.compaction_bytes)).checked_div(tree_bytes.into());
        freed_bytes.is_some_and(|freed_bytes| freed_bytes >= u128::from(self.missing_bytes))
    }
}

/// The room of one node, or of a partition's majority. A full disk sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DiskRoom {
    pub(super) accepts_messages: bool,
    /// `u64::MAX` if unknown.
    pub(super) bytes: u64,
}

/// The least room within the partition's roomiest majority. Voters that are down cannot be part of that majority.
pub(super) fn of_majority(set: &ReplicaSet, peers: &PartitionPeers) -> DiskRoom {
    let voters = if set.voters.is_empty() { &set.wanted } else { &set.voters };
    let room = |voter: &u64| {
        let node_id = node_of(*voter);
        let is_full = peers.is_full(node_id);
        let bytes = peers.disk_room(node_id).unwrap_or(u64::MAX);
        (is_full || is_up(*voter, peers)).then_some(DiskRoom { accepts_messages: !is_full, bytes })
    };
    let mut rooms: Vec<DiskRoom> = voters.iter().filter_map(room).collect();
    rooms.sort_unstable();
    let least = rooms.get(rooms.len().saturating_sub(voters.len() / 2 + 1));
    least.copied().unwrap_or(DiskRoom { accepts_messages: true, bytes: u64::MAX })
}

fn is_up(replica: u64, peers: &PartitionPeers) -> bool {
    peers.is_reachable(node_of(replica)) && peers.is_running(replica)
}

/// Whether the voters that are up, do not pause and satisfy `counts` are a majority.
pub(super) fn has_majority(set: &ReplicaSet, peers: &PartitionPeers, counts: impl Fn(u64) -> bool) -> bool {
    let is_active = |voter: u64| is_up(voter, peers) && !peers.pauses_replicas(node_of(voter));
    set.voters.iter().filter(|voter| is_active(**voter) && counts(**voter)).count() > set.voters.len() / 2
}

/// Whether a replica is paused. Every node derives the same answer from the heartbeats.
pub(super) fn is_paused(set: &ReplicaSet, peers: &PartitionPeers, replica: u64) -> bool {
    peers.pauses_replicas(node_of(replica))
        && set.is_founded
        && (!set.voters.contains(&replica) || has_majority(set, peers, |_| true))
}

/// Describes this node's disk, if the node holds replicas. `least_room_bytes` is the least room of any partition.
pub(super) fn own_disk(
    layout: &PartitionLayout,
    peers: &PartitionPeers,
    (space, reserve): (DiskSpace, DiskReserve),
    least_room_bytes: u64,
) -> Option<QueueDisk> {
    let is_own_paused = |set: &ReplicaSet| {
        let own = set.replicas.iter().find(|replica| node_of(**replica) == peers.own_id)?;
        Some(is_paused(set, peers, *own))
    };
    Some(QueueDisk {
        available_bytes: space.free_bytes,
        reserve_bytes: reserve.queue_bytes,
        has_paused_replicas: layout.partitions.iter().filter_map(is_own_paused).max()?,
        is_in_minority: peers.disk_room(peers.own_id).is_some_and(|own| own < least_room_bytes),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Consumed broadcasts were most of the backlog, but photos that still waited were most of the tree.
    #[test]
    fn only_the_disk_space_of_consumed_messages_ends_a_shortfall() {
        let shortfall = DiskShortfall { missing_bytes: 25, compaction_bytes: 0 };
        let replica = |used_bytes, refill_bytes| ReplicaSpace { used_bytes, refill_bytes };
        assert!(!shortfall.ends_after_refill(&[replica(1, 0), replica(41, 40)], 42));
        assert!(shortfall.ends_after_refill(&[replica(1, 0), replica(41, 10)], 42));
        assert!(!shortfall.ends_after_refill(&[replica(30, 0), replica(12, 20)], 42), "one has grown");
    }

    #[test]
    fn replicas_pause_within_the_reserve_and_resume_above_it() {
        let reserve = DiskReserve::new(100 << 30, None, None, 0);
        let mut pressure = DiskPressure::None;
        for (free_mib, expected) in [
            (448, DiskPressure::None),
            (447, DiskPressure::Full),
            (256, DiskPressure::Full),
            (255, DiskPressure::Pausing),
            (95, DiskPressure::Exhausted),
            (447, DiskPressure::Pausing),
            (448, DiskPressure::None),
        ] {
            pressure = pressure.next(free_mib << 20, reserve);
            assert_eq!(pressure, expected, "{free_mib} MiB");
        }
    }
}
