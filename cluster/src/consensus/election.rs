//! Drives catalog elections, so that this node campaigns only after winning a pre-vote.
//!
//! Without a pre-vote, a partitioned or suspended node would keep raising its term and depose a healthy leader on its
//! return, which stops writes for one election. Once heartbeats stop, and a quorum has reported no leader several times
//! in a row, the voter with the longest log campaigns immediately. If it fails, the voters campaign after a random
//! election timeout. The election must finish before the previous leader's leases expire, or all clients would have to
//! wait.
//!
//! A leader that still sends heartbeats can be unfit ([`LeaderHealth`]). Its followers then run pre-votes too, but keep
//! following until a quorum agrees. Each of them then ends the term locally, which needs no help from the leader.
//!
//! On a busy machine, this node rather than the leader may have been delayed, so a late check resets the count. A wrong
//! guess makes an election late or unnecessary, never unsafe.
//!
//! [`crate::consensus::ballot`] has the pre-vote rules, including the rules after a restart of the whole cluster.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::assumptions::{campaign, step_down_to};
use super::ballot::{Candidacy, Voters};
use super::leader_contact::{LEADER_TIMEOUT, LeaderContact};
use crate::interface::health::{LeaderHealth, election_slack};
use crate::interface::lease::now_ns;
use crate::interface::node_names::node_name;

/// Time between two checks.
const ROUND: Duration = Duration::from_millis(100);
/// A check that comes later than this after the previous one does not count.
const LATE: Duration = Duration::from_millis(200);
/// A voter that is not the first choice, or whose campaign has failed, waits for a random time in this range. The wait
/// begins with its last vote, or when its leader has timed out.
const ELECTION_TIMEOUT_MS: Range<u64> = 700..1300;
/// Number of rounds in a row that must find a quorum.
const ROUNDS: u32 = 3;
/// Delay between campaigns after a cluster restart. Voters reject candidates for one second after a heartbeat.
const CAMPAIGN_INTERVAL: Duration = Duration::from_millis(1000);

/// Starts the elections of one Raft core.
pub(crate) struct ElectionGuard {
    pub(crate) voters: Voters,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) leader_health: Box<dyn Fn() -> LeaderHealth + Send + Sync>,
}

impl ElectionGuard {
    /// Runs as long as the Raft core.
    pub(crate) async fn run(self) {
        let raft = self.voters.raft.clone();
        let mut rounds = interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Consecutive pre-vote rounds won, and the time of the last campaign since the leader was lost.
        let mut found = 0;
        let mut campaigned = None::<Instant>;
        let mut vote = raft.metrics().borrow_watched().vote;
        let mut voted_at = Instant::now();
        let mut checked_at = now_ns();
        let mut election_timeout = random_election_timeout();
        loop {
            rounds.tick().await;
            let is_late = Duration::from_nanos(now_ns().saturating_sub(checked_at)) > LATE;
            let slack = election_slack(self.voters.history.sync_latency().current());
            self.leader_contact.note_health((self.leader_health)(), slack);
            let previous_vote = std::mem::replace(&mut vote, raft.metrics().borrow_watched().vote);
            if vote != previous_vote {
                voted_at = Instant::now();
                election_timeout = random_election_timeout();
            }
            let needs_leader = self.needs_leader();
            if !needs_leader {
                campaigned = None;
            }
            let candidacy = if needs_leader { self.candidacy().await } else { Candidacy::None };
            // On slow disks, the election that changed the vote may still be in progress.
            found = if candidacy == Candidacy::None || is_late || voted_at.elapsed() < slack {
                0
            } else {
                found + 1
            };
            let is_due = found >= ROUNDS;
            let is_timed_out = if slack.is_zero() {
                voted_at.max(campaigned.unwrap_or(voted_at)).elapsed() >= election_timeout
                    && (!vote.is_committed()
                        || self.leader_contact.silence() >= LEADER_TIMEOUT + election_timeout)
            } else {
                ROUND * found >= slack
            };
            let is_first_attempt = candidacy == Candidacy::First && campaigned.is_none();
            match candidacy {
                Candidacy::First | Candidacy::Ordinary if is_due && (is_first_attempt || is_timed_out) => {
                    campaigned = Some(Instant::now());
                    campaign(&raft).await;
                }
                Candidacy::Exceptional { beyond }
                    if is_due
                        && campaigned.is_none_or(|campaigned| campaigned.elapsed() >= CAMPAIGN_INTERVAL) =>
                {
                    campaigned = Some(Instant::now());
                    self.voters.campaign_beyond(beyond).await;
                }
                _ => {}
            }
            // The metrics show the new vote only after its fsync.
            if !slack.is_zero() && campaigned.take().is_some() {
                voted_at = Instant::now();
            }
            checked_at = now_ns();
        }
    }

    /// Whether this node has lost its leader.
    fn needs_leader(&self) -> bool {
        let leads = self.leads();
        if leads {
            self.leader_contact.note();
        }
        let needs_leader = !leads
            && self.leader_contact.needs_leader(&self.voters.raft)
            && !self.voters.applied.is_removed();
        if !needs_leader {
            self.voters.history.note_leaderless(false);
        }
        needs_leader
    }

    /// Runs a pre-vote round, and deposes an unfit leader if a quorum agrees.
    async fn candidacy(&self) -> Candidacy {
        let results = self.voters.ask().await;
        let vote = self.voters.raft.metrics().borrow_watched().vote;
        let leader = vote.leader_id;
        if vote.is_committed()
            && self.leader_contact.unfit_leader() == Some(leader.node_id)
            && self.leader_contact.silence() < LEADER_TIMEOUT
        {
            if results.is_certain() {
                tracing::warn!(
                    node_id = leader.node_id,
                    node_name = node_name(leader.node_id),
                    "deposing the leader: its disk is slow or it accepts no connections"
                );
                step_down_to(&self.voters.raft, leader.term + 1).await;
            }
            return Candidacy::None;
        }
        results.candidacy(self.voters.history.note_leaderless(results.reaches_quorum()))
    }

    /// Whether this node is the leader. Marks the log as verified once an entry of the leader's own term is applied.
    fn leads(&self) -> bool {
        let metrics = self.voters.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_leader = metrics.state == ServerState::Leader;
        let own = metrics.last_applied.filter(|id| is_leader && id.leader_id == metrics.vote.leader_id);
        if let Some(own) = own {
            self.voters.history.mark_verified(own.index);
        }
        is_leader
    }
}

fn random_election_timeout() -> Duration {
    Duration::from_millis(rand::random_range(ELECTION_TIMEOUT_MS))
}
