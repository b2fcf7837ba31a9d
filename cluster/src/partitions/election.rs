//! When a replica stands for election, and when it votes. The rules are the catalog's ([`crate::consensus::ballot`]):
//! it first asks whether a quorum misses the leader too, and one that has just started may have lost what it confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{Empty, VoteResponse};
use tokio::time::Instant;

use super::core::GroupCore;
use super::owner::node_of;
use super::peers::PartitionPeers;
use crate::consensus::ballot::{Candidacy, Poll, VoterAnswer, WAIT_MAX, unused_term};
use crate::consensus::heard::QUIET;
use crate::consensus::recall::may_have_elected;
use crate::entries::convert;
use crate::entries::raft::{LogId, Vote};

/// How long the answer to a probe counts.
const ANSWER_LIFETIME: Duration = Duration::from_millis(500);
/// The time that an election is given before the next, or before another replica tries.
const STAND_AGAIN: Duration = Duration::from_millis(1200);
/// How often that time doubles while elections fail. On slow disks and networks they would else interrupt each other
/// for ever.
const DOUBLINGS_MAX: u32 = 3;
/// How long a founder waits for replicas beyond a quorum.
const FOUNDING_WAIT: Duration = Duration::from_millis(500);

pub(super) struct GroupElection {
    /// Its log holds all that it has ever confirmed.
    pub(super) is_proven: bool,
    /// What heartbeats said at the last tick.
    hears_leader: bool,
    /// When a leader last called.
    heard_at: Option<Instant>,
    answers: BTreeMap<u64, (VoterAnswer, Instant)>,
    /// Since when a quorum misses the leader.
    leaderless_since: Option<Instant>,
    /// Since when candidates ask for its vote, which says the same of their quorum. A replica that was away while the
    /// others moved has only this to go by: the voters that it knows are gone, and never answer.
    asked_since: Option<Instant>,
    /// When another replica was first heard.
    met_at: Option<Instant>,
    stood_at: Option<Instant>,
    /// How often it has stood since a leader was last known.
    attempts: u32,
}

impl GroupElection {
    /// A replica of a partition that is not founded yet has confirmed nothing that counts.
    pub(super) fn new(core: &GroupCore) -> GroupElection {
        let (is_proven, answers) = (!core.placed.is_founded, BTreeMap::new());
        GroupElection {
            is_proven,
            hears_leader: false,
            heard_at: None,
            answers,
            leaderless_since: None,
            asked_since: None,
            met_at: None,
            stood_at: None,
            attempts: 0,
        }
    }

    /// There is a leader, or about to be one, that heartbeats may not name yet.
    pub(super) fn note_leader(&mut self, now: Instant) {
        (self.heard_at, self.leaderless_since, self.asked_since) = (Some(now), None, None);
        self.answers.clear();
    }

    /// Heartbeats name a leader.
    pub(super) fn note_heard(&mut self) {
        (self.hears_leader, self.leaderless_since, self.asked_since, self.attempts) = (true, None, None, 0);
        self.answers.clear();
    }

    /// This replica leads.
    pub(super) fn note_leading(&mut self, now: Instant) {
        self.attempts = 0;
        self.note_leader(now);
    }

    /// Whether it takes part in an election now. An empty replica may stand in the place of a lost one, so it does not.
    fn takes_part(&self, core: &GroupCore, now: Instant) -> bool {
        !self.hears_leader
            && self.heard_at.is_none_or(|at| now - at >= QUIET)
            && (self.is_proven || core.log.last().is_some())
    }

    fn own_answer(&self, core: &GroupCore) -> VoterAnswer {
        VoterAnswer {
            last: core.log.last(),
            term: core.log.vote().leader_id.term,
            is_unproven: !self.is_proven,
        }
    }

    fn poll(&self, core: &GroupCore, voters: Vec<BTreeSet<u64>>, now: Instant) -> Poll {
        let recent = self.answers.iter().filter(|(_, (_, at))| now - *at < ANSWER_LIFETIME);
        let answers = recent.map(|(replica, (answer, _))| (*replica, *answer));
        Poll::new(core.replica, voters, answers.chain([(core.replica, self.own_answer(core))]).collect())
    }

    pub(super) fn probe(&self, core: &GroupCore, peers: &mut PartitionPeers, from: u64) {
        if self.takes_part(core, peers.now) {
            let answer = VoteResponse {
                vote: Some(convert::vote_message(&core.log.vote())),
                granted: false,
                last_log_id: core.log.last().as_ref().map(convert::log_id_message),
                unproven: !self.is_proven,
            };
            core.send(peers, from, 0, Body::Probed(answer));
        }
    }

    pub(super) fn probed(&mut self, from: u64, answer: &VoteResponse, now: Instant) {
        let (last, term) = (answer.last_log_id.map(convert::log_id), answer.vote.map_or(0, |vote| vote.term));
        self.met_at.get_or_insert(now);
        self.answers.insert(from, (VoterAnswer { last, term, is_unproven: answer.unproven }, now));
    }

    /// Whether the core may be asked to vote for a replica whose log ends with `candidate`.
    pub(super) fn may_vote(&mut self, core: &GroupCore, candidate: Option<LogId>, now: Instant) -> bool {
        self.met_at.get_or_insert(now);
        if self.takes_part(core, now) {
            self.asked_since.get_or_insert(now);
        }
        self.is_proven
            || self.leaderless_since.into_iter().chain(self.asked_since).any(|since| now - since >= WAIT_MAX)
            || core.log.last().is_some() && self.poll(core, core.voters(), now).supports(candidate)
    }

    /// Whether the leader of `vote` may be followed, by the rule of [`crate::consensus::recall`]. Nobody need be asked:
    /// heartbeats say where each log ends, and a later leader has written an entry.
    pub(super) fn may_follow(&mut self, core: &GroupCore, peers: &PartitionPeers, vote: Vote) -> bool {
        if self.is_proven {
            return true;
        }
        let (voters, mut silent) = (core.voters(), BTreeSet::new());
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
        peers.now - *self.met_at.get_or_insert(peers.now) >= WAIT_MAX
            || !may_have_elected(&voters, core.replica, &silent)
    }

    /// Called while heartbeats name no leader: asks the voters, and acts on their answers.
    pub(super) fn tick(&mut self, core: &GroupCore, peers: &mut PartitionPeers) {
        let now = peers.now;
        self.hears_leader = false;
        if !self.takes_part(core, now) {
            return;
        }
        let founds = !core.placed.is_founded
            && core.placed.wanted.first() == Some(&core.replica)
            && core.log.last().is_none();
        let voters = if founds { vec![core.placed.wanted.iter().copied().collect()] } else { core.voters() };
        let all: BTreeSet<u64> = voters.iter().flatten().copied().collect();
        // A learner asks too, though it never stands. A candidate may have made it a voter in an entry that it lacks,
        // and without answers an unproven replica votes for nobody.
        if all.is_empty() {
            return;
        }
        for other in all.iter().filter(|other| **other != core.replica) {
            core.send(peers, *other, 0, Body::Probe(Empty {}));
        }
        let poll = self.poll(core, voters, now);
        if !poll.reaches_quorum() {
            self.leaderless_since = None;
            return;
        }
        let leaderless = now - *self.leaderless_since.get_or_insert(now);
        let patience = STAND_AGAIN * (1 << self.attempts.saturating_sub(1).min(DOUBLINGS_MAX));
        if self.stood_at.is_some_and(|at| now - at < patience) {
            return;
        }
        // One round more, so that the other voters have their answers too.
        let is_due = all.len() == 1 || !leaderless.is_zero();
        match poll.candidacy(leaderless) {
            _ if founds && (poll.is_complete() || leaderless >= FOUNDING_WAIT) => {
                core.spawn(|raft, _| async move { drop(raft.initialize(all).await) });
            }
            _ if founds || !is_due => return,
            Candidacy::First => core.stand(),
            // Not all at once.
            Candidacy::Ordinary
                if leaderless >= STAND_AGAIN && peers.environment.random().is_multiple_of(8) =>
            {
                core.stand();
            }
            Candidacy::Exceptional { beyond } => {
                let environment = &peers.environment;
                let term = unused_term(beyond, environment.time_ms(), environment.random() as u32);
                core.adopt(Vote::new(term, core.replica));
            }
            Candidacy::Ordinary | Candidacy::None => return,
        }
        (self.stood_at, self.attempts) = (Some(now), self.attempts.saturating_add(1));
    }
}
