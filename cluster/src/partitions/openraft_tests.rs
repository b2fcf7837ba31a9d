//! Tests of [`crate::consensus::assumptions`], against one Raft core whose disk and network the test controls.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::raft::{AppendEntriesResponse, VoteRequest, VoteResponse};
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{PartitionMembers, ReplicaRecord, VoterSet};
use tokio::sync::{mpsc, oneshot};

use super::adapters::{ReplicaEvent, ReplicaSender};
use super::core::ReplicaCore;
use super::owner::ReplicaSet;
use super::simulation::MemoryDisk;
use super::storage::OpenedStorage;
use super::survivor;
use crate::consensus::assumptions::{NOBODY, bare_vote};
use crate::entries::convert;
use crate::entries::raft::Vote;

const MOMENT: Duration = Duration::from_millis(1);

async fn let_time_pass(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Replica 1 of the voters 1, 2 and 3.
struct Fixture {
    storage: OpenedStorage,
    core: ReplicaCore,
    events: mpsc::UnboundedReceiver<(u16, u64, ReplicaEvent)>,
    calls: Vec<(Body, oneshot::Sender<Body>)>,
    applied: usize,
    is_disk_hanging: bool,
}

impl Fixture {
    fn new() -> Fixture {
        let (files, tree) = MemoryDisk::default().open();
        let storage = OpenedStorage::read(files, tree, 1 << 20).unwrap();
        let replicas = vec![1, 2, 3];
        let members =
            Some(PartitionMembers { voters: vec![VoterSet { replicas: replicas.clone() }], replicas });
        let record = ReplicaRecord { members, ..survivor::first_record(1, 1) };
        let (sender, events) = mpsc::unbounded_channel();
        let sender = ReplicaSender { partition: 0, serial: 0, events: sender };
        let core = ReplicaCore::start(1, ReplicaSet::default(), record, &storage.log, &storage.tree, sender)
            .unwrap();
        Fixture { storage, core, events, calls: Vec::new(), applied: 0, is_disk_hanging: false }
    }

    /// Runs the core until it is idle.
    async fn settle(&mut self) {
        for _ in 0..10 {
            let_time_pass(MOMENT).await;
            if !self.is_disk_hanging
                && let Some(work) = self.storage.log.take_work()
            {
                work.perform().unwrap().confirm();
            }
            while let Ok((_, _, event)) = self.events.try_recv() {
                match event {
                    ReplicaEvent::Call(_, body, response) => self.calls.push((body, response)),
                    ReplicaEvent::Apply(entries, done) => {
                        self.applied += entries.len();
                        done.send(()).unwrap();
                    }
                    _ => {}
                }
            }
        }
    }

    /// Grants and acknowledges all calls until the core makes no more.
    async fn agree(&mut self) {
        self.settle().await;
        while let Some((body, response)) = self.calls.pop() {
            let _timed_out = response.send(match body {
                Body::Vote(request) => {
                    let vote = convert::vote(request.vote).unwrap();
                    Body::Voted(convert::vote_response_message(&VoteResponse {
                        vote,
                        vote_granted: true,
                        last_log_id: None,
                    }))
                }
                _ => Body::Appended(convert::append_response_message(&AppendEntriesResponse::Success)),
            });
            self.settle().await;
        }
    }

    async fn leader() -> Fixture {
        let mut fixture = Fixture::new();
        fixture.core.campaign(Duration::ZERO);
        fixture.agree().await;
        assert_eq!(fixture.applied, 1, "the leader's first entry");
        fixture
    }

    async fn adopt(&mut self, vote: Vote) {
        self.core.adopt(vote);
        self.settle().await;
    }

    /// `None` if the core does not respond.
    async fn grants(&mut self, vote: Vote) -> Option<bool> {
        let raft = self.core.raft.clone();
        let request = VoteRequest::new(vote, self.core.log.last());
        let response = tokio::spawn(async move { raft.vote(request).await });
        self.settle().await;
        Some(response.now_or_never()?.unwrap().unwrap().vote_granted)
    }

    fn write(&self) {
        assert!(self.core.raft.client_write_ff(Arc::default()).now_or_never().unwrap().is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn messages_in_term_zero_only_read_the_vote() {
    let mut fixture = Fixture::new();
    let vote = Vote::new(1, 2);
    fixture.adopt(vote).await;
    assert_eq!(fixture.grants(Vote::new(0, 3)).await, Some(false));
    let response = fixture.core.raft.append_entries(bare_vote(Vote::new(0, 3))).await.unwrap();
    assert_eq!(response, AppendEntriesResponse::HigherVote(vote));
}

#[tokio::test(start_paused = true)]
async fn a_bare_vote_ends_the_leader_lease_and_keeps_the_log() {
    let mut fixture = Fixture::leader().await;
    let last = fixture.core.log.last();
    fixture.adopt(Vote::new_committed(2, 2)).await;
    assert_eq!(fixture.grants(Vote::new(4, 3)).await, Some(false));
    fixture.adopt(Vote::new(3, NOBODY)).await;
    assert_eq!(fixture.grants(Vote::new(4, 3)).await, Some(true));
    assert_eq!(fixture.core.log.last(), last);
}

#[tokio::test(start_paused = true)]
async fn a_higher_node_id_wins_within_a_term() {
    let mut fixture = Fixture::new();
    for (candidate, is_granted) in [(2, true), (3, true), (2, false)] {
        assert_eq!(fixture.grants(Vote::new(1, candidate)).await, Some(is_granted));
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_vote_request_needs_no_fsync() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.grants(Vote::new(1, 2)).await, Some(true));
    fixture.is_disk_hanging = true;
    assert_eq!(fixture.grants(Vote::new(1, 2)).await, Some(true));
    assert_eq!(fixture.grants(Vote::new(2, 2)).await, None);
}

#[tokio::test(start_paused = true)]
async fn late_votes_count_only_with_slack() {
    for slack in [Duration::ZERO, Duration::from_secs(5)] {
        let mut fixture = Fixture::new();
        fixture.core.campaign(slack);
        fixture.settle().await;
        let_time_pass(Duration::from_secs(2)).await;
        fixture.agree().await;
        assert_eq!(fixture.core.log.vote().is_committed(), !slack.is_zero());
    }
}

#[tokio::test(start_paused = true)]
async fn a_candidate_or_leader_can_campaign_again_in_a_much_later_term() {
    let mut candidate = Fixture::new();
    candidate.core.campaign(Duration::ZERO);
    candidate.settle().await;
    for mut fixture in [candidate, Fixture::leader().await] {
        fixture.core.campaign_after(Some(1000), Duration::ZERO);
        fixture.agree().await;
        assert_eq!(fixture.core.log.vote(), Vote::new_committed(1001, 1));
        assert_eq!(fixture.core.log.last().unwrap().leader_id.term, 1001);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_accepts_writes() {
    let mut fixture = Fixture::leader().await;
    let_time_pass(Duration::from_secs(3600)).await;
    fixture.write();
    fixture.agree().await;
    assert_eq!(fixture.applied, 2);
}

#[tokio::test(start_paused = true)]
async fn empty_appends_that_succeed_locally_commit_nothing() {
    let mut fixture = Fixture::leader().await;
    fixture.core.raft.trigger().heartbeat().await.unwrap();
    fixture.write();
    fixture.settle().await;
    assert_eq!(fixture.calls.len(), 2, "only the entry is sent to each follower");
    assert_eq!(fixture.applied, 1);
}

#[tokio::test(start_paused = true)]
async fn writes_and_triggers_are_enqueued_on_their_first_poll() {
    let fixture = Fixture::leader().await;
    for _ in 0..70_000 {
        fixture.write();
    }
    let trigger = fixture.core.raft.trigger();
    assert_eq!(trigger.snapshot().now_or_never(), Some(Ok(())));
    assert_eq!(trigger.purge_log(1).now_or_never(), Some(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_leader_replicates_only_after_its_own_fsync() {
    let mut fixture = Fixture::leader().await;
    fixture.is_disk_hanging = true;
    fixture.write();
    fixture.settle().await;
    assert!(fixture.calls.is_empty());
    fixture.is_disk_hanging = false;
    fixture.settle().await;
    assert_eq!(fixture.calls.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_partial_success_without_new_entries_is_retried_at_once() {
    let mut fixture = Fixture::leader().await;
    let no_progress = AppendEntriesResponse::PartialSuccess(fixture.core.log.last());
    fixture.write();
    fixture.settle().await;
    for _ in 0..3 {
        let (append, response) = fixture.calls.pop().unwrap();
        response.send(Body::Appended(convert::append_response_message(&no_progress))).unwrap();
        fixture.settle().await;
        assert_eq!(fixture.calls.len(), 2, "the retry, and the call to the other follower");
        assert_eq!(fixture.calls[1].0, append);
        assert_eq!(fixture.applied, 1);
    }
    fixture.agree().await;
    assert_eq!(fixture.applied, 2);
}

#[tokio::test(start_paused = true)]
async fn a_late_response_is_dated_by_the_retry() {
    let mut fixture = Fixture::leader().await;
    let silence_ms = |it: &Fixture| it.core.raft.metrics().borrow().millis_since_quorum_ack.unwrap();
    let previous = fixture.core.log.last();
    fixture.write();
    fixture.settle().await;
    let_time_pass(Duration::from_secs(10)).await;
    fixture.settle().await;
    assert_eq!(fixture.calls.len(), 2, "the retries wait for the first calls");
    assert!(silence_ms(&fixture) > 9000);
    // A full success would commit the entry, and the resulting empty append would refresh the time too.
    let late = convert::append_response_message(&AppendEntriesResponse::PartialSuccess(previous));
    fixture.calls.pop().unwrap().1.send(Body::Appended(late)).unwrap();
    fixture.settle().await;
    assert!(silence_ms(&fixture) < 1000, "although the request is ten seconds old");
}
