//! Tests of [`crate::consensus::assumptions`], against one Raft core whose disk and network the test controls.

use std::time::Duration;

use futures::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::storage::RaftLogStorage as _;
use openraft::{ChangeMembers, EmptyNode, EntryPayload};
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{
    self as pb, EntryCommands, PartitionMembers, ReplicaRecord, VoterSet,
};
use tokio::sync::{mpsc, oneshot};

use super::adapters::{ReplicaEvent, ReplicaRaft, ReplicaSender};
use super::core::ReplicaCore;
use super::owner::ReplicaSet;
use super::raft::{self, ReplicaEntry, ReplicaSnapshot};
use super::simulation::MemoryDisk;
use super::storage::OpenedStorage;
use super::survivor;
use crate::consensus::assumptions::{self, NOBODY, SnapshotRefusal};
use crate::consensus::leader_contact::LEADER_TIMEOUT;
use crate::entries::convert::{self, AppendResponse};
use crate::entries::raft::{LeaderId, LogId, Vote};

const MOMENT: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_hours(1);

async fn let_time_pass(time: Duration) {
    tokio::time::sleep(time).await;
}

fn id(term: u64, node_id: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id }, index)
}

/// The state of the voters 1, 2 and 3 at index 1.
fn first_record() -> ReplicaRecord {
    let replicas = vec![1, 2, 3];
    let members = Some(PartitionMembers { voters: vec![VoterSet { replicas: replicas.clone() }], replicas });
    ReplicaRecord { members, ..survivor::first_record(1, 1) }
}

/// Replica 1.
struct Fixture {
    storage: OpenedStorage,
    core: ReplicaCore,
    events: mpsc::UnboundedReceiver<(u16, u64, ReplicaEvent)>,
    calls: Vec<(u64, Body, oneshot::Sender<Body>)>,
    applied: Vec<ReplicaEntry>,
    failed_writes: usize,
    /// The number of snapshots that the core has begun to send.
    snapshots: usize,
    is_disk_hanging: bool,
    /// A replica that never responds.
    silent: u64,
}

impl Fixture {
    fn new() -> Fixture {
        let (files, tree) = MemoryDisk::default().open();
        Fixture::start(OpenedStorage::read(files, tree, 1 << 20).unwrap())
    }

    fn start(storage: OpenedStorage) -> Fixture {
        let (sender, events) = mpsc::unbounded_channel();
        let sender = ReplicaSender { partition: 0, serial: 0, events: sender };
        let core =
            ReplicaCore::start(1, ReplicaSet::default(), first_record(), &storage.log, &storage.tree, sender);
        Fixture {
            storage,
            core: core.unwrap(),
            events,
            calls: Vec::new(),
            applied: Vec::new(),
            failed_writes: 0,
            snapshots: 0,
            is_disk_hanging: false,
            silent: NOBODY,
        }
    }

    /// Runs the core until it is idle.
    async fn settle(&mut self) {
        for _ in 0..20 {
            let_time_pass(MOMENT).await;
            if !self.is_disk_hanging
                && let Some(work) = self.storage.log.take_work()
            {
                work.perform().unwrap().confirm();
            }
            while let Ok((_, _, event)) = self.events.try_recv() {
                match event {
                    ReplicaEvent::Call(to, body, response) => self.calls.push((to, body, response)),
                    ReplicaEvent::Apply(entries, done) => {
                        for entry in entries {
                            self.core.log.note_applied(entry.log_id.index);
                            self.applied.push(entry);
                        }
                        done.send(()).unwrap();
                    }
                    ReplicaEvent::Install(_, done) => done.send(()).unwrap(),
                    ReplicaEvent::WriteFailed(_) => self.failed_writes += 1,
                    ReplicaEvent::IsReachable(..) => self.snapshots += 1,
                    _ => {}
                }
            }
        }
    }

    /// Grants and acknowledges all calls until the core makes no more.
    async fn agree(&mut self) {
        self.settle().await;
        while let Some(at) = self.calls.iter().position(|(to, ..)| *to != self.silent) {
            let (_, body, response) = self.calls.remove(at);
            let _given_up = response.send(match body {
                Body::Vote(request) => {
                    Body::Voted(pb::VoteResponse { vote: request.vote, granted: true, ..Default::default() })
                }
                _ => Body::Appended(convert::append_response_message(&AppendResponse::Success)),
            });
            self.settle().await;
        }
    }

    async fn candidate() -> Fixture {
        let mut fixture = Fixture::new();
        fixture.core.campaign();
        fixture.settle().await;
        fixture
    }

    async fn leader() -> Fixture {
        let mut fixture = Fixture::candidate().await;
        fixture.agree().await;
        assert_eq!(fixture.applied.len(), 1, "the leader's first entry");
        fixture
    }

    /// A follower of replica 2 in term 5, with the entries 2 and 3 of that term, of which `committed` are committed.
    async fn follower(committed: Option<LogId>) -> Fixture {
        let mut fixture = Fixture::new();
        let entries = [id(5, 2, 2), id(5, 2, 3)];
        let response = fixture.append(Vote::new_committed(5, 2), id(0, 0, 1), &entries, committed).await;
        assert_eq!(response, Some(AppendResponse::Success));
        fixture
    }

    /// Calls the core. Returns `None` if it does not respond.
    async fn call<Call>(&mut self, call: impl FnOnce(ReplicaRaft) -> Call) -> Option<Call::Output>
    where
        Call: Future<Output: Send> + Send + 'static,
    {
        let response = tokio::spawn(call(self.core.raft.clone()));
        self.settle().await;
        Some(response.now_or_never()?.unwrap())
    }

    async fn append(
        &mut self,
        vote: Vote,
        previous: LogId,
        entries: &[LogId],
        leader_commit: Option<LogId>,
    ) -> Option<AppendResponse> {
        let entries =
            entries.iter().map(|&log_id| ReplicaEntry { log_id, payload: EntryPayload::Blank }).collect();
        let request = AppendEntriesRequest { vote, prev_log_id: Some(previous), entries, leader_commit };
        self.call(|raft| async move { assumptions::append(&raft, request).await.unwrap() }).await
    }

    async fn grants(&mut self, vote: Vote) -> Option<bool> {
        let request = VoteRequest::new(vote, self.core.log.last());
        self.call(|raft| async move { assumptions::vote(&raft, request).await.unwrap().vote_granted }).await
    }

    async fn install(&mut self, vote: Vote, last: LogId) -> Result<Vote, SnapshotRefusal> {
        let record = ReplicaRecord { applied: Some(convert::log_id_message(&last)), ..first_record() };
        let snapshot = ReplicaSnapshot { meta: raft::snapshot_meta(&record), snapshot: record };
        let install = |raft| async move { assumptions::install_snapshot(&raft, vote, snapshot).await };
        self.call(install).await.unwrap()
    }

    /// Proposes an entry that carries `number`.
    fn write(&self, number: u64) {
        self.core.write(self.core.log.vote(), EntryCommands { term: number, ..EntryCommands::default() });
    }

    fn applied_numbers(&self) -> Vec<u64> {
        let number = |entry: &ReplicaEntry| match &entry.payload {
            EntryPayload::Normal(commands) => Some(commands.term),
            _ => None,
        };
        self.applied.iter().filter_map(number).collect()
    }

    fn change_members(&self, change: ChangeMembers<u64, EmptyNode>) {
        self.core.spawn(|raft, _| async move { drop(raft.change_membership(change, false).await.unwrap()) });
    }
}

#[tokio::test(start_paused = true)]
async fn a_vote_request_in_term_zero_only_reads_the_vote() {
    let mut fixture = Fixture::follower(None).await;
    for idle in [MOMENT, HOUR] {
        let_time_pass(idle).await;
        let request = VoteRequest::new(Vote::new(0, 3), None);
        let response = fixture.call(|raft| async move { assumptions::vote(&raft, request).await }).await;
        let response = response.unwrap().unwrap();
        assert_eq!((response.vote, response.vote_granted), (Vote::new_committed(5, 2), false));
        assert_eq!(response.last_log_id, Some(id(5, 2, 3)));
    }
}

#[tokio::test(start_paused = true)]
async fn an_uncommitted_vote_ends_any_role_and_keeps_the_log() {
    for mut fixture in [Fixture::leader().await, Fixture::follower(None).await, Fixture::candidate().await] {
        let (last, nowhere) = (fixture.core.log.last(), id(7, 2, u64::MAX));
        let vote = Vote::new(7, 2);
        assert_eq!(fixture.append(vote, nowhere, &[], None).await, Some(AppendResponse::Conflict));
        let lower = fixture.append(Vote::new(6, 3), nowhere, &[], None).await;
        assert_eq!(lower, Some(AppendResponse::HigherVote(vote)));
        assert_eq!((fixture.core.log.vote(), fixture.core.log.last()), (vote, last));
        assert!(fixture.core.raft.metrics().borrow_watched().state.is_follower());
        assert_eq!(fixture.grants(Vote::new(8, 3)).await, Some(true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_vote_is_adopted_although_the_leader_has_changed_meanwhile() {
    let mut fixture = Fixture::follower(None).await;
    fixture.is_disk_hanging = true;
    assert_eq!(fixture.append(Vote::new_committed(6, 3), id(5, 2, 3), &[], None).await, None);
    fixture.core.adopt(Vote::new(7, NOBODY));
    fixture.settle().await;
    fixture.is_disk_hanging = false;
    fixture.settle().await;
    assert_eq!(fixture.core.log.vote(), Vote::new(7, NOBODY));
}

#[tokio::test(start_paused = true)]
async fn votes_are_denied_only_shortly_after_contact_with_a_leader() {
    for is_leader in [false, true] {
        let mut fixture = if is_leader { Fixture::leader().await } else { Fixture::follower(None).await };
        assert_eq!(fixture.grants(Vote::new(9, 3)).await, Some(false));
        let_time_pass(LEADER_TIMEOUT).await;
        if !is_leader {
            fixture.append(Vote::new_committed(5, 2), id(5, 2, 3), &[], None).await.unwrap();
            assert_eq!(fixture.grants(Vote::new(9, 3)).await, Some(false));
            let_time_pass(LEADER_TIMEOUT).await;
        }
        assert_eq!(fixture.grants(Vote::new(9, 3)).await, Some(true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_higher_node_id_wins_within_a_term() {
    let mut fixture = Fixture::new();
    for (candidate, is_granted) in [(2, true), (3, true), (2, false)] {
        assert_eq!(fixture.grants(Vote::new(1, candidate)).await, Some(is_granted));
    }
}

#[tokio::test(start_paused = true)]
async fn late_votes_count() {
    let mut fixture = Fixture::candidate().await;
    let_time_pass(Duration::from_secs(20)).await;
    fixture.agree().await;
    assert_eq!(fixture.core.log.vote(), Vote::new_committed(1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_candidate_or_leader_can_campaign_again_in_a_much_later_term() {
    for mut fixture in [Fixture::candidate().await, Fixture::leader().await] {
        fixture.core.campaign_after(Some(1000));
        fixture.agree().await;
        assert_eq!(fixture.core.log.vote(), Vote::new_committed(1001, 1));
        assert_eq!(fixture.core.log.last().unwrap().leader_id.term, 1001);
    }
}

#[tokio::test(start_paused = true)]
async fn a_core_never_campaigns_or_resumes_its_leadership_by_itself() {
    let Fixture { storage, core, .. } = Fixture::new();
    let (mut log, vote) = (core.log.clone(), Vote::new_committed(4, 1));
    assert!(log.save_vote(&vote).now_or_never().is_none(), "the fsync is pending");
    drop(core);
    let_time_pass(MOMENT).await;
    let mut fixture = Fixture::start(storage);
    let_time_pass(HOUR).await;
    fixture.write(1);
    fixture.settle().await;
    assert_eq!((fixture.calls.len(), fixture.failed_writes), (0, 1));
    assert_eq!((fixture.core.log.vote(), fixture.core.log.last()), (vote, Some(id(0, 0, 1))));
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_sends_nothing_and_accepts_writes_and_membership_changes() {
    let mut fixture = Fixture::leader().await;
    let_time_pass(24 * 365 * HOUR).await;
    fixture.settle().await;
    assert!(fixture.calls.is_empty());
    fixture.write(1);
    fixture.agree().await;
    let_time_pass(HOUR).await;
    fixture.change_members(ChangeMembers::AddNodes([(4, EmptyNode {})].into()));
    fixture.agree().await;
    let_time_pass(HOUR).await;
    // The leader removes itself, and still serves.
    fixture.change_members(ChangeMembers::ReplaceAllVoters([2, 3, 4].into()));
    fixture.agree().await;
    let_time_pass(HOUR).await;
    fixture.write(2);
    fixture.agree().await;
    assert_eq!(fixture.core.voters(), [[2, 3, 4].into()]);
    assert_eq!((fixture.applied_numbers(), fixture.failed_writes), (vec![1, 2], 0));
}

#[tokio::test(start_paused = true)]
async fn writes_of_one_poll_are_all_applied_in_order() {
    let mut fixture = Fixture::leader().await;
    (0..1000).for_each(|number| fixture.write(number));
    fixture.agree().await;
    assert_eq!(fixture.applied_numbers(), Vec::from_iter(0..1000));
}

#[tokio::test(start_paused = true)]
async fn empty_appends_that_succeed_locally_commit_nothing() {
    let mut fixture = Fixture::leader().await;
    fixture.write(1);
    fixture.settle().await;
    assert_eq!(fixture.calls.len(), 2, "only the entry is sent to each follower");
    let_time_pass(Duration::from_secs(20)).await;
    fixture.settle().await;
    assert_eq!(fixture.calls.len(), 2, "and only once");
    assert!(fixture.applied_numbers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_leader_replicates_during_its_fsync_and_applies_only_after_it() {
    let mut fixture = Fixture::leader().await;
    fixture.change_members(ChangeMembers::AddNodes([(4, EmptyNode {})].into()));
    fixture.agree().await;
    (fixture.is_disk_hanging, fixture.silent) = (true, 4);
    for number in 0..5 {
        fixture.write(number);
        fixture.agree().await;
    }
    let last = fixture.core.log.last();
    let metrics = fixture.core.raft.metrics();
    assert_eq!(metrics.borrow_watched().local_committed, last, "the two followers are a quorum");
    assert!(fixture.applied_numbers().is_empty());
    fixture.silent = NOBODY;
    fixture.agree().await;
    assert_eq!(metrics.borrow_watched().replication.as_ref().unwrap()[&4], last, "the learner has them too");
    fixture.is_disk_hanging = false;
    fixture.settle().await;
    assert_eq!(fixture.applied_numbers(), [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_counts_toward_the_quorum_only_after_its_fsync() {
    let mut fixture = Fixture::leader().await;
    let before = fixture.core.log.last();
    (fixture.is_disk_hanging, fixture.silent) = (true, 3);
    fixture.write(1);
    fixture.agree().await;
    assert_eq!(fixture.core.raft.metrics().borrow_watched().local_committed, before);
    fixture.is_disk_hanging = false;
    fixture.settle().await;
    assert_eq!(fixture.applied_numbers(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_confirms_and_applies_a_committed_entry_only_after_its_fsync() {
    let mut fixture = Fixture::follower(Some(id(5, 2, 3))).await;
    fixture.is_disk_hanging = true;
    let (vote, previous, entry) = (Vote::new_committed(5, 2), id(5, 2, 3), id(5, 2, 4));
    assert_eq!(fixture.append(vote, previous, &[entry], Some(entry)).await, None);
    assert_eq!(fixture.append(vote, previous, &[entry], Some(entry)).await, None, "a repeated append");
    assert_eq!(fixture.append(vote, entry, &[], Some(entry)).await, None, "a probe");
    assert_eq!(fixture.applied.len(), 2);
    fixture.is_disk_hanging = false;
    fixture.settle().await;
    assert_eq!(fixture.applied.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_does_not_respond_delays_a_purge_only_briefly() {
    let mut fixture = Fixture::leader().await;
    fixture.silent = 3;
    for number in 0..5 {
        fixture.write(number);
        fixture.agree().await;
    }
    fixture.core.raft.trigger().snapshot().await.unwrap();
    fixture.settle().await;
    fixture.core.purge(u64::MAX);
    let_time_pass(Duration::from_secs(2)).await;
    fixture.settle().await;
    assert_eq!(fixture.core.log.begin(), fixture.core.log.last().unwrap().index + 1);
    assert_eq!(fixture.snapshots, 1);
    fixture.write(5);
    fixture.agree().await;
    assert_eq!(fixture.applied_numbers().len(), 6, "the purge ended at the snapshot");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_would_panic_the_core_is_refused() {
    let mut fixture = Fixture::follower(Some(id(5, 2, 3))).await;
    let vote = Vote::new_committed(6, 3);
    assert_eq!(fixture.install(vote, id(7, 2, 9)).await, Err(SnapshotRefusal::NotOfLeader));
    assert_eq!(fixture.install(Vote::new(6, 3), id(6, 3, 9)).await, Err(SnapshotRefusal::NotOfLeader));
    assert_eq!(fixture.install(vote, id(6, 3, 3)).await, Err(SnapshotRefusal::Diverged));
    assert_eq!(fixture.install(vote, id(6, 3, 9)).await, Ok(vote));
    assert_eq!(fixture.core.log.last(), Some(id(6, 3, 9)));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_replaces_a_shorter_log_of_a_higher_term() {
    let mut fixture = Fixture::follower(None).await;
    let (vote, last) = (Vote::new_committed(6, 3), id(3, 3, 20));
    assert_eq!(fixture.install(vote, last).await, Ok(vote));
    let next = id(6, 3, 21);
    assert_eq!(fixture.append(vote, last, &[next], Some(next)).await, Some(AppendResponse::Success));
    assert_eq!(Vec::from_iter(fixture.applied.iter().map(|entry| entry.log_id)), [next]);
}
