//! The network and the machine of a replica, as the Raft library wants to see them. Both only pass events to the loop
//! of the node, which owns everything.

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
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{self as pb, ReplicaRecord};
use tokio::sync::{mpsc, oneshot};

use super::environment::Scan;
use super::raft::{self, GroupEntry, GroupSnapshotMeta, GroupTypes, StoredMembers};
use super::records;
use crate::entries::convert;
use crate::entries::raft::{LogId, StorageError, Vote};

/// The pause after a failed call; the library would repeat it at once.
const AFTER_FAILURE: Duration = Duration::from_millis(100);

/// Takes a snapshot, and a random number that names its transfer.
pub(super) type SnapshotAnswer = oneshot::Sender<(ReplicaRecord, Scan, u64)>;

/// What a Raft core, or a task that waits for it, tells the loop.
pub(super) enum GroupEvent {
    /// A record waits for the log. It may be a vote.
    Logged,
    Apply(Vec<GroupEntry>, oneshot::Sender<()>),
    /// A call to another replica.
    Call(u64, Body, oneshot::Sender<Body>),
    /// The answer to a call of another replica.
    Answer(CallingReplica, Body),
    /// The core has taken an append of a leader.
    Followed,
    /// Whether the log holds what a heartbeat has named.
    Checked(pb::Lead, bool),
    /// Asks for a snapshot.
    Export(SnapshotAnswer),
    /// The core has accepted the snapshot that has arrived.
    Install(ReplicaRecord, oneshot::Sender<()>),
    /// The core is done with it, and has this vote.
    Offered(Option<Vote>),
    /// A change of the members has ended, well or not.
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
pub(super) struct GroupSender {
    pub(super) partition: u16,
    /// Tells the cores of a partition apart: events of one that was closed are dropped.
    pub(super) serial: u64,
    pub(super) events: mpsc::UnboundedSender<(u16, u64, GroupEvent)>,
}

impl GroupSender {
    pub(super) fn send(&self, event: GroupEvent) {
        let _closed = self.events.send((self.partition, self.serial, event));
    }

    fn ask<T>(&self, event: impl FnOnce(oneshot::Sender<T>) -> GroupEvent) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.send(event(sender));
        receiver
    }
}

/// Calls one other replica.
pub(super) struct GroupClient {
    events: GroupSender,
    target: u64,
    /// The library gives up on an append after a fixed time, and then asks again. The answer to the first call still
    /// counts, or a slow disk or line would be sent the same entries for ever.
    append: Option<SentAppend>,
}

struct SentAppend {
    previous: Option<LogId>,
    last: LogId,
    answer: oneshot::Receiver<Body>,
}

type CallError = RPCError<u64, EmptyNode, RaftError<u64>>;

impl RaftNetworkFactory<GroupTypes> for GroupSender {
    type Network = GroupClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> GroupClient {
        GroupClient { events: self.clone(), target, append: None }
    }
}

async fn unanswered() -> NetworkError {
    tokio::time::sleep(AFTER_FAILURE).await;
    NetworkError::new(&io::Error::other("the replica does not answer"))
}

impl GroupClient {
    fn call(&self, body: Body) -> oneshot::Receiver<Body> {
        self.events.ask(|answer| GroupEvent::Call(self.target, body, answer))
    }

    /// Sends the machine as it is now, which is at least as new as the library thinks. Returns the receiver's vote.
    async fn send_snapshot(&self, vote: Vote) -> Option<Vote> {
        let (replica, scan, transfer) = self.events.ask(GroupEvent::Export).await.ok()?;
        let (vote, mut scan) = (Some(convert::vote_message(&vote)), scan.peekable());
        for number in 0.. {
            let unread =
                |error: &io::Error| tracing::error!(%error, "a snapshot of a partition cannot be read");
            let (records, is_last) = records::next_piece(&mut scan).inspect_err(unread).ok()?;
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

impl RaftNetwork<GroupTypes> for GroupClient {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<GroupTypes>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, CallError> {
        // Without entries it only tells the commit index. The next append or the node's heartbeat does that for less.
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else {
            return Ok(AppendEntriesResponse::Success);
        };
        let previous = request.prev_log_id;
        let sent = self.append.take().filter(|sent| sent.previous == previous && sent.last <= last);
        let sent = sent.unwrap_or_else(|| {
            let append = pb::PartitionAppend {
                vote: Some(convert::vote_message(&request.vote)),
                previous: previous.as_ref().map(convert::log_id_message),
                leader_commit: request.leader_commit.as_ref().map(convert::log_id_message),
                entries: request.entries.iter().map(raft::entry_message).collect(),
            };
            SentAppend { previous, last, answer: self.call(Body::Append(append)) }
        });
        let sent = self.append.insert(sent);
        let (answer, sent_last) = ((&mut sent.answer).await, sent.last);
        self.append = None;
        let answer = match answer {
            Ok(Body::Appended(answer)) => convert::append_answer(answer).ok(),
            _ => None,
        };
        match answer {
            Some(AppendEntriesResponse::Success) => {
                Ok(AppendEntriesResponse::PartialSuccess(Some(sent_last)))
            }
            Some(answer) => Ok(answer),
            None => Err(unanswered().await.into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        _option: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError> {
        match self.call(Body::Vote(convert::vote_request_message(&request))).await {
            Ok(Body::Voted(answer)) if let Ok(answer) = convert::vote_answer(answer) => Ok(answer),
            // The library logs each failed call as an error, and needs no more than to hear "no".
            _ => Ok(VoteResponse { vote: request.vote, vote_granted: false, last_log_id: None }),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _snapshot: Snapshot<GroupTypes>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<GroupTypes, Fatal<u64>>> {
        match select(Box::pin(self.send_snapshot(vote)), Box::pin(cancel)).await {
            Either::Left((Some(vote), _)) => Ok(SnapshotResponse::new(vote)),
            Either::Left((None, _)) => Err(unanswered().await.into()),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }
}

/// The machine of a replica. Its snapshots only say how far the log may be purged.
#[derive(Clone)]
pub(super) struct GroupMachine {
    events: GroupSender,
    applied: GroupSnapshotMeta,
    snapshot: GroupSnapshotMeta,
}

impl GroupMachine {
    pub(super) fn new(events: GroupSender, record: &ReplicaRecord) -> GroupMachine {
        let applied = raft::snapshot_meta(record);
        GroupMachine { events, snapshot: applied.clone(), applied }
    }

    fn snapshot(&self) -> Snapshot<GroupTypes> {
        Snapshot { meta: self.snapshot.clone(), snapshot: Box::default() }
    }
}

fn closed(_gone: oneshot::error::RecvError) -> StorageError {
    StorageIOError::write_state_machine(&io::Error::other("the replica was closed")).into()
}

impl RaftSnapshotBuilder<GroupTypes> for GroupMachine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<GroupTypes>, StorageError> {
        Ok(self.snapshot())
    }
}

impl RaftStateMachine<GroupTypes> for GroupMachine {
    type SnapshotBuilder = GroupMachine;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembers), StorageError> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<()>, StorageError>
    where
        I: IntoIterator<Item = GroupEntry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<GroupEntry> = entries.into_iter().collect();
        for entry in &entries {
            self.applied.last_log_id = Some(entry.log_id);
            if let EntryPayload::Membership(members) = &entry.payload {
                self.applied.last_membership = StoredMembers::new(Some(entry.log_id), members.clone());
            }
        }
        let responses = vec![(); entries.len()];
        self.events.ask(|done| GroupEvent::Apply(entries, done)).await.map_err(closed)?;
        Ok(responses)
    }

    async fn get_snapshot_builder(&mut self) -> GroupMachine {
        self.snapshot = self.applied.clone();
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<ReplicaRecord>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &GroupSnapshotMeta,
        record: Box<ReplicaRecord>,
    ) -> Result<(), StorageError> {
        (self.applied, self.snapshot) = (meta.clone(), meta.clone());
        self.events.ask(|done| GroupEvent::Install(*record, done)).await.map_err(closed)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<GroupTypes>>, StorageError> {
        Ok(self.snapshot.last_log_id.map(|_| self.snapshot()))
    }
}
