//! Pre-vote: decides from the voters' responses whether this node may campaign.
//!
//! If no voter has lost data, a quorum decides, and openraft does the rest. A voter that has just started may
//! have lost data ([`crate::consensus::history`]): a quorum that includes it could elect a node that lacks acknowledged
//! entries. Then *all* voters must have responded, and the one with the longest log campaigns. A node that is
//! destroyed while the others lose power never responds, so after [`WAIT_MAX`] a quorum is enough again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use rookery_proto::rookery::cluster::v1::{VoteId, VoteRequest};
use tokio::time::timeout;

use crate::consensus::assumptions;
use crate::consensus::history::History;
use crate::entries::convert;
use crate::entries::raft::{LogId, Raft};
use crate::interface::system_clock::time_of_day_ms;
use crate::machine::applied::Applied;
use crate::transport::{Channels, PeerRefusal, Purpose};

/// How long unverified voters wait for a silent voter. Machines that lost power or were restored together should be
/// back within this time. If one is lost permanently, writes are delayed by this long.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(15);
/// Timeout of a pre-vote. Shorter than the timeout of a vote, which may have to wait for a pre-vote round.
pub(super) const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(500);

/// Sends pre-votes to the voters of one Raft core.
#[derive(Clone)]
pub(crate) struct Voters {
    pub(crate) raft: Raft,
    pub(crate) node_id: u64,
    pub(crate) channels: Channels,
    pub(crate) applied: Arc<Applied>,
    pub(crate) history: Arc<History>,
}

/// The pre-vote response of a voter that has no leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PreVoteResponse {
    /// The last entry in the voter's log.
    pub(crate) last: Option<LogId>,
    /// The voter's current term.
    pub(crate) term: u64,
    /// The voter may have lost entries or a vote.
    pub(crate) is_unverified: bool,
}

/// The results of one pre-vote round.
#[derive(Debug, Clone)]
pub(crate) struct PreVoteResults {
    own_id: u64,
    /// The voter sets: normally one, two during joint consensus.
    sets: Vec<BTreeSet<u64>>,
    /// The responses by voter, including this node's own.
    answers: BTreeMap<u64, PreVoteResponse>,
    /// Voters that cannot serve as the leader, and so yield to any other voter with an equal log.
    yielding: BTreeSet<u64>,
}

/// Whether and how a node may campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Candidacy {
    /// Do not campaign.
    None,
    /// Campaign immediately in the next term: no voter has a longer log.
    First,
    /// Campaign in the next term after the election timeout.
    Ordinary,
    /// Campaign immediately, in a term above `beyond` that no earlier leader can have used; see [`unused_term`].
    Exceptional { beyond: u64 },
}

impl Voters {
    /// The voter sets: normally one, two during joint consensus.
    fn sets(&self) -> Vec<BTreeSet<u64>> {
        self.raft.metrics().borrow_watched().membership_config.membership().get_joint_config().clone()
    }

    /// Runs a pre-vote round. Returns as soon as a quorum of verified voters has responded.
    pub(crate) async fn ask(&self) -> PreVoteResults {
        let (last, term) = self.history.position();
        let own = PreVoteResponse { last, term, is_unverified: !self.history.is_log_verified() };
        let mut results = PreVoteResults {
            own_id: self.node_id,
            sets: self.sets(),
            answers: BTreeMap::from([(self.node_id, own)]),
            yielding: BTreeSet::new(),
        };
        let others: BTreeSet<u64> =
            results.sets.iter().flatten().copied().filter(|node_id| *node_id != self.node_id).collect();
        let mut pre_votes: FuturesUnordered<_> =
            others.into_iter().map(|node_id| self.pre_vote(node_id)).collect();
        while !results.is_certain()
            && let Some(answer) = pre_votes.next().await
        {
            results.answers.extend(answer);
        }
        results
    }

    /// Sends a pre-vote, encoded as a vote request for term 0, which is never granted and changes no state. A voter
    /// that has a leader responds with an error.
    async fn pre_vote(&self, node_id: u64) -> Option<(u64, PreVoteResponse)> {
        let channel = self.channels.channel(node_id, Purpose::Raft).ok()?;
        let vote = Some(VoteId { term: 0, node_id: self.node_id, committed: false });
        let mut client = RaftClient::new(channel);
        let asked = client.vote(VoteRequest { vote, last_log_id: None });
        match timeout(PRE_VOTE_TIMEOUT, asked).await.ok()? {
            Ok(answer) => {
                let answer = answer.into_inner();
                let last = answer.last_log_id.map(convert::log_id);
                let term = answer.vote.map_or(0, |vote| vote.term);
                Some((node_id, PreVoteResponse { last, term, is_unverified: answer.unproven }))
            }
            Err(status) => {
                if PeerRefusal::of(&status) == Some(PeerRefusal::Removed) {
                    self.applied.report_removed();
                }
                None
            }
        }
    }

    /// Campaigns in an unused term above `term`.
    pub(crate) async fn campaign_beyond(&self, term: u64) {
        let before = unused_term(term, time_of_day_ms(), rand::random());
        tracing::info!(term = before + 1, "starting an election after a cluster restart");
        if assumptions::step_down_to(&self.raft, before).await {
            assumptions::campaign(&self.raft).await;
        }
    }
}

/// A term that no leader can have had, even one that all voters have forgotten: the wall-clock time in milliseconds,
/// which also lets later leaders win against earlier ones. If the clock is behind, a random higher term is used. Two
/// leaders of one term that do not know of each other would write different entries that look the same.
pub(crate) fn unused_term(beyond: u64, now_ms: u64, random: u32) -> u64 {
    if now_ms > beyond { now_ms } else { beyond + 1 + u64::from(random) }
}

impl PreVoteResults {
    /// `answers` must include the response of `own_id`.
    pub(crate) fn new(
        own_id: u64,
        sets: Vec<BTreeSet<u64>>,
        answers: BTreeMap<u64, PreVoteResponse>,
    ) -> PreVoteResults {
        PreVoteResults { own_id, sets, answers, yielding: BTreeSet::new() }
    }

    /// Marks the voters that cannot serve as the leader. Such a voter campaigns only to pass its longer log on.
    pub(crate) fn with_yielding(self, yields: impl Fn(u64) -> bool) -> PreVoteResults {
        PreVoteResults { yielding: self.voters().filter(|voter| yields(*voter)).collect(), ..self }
    }

    fn is_quorum(&self, counts: impl Fn(&PreVoteResponse) -> bool) -> bool {
        let is_majority = |set: &BTreeSet<u64>| {
            let counted = set.iter().filter(|voter| self.answers.get(voter).is_some_and(&counts));
            counted.count() > set.len() / 2
        };
        self.sets.iter().all(is_majority)
    }

    /// Whether a quorum, including this node, reports having no leader.
    pub(crate) fn reaches_quorum(&self) -> bool {
        self.is_quorum(|_| true)
    }

    /// Whether this node and a quorum are verified, so that they cannot have lost data.
    pub(crate) fn is_certain(&self) -> bool {
        !self.own().is_unverified && self.is_quorum(|answer| !answer.is_unverified)
    }

    /// Whether every voter has responded.
    pub(crate) fn is_complete(&self) -> bool {
        self.sets.iter().flatten().all(|voter| self.answers.contains_key(voter))
    }

    /// The voters that have responded.
    pub(crate) fn voters(&self) -> impl Iterator<Item = u64> {
        self.answers.keys().copied()
    }

    fn own(&self) -> &PreVoteResponse {
        &self.answers[&self.own_id]
    }

    /// Whether a voter that responses has a longer log.
    fn has_longer_log_elsewhere(&self) -> bool {
        self.answers.values().any(|answer| answer.last > self.own().last)
    }

    /// Whether this node is the best candidate among the voters that responded. With equal logs the highest ID
    /// wins, so that the voters do not compete.
    fn is_first(&self) -> bool {
        let rank = |voter: u64| (self.answers[&voter].last, !self.yielding.contains(&voter), voter);
        self.voters().all(|voter| rank(voter) <= rank(self.own_id))
    }

    /// Whether and how this node may campaign, given that a quorum has had no leader for `leaderless`.
    pub(crate) fn candidacy(&self, leaderless: Duration) -> Candidacy {
        let is_voter = self.sets.iter().any(|set| set.contains(&self.own_id));
        // Defer to a better candidate only for a limited time: a one-way partition may keep that candidate from
        // campaigning.
        let is_second = if self.is_certain() { self.has_longer_log_elsewhere() } else { !self.is_first() };
        let gives_way = is_second && leaderless < WAIT_MAX * 2;
        let is_useful = !self.yielding.contains(&self.own_id)
            || self.is_first() && self.yielding.len() < self.answers.len();
        if !is_voter || !self.reaches_quorum() || gives_way || !is_useful {
            Candidacy::None
        } else if self.is_certain() {
            if self.is_first() { Candidacy::First } else { Candidacy::Ordinary }
        } else if self.is_complete() || leaderless >= WAIT_MAX {
            let terms = self.answers.values().map(|answer| answer.term);
            Candidacy::Exceptional { beyond: terms.max().unwrap_or(0) }
        } else {
            Candidacy::None
        }
    }

    /// Whether this node, which is unverified, can vote for a node whose log ends with `candidate`.
    pub(crate) fn supports(&self, candidate: Option<LogId>) -> bool {
        self.is_complete() && self.answers.values().all(|answer| answer.last <= candidate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entries::raft::LeaderId;

    const SOON: Duration = Duration::ZERO;

    /// The results as seen by the first node listed. For each of the three voters: its last index, and whether it is
    /// verified.
    fn results(answers: &[(u64, u64, bool)]) -> PreVoteResults {
        let answer = |(node_id, index, is_log_verified): &(u64, u64, bool)| {
            let last = Some(LogId::new(LeaderId { term: 1, node_id: 1 }, *index));
            (*node_id, PreVoteResponse { last, term: *index, is_unverified: !is_log_verified })
        };
        PreVoteResults::new(
            answers[0].0,
            vec![BTreeSet::from([1, 2, 3])],
            answers.iter().map(answer).collect(),
        )
    }

    #[test]
    fn a_yielding_voter_campaigns_only_with_the_longest_log() {
        let candidacy = |answers: &[_]| results(answers).with_yielding(|voter| voter > 1).candidacy(SOON);
        assert_eq!(candidacy(&[(1, 7, true), (2, 7, true)]), Candidacy::First);
        assert_eq!(candidacy(&[(2, 7, true), (1, 7, true)]), Candidacy::None);
        assert_eq!(candidacy(&[(2, 8, true), (1, 7, true)]), Candidacy::First);
        assert_eq!(candidacy(&[(2, 8, true), (3, 7, true)]), Candidacy::None, "nobody could take over");
    }

    #[test]
    fn a_verified_quorum_does_not_wait_for_other_voters() {
        assert_eq!(results(&[(1, 7, true)]).candidacy(WAIT_MAX * 9), Candidacy::None, "no quorum");
        assert_eq!(results(&[(1, 7, true), (2, 7, true)]).candidacy(SOON), Candidacy::Ordinary);
        assert_eq!(results(&[(2, 7, true), (1, 7, true)]).candidacy(SOON), Candidacy::First);
        let shorter = results(&[(1, 7, true), (2, 8, true)]);
        assert_eq!(shorter.candidacy(SOON), Candidacy::None, "the other one stands");
        assert_eq!(shorter.candidacy(WAIT_MAX * 2), Candidacy::Ordinary, "it had its time");
        let certain = results(&[(1, 7, true), (2, 7, true), (3, 6, false)]);
        assert_eq!(certain.candidacy(SOON), Candidacy::Ordinary, "the third is not needed");
    }

    #[test]
    fn unverified_voters_wait_for_all_voters() {
        let two = results(&[(2, 7, false), (1, 7, false)]);
        assert_eq!(two.candidacy(SOON), Candidacy::None);
        assert_eq!(
            two.candidacy(WAIT_MAX),
            Candidacy::Exceptional { beyond: 7 },
            "the third may be permanently lost"
        );
        let one_forgets = results(&[(2, 7, true), (1, 7, false)]);
        assert_eq!(one_forgets.candidacy(SOON), Candidacy::None);
        let longest = results(&[(1, 9, false), (2, 7, false), (3, 8, false)]);
        assert_eq!(longest.candidacy(SOON), Candidacy::Exceptional { beyond: 9 });
        let other = results(&[(3, 8, false), (1, 9, false), (2, 7, false)]);
        assert_eq!(other.candidacy(SOON), Candidacy::None);
        assert_eq!(other.candidacy(WAIT_MAX), Candidacy::None);
    }

    #[test]
    fn only_one_voter_campaigns_when_logs_are_equal() {
        let all = [(1, 7, false), (2, 7, false), (3, 7, false)];
        let mut seen_by = all;
        let stand = (0..3).map(|_| {
            seen_by.rotate_left(1);
            results(&seen_by).candidacy(SOON) != Candidacy::None
        });
        assert_eq!(stand.filter(|stands| *stands).count(), 1);
    }

    #[test]
    fn an_unverified_voter_votes_only_for_the_longest_log() {
        let last = |index| Some(LogId::new(LeaderId { term: 1, node_id: 1 }, index));
        let all = results(&[(1, 7, false), (2, 8, false), (3, 9, false)]);
        assert!(all.supports(last(9)) && all.supports(last(10)));
        assert!(!all.supports(last(8)));
        let two = results(&[(1, 7, false), (2, 8, false)]);
        assert!(!two.supports(last(9)), "the third may have more");
    }

    #[test]
    fn a_term_is_not_used_twice() {
        let time_of_day = unused_term(5, time_of_day_ms(), rand::random());
        assert!(time_of_day > 1_000_000_000_000);
        let ahead_of_the_clock = u64::MAX / 2;
        assert!(unused_term(ahead_of_the_clock, time_of_day_ms(), rand::random()) > ahead_of_the_clock);
    }
}
