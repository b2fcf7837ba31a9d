//! Vote recovery: a starting process relearns any vote that its data directory may have lost.
//!
//! A node whose directory was restored from a copy may have lost the vote with which it elected the current leader. If
//! it followed the previous leader, both leaders would have a quorum: reads would be stale, and acknowledged entries
//! could be lost. A starting process therefore rejects all leaders until it has adopted the newest vote of the other
//! voters. A voter may be lost permanently, so after [`WAIT_MAX`] the reachable voters are enough.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rookery_proto::rookery::cluster::v1::AppendEntriesRequest;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::assumptions::adopt;
use super::ballot::{PRE_VOTE_TIMEOUT, Voters, WAIT_MAX};
use crate::entries::convert::{self, AppendResponse};
use crate::entries::raft::{NO_VOTE, Vote};
use crate::interface::node_names::node_labels;
use crate::transport::Purpose;

/// The retry delay for voters that have not responded.
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// Vote recovery state of one process, which outlives its Raft cores.
#[derive(Default)]
pub(crate) struct VoteRecovery {
    is_done: watch::Sender<bool>,
    /// The first contact with another node. The timeout starts then, so that it cannot elapse while this node is
    /// isolated.
    first_contact_at: OnceLock<Instant>,
}

impl VoteRecovery {
    /// The state of a process whose first contact with another node was at this time.
    #[cfg(test)]
    pub(crate) fn contacted_at(at: Instant) -> Self {
        Self { first_contact_at: at.into(), ..Self::default() }
    }

    /// Whether RPCs from a leader may be accepted.
    pub(crate) fn admits_leader(&self) -> bool {
        self.first_contact_at.get_or_init(Instant::now);
        *self.is_done.borrow()
    }

    /// Becomes true when the vote on disk can be trusted.
    pub(crate) fn watch(&self) -> watch::Receiver<bool> {
        self.is_done.subscribe()
    }

    /// The leader already calls while a large catalog loads, but no voter is asked during that time.
    fn has_timed_out(&self, asking_since: Instant, now: Instant) -> bool {
        self.first_contact_at.get().is_some_and(|at| now >= asking_since.max(*at) + WAIT_MAX)
    }

    /// Asks the voters until enough of them have responded.
    pub(crate) async fn run(self: Arc<Self>, voters: Voters) {
        // Ask the core directly, because its metrics are briefly empty after it starts.
        let sets = voters
            .raft
            .with_raft_state(|it| it.membership_state.effective().membership().get_joint_config().clone());
        let Ok(sets) = sets.await else { return };
        let mut silent: BTreeSet<u64> = sets.iter().flatten().copied().collect();
        silent.remove(&voters.node_id);
        let is_settled = |silent: &BTreeSet<u64>| {
            *self.is_done.borrow() || !may_have_elected(&sets, voters.node_id, silent)
        };
        let asking_since = Instant::now();
        while !is_settled(&silent) {
            if self.has_timed_out(asking_since, Instant::now()) {
                tracing::warn!(
                    ?silent,
                    nodes = node_labels(&silent),
                    "some voters have not responded since this node started; continuing without them"
                );
                break;
            }
            let mut answers: FuturesUnordered<_> =
                silent.iter().map(|voter| vote_of(&voters, *voter)).collect();
            while !is_settled(&silent) {
                match answers.next().await {
                    Some(Some((voter, vote))) => {
                        self.first_contact_at.get_or_init(Instant::now);
                        // From now on, the core rejects leaders older than this vote.
                        if adopt(&voters.raft, Vote { committed: false, ..vote }).await.is_none() {
                            return;
                        }
                        silent.remove(&voter);
                    }
                    Some(None) => {}
                    None => {
                        sleep(ASK_AGAIN).await;
                        break;
                    }
                }
            }
        }
        self.is_done.send_replace(true);
    }
}

/// Whether the voter `own_id` and the `silent` ones can have elected a leader of which no other voter knows.
pub(crate) fn may_have_elected(sets: &[BTreeSet<u64>], own_id: u64, silent: &BTreeSet<u64>) -> bool {
    sets.iter().any(|set| set.contains(&own_id) && set.intersection(silent).count() >= (set.len() / 2).max(1))
}

/// Reads a voter's vote by sending an append for term 0, which every release rejects with its current vote.
async fn vote_of(voters: &Voters, voter: u64) -> Option<(u64, Vote)> {
    let mut client = RaftClient::new(voters.channels.channel(voter, Purpose::Raft).ok()?);
    let vote = Some(convert::vote_message(&Vote::new(0, voters.node_id)));
    let asked = client.append_entries(AppendEntriesRequest { vote, ..AppendEntriesRequest::default() });
    match convert::append_response(timeout(PRE_VOTE_TIMEOUT, asked).await.ok()?.ok()?.into_inner()).ok()? {
        AppendResponse::HigherVote(vote) => Some((voter, vote)),
        _ => Some((voter, NO_VOTE)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that took longer than the timeout to load its catalog gave up before it had asked any voter.
    #[test]
    fn the_timeout_needs_both_a_contact_and_time_to_ask() {
        let recovery = VoteRecovery::default();
        let loaded_at = Instant::now() + 4 * WAIT_MAX;
        assert!(!recovery.has_timed_out(loaded_at, loaded_at + WAIT_MAX), "the node is isolated");
        assert!(!recovery.admits_leader());
        assert!(!recovery.has_timed_out(loaded_at, loaded_at + WAIT_MAX / 2));
        assert!(recovery.has_timed_out(loaded_at, loaded_at + WAIT_MAX));
    }

    #[test]
    fn silent_voters_matter_if_they_make_a_quorum_with_this_one() {
        let matters = |voters: &[u64], silent: &[u64]| {
            may_have_elected(&[voters.iter().copied().collect()], 1, &silent.iter().copied().collect())
        };
        assert!(!matters(&[1], &[]));
        assert!(!matters(&[1, 2, 3], &[]));
        assert!(matters(&[1, 2, 3], &[3]));
        assert!(!matters(&[1, 2, 3, 4, 5], &[5]));
        assert!(matters(&[1, 2, 3, 4, 5], &[4, 5]));
        assert!(!matters(&[2, 3, 4], &[2, 3]), "a learner has given no vote");
    }
}
