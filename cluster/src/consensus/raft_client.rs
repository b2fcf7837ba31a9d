//! The gRPC client through which the catalog's Raft core calls other nodes.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use rookery_proto::rookery::cluster::v1::{SnapshotChunk, SnapshotHead};
use rookery_thresholds::Threshold;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::append_sender::{AppendSender, CALL_TIMEOUT, CallFailure, PeerClients};
use super::purge::LogPurges;
use crate::entries::convert;
use crate::entries::raft::{RaftMember, Snapshot, SnapshotFile, TypeConfig, Vote};
use crate::interface::node_names::node_name;
use crate::transport::{Channels, Purpose};

/// The size of a snapshot chunk. Each chunk counts as a heartbeat, so it must arrive quickly even on a slow link.
const CHUNK_BYTES: Threshold = Threshold::new(64 * 1024, 1024);
/// The transfer is abandoned if the receiver accepts no chunk for this long.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// After the last chunk the receiver checks and restores the whole snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_mins(5);
/// Time between calls to a node that cannot be reached.
const BACKOFF: Duration = Duration::from_millis(200);
/// Shorter outages are not logged, because a newly admitted member needs time to open its log.
const OUTAGE_MIN: Duration = Duration::from_secs(3);

type CallError = RPCError<TypeConfig>;

/// Creates the RPC clients of one Raft core.
pub(crate) struct RaftClients {
    pub(crate) channels: Channels,
    pub(crate) purges: LogPurges,
}

/// The RPC client for one peer.
pub(crate) struct RaftPeer {
    peer: PeerClients,
    appends: AppendSender,
    purges: LogPurges,
    /// False for the client that sends heartbeats, so that an outage is not logged twice.
    logs_outages: bool,
    /// `None` if the last append got a response.
    outage: Option<Outage>,
}

/// A period in which every replication RPC has failed.
struct Outage {
    since: Instant,
    is_logged: bool,
}

impl Outage {
    /// Whether to log the current failure. True once per outage, after [`OUTAGE_MIN`].
    fn is_due(&mut self, now: Instant) -> bool {
        now - self.since >= OUTAGE_MIN && !std::mem::replace(&mut self.is_logged, true)
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftClients {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: u64, _peer: &RaftMember) -> RaftPeer {
        let peer = PeerClients { channels: self.channels.clone(), node_id: target };
        let (appends, purges) = (AppendSender::new(peer.clone()), self.purges.clone());
        RaftPeer { peer, appends, purges, logs_outages: true, outage: None }
    }

    async fn new_heartbeat_client(&mut self, target: u64, peer: &RaftMember) -> RaftPeer {
        RaftPeer { logs_outages: false, ..self.new_client(target, peer).await }
    }
}

/// Reports any failure as `Unreachable`, after which openraft backs off at once.
fn unreachable(failure: &(impl std::error::Error + 'static)) -> CallError {
    RPCError::Unreachable(Unreachable::new(failure))
}

impl RaftPeer {
    /// Logs once that a member is unreachable, and once that it is back.
    fn note_reached(&mut self, sent_at: Instant, failure: Option<&CallFailure>) {
        if let Some(error) = failure {
            if self.outage.get_or_insert(Outage { since: sent_at, is_logged: false }).is_due(Instant::now()) {
                tracing::warn!(
                    node_id = self.peer.node_id,
                    node_name = node_name(self.peer.node_id),
                    %error,
                    "cannot replicate to a member"
                );
            }
        } else if self.outage.take().is_some_and(|outage| outage.is_logged) {
            tracing::info!(
                node_id = self.peer.node_id,
                node_name = node_name(self.peer.node_id),
                "replication to a member has resumed"
            );
        }
    }

    async fn ask_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, CallFailure> {
        let mut client = self.peer.client(Purpose::Raft)?;
        let answer = timeout(CALL_TIMEOUT, client.vote(convert::vote_request_message(request))).await??;
        Ok(convert::vote_response(answer.into_inner())?)
    }
}

impl RaftNetworkV2<TypeConfig> for RaftPeer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, CallError> {
        let sent_at = Instant::now();
        let Some(response) = self.purges.unless_purged(&request, self.appends.send(&request)).await else {
            return Err(unreachable(&io::Error::other("the entries are being purged")));
        };
        let result = response.and_then(|response| Ok(response.into_result(&request)?));
        if self.logs_outages {
            self.note_reached(sent_at, result.as_ref().err());
        }
        result.map_err(|failure| unreachable(&failure))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        self.ask_vote(&request).await.map_err(|failure| unreachable(&failure))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = Box::pin(send_snapshot(self.peer.client(Purpose::Bulk), vote, snapshot));
        match select(sending, Box::pin(cancel)).await {
            Either::Left((Ok(vote), _cancel)) => Ok(SnapshotResponse::new(vote)),
            Either::Left((Err(error), _cancel)) => Err(StreamingError::Unreachable(Unreachable::new(&error))),
            Either::Right((closed, _sending)) => Err(StreamingError::Closed(closed)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

/// Why a snapshot transfer failed.
#[derive(Debug, thiserror::Error)]
enum SnapshotFailure {
    #[error("the snapshot cannot be read: {0}")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Call(#[from] CallFailure),
    #[error("the snapshot transfer timed out")]
    Stuck,
}

async fn send_snapshot(
    client: Result<RaftClient<Channel>, CallFailure>,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<Vote, SnapshotFailure> {
    let mut client = client?;
    let file = tokio::fs::File::open(&snapshot.snapshot.path).await?;
    let head = SnapshotHead {
        vote: Some(convert::vote_message(&vote)),
        last_log_id: snapshot.meta.last_log_id.as_ref().map(convert::log_id_message),
        snapshot_id: snapshot.snapshot.snapshot_id,
        total_bytes: file.metadata().await?.len(),
    };
    let (chunks, receiver) = mpsc::channel(1);
    let calling = async move {
        let answer =
            client.install_snapshot(ReceiverStream::new(receiver)).await.map_err(CallFailure::from)?;
        convert::vote(answer.into_inner().vote).map_err(|error| SnapshotFailure::Call(error.into()))
    };
    let calling = Box::pin(calling);
    let reading = Box::pin(read_chunks(file, head, chunks));
    match select(calling, reading).await {
        Either::Left((answered, _reading)) => answered,
        Either::Right((Ok(()), calling)) => {
            timeout(INSTALL_TIMEOUT, calling).await.map_err(|_elapsed| SnapshotFailure::Stuck)?
        }
        Either::Right((Err(error), _calling)) => Err(error),
    }
}

async fn read_chunks(
    mut file: tokio::fs::File,
    head: SnapshotHead,
    chunks: mpsc::Sender<SnapshotChunk>,
) -> Result<(), SnapshotFailure> {
    let mut left = head.total_bytes;
    let mut head = Some(head);
    while head.is_some() || left > 0 {
        let mut data = vec![0; CHUNK_BYTES.get().min(usize::try_from(left).unwrap_or(CHUNK_BYTES.get()))];
        file.read_exact(&mut data).await?;
        left -= data.len() as u64;
        let chunk = SnapshotChunk { head: head.take(), data: Bytes::from(data) };
        // A closed channel means that the RPC has ended. Its result carries the error.
        match timeout(CHUNK_TIMEOUT, chunks.send(chunk)).await {
            Ok(Ok(())) => {}
            Ok(Err(_gone)) => return std::future::pending().await,
            Err(_elapsed) => return Err(SnapshotFailure::Stuck),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: a new cluster must not warn about members that it has only just admitted.
    #[test]
    fn an_outage_is_warned_of_once_and_only_if_it_lasts() {
        let since = Instant::now();
        let mut outage = Outage { since, is_logged: false };
        let due = [0, 1, 3, 4].map(|second| outage.is_due(since + Duration::from_secs(second)));
        assert_eq!(due, [false, false, true, false]);
    }
}
