//! Implements openraft's network and state machine traits for a replica. Both adapters only forward events to the host
//! loop, which owns all state.

use std::io;
use std::time::Duration;

use futures::future::{Either, select};
use openraft::error::{Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::RaftStateMachine;
use openraft::{EmptyNode, EntryPayload, RaftSnapshotBuilder, Snapshot, StorageIOError};
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{self as pb, ReplicaRecord};
use tokio::sync::{mpsc, oneshot};

use super::environment::Scan;
use super::raft::{self, ReplicaEntry, ReplicaSnapshotMeta, ReplicaTypes, StoredMembers};
use super::records;
use crate::consensus::config::LARGE_APPEND_BYTES;
use crate::entries::convert;
use crate::entries::raft::{LogId, StorageError, Vote};

/// Delay after a failed RPC, which openraft would otherwise retry immediately.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Receives a snapshot and the random ID of its transfer.
pub(super) type SnapshotAnswer = oneshot::Sender<(ReplicaRecord, Scan, u64)>;

/// An event for the host loop, from a Raft core or from a task that calls one.
pub(super) enum ReplicaEvent {
    /// A log record, possibly a vote, is ready to be written.
    Logged,
    Apply(Vec<ReplicaEntry>, oneshot::Sender<()>),
    /// A call to another replica.
    Call(u64, Body, oneshot::Sender<Body>),
    /// The answer to a call of another replica.
    Answer(CallingReplica, Body),
    /// The core has accepted an append from this leader.
    Followed(u64),
    /// Whether the log contains the committed entry that a heartbeat reported.
    Checked(pb::Lead, bool),
    /// Asks whether a replica is reachable and not paused.
    IsReachable(u64, oneshot::Sender<bool>),
    /// Asks for a snapshot.
    Export(SnapshotAnswer),
    /// Reading that snapshot has found damage.
    Damaged(io::Error),
    /// The core has accepted the snapshot that has arrived.
    Install(ReplicaRecord, oneshot::Sender<()>),
    /// The core has installed or rejected the snapshot, and replies with this vote.
    Offered(Option<Vote>),
    /// A membership change has succeeded or failed.
    Changed,
}

/// A replica that waits for an answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallingReplica {
    pub(super) replica: u64,
    pub(super) call: u64,
}

/// Sends the events of one Raft core.
#[derive(Clone)]
pub(super) struct ReplicaSender {
    pub(super) partition: u16,
    /// Distinguishes successive cores of a partition, so that events from a closed core are dropped.
    pub(super) serial: u64,
    pub(super) events: mpsc::UnboundedSender<(u16, u64, ReplicaEvent)>,
}

impl ReplicaSender {
    pub(super) fn send(&self, event: ReplicaEvent) {
        let _closed = self.events.send((self.partition, self.serial, event));
    }

    pub(super) fn ask<T>(
        &self,
        event: impl FnOnce(oneshot::Sender<T>) -> ReplicaEvent,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.send(event(sender));
        receiver
    }
}

/// Calls one other replica.
pub(super) struct ReplicaClient {
    events: ReplicaSender,
    target: u64,
    /// The append in flight. openraft times out and retries after a fixed interval. The retry waits for the original
    /// response; otherwise a follower with a slow disk or link would receive the same entries forever.
    append: Option<SentAppend>,
    /// The last entry that the follower has confirmed to this client.
    matched: Option<LogId>,
    /// A new leader searches for the end of the follower's log with appends, most of which the follower already has.
    /// Until a large append has been needed, each one is therefore preceded by a probe for its last entry.
    is_probing: bool,
}

struct SentAppend {
    previous: Option<LogId>,
    last: LogId,
    answer: oneshot::Receiver<Body>,
    /// The append itself, while `answer` belongs to its probe.
    withheld: Option<pb::PartitionAppend>,
    follows_probe: bool,
}

type CallError = RPCError<u64, EmptyNode, RaftError<u64>>;

impl RaftNetworkFactory<ReplicaTypes> for ReplicaSender {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> ReplicaClient {
        ReplicaClient { events: self.clone(), target, append: None, matched: None, is_probing: true }
    }
}

async fn unanswered() -> NetworkError {
    tokio::time::sleep(RETRY_DELAY).await;
    NetworkError::new(&io::Error::other("the replica does not answer"))
}

impl ReplicaClient {
    fn call(&self, body: Body) -> oneshot::Receiver<Body> {
        self.events.ask(|answer| ReplicaEvent::Call(self.target, body, answer))
    }

    fn send_append(&self, request: &AppendEntriesRequest<ReplicaTypes>, last: LogId) -> SentAppend {
        let previous = request.prev_log_id;
        let empty = |after: Option<LogId>| pb::PartitionAppend {
            vote: Some(convert::vote_message(&request.vote)),
            previous: after.as_ref().map(convert::log_id_message),
            leader_commit: request.leader_commit.as_ref().map(convert::log_id_message),
            entries: Vec::new(),
        };
        let entries = request.entries.iter().map(raft::entry_message).collect();
        let append = pb::PartitionAppend { entries, ..empty(previous) };
        let is_probed = self.is_probing && append.encoded_len() > LARGE_APPEND_BYTES.get();
        let (sent, withheld) = if is_probed { (empty(Some(last)), Some(append)) } else { (append, None) };
        SentAppend { previous, last, answer: self.call(Body::Append(sent)), withheld, follows_probe: false }
    }

    /// Waits for the response to the append in flight. Cancel-safe.
    async fn append_response(&mut self) -> Option<AppendEntriesResponse<u64>> {
        loop {
            let response = match (&mut self.append.as_mut()?.answer).await {
                Ok(Body::Appended(response)) => convert::append_response(response).ok(),
                _ => None,
            };
            let sent = self.append.take()?;
            match (response?, sent.withheld) {
                (AppendEntriesResponse::Conflict, Some(append)) => {
                    let answer = self.call(Body::Append(append));
                    self.append = Some(SentAppend { answer, withheld: None, follows_probe: true, ..sent });
                }
                (AppendEntriesResponse::Success, _) => {
                    self.is_probing &= !sent.follows_probe;
                    self.matched = Some(sent.last);
                    return Some(AppendEntriesResponse::PartialSuccess(self.matched));
                }
                (response, _) => return Some(response),
            }
        }
    }

    /// Sends the current state, which is at least as new as the snapshot openraft asked for. Returns the receiver's
    /// vote.
    async fn send_snapshot(&self, vote: Vote) -> Option<Vote> {
        // A snapshot for an unreachable node would pin table files.
        while !self.events.ask(|answer| ReplicaEvent::IsReachable(self.target, answer)).await.ok()? {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let (replica, scan, transfer) = self.events.ask(ReplicaEvent::Export).await.ok()?;
        let vote = Some(convert::vote_message(&vote));
        let mut scan = scan.peekable();
        for number in 0.. {
            let unread = |error: io::Error| match error.kind() {
                io::ErrorKind::InvalidData => self.events.send(ReplicaEvent::Damaged(error)),
                _ => tracing::error!(%error, "a snapshot of a partition cannot be read"),
            };
            let (records, is_last) = records::next_piece(&mut scan).map_err(unread).ok()?;
            let replica = Some(replica.clone());
            let piece = pb::SnapshotPiece { vote, transfer, number, replica, records, is_last };
            match self.call(Body::Piece(piece)).await.ok()? {
                Body::PieceTaken(pb::PieceTaken { vote: None }) if !is_last => {}
                Body::PieceTaken(taken) => return convert::vote(taken.vote).ok(),
                _ => break,
            }
        }
        None
    }
}

impl RaftNetwork<ReplicaTypes> for ReplicaClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<ReplicaTypes>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, CallError> {
        // An empty append only carries the commit index, which the next append or node heartbeat delivers anyway.
        // But openraft takes a success as proof that the follower has the previous entry, so that must be known.
        let previous = request.prev_log_id;
        let unconfirmed = previous.filter(|_| previous > self.matched);
        let Some(last) = request.entries.last().map(|entry| entry.log_id).or(unconfirmed) else {
            return Ok(AppendEntriesResponse::Success);
        };
        let sent = self.append.take().filter(|sent| sent.previous == previous && sent.last <= last);
        self.append = Some(sent.unwrap_or_else(|| self.send_append(&request, last)));
        match self.append_response().await {
            Some(response) => Ok(response),
            None => Err(unanswered().await.into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _option: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError> {
        match self.call(Body::Vote(convert::vote_request_message(&request))).await {
            Ok(Body::Voted(answer)) if let Ok(answer) = convert::vote_response(answer) => Ok(answer),
            // openraft logs every failed RPC as an error, and a rejection has the same effect on the election.
            _ => Ok(VoteResponse { vote: request.vote, vote_granted: false, last_log_id: None }),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _snapshot: Snapshot<ReplicaTypes>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<ReplicaTypes, Fatal<u64>>> {
        match select(Box::pin(self.send_snapshot(vote)), Box::pin(cancel)).await {
            Either::Left((Some(vote), _)) => Ok(SnapshotResponse::new(vote)),
            Either::Left((None, _)) => Err(unanswered().await.into()),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }
}

/// A replica's state machine as openraft sees it. Snapshots carry no data and only mark how far the log may be purged.
#[derive(Clone)]
pub(super) struct ReplicaMachine {
    events: ReplicaSender,
    applied: ReplicaSnapshotMeta,
    snapshot: ReplicaSnapshotMeta,
}

impl ReplicaMachine {
    pub(super) fn new(events: ReplicaSender, record: &ReplicaRecord) -> ReplicaMachine {
        let applied = raft::snapshot_meta(record);
        ReplicaMachine { events, snapshot: applied.clone(), applied }
    }

    fn snapshot(&self) -> Snapshot<ReplicaTypes> {
        Snapshot { meta: self.snapshot.clone(), snapshot: Box::default() }
    }
}

fn closed(_gone: oneshot::error::RecvError) -> StorageError {
    StorageIOError::write_state_machine(&io::Error::other("the replica was closed")).into()
}

impl RaftSnapshotBuilder<ReplicaTypes> for ReplicaMachine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<ReplicaTypes>, StorageError> {
        Ok(self.snapshot())
    }
}

impl RaftStateMachine<ReplicaTypes> for ReplicaMachine {
    type SnapshotBuilder = ReplicaMachine;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembers), StorageError> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<()>, StorageError>
    where
        I: IntoIterator<Item = ReplicaEntry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<ReplicaEntry> = entries.into_iter().collect();
        for entry in &entries {
            self.applied.last_log_id = Some(entry.log_id);
            if let EntryPayload::Membership(members) = &entry.payload {
                self.applied.last_membership = StoredMembers::new(Some(entry.log_id), members.clone());
            }
        }
        let responses = vec![(); entries.len()];
        // openraft would log an error whenever a replica is closed with entries to apply. Reporting success is safe:
        // only the host triggers snapshots and purges, and it ignores the events of a closed core.
        let _closed = self.events.ask(|done| ReplicaEvent::Apply(entries, done)).await;
        Ok(responses)
    }

    async fn get_snapshot_builder(&mut self) -> ReplicaMachine {
        self.snapshot = self.applied.clone();
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<ReplicaRecord>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &ReplicaSnapshotMeta,
        record: Box<ReplicaRecord>,
    ) -> Result<(), StorageError> {
        self.applied = meta.clone();
        self.snapshot = meta.clone();
        self.events.ask(|done| ReplicaEvent::Install(*record, done)).await.map_err(closed)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<ReplicaTypes>>, StorageError> {
        Ok(self.snapshot.last_log_id.map(|_| self.snapshot()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A graceful stop logged "the replica was closed" as an error.
    #[tokio::test]
    async fn a_closed_replica_skips_entries_but_installs_no_snapshot() {
        let sender = ReplicaSender { partition: 0, serial: 0, events: mpsc::unbounded_channel().0 };
        let mut machine = ReplicaMachine::new(sender, &ReplicaRecord::default());
        let entry = ReplicaEntry { log_id: LogId::default(), payload: EntryPayload::Blank };
        assert_eq!(machine.apply([entry]).await.unwrap().len(), 1);
        machine.install_snapshot(&ReplicaSnapshotMeta::default(), Box::default()).await.unwrap_err();
    }

    /// Every empty append succeeded locally, so a follower could count as matching without having been asked.
    #[tokio::test(start_paused = true)]
    async fn an_empty_append_is_skipped_only_after_the_follower_has_confirmed_its_position() {
        let (events, mut calls) = mpsc::unbounded_channel();
        let mut client =
            ReplicaSender { partition: 0, serial: 0, events }.new_client(2, &EmptyNode::new()).await;
        tokio::spawn(async move {
            for response in [AppendEntriesResponse::Conflict, AppendEntriesResponse::Success] {
                let Some((_, _, ReplicaEvent::Call(_, _, answer))) = calls.recv().await else { return };
                answer.send(Body::Appended(convert::append_response_message(&response))).unwrap();
            }
        });
        let vote = Vote::new_committed(1, 1);
        let prev_log_id = Some(LogId::new(vote.leader_id, 5));
        for expected in [
            AppendEntriesResponse::Conflict,
            AppendEntriesResponse::PartialSuccess(prev_log_id),
            AppendEntriesResponse::Success,
        ] {
            let request =
                AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
            assert_eq!(client.append_entries(request, RPCOption::new(RETRY_DELAY)).await.unwrap(), expected);
        }
    }
}
