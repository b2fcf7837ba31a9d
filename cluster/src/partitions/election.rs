//! Decides when a replica campaigns and votes, by the same rules as the catalog ([`crate::consensus::ballot`]): a
//! pre-vote comes first, and a replica that has just started may have lost entries that it acknowledged.
//!
//! A leader that still sends heartbeats can be unfit ([`HostContext::is_unfit`]). Its followers then run pre-votes too,
//! but keep following until a quorum of fit replicas agrees. Each of them then ends the term locally, which needs no
//! help from the leader. Without such a quorum, an unfit leader is better than none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{Empty, VoteResponse};
use tokio::time::Instant;

use super::core::{HostContext, ReplicaCore};
use super::owner::node_of;
use super::peers::{KnownLeader, NO_CALL, PartitionPeers};
use crate::consensus::assumptions::NOBODY;
use crate::consensus::ballot::{Candidacy, PreVoteResponse, PreVoteResults, WAIT_MAX, unused_term};
use crate::consensus::leader_contact::LEADER_TIMEOUT;
use crate::consensus::vote_recovery::may_have_elected;
use crate::entries::convert;
use crate::entries::raft::{LogId, Vote};
use crate::interface::health::election_slack;
use crate::interface::node_names::node_name;

/// How long a pre-vote response remains valid.
const ANSWER_LIFETIME: Duration = Duration::from_millis(500);
/// Time allowed for an election before this or another replica starts the next one.
const CAMPAIGN_INTERVAL: Duration = Duration::from_millis(1200);
/// Limit of the exponential backoff between failed elections. Without backoff, elections on slow disks or networks
/// would interrupt each other forever.
const DOUBLINGS_MAX: u32 = 3;
/// Time allowed for the winner of an election to commit its first entry, after which its heartbeats announce it.
const FIRST_COMMIT_WAIT: Duration = Duration::from_secs(5);
/// A replica that is not the best candidate campaigns on one in this many ticks.
const CAMPAIGN_ODDS: u64 = 8;
/// How long the founding replica waits for the remaining replicas once a quorum has responded.
const FOUNDING_WAIT: Duration = Duration::from_millis(500);

pub(super) struct ReplicaElection {
    /// The log is known to contain every entry that this replica has ever acknowledged.
    pub(super) is_log_verified: bool,
    /// Whether heartbeats reported a leader at the last tick.
    is_leader_reported: bool,
    /// The leader at the last tick, if it was unfit. It does not count for `is_leader_reported` or `heard_at`.
    unfit_leader: Option<u64>,
    vote: Vote,
    /// When `vote` changed, unless a leader has been announced since.
    voted_at: Option<Instant>,
    /// When the last append from a leader was accepted.
    heard_at: Option<Instant>,
    answers: BTreeMap<u64, (PreVoteResponse, Instant)>,
    /// Since when a quorum has reported no leader.
    leaderless_since: Option<Instant>,
    /// Whether every replica outside that quorum has been waited for long enough ([`PartitionPeers::is_absent`]).
    are_others_absent: bool,
    /// Since when candidates have requested this replica's vote, which implies that they won a pre-vote. A replica that
    /// missed a membership change has no other evidence, because the voters that it knows no longer exist.
    asked_since: Option<Instant>,
    /// The time of the first contact with another replica.
    first_contact_at: Option<Instant>,
    campaigned_at: Option<Instant>,
    /// Number of campaigns since a leader was last known.
    attempts: u32,
}

impl ReplicaElection {
    /// The log counts as verified if the partition is not founded yet, because no command can have been acknowledged.
    pub(super) fn new(core: &ReplicaCore) -> ReplicaElection {
        let is_log_verified = !core.placed.is_founded;
        let answers = BTreeMap::new();
        ReplicaElection {
            is_log_verified,
            is_leader_reported: false,
            unfit_leader: None,
            vote: core.log.vote(),
            voted_at: None,
            heard_at: None,
            answers,
            leaderless_since: None,
            are_others_absent: false,
            asked_since: None,
            first_contact_at: None,
            campaigned_at: None,
            attempts: 0,
        }
    }

    /// Records contact with a current or designated leader that heartbeats may not report yet.
    pub(super) fn note_leader(&mut self, now: Instant) {
        self.heard_at = Some(now);
        self.leaderless_since = None;
        self.asked_since = None;
        self.answers.clear();
    }

    /// Records that the core has accepted an append from `leader`.
    pub(super) fn note_append(&mut self, leader: u64, now: Instant) {
        if self.unfit_leader != Some(leader) {
            self.note_leader(now);
        }
    }

    /// Records the replica's current vote.
    pub(super) fn note_vote(&mut self, vote: Vote, now: Instant) {
        if self.vote != vote {
            self.vote = vote;
            self.voted_at = Some(now);
        }
    }

    /// Records that heartbeats report a leader.
    fn note_leader_reported(&mut self) {
        self.is_leader_reported = true;
        self.unfit_leader = None;
        self.leaderless_since = None;
        self.asked_since = None;
        self.attempts = 0;
        self.answers.clear();
    }

    /// Records that this replica is the leader.
    pub(super) fn note_leading(&mut self, now: Instant) {
        self.voted_at = None;
        self.attempts = 0;
        self.note_leader(now);
    }

    /// Whether this replica takes part in elections now. An empty replica does not: it may be replacing one that lost
    /// its data.
    fn takes_part(&self, core: &ReplicaCore, now: Instant) -> bool {
        !self.is_leader_reported
            && self.heard_at.is_none_or(|at| now - at >= LEADER_TIMEOUT)
            && (self.is_log_verified || core.log.last().is_some())
    }

    fn own_answer(&self, core: &ReplicaCore) -> PreVoteResponse {
        PreVoteResponse {
            last: core.log.last(),
            term: core.log.vote().leader_id.term,
            is_unverified: !self.is_log_verified,
        }
    }

    /// The recent responses of this replica and of the replicas for which `counts` returns true.
    fn pre_vote_results(
        &self,
        core: &ReplicaCore,
        voters: Vec<BTreeSet<u64>>,
        now: Instant,
        counts: impl Fn(u64) -> bool,
    ) -> PreVoteResults {
        let recent =
            self.answers.iter().filter(|(replica, (_, at))| now - *at < ANSWER_LIFETIME && counts(**replica));
        let answers = recent.map(|(replica, (answer, _))| (*replica, *answer));
        PreVoteResults::new(
            core.replica,
            voters,
            answers.chain([(core.replica, self.own_answer(core))]).collect(),
        )
    }

    /// The responses of the fit replicas, if these can elect a leader on their own.
    fn fit_quorum(&self, core: &ReplicaCore, host: &HostContext) -> Option<PreVoteResults> {
        let results =
            self.pre_vote_results(core, core.voters(), host.peers.now, |replica| !host.is_unfit(replica));
        (core.log.last().is_some() && results.is_certain()).then_some(results)
    }

    /// An unfit replica gets a response only if there is no other way to have a leader.
    pub(super) fn answer_pre_vote(&self, core: &ReplicaCore, host: &mut HostContext, from: u64) {
        if host.is_unfit(from) && (self.unfit_leader.is_some() || self.fit_quorum(core, host).is_some()) {
            return;
        }
        let peers = &mut host.peers;
        if self.takes_part(core, peers.now) {
            let answer = VoteResponse {
                vote: Some(convert::vote_message(&core.log.vote())),
                granted: false,
                last_log_id: core.log.last().as_ref().map(convert::log_id_message),
                unproven: !self.is_log_verified,
            };
            core.send(peers, from, NO_CALL, Body::Probed(answer));
        }
    }

    pub(super) fn note_pre_vote(&mut self, from: u64, answer: &VoteResponse, now: Instant) {
        let last = answer.last_log_id.map(convert::log_id);
        let term = answer.vote.map_or(0, |vote| vote.term);
        self.first_contact_at.get_or_insert(now);
        self.answers.insert(from, (PreVoteResponse { last, term, is_unverified: answer.unproven }, now));
    }

    /// Whether the core may be asked to vote for a replica whose log ends with `candidate`.
    pub(super) fn may_vote(&mut self, core: &ReplicaCore, candidate: Option<LogId>, now: Instant) -> bool {
        self.first_contact_at.get_or_insert(now);
        if self.takes_part(core, now) {
            self.asked_since.get_or_insert(now);
        }
        self.is_log_verified
            || self.leaderless_since.into_iter().chain(self.asked_since).any(|since| now - since >= WAIT_MAX)
            || self.leaderless_since.is_some() && self.are_others_absent
            || core.log.last().is_some()
                && self.pre_vote_results(core, core.voters(), now, |_| true).supports(candidate)
    }

    /// Whether the leader of `vote` may be followed, by the rule of [`crate::consensus::vote_recovery`]. No RPC is
    /// needed: heartbeats report the last entry of each log, and any later leader has written an entry.
    pub(super) fn may_follow(&mut self, core: &ReplicaCore, peers: &PartitionPeers, vote: Vote) -> bool {
        if self.is_log_verified {
            return true;
        }
        let voters = core.voters();
        let mut silent = BTreeSet::new();
        let is_third = |voter: &&u64| {
            ![core.replica, vote.leader_id.node_id].contains(voter) && core.placed.replicas.contains(voter)
        };
        for &voter in voters.iter().flatten().filter(is_third) {
            let Some(heartbeat) = peers.holdings(node_of(voter)) else {
                silent.insert(voter);
                continue;
            };
            let last = heartbeat.held.iter().find(|held| held.replica == voter).and_then(|held| held.last);
            if last.is_some_and(|last| convert::log_id(last).leader_id > vote.leader_id) {
                return false;
            }
        }
        let leader = node_of(vote.leader_id.node_id);
        peers.now - *self.first_contact_at.get_or_insert(peers.now) >= WAIT_MAX
            || silent.iter().all(|voter| peers.is_absent(node_of(*voter), leader))
            || !may_have_elected(&voters, core.replica, &silent)
    }

    /// Called while heartbeats report a leader. Deposes the leader if it is unfit and a fit quorum agrees.
    pub(super) fn tick_with_leader(
        &mut self,
        core: &ReplicaCore,
        host: &mut HostContext,
        leader: KnownLeader,
    ) {
        self.voted_at = None;
        if !self.is_log_verified || !host.is_unfit(leader.replica) {
            return self.note_leader_reported();
        }
        self.is_leader_reported = false;
        self.unfit_leader = Some(leader.replica);
        if !self.takes_part(core, host.peers.now) {
            return;
        }
        send_pre_votes(core, &mut host.peers, &core.voters().into_iter().flatten().collect());
        if self.fit_quorum(core, host).is_some() {
            tracing::info!(
                partition = core.partition,
                node_id = node_of(leader.replica),
                node_name = node_name(node_of(leader.replica)),
                "deposing a partition leader whose node is evicted or has a slow disk"
            );
            core.adopt(Vote::new(leader.term + 1, NOBODY));
        }
    }

    /// Whether the last election, by this replica or another, may still succeed.
    fn is_election_pending(&self, peers: &PartitionPeers, slack: Duration) -> bool {
        let now = peers.now;
        let candidate = self.vote.leader_id.node_id;
        let wait = if self.vote.is_committed() { FIRST_COMMIT_WAIT + slack } else { slack };
        let backoff = CAMPAIGN_INTERVAL * (1 << self.attempts.saturating_sub(1).min(DOUBLINGS_MAX));
        self.campaigned_at.is_some_and(|at| now - at < backoff + slack)
            || peers.is_reachable(node_of(candidate)) && self.voted_at.is_some_and(|at| now - at < wait)
    }

    /// Runs a pre-vote round and campaigns if the results allow. Called while heartbeats report no leader.
    pub(super) fn tick(&mut self, core: &ReplicaCore, host: &mut HostContext) {
        let fit_quorum = self.fit_quorum(core, host);
        let peers = &mut host.peers;
        let now = peers.now;
        self.is_leader_reported = false;
        self.unfit_leader = None;
        if !self.takes_part(core, now) {
            return;
        }
        let founds = !core.placed.is_founded
            && core.placed.wanted.first() == Some(&core.replica)
            && core.log.last().is_none();
        let voters = if founds { vec![core.placed.wanted.iter().copied().collect()] } else { core.voters() };
        let all: BTreeSet<u64> = voters.iter().flatten().copied().collect();
        // A learner also sends pre-votes, although it never campaigns. An entry that it lacks may have made it a voter,
        // and an unverified replica needs the responses before it can vote.
        if all.is_empty() {
            return;
        }
        send_pre_votes(core, peers, &all);
        // Do not defer to an unfit replica with a longer log, unless the quorum needs that replica.
        let results = fit_quorum.unwrap_or_else(|| self.pre_vote_results(core, voters, now, |_| true));
        let results = results.with_yielding(|replica| peers.is_damaged(replica));
        if !results.reaches_quorum() {
            self.leaderless_since = None;
            return;
        }
        let leaderless = now - *self.leaderless_since.get_or_insert(now);
        self.are_others_absent = are_others_absent(core, peers, &all, &results);
        let latencies = results.voters().map(|voter| peers.sync_latency(node_of(voter)));
        let slack = election_slack(latencies.max().unwrap_or_default());
        if self.is_election_pending(peers, slack) {
            return;
        }
        // Wait one more round, so that the other voters have their pre-vote results too.
        let is_due = all.len() == 1 || !leaderless.is_zero();
        match results.candidacy(if self.are_others_absent { leaderless.max(WAIT_MAX) } else { leaderless }) {
            _ if founds && (results.is_complete() || leaderless >= FOUNDING_WAIT) => {
                core.spawn(|raft, _| async move { drop(raft.initialize(all).await) });
            }
            _ if founds || !is_due => return,
            Candidacy::First => core.campaign(),
            // Randomized to avoid split votes.
            Candidacy::Ordinary
                if leaderless >= CAMPAIGN_INTERVAL + slack
                    && peers.environment.random().is_multiple_of(CAMPAIGN_ODDS) =>
            {
                core.campaign();
            }
            // A learner never campaigns, so the wait is limited.
            Candidacy::Exceptional { .. }
                if leaderless < WAIT_MAX * 2 && is_behind_non_voter(core, peers, &all) =>
            {
                return;
            }
            Candidacy::Exceptional { beyond } => {
                let environment = &peers.environment;
                let term = unused_term(beyond, environment.time_ms(), environment.random() as u32);
                core.campaign_after(Some(term));
            }
            Candidacy::Ordinary | Candidacy::None => return,
        }
        self.campaigned_at = Some(now);
        self.attempts = self.attempts.saturating_add(1);
    }
}

/// Whether some replicas have not responded, and all of them are on nodes that are absent.
fn are_others_absent(
    core: &ReplicaCore,
    peers: &PartitionPeers,
    voters: &BTreeSet<u64>,
    results: &PreVoteResults,
) -> bool {
    let responded: BTreeSet<u64> = results.voters().collect();
    let witnesses = || responded.iter().filter(|voter| **voter != core.replica).map(|voter| node_of(*voter));
    let mut missing =
        voters.iter().chain(&core.placed.replicas).filter(|it| !responded.contains(it)).peekable();
    missing.peek().is_some()
        && witnesses().next().is_some()
        && missing.all(|replica| witnesses().all(|witness| peers.is_absent(node_of(*replica), witness)))
}

/// Whether a reachable replica outside `voters` has a longer log. That replica may have become a voter by entries that
/// all responding voters have missed or lost, and electing one of those voters would discard the entries.
fn is_behind_non_voter(core: &ReplicaCore, peers: &PartitionPeers, voters: &BTreeSet<u64>) -> bool {
    peers.heartbeats().flat_map(|(_, heartbeat)| &heartbeat.held).any(|held| {
        core.placed.replicas.contains(&held.replica)
            && !voters.contains(&held.replica)
            && held.last.map(convert::log_id) > core.log.last()
    })
}

fn send_pre_votes(core: &ReplicaCore, peers: &mut PartitionPeers, voters: &BTreeSet<u64>) {
    for voter in voters.iter().filter(|voter| **voter != core.replica) {
        core.send(peers, *voter, NO_CALL, Body::Probe(Empty {}));
    }
}
