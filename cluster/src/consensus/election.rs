//! Drives catalog elections, so that this node campaigns only after winning a pre-vote.
//!
//! Without a pre-vote, a partitioned or suspended node would keep raising its term and depose a healthy leader on its
//! return, which stops writes for one election. Elections are therefore disabled while heartbeats arrive. Once they
//! stop, and a quorum has reported no leader several times in a row, the voter with the longest log campaigns
//! immediately. If it fails, the others fall back on openraft's timeouts. The election must finish before the previous
//! leader's leases expire, or all clients would have to wait.
//!
//! A leader that still sends heartbeats can be unfit ([`LeaderHealth`]). Its followers then run pre-votes too, but keep
//! following until a quorum agrees. Each of them then ends the term locally, which needs no help from the leader.
//!
//! On a busy machine, this node rather than the leader may have been delayed, so a late check resets the count. A wrong
//! guess makes an election late or unnecessary, never unsafe.
//!
//! [`crate::consensus::ballot`] has the pre-vote rules, including the rules after a restart of the whole cluster.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::assumptions::{NOBODY, bare_vote};
use super::ballot::{Candidacy, Voters};
use super::leader_contact::{LEADER_TIMEOUT, LeaderContact};
use crate::entries::raft::Vote;
use crate::interface::health::{LeaderHealth, election_slack};
use crate::interface::lease::now_ns;
use crate::interface::node_names::node_name;

/// Time between two checks.
const ROUND: Duration = Duration::from_millis(100);
/// A check that comes later than this after the previous one does not count.
const LATE: Duration = Duration::from_millis(200);
/// Rounds between two heartbeats of a leader; openraft sends them less often.
const BEAT_ROUNDS: u32 = 2;
/// Number of rounds in a row that must find a quorum.
const ROUNDS: u32 = 3;
/// Delay between campaigns after a cluster restart. Voters reject candidates for one second after a heartbeat.
const CAMPAIGN_INTERVAL: Duration = Duration::from_millis(1000);

/// Switches the elections of one Raft core on and off.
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
        let mut vote = raft.metrics().borrow().vote;
        let mut voted_at = Instant::now();
        let mut checked_at = now_ns();
        for round in (0..=u32::MAX).cycle() {
            rounds.tick().await;
            let is_late = Duration::from_nanos(now_ns().saturating_sub(checked_at)) > LATE;
            let slack = election_slack(self.voters.history.sync_latency().current());
            self.leader_contact.note_health((self.leader_health)(), slack);
            let previous_vote = std::mem::replace(&mut vote, raft.metrics().borrow().vote);
            if vote != previous_vote {
                voted_at = Instant::now();
            }
            let needs_leader = self.needs_leader(round).await;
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
            let by_itself = slack.is_zero() && matches!(candidacy, Candidacy::First | Candidacy::Ordinary);
            raft.runtime_config().elect(is_due && by_itself || self.voters.is_alone());
            match candidacy {
                Candidacy::First if is_due && campaigned.is_none() => {
                    campaigned = Some(Instant::now());
                    self.voters.campaign(slack).await;
                }
                Candidacy::Ordinary if is_due && !by_itself && ROUND * found >= slack => {
                    campaigned = Some(Instant::now());
                    self.voters.campaign(slack).await;
                }
                Candidacy::Exceptional { beyond }
                    if is_due
                        && campaigned.is_none_or(|campaigned| campaigned.elapsed() >= CAMPAIGN_INTERVAL) =>
                {
                    campaigned = Some(Instant::now());
                    self.voters.campaign_beyond(beyond, slack).await;
                }
                _ => {}
            }
            // The metrics show the new vote only after its fsync, and openraft's timer will not retry.
            if !slack.is_zero() && campaigned.take().is_some() {
                voted_at = Instant::now();
            }
            checked_at = now_ns();
        }
    }

    /// Whether this node has lost its leader. On the leader, this also triggers heartbeats.
    async fn needs_leader(&self, round: u32) -> bool {
        let leads = self.leads();
        if leads {
            self.leader_contact.note();
            if round.is_multiple_of(BEAT_ROUNDS) {
                let _stopped = self.voters.raft.trigger().heartbeat().await;
            }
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
        let vote = self.voters.raft.metrics().borrow().vote;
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
                let _stopped =
                    self.voters.raft.append_entries(bare_vote(Vote::new(leader.term + 1, NOBODY))).await;
            }
            return Candidacy::None;
        }
        results.candidacy(self.voters.history.note_leaderless(results.reaches_quorum()))
    }

    /// Whether this node is the leader. Marks the log as verified once an entry of the leader's own term is applied.
    fn leads(&self) -> bool {
        let metrics = self.voters.raft.metrics();
        let metrics = metrics.borrow();
        let is_leader = metrics.state == ServerState::Leader;
        let own = metrics.last_applied.filter(|id| is_leader && id.leader_id == metrics.vote.leader_id);
        if let Some(own) = own {
            self.voters.history.mark_verified(own.index);
        }
        is_leader
    }
}
