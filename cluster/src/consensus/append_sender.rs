//! Sends the catalog's appends to one follower, however long each of them takes.
//!
//! openraft abandons an append after one heartbeat interval, and then retries it. Sending the entries again would fill
//! a slow link with copies, none of which is ever confirmed. So the call keeps running here, and the retry waits for
//! it. A call to a dead follower fails with its connection's keep-alive.
//!
//! A large append travels on the bulk connection, so that it delays no lease or vote. Meanwhile, heartbeats continue on
//! the Raft connection.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::Mutex;
use rookery_proto::rookery::cluster::v1 as proto;
use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::transport::Channel;

use super::append_calls::AppendCalls;
use super::config::LARGE_APPEND_BYTES;
use crate::entries::convert::{self, ConvertError};
use crate::entries::raft::{LogId, TypeConfig, Vote};
use crate::entries::record;
use crate::transport::{ChannelError, Channels, MESSAGE_BYTES_MAX, Purpose};

/// A call that is still unanswered after this long is sent again, although its connection is alive.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(60);

type Append = AppendEntriesRequest<TypeConfig>;
type AppendResult = Result<AppendEntriesResponse<u64>, CallFailure>;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallFailure {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error("{}: {}", .0.code(), .0.message())]
    Status(#[from] Status),
    #[error("invalid response: {0}")]
    Answer(#[from] ConvertError),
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

    async fn append_once(&self, purpose: Purpose, message: proto::AppendEntriesRequest) -> AppendResult {
        let response = self.client(purpose)?.append_entries(message).await?;
        Ok(convert::append_response(response.into_inner())?)
    }

    async fn append_on(&self, calls: &mut AppendCalls, message: proto::AppendEntriesRequest) -> AppendResult {
        Ok(convert::append_response(calls.call(self.client(Purpose::Raft)?, message).await?)?)
    }
}

pub(super) struct AppendSender {
    peer: PeerClients,
    calls: AppendCalls,
    entries: CallSlot,
    heartbeat: CallSlot,
    /// A new leader searches for the end of the follower's log with appends, most of which the follower already has.
    /// Until a large append has been needed, each one is therefore preceded by a probe for its last entry.
    is_probing: bool,
}

/// Holds a call until its result has been taken.
#[derive(Default)]
struct CallSlot(Option<PendingCall>);

struct PendingCall {
    vote: Vote,
    previous: Option<LogId>,
    is_large: bool,
    started_at: Instant,
    /// Never locked. The mutex only makes the future `Sync`, as openraft requires.
    future: Mutex<BoxFuture<'static, FinishedCall>>,
}

struct FinishedCall {
    result: AppendResult,
    /// The last entry that the call covers. `None` for a heartbeat.
    last: Option<LogId>,
    route: CallRoute,
}

enum CallRoute {
    /// The call has borrowed the stream on the Raft connection.
    Stream(AppendCalls),
    Bulk,
    /// The probe has made the transfer unnecessary.
    Probe,
}

impl CallSlot {
    /// The running call, if its response also answers `request`.
    fn matching(&self, request: &Append) -> Option<&PendingCall> {
        self.0.as_ref().filter(|call| {
            (call.vote, call.previous) == (request.vote, request.prev_log_id)
                && call.started_at.elapsed() < CALL_TIMEOUT
        })
    }

    /// Waits for the call, and empties the slot. Cancel-safe.
    async fn finish(&mut self) -> FinishedCall {
        let Some(call) = &mut self.0 else { return pending().await };
        let finished = call.future.get_mut().await;
        self.0 = None;
        finished
    }
}

impl AppendSender {
    pub(super) fn new(peer: PeerClients) -> AppendSender {
        AppendSender {
            peer,
            calls: AppendCalls::default(),
            entries: CallSlot::default(),
            heartbeat: CallSlot::default(),
            is_probing: true,
        }
    }

    /// Sends an append unless it is already in flight. Returns `None` if there is no response by `deadline`.
    pub(super) async fn send(&mut self, mut request: Append, deadline: Instant) -> Option<AppendResult> {
        let Some(last) = request.entries.last().map(|entry| entry.log_id) else {
            self.start_heartbeat(&request);
            let finished = timeout_at(deadline, self.heartbeat.finish()).await.ok()?;
            return Some(self.take_result(finished, None));
        };
        match self.entries.matching(&request).map(|call| call.is_large) {
            None => self.entries = self.start(&request),
            Some(false) => {}
            Some(true) => {
                request.entries.clear();
                return self.wait_with_heartbeat(&request, last, deadline).await;
            }
        }
        let finished = timeout_at(deadline, self.entries.finish()).await.ok()?;
        Some(self.take_result(finished, Some(last)))
    }

    /// Waits for a large append, and sends one heartbeat meanwhile.
    async fn wait_with_heartbeat(
        &mut self,
        heartbeat: &Append,
        last: LogId,
        deadline: Instant,
    ) -> Option<AppendResult> {
        self.start_heartbeat(heartbeat);
        let mut progress = None;
        loop {
            let next = async {
                tokio::select! {
                    biased;
                    finished = self.entries.finish() => finished,
                    finished = self.heartbeat.finish() => finished,
                }
            };
            let Ok(finished) = timeout_at(deadline, next).await else { return progress };
            if finished.last.is_some() {
                return Some(self.take_result(finished, Some(last)));
            }
            match self.take_result(finished, None) {
                // Tells openraft that the follower still follows, and that the entries remain to be sent.
                Ok(AppendEntriesResponse::Success) => {
                    let previous = heartbeat.prev_log_id;
                    progress = previous.map(|_| Ok(AppendEntriesResponse::PartialSuccess(previous)));
                }
                // The follower would reject the entries too.
                Ok(rejection) => {
                    self.entries = CallSlot::default();
                    return Some(Ok(rejection));
                }
                Err(failure) => return Some(Err(failure)),
            }
        }
    }

    fn start_heartbeat(&mut self, request: &Append) {
        if self.heartbeat.matching(request).is_none() {
            self.heartbeat = self.start(request);
        }
    }

    fn start(&mut self, request: &Append) -> CallSlot {
        let last = request.entries.last().map(|entry| entry.log_id);
        let bytes: usize = request.entries.iter().map(record::entry_bytes).sum();
        let is_large = bytes > LARGE_APPEND_BYTES.get();
        let (peer, message) = (self.peer.clone(), convert::append_message(request));
        let future = if is_large {
            send_large(peer, message, last, self.is_probing).boxed()
        } else {
            let mut calls = std::mem::take(&mut self.calls);
            Box::pin(async move {
                let result = peer.append_on(&mut calls, message).await;
                FinishedCall { result, last, route: CallRoute::Stream(calls) }
            })
        };
        CallSlot(Some(PendingCall {
            vote: request.vote,
            previous: request.prev_log_id,
            is_large,
            started_at: Instant::now(),
            future: Mutex::new(future),
        }))
    }

    /// The result for a request that ends with the entry `wanted`. A retry can be longer than the call that it awaits.
    fn take_result(&mut self, finished: FinishedCall, wanted: Option<LogId>) -> AppendResult {
        let FinishedCall { result, last, route } = finished;
        let is_success = matches!(result, Ok(AppendEntriesResponse::Success));
        match route {
            CallRoute::Stream(calls) => self.calls = calls,
            CallRoute::Bulk => self.is_probing &= !is_success,
            CallRoute::Probe => {}
        }
        if is_success && last < wanted { Ok(AppendEntriesResponse::PartialSuccess(last)) } else { result }
    }
}

async fn send_large(
    peer: PeerClients,
    message: proto::AppendEntriesRequest,
    last: Option<LogId>,
    is_probing: bool,
) -> FinishedCall {
    if is_probing {
        let probe = proto::AppendEntriesRequest {
            vote: message.vote,
            previous: last.as_ref().map(convert::log_id_message),
            leader_commit: message.leader_commit,
            entries: Vec::new(),
        };
        let result = peer.append_once(Purpose::Raft, probe).await;
        if !matches!(result, Ok(AppendEntriesResponse::Conflict)) {
            return FinishedCall { result, last, route: CallRoute::Probe };
        }
    }
    FinishedCall { result: peer.append_once(Purpose::Bulk, message).await, last, route: CallRoute::Bulk }
}
