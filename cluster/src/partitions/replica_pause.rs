//! Pauses one replica while its node lacks disk space ([`super::disk_room`]).
//!
//! A paused replica does not learn that messages were consumed, so it would never free their space. It is *outdated*
//! once its leader reports a much smaller backlog. Outdated replicas are deleted and refilled, but only if that ends
//! the pause: an empty replica cannot vote, so a full disk would do more harm than a dead node.

use rookery_proto::rookery::cluster::v1::Lead;
use rookery_proto::rookery::cluster::v1::frame_item::Body;

use super::core::{HostContext, ReplicaCore};
use super::disk_room::{DiskPressure, ReplicaSpace, has_majority, is_paused};
use super::owner::node_of;
use super::peers::PartitionPeers;
use super::records;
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
    /// The replica's disk space, and the size of the tree when it was measured. Known as long as `backlog`.
    disk: Option<(Option<u64>, u64)>,
    /// The entry at which the backlog was first measured. A leader's disk space is too low until that entry is flushed.
    first_measured_at: Option<LogId>,
    /// The leader's disk space, while this replica is paused. Earlier releases do not report it.
    leader_disk_bytes: Option<u64>,
}

impl ReplicaPause {
    pub(super) fn is_paused(&self) -> bool {
        self.intake == ReplicaIntake::Nothing
    }

    pub(super) fn backlog_bytes(&self) -> Option<u64> {
        self.backlog?.0
    }

    /// The disk space that a leader reports, if its tree is flushed up to `flushed`.
    pub(super) fn disk_bytes(&self, flushed: Option<LogId>) -> Option<u64> {
        self.disk?.0.filter(|_| flushed >= self.first_measured_at)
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
            (self.arriving_bytes, self.leader_bytes, self.leader_disk_bytes) = (0, None, None);
            host.peers.request_retries();
        }
        self.intake = intake;
        if self.backlog.is_some()
            && host.disk_pressure < DiskPressure::Pausing
            && !has_paused_replica(core, &host.peers)
        {
            (self.backlog, self.disk, self.first_measured_at) = (None, None, None);
        }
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

    /// Measures the backlog and the disk space if this node pauses replicas, or this replica leads a paused one.
    /// `arriving` is the key prefix of an incomplete snapshot.
    pub(super) fn measure(
        &mut self,
        core: &ReplicaCore,
        host: &HostContext,
        leads: bool,
        arriving: Option<u64>,
    ) {
        let is_needed =
            host.disk_pressure >= DiskPressure::Pausing || leads && has_paused_replica(core, &host.peers);
        if !is_needed {
            return;
        }
        self.first_measured_at = self.first_measured_at.or(core.applied());
        if self.backlog.is_none_or(|(_, at)| at != core.applied()) {
            self.backlog = Some((host.owner.backlog_bytes(core.partition), core.applied()));
        }
        let tree_bytes = core.tree.disk_bytes();
        if self.disk.is_none_or(|(_, at)| at != tree_bytes) {
            let prefixes = arriving.into_iter().chain([core.record.prefix]);
            let bytes = prefixes.map(|prefix| records::disk_bytes(&*core.tree, prefix).ok()).sum();
            self.disk = Some((bytes, tree_bytes));
        }
    }

    /// Whether the measurements are of the tree as it is now.
    pub(super) fn is_measured(&self, core: &ReplicaCore) -> bool {
        self.disk.is_some_and(|(_, at)| at == core.tree.disk_bytes())
    }

    /// Records the sizes that the leader of this paused replica reports.
    pub(super) fn note_leader_sizes(&mut self, lead: &Lead, is_receiving: bool) {
        let Some(leader_bytes) = lead.backlog_bytes else { return };
        if is_receiving {
            self.arriving_bytes = self.arriving_bytes.max(leader_bytes);
        }
        (self.leader_bytes, self.leader_disk_bytes) = (Some(leader_bytes), lead.disk_bytes);
    }

    /// The replica's disk space now and after a refill. `None` if the replica is not outdated.
    pub(super) fn outdated_space(&self, core: &ReplicaCore, peers: &PartitionPeers) -> Option<ReplicaSpace> {
        let held_bytes = self.backlog?.0.unwrap_or(0).max(self.arriving_bytes);
        let leader_bytes = self.leader_bytes?;
        let drained_bytes = held_bytes.saturating_sub(leader_bytes);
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
        // Both sizes are too high: the backlog ignores compression and sharing, and the disk space includes garbage.
        let refill_bytes = leader_bytes.min(self.leader_disk_bytes.unwrap_or(u64::MAX));
        is_outdated.then_some(ReplicaSpace { used_bytes: self.disk?.0.unwrap_or(0), refill_bytes })
    }
}

fn has_paused_replica(core: &ReplicaCore, peers: &PartitionPeers) -> bool {
    core.placed.replicas.iter().any(|replica| is_paused(&core.placed, peers, *replica))
}
