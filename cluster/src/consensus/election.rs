//! Lets this node ask for votes only when it could get them.
//!
//! Asking for votes begins a new term. A node that is cut off raises its term again and again, and when it is back a
//! healthy leader has to step down: writes stop for the duration of an election. The same happens after a pause of the
//! process. So elections are switched off while a leader is heard. When none is heard, and a quorum of the voters has
//! answered several times in a row that it hears none either, the voter with the longest log asks for votes at once. If
//! it fails, the others fall back on the Raft library's timeouts. The leases of the previous leader must last until
//! there is a new one, or all clients would have to wait.
//!
//! On a busy machine this node may have been delayed, not the leader: then it starts counting rounds again. A wrong
//! guess here makes an election late or unnecessary, never unsafe.
//!
//! What a quorum must answer, and which node stands after a restart of the cluster: [`crate::consensus::ballot`].

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::ballot::{Candidacy, Voters};
use super::heard::{LeaderContact, QUIET};
use crate::interface::lease::now_ns;

/// Time between two checks.
const ROUND: Duration = Duration::from_millis(100);
/// A check that comes later than this after the previous one does not count.
const LATE: Duration = Duration::from_millis(200);
/// Rounds between two heartbeats of a leader; the library sends them less often.
const BEAT_ROUNDS: u32 = 2;
/// Number of rounds in a row that must find a quorum.
const ROUNDS: u32 = 3;
/// After a restart of the cluster, a node that was not elected waits this long before it stands again: voters stay with
/// the leader they know for one second.
const STAND_AGAIN: Duration = Duration::from_millis(1000);

/// Switches the elections of one Raft core on and off.
pub(crate) struct ElectionGuard {
    pub(crate) voters: Voters,
    pub(crate) heard: Arc<LeaderContact>,
}

impl ElectionGuard {
    /// Runs as long as the Raft core.
    pub(crate) async fn run(self) {
        let raft = self.voters.raft.clone();
        let mut rounds = interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Consecutive rounds in which this node could stand, and when it last stood since the leader was lost.
        let (mut found, mut stood) = (0, None::<Instant>);
        let mut looked_at = now_ns();
        for round in 0_u32.. {
            rounds.tick().await;
            let is_late = Duration::from_nanos(now_ns().saturating_sub(looked_at)) > LATE;
            let misses_leader = self.misses_leader(round).await;
            if !misses_leader {
                stood = None;
            }
            let candidacy = if misses_leader { self.candidacy().await } else { Candidacy::None };
            found = if candidacy == Candidacy::None || is_late { 0 } else { found + 1 };
            let is_due = found >= ROUNDS;
            let by_itself = matches!(candidacy, Candidacy::First | Candidacy::Ordinary);
            raft.runtime_config().elect(is_due && by_itself || self.voters.is_alone());
            match candidacy {
                Candidacy::First if is_due && stood.is_none() => {
                    stood = Some(Instant::now());
                    // The metrics show when the core has stopped.
                    let _stopped = raft.trigger().elect().await;
                }
                Candidacy::Exceptional { beyond }
                    if is_due && stood.is_none_or(|stood| stood.elapsed() >= STAND_AGAIN) =>
                {
                    stood = Some(Instant::now());
                    self.voters.stand_beyond(beyond).await;
                }
                _ => {}
            }
            looked_at = now_ns();
        }
    }

    /// Whether no leader is heard. If this node leads, it also sends heartbeats to its followers.
    async fn misses_leader(&self, round: u32) -> bool {
        if self.leads() {
            self.heard.note();
            if round.is_multiple_of(BEAT_ROUNDS) {
                let _stopped = self.voters.raft.trigger().heartbeat().await;
            }
        }
        let misses_leader = self.heard.silence() >= QUIET && !self.voters.applied.is_removed();
        if !misses_leader {
            self.voters.history.note_leaderless(false);
        }
        misses_leader
    }

    /// How this node may stand for election at the moment.
    async fn candidacy(&self) -> Candidacy {
        let poll = self.voters.ask().await;
        poll.candidacy(self.voters.history.note_leaderless(poll.reaches_quorum()))
    }

    /// Whether this node leads. Once it has applied an entry of its own, it holds all that was committed.
    fn leads(&self) -> bool {
        let metrics = self.voters.raft.metrics();
        let metrics = metrics.borrow();
        let is_leader = metrics.state == ServerState::Leader;
        let own = metrics.last_applied.filter(|id| is_leader && id.leader_id == metrics.vote.leader_id);
        if let Some(own) = own {
            self.voters.history.prove(own.index);
        }
        is_leader
    }
}
