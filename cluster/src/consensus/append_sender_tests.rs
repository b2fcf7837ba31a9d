//! Tests of [`AppendSender`], against a gRPC follower in memory that responds only when the test tells it to.

use std::assert_matches;
use std::future::{pending, ready};
use std::io;

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use hyper_util::rt::TokioIo;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;
use rookery_proto::rookery::cluster::v1 as pb;
use rookery_proto::rookery::cluster::v1::raft_server::{Raft, RaftServer};
use rookery_proto::transport::{self, Connection, ConnectionInfo, HttpService};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tonic::transport::{Channel, Endpoint, Server, Uri};
use tonic::{Request, Response, Status, Streaming};

use super::append_sender::{AppendSender, CALL_TIMEOUT, CallFailure, PeerClients};
use crate::entries::convert::AppendResponse::{Conflict, HigherVote, Success};
use crate::entries::convert::{self, AppendResponse};
use crate::entries::raft::{Entry, LeaderId, LogId, TypeConfig, Vote};
use crate::transport::{Channels, Purpose};

const FOLLOWER: u64 = 2;
/// This many blank entries make a large append.
const MANY: u64 = 1000;

type Append = AppendEntriesRequest<TypeConfig>;
type Reply<T> = Result<Response<T>, Status>;

/// A request that has reached the follower. Dropping it fails the call.
struct Arrival {
    purpose: Purpose,
    request: Append,
    response: oneshot::Sender<AppendResponse>,
}

impl Arrival {
    fn respond(self, response: AppendResponse) {
        let _cancelled = self.response.send(response);
    }
}

/// The follower's end of one connection.
#[derive(Clone)]
struct Follower {
    purpose: Purpose,
    arrivals: mpsc::Sender<Arrival>,
}

impl Follower {
    fn serve(self) -> Channel {
        let (client, server) = tokio::io::duplex(1 << 20);
        let connection = Connection::new(server, ([127, 0, 0, 1], 0).into(), ConnectionInfo::new(()));
        let incoming = stream::iter([connection]).chain(stream::pending()).boxed();
        let service = HttpService::new(RaftServer::new(self));
        tokio::spawn(transport::serve(Server::builder(), service, incoming, pending().boxed()));
        let mut client = Some(TokioIo::new(client));
        let connect = move |_: Uri| ready(client.take().ok_or_else(|| io::Error::other("already connected")));
        Endpoint::from_static("http://follower").connect_with_connector_lazy(tower::service_fn(connect))
    }

    async fn append(self, message: pb::AppendEntriesRequest) -> Result<pb::AppendEntriesResponse, Status> {
        let (response, chosen) = oneshot::channel();
        let request = convert::append_request(message).unwrap();
        self.arrivals.try_send(Arrival { purpose: self.purpose, request, response }).unwrap();
        let response = chosen.await.map_err(|_| Status::unavailable("the follower has failed"))?;
        Ok(convert::append_response_message(&response))
    }
}

fn unused<T>() -> Reply<T> {
    Err(Status::unimplemented("not an append"))
}

impl Raft for Follower {
    type ReplicateStream = BoxStream<'static, Result<pb::AppendEntriesResponse, Status>>;
    type ProposeStream = BoxStream<'static, Result<pb::ProposeResponse, Status>>;

    async fn append_entries(
        &self,
        request: Request<pb::AppendEntriesRequest>,
    ) -> Reply<pb::AppendEntriesResponse> {
        self.clone().append(request.into_inner()).await.map(Response::new)
    }

    async fn replicate(
        &self,
        request: Request<Streaming<pb::AppendEntriesRequest>>,
    ) -> Reply<Self::ReplicateStream> {
        let follower = self.clone();
        Ok(Response::new(request.into_inner().and_then(move |it| follower.clone().append(it)).boxed()))
    }

    async fn vote(&self, _: Request<pb::VoteRequest>) -> Reply<pb::VoteResponse> {
        unused()
    }

    async fn install_snapshot(
        &self,
        _: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Reply<pb::InstallSnapshotResponse> {
        unused()
    }

    async fn propose(&self, _: Request<Streaming<pb::ProposeRequest>>) -> Reply<Self::ProposeStream> {
        unused()
    }

    async fn renew_lease(&self, _: Request<pb::RenewLeaseRequest>) -> Reply<pb::RenewLeaseResponse> {
        unused()
    }

    async fn read_index(&self, _: Request<pb::ReadIndexRequest>) -> Reply<pb::ReadIndexResponse> {
        unused()
    }
}

fn id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 1, node_id: 1 }, index)
}

/// The entries after `previous`, up to and including `last`.
fn append(previous: u64, last: u64) -> Append {
    let blank = |index| Entry { log_id: id(index), payload: EntryPayload::Blank };
    let entries = (previous + 1..=last).map(blank).collect();
    Append { vote: Vote::new_committed(1, 1), prev_log_id: Some(id(previous)), leader_commit: None, entries }
}

struct Fixture {
    sender: AppendSender,
    arrivals: mpsc::Receiver<Arrival>,
}

impl Fixture {
    fn new() -> Fixture {
        let (channels, (arrived, arrivals)) = (Channels::default(), mpsc::channel(16));
        for purpose in [Purpose::Raft, Purpose::Bulk] {
            channels.insert(FOLLOWER, purpose, Follower { purpose, arrivals: arrived.clone() }.serve());
        }
        Fixture { sender: AppendSender::new(PeerClients { channels, node_id: FOLLOWER }), arrivals }
    }

    /// Sends `request`, and checks that the follower receives exactly these calls: each on its connection, and for its
    /// range of [`append`]. The follower takes a third of the timeout to respond, and fails a call without a response.
    async fn send(
        &mut self,
        request: Append,
        calls: &[(Purpose, (u64, u64), Option<AppendResponse>)],
    ) -> Result<AppendResponse, CallFailure> {
        let follower = async {
            for (purpose, range, response) in calls {
                let arrival = self.arrivals.recv().await.unwrap();
                let previous = arrival.request.prev_log_id.unwrap().index;
                let last = previous + arrival.request.entries.len() as u64;
                assert_eq!((arrival.purpose, (previous, last)), (*purpose, *range));
                let repeated = timeout(CALL_TIMEOUT / 3, self.arrivals.recv()).await;
                assert!(repeated.is_err(), "an append is sent once");
                if let Some(response) = response {
                    arrival.respond(*response);
                }
            }
        };
        let (result, ()) = tokio::join!(self.sender.send(&request), follower);
        assert!(self.arrivals.is_empty());
        result
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_call_is_sent_once() {
    let mut fixture = Fixture::new();
    // A unary call, then an append and a heartbeat on the stream.
    for range in [(1, 2), (2, 3), (3, 3)] {
        let response = fixture.send(append(range.0, range.1), &[(Purpose::Raft, range, Some(Success))]).await;
        assert_eq!(response.unwrap(), Success);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_response_does_not_answer_another_request() {
    let mut fixture = Fixture::new();
    fixture.send(append(1, 2), &[(Purpose::Raft, (1, 2), Some(Success))]).await.unwrap();
    let sent_at = Instant::now();
    assert_matches!(fixture.sender.send(&append(2, 3)).await, Err(CallFailure::TimedOut(_)));
    assert_eq!(sent_at.elapsed().as_secs(), CALL_TIMEOUT.as_secs());
    fixture.arrivals.try_recv().unwrap().respond(Success);
    let response = fixture.send(append(5, 6), &[(Purpose::Raft, (5, 6), Some(Conflict))]).await;
    assert_eq!(response.unwrap(), Conflict);
}

#[tokio::test(start_paused = true)]
async fn a_failed_call_can_be_sent_again() {
    let mut fixture = Fixture::new();
    for response in [None, Some(Success), None, Some(Success)] {
        let result = fixture.send(append(1, 2), &[(Purpose::Raft, (1, 2), response)]).await;
        assert_eq!(result.ok(), response);
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_saves_the_transfer_of_entries_that_the_follower_has_or_would_reject() {
    let mut fixture = Fixture::new();
    for response in [Success, Success, HigherVote(Vote::new(2, 3))] {
        let result = fixture.send(append(1, MANY), &[(Purpose::Raft, (MANY, MANY), Some(response))]).await;
        assert_eq!(result.unwrap(), response);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_successful_transfer_ends_probing() {
    let mut fixture = Fixture::new();
    for response in [Conflict, Success] {
        let calls =
            [(Purpose::Raft, (MANY, MANY), Some(Conflict)), (Purpose::Bulk, (1, MANY), Some(response))];
        assert_eq!(fixture.send(append(1, MANY), &calls).await.unwrap(), response);
    }
    let calls = [(Purpose::Bulk, (MANY, 2 * MANY), Some(Success))];
    assert_eq!(fixture.send(append(MANY, 2 * MANY), &calls).await.unwrap(), Success);
}
