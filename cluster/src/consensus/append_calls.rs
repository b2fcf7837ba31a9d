//! Sends entries or heartbeats to one node, over a single stream while the node keeps responding.
//!
//! A unary RPC costs both nodes headers, a task and wake-ups, and a single entry needs two requests per follower: one
//! to replicate the entry and one to commit it.

use rookery_proto::rookery::cluster::v1::raft_client::RaftClient;
use rookery_proto::rookery::cluster::v1::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// How the next request is sent.
#[derive(Default)]
pub(super) enum AppendCalls {
    /// As a unary RPC. openraft also creates clients for a single request, and the node may be unreachable.
    #[default]
    Single,
    /// On a new stream, because the last request succeeded.
    Answered,
    /// On this stream, which has no request in flight.
    Streamed(Box<AppendStream>),
}

pub(super) struct AppendStream {
    requests: mpsc::Sender<AppendEntriesRequest>,
    answers: Streaming<AppendEntriesResponse>,
}

impl AppendCalls {
    /// Sends a request and waits for the response. On failure or cancellation the stream is dropped, so that a late
    /// response cannot be matched to the next request.
    pub(super) async fn call(
        &mut self,
        mut client: RaftClient<Channel>,
        request: AppendEntriesRequest,
    ) -> Result<AppendEntriesResponse, Status> {
        match std::mem::take(self) {
            Self::Single => {
                let answer = client.append_entries(request).await?.into_inner();
                *self = Self::Answered;
                Ok(answer)
            }
            Self::Answered => {
                let (requests, waiting) = mpsc::channel(1);
                let answers = client.replicate(ReceiverStream::new(waiting)).await?.into_inner();
                self.exchange(Box::new(AppendStream { requests, answers }), request).await
            }
            Self::Streamed(stream) => self.exchange(stream, request).await,
        }
    }

    async fn exchange(
        &mut self,
        mut stream: Box<AppendStream>,
        request: AppendEntriesRequest,
    ) -> Result<AppendEntriesResponse, Status> {
        // If the stream has ended, the response side reports the error.
        let _ended = stream.requests.send(request).await;
        let answer =
            stream.answers.message().await?.ok_or_else(|| Status::unavailable("the stream ended"))?;
        *self = Self::Streamed(stream);
        Ok(answer)
    }
}
