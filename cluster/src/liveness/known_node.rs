//! The leader's record of one node: its lease, its progress and any pending eviction.

use std::collections::BTreeSet;

use crate::entries::command::EvictionReason;
use crate::interface::formats::Formats;

/// The decision to evict a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EvictionDecision {
    pub(crate) reason: EvictionReason,
    pub(super) at: u64,
    pub(super) proposed_at: Option<u64>,
}

/// Per-node lease state. Times are nanoseconds on the leader's clock.
#[derive(Debug, Clone)]
pub(crate) struct KnownNode {
    /// The time of the node's last lease request to this leader, or 0.
    pub(crate) last_request_at: u64,
    /// The latest time on the leader's clock at which the node certainly followed this leader.
    pub(super) acknowledged_at: Option<u64>,
    /// The node's epoch in the applied node table, or 0.
    pub(crate) epoch: u64,
    pub(super) incarnation: u64,
    /// The expiry of the last lease that this leader granted in this epoch. In a new epoch, the deadline for the first
    /// request.
    pub(super) lease_until: u64,
    /// When the node confirmed that it has released its lease early.
    pub(super) relinquished_at: Option<u64>,
    pub(crate) pending_eviction: Option<EvictionDecision>,
    pub(crate) applied_index: u64,
    pub(crate) effective_index: u64,
    /// The effective index that the node must reach. `progress_at` is when it last made progress.
    pub(super) target_index: u64,
    pub(super) progress_at: u64,
    /// Whether the node's disk was an outlier at its last request.
    pub(super) has_slow_disk: bool,
    /// An index that a slow disk has kept the node from applying, and since when.
    pub(super) disk_lag: Option<(u64, u64)>,
    /// The node was evicted for its disk, and may not register until the disk has recovered.
    pub(super) is_quarantined: bool,
    pub(crate) log_index: u64,
    pub(crate) unreachable: BTreeSet<u64>,
    pub(crate) version: String,
    /// The data formats that the node can write, if it has reported them.
    pub(crate) formats: Option<Formats>,
}

impl KnownNode {
    pub(super) fn new(now: u64) -> KnownNode {
        KnownNode {
            last_request_at: 0,
            acknowledged_at: None,
            epoch: 0,
            incarnation: 0,
            lease_until: 0,
            relinquished_at: None,
            pending_eviction: None,
            applied_index: 0,
            effective_index: 0,
            target_index: 0,
            progress_at: now,
            has_slow_disk: false,
            disk_lag: None,
            is_quarantined: false,
            log_index: 0,
            unreachable: BTreeSet::new(),
            version: String::new(),
            formats: None,
        }
    }

    /// Resets the per-epoch state, including a pending eviction, if the epoch or incarnation has changed.
    pub(super) fn begin(
        &mut self,
        epoch: u64,
        incarnation: u64,
        applied_index: u64,
        (lease_until, now): (u64, u64),
    ) {
        if (self.epoch, self.incarnation) == (epoch, incarnation) {
            return;
        }
        (self.epoch, self.incarnation) = (epoch, incarnation);
        self.lease_until = lease_until;
        self.relinquished_at = None;
        self.pending_eviction = None;
        self.target_index = applied_index;
        self.progress_at = now;
        self.disk_lag = None;
    }

    /// Tracks how long a slow disk keeps this node behind the leader. Call after updating `applied_index`.
    pub(super) fn note_disk(&mut self, is_slow: bool, leader_applied: u64, now: u64) {
        self.is_quarantined &= is_slow;
        self.disk_lag.take_if(|(index, _)| self.applied_index >= *index);
        if is_slow && self.applied_index < leader_applied {
            self.disk_lag.get_or_insert((leader_applied, now));
        }
        self.has_slow_disk = is_slow;
    }
}
