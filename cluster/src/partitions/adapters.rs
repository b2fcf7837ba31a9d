//! Implements openraft's network and state machine traits for a replica. Both adapters only forward events to the host
//! loop, which owns all state.

use std::io;
use std::time::Duration;

use futures::future::{Either, select};
use futures::{Stream, TryStreamExt as _};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EmptyNode, EntryPayload, RaftSnapshotBuilder};
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{self as pb, ReplicaRecord};
use tokio::sync::{mpsc, oneshot};

use super::environment::Scan;
use super::log::ReplicaLog;
use super::raft::{self, ReplicaEntry, ReplicaSnapshot, ReplicaSnapshotMeta, ReplicaTypes, StoredMembers};
use super::records;
use crate::consensus::config::LARGE_APPEND_BYTES;
use crate::consensus::purge::LogPurges;
use crate::entries::convert::{self, AppendResponse};
use crate::entries::raft::{LogId, Vote};

/// Delay after a failed RPC.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) type ReplicaRaft = openraft::Raft<ReplicaTypes, ReplicaMachine>;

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
    /// The core has refused or discarded an entry that was proposed under this vote.
    WriteFailed(Vote),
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

/// Creates the clients of one Raft core.
pub(super) struct ReplicaClients {
    pub(super) events: ReplicaSender,
    pub(super) purges: LogPurges,
}

/// Calls one other replica. The host fails the calls that will get no response.
pub(super) struct ReplicaClient {
    events: ReplicaSender,
    purges: LogPurges,
    target: u64,
    /// The last entry that the follower has confirmed to this client.
    matched: Option<LogId>,
    /// A new leader searches for the end of the follower's log with appends, most of which the follower already has.
    /// Until a large append has been needed, each one is therefore preceded by a probe for its last entry.
    is_probing: bool,
}

impl RaftNetworkFactory<ReplicaTypes> for ReplicaClients {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> ReplicaClient {
        let (events, purges) = (self.events.clone(), self.purges.clone());
        ReplicaClient { events, purges, target, matched: None, is_probing: true }
    }
}

fn unanswered() -> Unreachable<ReplicaTypes> {
    Unreachable::new(&io::Error::other("the replica does not answer"))
}

impl ReplicaClient {
    fn call(&self, body: Body) -> oneshot::Receiver<Body> {
        self.events.ask(|answer| ReplicaEvent::Call(self.target, body, answer))
    }

    async fn call_append(&self, append: pb::PartitionAppend) -> Option<AppendResponse> {
        match self.call(Body::Append(append)).await.ok()? {
            Body::Appended(response) => convert::append_response(response).ok(),
            _ => None,
        }
    }

    async fn send_append(&mut self, request: &AppendEntriesRequest<ReplicaTypes>) -> Option<AppendResponse> {
        let empty = |after: Option<LogId>| pb::PartitionAppend {
            vote: Some(convert::vote_message(&request.vote)),
            previous: after.as_ref().map(convert::log_id_message),
            leader_commit: request.leader_commit.as_ref().map(convert::log_id_message),
            entries: Vec::new(),
        };
        let entries = request.entries.iter().map(raft::entry_message).collect();
        let append = pb::PartitionAppend { entries, ..empty(request.prev_log_id) };
        let is_probed = self.is_probing && append.encoded_len() > LARGE_APPEND_BYTES.get();
        if is_probed {
            let response = self.call_append(empty(request.last_log_id())).await?;
            if response != AppendResponse::Conflict {
                return Some(response);
            }
        }
        let response = self.call_append(append).await?;
        self.is_probing &= !(is_probed && response == AppendResponse::Success);
        Some(response)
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

impl RaftNetworkV2<ReplicaTypes> for ReplicaClient {
    type SnapshotData = ReplicaRecord;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<ReplicaTypes>,
        _option: RPCOption,
    ) -> Result<AppendResult<ReplicaTypes>, RPCError<ReplicaTypes>> {
        // An empty append only carries the commit index, which the next append or node heartbeat delivers anyway.
        // But openraft takes a success as proof that the follower has the previous entry, so that must be known.
        if request.entries.is_empty() && request.prev_log_id <= self.matched {
            return Ok(Ok(request.prev_log_id));
        }
        let response =
            self.purges.clone().unless_purged(&request, self.send_append(&request)).await.flatten();
        let result =
            response.and_then(|response| response.into_result(&request).ok()).ok_or_else(unanswered)?;
        self.matched = result.as_ref().ok().copied().flatten();
        Ok(result)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<ReplicaTypes>,
        _option: RPCOption,
    ) -> Result<VoteResponse<ReplicaTypes>, RPCError<ReplicaTypes>> {
        match self.call(Body::Vote(convert::vote_request_message(&request))).await {
            Ok(Body::Voted(answer)) if let Ok(answer) = convert::vote_response(answer) => Ok(answer),
            _ => Err(unanswered().into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _snapshot: ReplicaSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<ReplicaTypes>, StreamingError<ReplicaTypes>> {
        match select(Box::pin(self.send_snapshot(vote)), Box::pin(cancel)).await {
            Either::Left((Some(vote), _)) => Ok(SnapshotResponse::new(vote)),
            Either::Left((None, _)) => Err(unanswered().into()),
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }
}

/// A replica's state machine as openraft sees it. Snapshots carry no data and only mark how far the log may be purged.
#[derive(Clone)]
pub(super) struct ReplicaMachine {
    events: ReplicaSender,
    log: ReplicaLog,
    applied: ReplicaSnapshotMeta,
    snapshot: ReplicaSnapshotMeta,
}

impl ReplicaMachine {
    pub(super) fn new(events: ReplicaSender, log: ReplicaLog, record: &ReplicaRecord) -> ReplicaMachine {
        let applied = raft::snapshot_meta(record);
        ReplicaMachine { events, log, snapshot: applied.clone(), applied }
    }

    fn snapshot(&self) -> ReplicaSnapshot {
        ReplicaSnapshot { meta: self.snapshot.clone(), snapshot: ReplicaRecord::default() }
    }
}

impl RaftSnapshotBuilder<ReplicaTypes> for ReplicaMachine {
    type SnapshotData = ReplicaRecord;

    async fn build_snapshot(&mut self) -> io::Result<ReplicaSnapshot> {
        Ok(self.snapshot())
    }
}

impl RaftStateMachine<ReplicaTypes> for ReplicaMachine {
    type SnapshotData = ReplicaRecord;
    type SnapshotBuilder = ReplicaMachine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembers)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    /// Waits until the entries are fsynced. openraft would apply an entry as soon as other replicas have committed it,
    /// but an applied entry leaves the log's cache, and a checkpoint must not get ahead of the log.
    async fn apply<Entries>(&mut self, entries: Entries) -> io::Result<()>
    where
        Entries: Stream<Item = io::Result<EntryResponder<ReplicaTypes>>> + Unpin + Send,
    {
        let (entries, responders): (Vec<ReplicaEntry>, Vec<_>) = entries.try_collect().await?;
        for entry in &entries {
            self.applied.last_log_id = Some(entry.log_id);
            if let EntryPayload::Membership(members) = &entry.payload {
                self.applied.last_membership = StoredMembers::new(Some(entry.log_id), members.clone());
            }
        }
        if let Some(last) = self.applied.last_log_id {
            tokio::select! {
                biased;
                () = self.log.until_synced(last.index) => {}
                // A failed write closes the storage.
                () = self.events.events.closed() => {}
            }
        }
        // openraft would log an error whenever a replica is closed with entries to apply. Reporting success is safe:
        // only the host triggers snapshots and purges, and it ignores the events of a closed core.
        let _closed = self.events.ask(|done| ReplicaEvent::Apply(entries, done)).await;
        responders.into_iter().flatten().for_each(|responder| responder.send(()));
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> ReplicaMachine {
        self.snapshot = self.applied.clone();
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &ReplicaSnapshotMeta,
        record: ReplicaRecord,
    ) -> io::Result<()> {
        self.applied = meta.clone();
        self.snapshot = meta.clone();
        let installed = self.events.ask(|done| ReplicaEvent::Install(record, done)).await;
        installed.map_err(|_gone| io::Error::other("the replica was closed"))
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<ReplicaSnapshot>> {
        Ok(self.snapshot.last_log_id.map(|_| self.snapshot()))
    }
}
