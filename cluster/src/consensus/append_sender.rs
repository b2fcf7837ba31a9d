//! Sends the catalog's appends to one follower, however long each of them takes.
//!
//! A short timeout would fill a slow link with copies, none of which is ever confirmed. A call to a dead follower fails
//! with its connection's keep-alive.
//!
//! A large append travels on the bulk connection, so that it delays no lease, vote or heartbeat.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use rookery_proto::rookery::cluster::v1 as proto;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use tokio::time::error::Elapsed;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use super::append_calls::AppendCalls;
use super::config::LARGE_APPEND_BYTES;
use crate::entries::convert::{self, AppendResponse, ConvertError};
use crate::entries::raft::TypeConfig;
use crate::entries::record;
use crate::transport::{ChannelError, Channels, MESSAGE_BYTES_MAX, Purpose};

/// A call that is still unanswered after this long fails, although its connection is alive.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(60);

type Append = AppendEntriesRequest<TypeConfig>;
type CallResult = Result<AppendResponse, CallFailure>;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallFailure {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error("{}: {}", .0.code(), .0.message())]
    Status(#[from] Status),
    #[error("invalid response: {0}")]
    Answer(#[from] ConvertError),
    #[error("no response within {} s", CALL_TIMEOUT.as_secs())]
    TimedOut(#[from] Elapsed),
}

/// The gRPC clients for one node.
#[derive(Clone)]
pub(super) struct PeerClients {
    pub(super) channels: Channels,
    pub(super) node_id: u64,
}

impl PeerClients {
    pub(super) fn client(&self, purpose: Purpose) -> Result<RaftClient<Channel>, CallFailure> {
        let channel = self.channels.channel(self.node_id, purpose)?;
        Ok(RaftClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    async fn append_once(&self, purpose: Purpose, message: proto::AppendEntriesRequest) -> CallResult {
        let response = self.client(purpose)?.append_entries(message).await?;
        Ok(convert::append_response(response.into_inner())?)
    }
}

pub(super) struct AppendSender {
    peer: PeerClients,
    calls: AppendCalls,
    /// A new leader searches for the end of the follower's log with appends, most of which the follower already has.
    /// Until a large append has been needed, each one is therefore preceded by a probe for its last entry.
    is_probing: bool,
}

impl AppendSender {
    pub(super) fn new(peer: PeerClients) -> AppendSender {
        AppendSender { peer, calls: AppendCalls::default(), is_probing: true }
    }

    pub(super) async fn send(&mut self, request: &Append) -> CallResult {
        let bytes: usize = request.entries.iter().map(record::entry_bytes).sum();
        if bytes > LARGE_APPEND_BYTES.get() {
            return timeout(CALL_TIMEOUT, self.send_large(request)).await?;
        }
        let call = self.calls.call(self.peer.client(Purpose::Raft)?, convert::append_message(request));
        Ok(convert::append_response(timeout(CALL_TIMEOUT, call).await??)?)
    }

    async fn send_large(&mut self, request: &Append) -> CallResult {
        if self.is_probing {
            let probe = Append { prev_log_id: request.last_log_id(), entries: Vec::new(), ..*request };
            let response = self.peer.append_once(Purpose::Raft, convert::append_message(&probe)).await?;
            if response != AppendResponse::Conflict {
                return Ok(response);
            }
        }
        let response = self.peer.append_once(Purpose::Bulk, convert::append_message(request)).await?;
        self.is_probing &= response != AppendResponse::Success;
        Ok(response)
    }
}
