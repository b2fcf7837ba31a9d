//! Judges the catalog's leader by the outcome of lease renewals.
//!
//! Raft heartbeats are misleading in both directions. They stop while a leader that is no worse than its followers
//! fsyncs a vote or a purge (release 0.11.0: any entry), and they continue from a leader that is very slow or accepts
//! no connections.

use std::time::Duration;

use tokio::time::Instant;

use crate::entries::raft::Vote;
use crate::interface::health::{LeaderHealth, OutlierDetector, SLOW_SYNC, SyncLatency, UNFIT_AFTER};

/// How long a response shows that the leader is alive.
const RESPONSE_LIFETIME: Duration = Duration::from_millis(500);
/// Fewer consecutive failures may be caused by a pause of this process.
const FAILURES_MIN: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct LeaderMonitor {
    leader: Option<Vote>,
    disk: OutlierDetector,
    /// The time of the last response, if it reported a slow fsync.
    syncing_at: Option<Instant>,
    failing_since: Option<Instant>,
    failures: u32,
}

impl LeaderMonitor {
    fn follow(&mut self, leader: Vote) {
        if self.leader != Some(leader) {
            *self = LeaderMonitor { leader: Some(leader), ..LeaderMonitor::default() };
        }
    }

    pub(super) fn record_response(
        &mut self,
        leader: Vote,
        latency: Duration,
        own: &SyncLatency,
        now: Instant,
    ) {
        self.follow(leader);
        self.disk.record(latency, own, now);
        self.syncing_at = (latency >= SLOW_SYNC).then_some(now);
        self.failing_since = None;
        self.failures = 0;
    }

    pub(super) fn record_failure(&mut self, leader: Vote, now: Instant) {
        self.follow(leader);
        self.failing_since.get_or_insert(now);
        self.failures = self.failures.saturating_add(1);
    }

    pub(super) fn health(&self, now: Instant) -> LeaderHealth {
        let is_unreachable = self.failures >= FAILURES_MIN
            && self.failing_since.is_some_and(|since| now - since >= UNFIT_AFTER);
        if let Some(leader) = self.leader.filter(|_| is_unreachable || self.disk.is_unfit()) {
            LeaderHealth::Unfit(leader.leader_id.node_id)
        } else if self.syncing_at.is_some_and(|at| now - at < RESPONSE_LIFETIME) {
            LeaderHealth::Syncing
        } else {
            LeaderHealth::Normal
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_syncing_leader_is_tolerated_for_a_while_and_its_successor_starts_clean() {
        let mut monitor = LeaderMonitor::default();
        let start = Instant::now();
        let verdicts = [(1, 0), (1, 2), (1, 3), (2, 4)].map(|(leader, seconds)| {
            let now = start + Duration::from_secs(seconds);
            monitor.record_response(Vote::new_committed(7, leader), SLOW_SYNC, &SyncLatency::default(), now);
            monitor.health(now)
        });
        let syncing = LeaderHealth::Syncing;
        assert_eq!(verdicts, [syncing, syncing, LeaderHealth::Unfit(1), syncing]);
        assert_eq!(monitor.health(start + Duration::from_secs(5)), LeaderHealth::Normal);
    }

    #[test]
    fn only_repeated_and_lasting_failures_make_a_leader_unfit() {
        let mut monitor = LeaderMonitor::default();
        let leader = Vote::new_committed(7, 1);
        let now = Instant::now();
        monitor.record_failure(leader, now);
        assert_eq!(monitor.health(now + UNFIT_AFTER), LeaderHealth::Normal);
        (1..FAILURES_MIN).for_each(|_| monitor.record_failure(leader, now));
        assert_eq!(monitor.health(now), LeaderHealth::Normal);
        assert_eq!(monitor.health(now + UNFIT_AFTER), LeaderHealth::Unfit(1));
    }
}
