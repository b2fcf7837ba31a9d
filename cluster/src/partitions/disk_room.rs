//! What the replicas do when disks run out of space.
//!
//! A partition refuses messages only if it has no majority of voters with room. A node in the minority would therefore
//! keep filling its disk, so it *pauses* its replicas: they ignore entries and snapshots, as if the node were down, and
//! hand over their leadership. A voter that its partition needs for a majority is not paused, because consumers must
//! be able to drain the queues.
//!
//! A paused replica does not learn that messages were consumed, so it would never free their space. It is deleted once
//! its leader reports a much smaller backlog, and is refilled like any empty replica.

use rookery_proto::rookery::cluster::v1::frame_item::Body;

use super::core::{HostContext, ReplicaCore};
use super::handle::QueueDisk;
use super::owner::{ReplicaSet, node_of};
use super::peers::PartitionPeers;
use crate::entries::convert;
use crate::entries::raft::LogId;
use crate::interface::disk_space::{DiskReserve, DiskSpace};

/// A replica whose log lacks more committed entries than this is catching up.
const LAG_ENTRIES_MAX: u64 = 32;
/// A paused replica is deleted once the backlog has shrunk by this fraction, and by at least `DRAINED_BYTES_MIN`.
const DRAINED_DIVISOR: u64 = 4;
const DRAINED_BYTES_MIN: u64 = 64 * 1024;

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
fn has_majority(set: &ReplicaSet, peers: &PartitionPeers, counts: impl Fn(u64) -> bool) -> bool {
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
    host: &HostContext,
    (space, reserve): (DiskSpace, DiskReserve),
    least_room_bytes: u64,
) -> Option<QueueDisk> {
    let peers = &host.peers;
    let is_own_paused = |set: &ReplicaSet| {
        let own = set.replicas.iter().find(|replica| node_of(**replica) == peers.own_id)?;
        Some(is_paused(set, peers, *own))
    };
    Some(QueueDisk {
        available_bytes: space.free_bytes,
        reserve_bytes: reserve.queue_bytes,
        has_paused_replicas: host.layout.partitions.iter().filter_map(is_own_paused).max()?,
        is_in_minority: peers.disk_room(peers.own_id).is_some_and(|own| own < least_room_bytes),
    })
}

/// What a replica takes from its leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum ReplicaIntake {
    Nothing,
    NewEntries,
    #[default]
    Everything,
}

/// One replica's response to a shortage of disk space, on its own node or on a follower's.
#[derive(Default)]
pub(super) struct ReplicaPause {
    intake: ReplicaIntake,
    /// The replica's backlog, and the entry at which it was measured. Known only while a replica is paused.
    backlog: Option<(u64, Option<LogId>)>,
    /// The backlog that the leader reported while this replica held an incomplete snapshot.
    arriving_bytes: u64,
    /// The replica is paused, and mostly holds messages that have left the partition.
    pub(super) is_outdated: bool,
}

impl ReplicaPause {
    pub(super) fn is_paused(&self) -> bool {
        self.intake == ReplicaIntake::Nothing
    }

    pub(super) fn backlog_bytes(&self) -> Option<u64> {
        self.backlog.map(|(bytes, _)| bytes)
    }

    pub(super) fn tick(&mut self, core: &ReplicaCore, host: &mut HostContext) {
        let intake = if is_paused(&core.placed, &host.peers, core.replica) {
            ReplicaIntake::Nothing
        } else if host.disk_pressure == DiskPressure::Exhausted {
            ReplicaIntake::NewEntries
        } else {
            ReplicaIntake::Everything
        };
        if intake > self.intake {
            self.arriving_bytes = 0;
            host.peers.request_retries();
        }
        self.intake = intake;
        self.backlog.take_if(|_| !has_paused_replica(core, &host.peers));
    }

    /// Whether to leave a call unanswered. A refusal would make the leader resend its entries ten times a second.
    pub(super) fn ignores(&self, core: &ReplicaCore, body: &Body) -> bool {
        match (self.intake, body) {
            (ReplicaIntake::Nothing, Body::Append(_) | Body::Piece(_))
            | (ReplicaIntake::NewEntries, Body::Piece(_)) => true,
            (ReplicaIntake::NewEntries, Body::Append(append)) => {
                let last = core.log.last().map_or(0, |last| last.index);
                append.leader_commit.is_some_and(|committed| committed.index > last + LAG_ENTRIES_MAX)
            }
            _ => false,
        }
    }

    /// Measures the backlog if this replica is paused, or leads a paused one. That visits every queue of the partition.
    pub(super) fn measure(&mut self, core: &ReplicaCore, host: &HostContext, leads: bool) {
        let is_needed = self.is_paused() || leads && has_paused_replica(core, &host.peers);
        if is_needed && self.backlog.is_none_or(|(_, at)| at != core.applied()) {
            self.backlog = host.owner.backlog_bytes(core.partition).map(|bytes| (bytes, core.applied()));
        }
    }

    /// Compares this paused replica with its leader's backlog.
    pub(super) fn compare(
        &mut self,
        core: &ReplicaCore,
        peers: &PartitionPeers,
        leader_bytes: u64,
        is_receiving: bool,
    ) {
        if is_receiving {
            self.arriving_bytes = self.arriving_bytes.max(leader_bytes);
        }
        let own_bytes = self.backlog_bytes().unwrap_or(0).max(self.arriving_bytes);
        let drained_bytes = own_bytes.saturating_sub(leader_bytes);
        // Every entry that this replica has helped to commit must be on a majority without this replica.
        let has_own_entries = |voter: u64| {
            let held =
                peers.holdings(node_of(voter)).and_then(|it| it.held.iter().find(|it| it.replica == voter));
            voter != core.replica && held.and_then(|held| held.last).map(convert::log_id) >= core.log.last()
        };
        self.is_outdated = drained_bytes >= DRAINED_BYTES_MIN.max(own_bytes / DRAINED_DIVISOR)
            && core.placed.is_settled
            && has_majority(&core.placed, peers, has_own_entries);
    }
}

fn has_paused_replica(core: &ReplicaCore, peers: &PartitionPeers) -> bool {
    core.placed.replicas.iter().any(|replica| is_paused(&core.placed, peers, *replica))
}

#[cfg(test)]
mod tests {
    use super::*;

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
