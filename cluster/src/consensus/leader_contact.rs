//! Failure detection: a follower's last contact with its leader, and whether a leader still has its quorum.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use parking_lot::Mutex;

use crate::entries::raft::{Metrics, Raft};
use crate::interface::health::LeaderHealth;
use crate::interface::lease::now_ns;

/// A leader is presumed dead after this long without contact. Until then, its followers refuse to vote.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// A leader that was silent for this long is no longer shown in the status.
const FORGOTTEN: Duration = Duration::from_secs(3);
/// A leader has lost its quorum after this long without acknowledgements from a majority.
const QUORUM_LOST: Duration = Duration::from_secs(2);
/// How long after its last heartbeat an unfit leader is denied pre-votes. Limited, because it may be the only electable
/// node.
const UNFIT_FOR: Duration = Duration::from_secs(5);

/// Tracks this node's last contact with a leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact {
    at_ns: AtomicU64,
    unfit: Mutex<Option<u64>>,
    /// Added to the leader timeout while this node's disk is slow, so that healthy nodes elect one of themselves first.
    slack: Mutex<Duration>,
}

impl LeaderContact {
    /// Records contact with a leader.
    pub(crate) fn note(&self) {
        self.at_ns.store(now_ns(), Ordering::Relaxed);
    }

    /// Whether the last contact is recent enough to show the leader in the status.
    pub(crate) fn is_recent(&self) -> bool {
        self.silence() < FORGOTTEN
    }

    /// Updates the leader's health, and the election slack for this node's disk.
    pub(crate) fn note_health(&self, health: LeaderHealth, slack: Duration) {
        if health == LeaderHealth::Syncing {
            self.note();
        }
        *self.unfit.lock() = match health {
            LeaderHealth::Unfit(node_id) if self.silence() < UNFIT_FOR => Some(node_id),
            _ => None,
        };
        *self.slack.lock() = slack;
    }

    /// The current or just deposed leader, if this node wants it replaced.
    pub(crate) fn unfit_leader(&self) -> Option<u64> {
        *self.unfit.lock()
    }

    /// Whether this node would agree to an election: its leader is silent or unfit, or it leads without a quorum.
    pub(crate) fn needs_leader(&self, raft: &Raft) -> bool {
        let slack = *self.slack.lock();
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state == ServerState::Leader {
            return lost_quorum(&metrics) && slack.is_zero();
        }
        let has_no_successor = |unfit| metrics.current_leader.is_none_or(|leader| leader == unfit);
        self.silence() >= LEADER_TIMEOUT + slack || self.unfit_leader().is_some_and(has_no_successor)
    }

    /// The time since the last contact with a leader.
    pub(crate) fn silence(&self) -> Duration {
        Duration::from_nanos(now_ns().saturating_sub(self.at_ns.load(Ordering::Relaxed)))
    }
}

/// Whether this leader has lost contact with its quorum and cannot commit.
pub(crate) fn lost_quorum(metrics: &Metrics) -> bool {
    let has_peers = metrics.membership_config.membership().voter_ids().nth(1).is_some();
    has_peers && metrics.last_quorum_acked.is_some_and(|at| at.elapsed() > QUORUM_LOST)
}
