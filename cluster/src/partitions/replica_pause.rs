//! Pauses one replica while its node lacks disk space ([`super::disk_room`]).
//!
//! A paused replica does not learn that messages were consumed, so it would never free their space. It is *outdated*
//! once its leader reports a much smaller backlog. Outdated replicas are deleted and refilled, but only if that ends
//! the pause: an empty replica cannot vote, so a full disk would do more harm than a dead node.

use rookery_proto::rookery::cluster::v1::frame_item::Body;

use super::core::{HostContext, ReplicaCore};
use super::disk_room::{DiskPressure, has_majority, is_paused};
use super::owner::node_of;
use super::peers::PartitionPeers;
use crate::entries::convert;
use crate::entries::raft::LogId;

/// A replica whose log lacks more committed entries than this is catching up.
const LAG_ENTRIES_MAX: u64 = 32;
/// A paused replica is outdated once the backlog has shrunk by this fraction, and by at least `DRAINED_BYTES_MIN`.
const DRAINED_DIVISOR: u64 = 4;
const DRAINED_BYTES_MIN: u64 = 64 * 1024;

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
    /// The replica's backlog, and the entry at which it was measured. Known only while some node pauses replicas.
    backlog: Option<(Option<u64>, Option<LogId>)>,
    /// The leader's backlog, while this replica is paused.
    leader_bytes: Option<u64>,
    /// The backlog that the leader reported while this replica held an incomplete snapshot.
    arriving_bytes: u64,
}

impl ReplicaPause {
    pub(super) fn is_paused(&self) -> bool {
        self.intake == ReplicaIntake::Nothing
    }

    pub(super) fn backlog_bytes(&self) -> Option<u64> {
        self.backlog?.0
    }

    /// Whether the replica would be refilled at once if it were deleted.
    pub(super) fn takes_snapshots(&self) -> bool {
        self.intake == ReplicaIntake::Everything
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
            (self.arriving_bytes, self.leader_bytes) = (0, None);
            host.peers.request_retries();
        }
        self.intake = intake;
        self.backlog.take_if(|_| {
            host.disk_pressure < DiskPressure::Pausing && !has_paused_replica(core, &host.peers)
        });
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

    /// Measures the backlog if this node pauses replicas, or this replica leads a paused one.
    pub(super) fn measure(&mut self, core: &ReplicaCore, host: &HostContext, leads: bool) {
        let is_needed =
            host.disk_pressure >= DiskPressure::Pausing || leads && has_paused_replica(core, &host.peers);
        if is_needed && self.backlog.is_none_or(|(_, at)| at != core.applied()) {
            self.backlog = Some((host.owner.backlog_bytes(core.partition), core.applied()));
        }
    }

    /// Records the backlog that the leader of this paused replica reports.
    pub(super) fn note_leader_backlog(&mut self, leader_bytes: u64, is_receiving: bool) {
        if is_receiving {
            self.arriving_bytes = self.arriving_bytes.max(leader_bytes);
        }
        self.leader_bytes = Some(leader_bytes);
    }

    /// The backlog that the replica holds, including an incomplete snapshot. `None` until it is measured.
    pub(super) fn held_bytes(&self) -> Option<u64> {
        Some(self.backlog?.0.unwrap_or(0).max(self.arriving_bytes))
    }

    /// How much less an outdated replica would hold after a refill. `None` if the replica is not outdated.
    pub(super) fn drained_bytes(&self, core: &ReplicaCore, peers: &PartitionPeers) -> Option<u64> {
        let held_bytes = self.held_bytes()?;
        let drained_bytes = held_bytes.saturating_sub(self.leader_bytes?);
        // Every entry that this replica has helped to commit must be on a majority without this replica.
        let has_own_entries = |voter: u64| {
            let held =
                peers.holdings(node_of(voter)).and_then(|it| it.held.iter().find(|it| it.replica == voter));
            voter != core.replica && held.and_then(|held| held.last).map(convert::log_id) >= core.log.last()
        };
        let is_outdated = drained_bytes >= DRAINED_BYTES_MIN.max(held_bytes / DRAINED_DIVISOR)
            && self.is_paused()
            && core.placed.is_settled
            && peers.leader(core.partition).is_some()
            && has_majority(&core.placed, peers, has_own_entries);
        is_outdated.then_some(drained_bytes)
    }
}

fn has_paused_replica(core: &ReplicaCore, peers: &PartitionPeers) -> bool {
    core.placed.replicas.iter().any(|replica| is_paused(&core.placed, peers, *replica))
}
