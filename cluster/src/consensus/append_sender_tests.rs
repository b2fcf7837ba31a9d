//! Tests of [`AppendSender`], against a gRPC follower in memory that responds only when the test tells it to.

use std::future::{pending, ready};
use std::io;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use hyper_util::rt::TokioIo;
use openraft::raft::AppendEntriesResponse::{Conflict, HigherVote, PartialSuccess, Success};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::{CommittedLeaderId, EntryPayload};
use rookery_proto::rookery::cluster::v1 as pb;
use rookery_proto::rookery::cluster::v1::raft_server::{Raft, RaftServer};
use rookery_proto::transport::{self, Connection, ConnectionInfo, HttpService};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint, Server, Uri};
use tonic::{Request, Response, Status, Streaming};

use super::append_sender::{AppendSender, CALL_TIMEOUT, PeerClients};
use crate::entries::convert;
use crate::entries::raft::{Entry, LogId, TypeConfig, Vote};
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
    response: oneshot::Sender<AppendEntriesResponse<u64>>,
}

impl Arrival {
    fn respond(self, response: AppendEntriesResponse<u64>) {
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
    LogId::new(CommittedLeaderId::new(1, 1), index)
}

/// The entries after `previous`, up to and including `last`.
fn append(previous: u64, last: u64) -> Append {
    let blank = |index| Entry { log_id: id(index), payload: EntryPayload::Blank };
    let entries = (previous + 1..=last).map(blank).collect();
    Append { vote: Vote::new_committed(1, 1), prev_log_id: Some(id(previous)), leader_commit: None, entries }
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_millis(100)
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

    async fn send(&mut self, request: Append) -> Option<AppendEntriesResponse<u64>> {
        self.sender.send(request, deadline()).await.map(Result::unwrap)
    }

    /// Checks that `request` times out, and that the follower receives exactly one call: on this connection, and for
    /// this range of [`append`].
    async fn expect_call(&mut self, request: Append, purpose: Purpose, range: (u64, u64)) -> Arrival {
        assert_eq!(self.send(request).await, None);
        let arrival = self.arrivals.try_recv().unwrap();
        let previous = arrival.request.prev_log_id.unwrap().index;
        let last = previous + arrival.request.entries.len() as u64;
        assert_eq!((arrival.purpose, (previous, last)), (purpose, range));
        assert!(self.arrivals.is_empty());
        arrival
    }

    /// Starts `append(1, MANY)` to a follower that lacks the entries. Returns the transfer and the first heartbeat.
    async fn start_transfer(&mut self) -> (Arrival, Arrival) {
        let probe = self.expect_call(append(1, MANY), Purpose::Raft, (MANY, MANY)).await;
        let heartbeat = self.expect_call(append(1, MANY), Purpose::Raft, (1, 1)).await;
        probe.respond(Conflict);
        (self.expect_call(append(1, MANY), Purpose::Bulk, (1, MANY)).await, heartbeat)
    }
}

#[tokio::test(start_paused = true)]
async fn retries_wait_for_the_call_in_flight() {
    let mut fixture = Fixture::new();
    // A unary call, then an append and a heartbeat on the stream.
    for (previous, last) in [(1, 2), (2, 3), (3, 3)] {
        let call = fixture.expect_call(append(previous, last), Purpose::Raft, (previous, last)).await;
        assert_eq!(fixture.send(append(previous, last)).await, None);
        call.respond(Success);
        assert_eq!(fixture.send(append(previous, last)).await, Some(Success));
        assert!(fixture.arrivals.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_confirms_only_entries_that_were_both_sent_and_requested() {
    for (last, expected) in [(2, Success), (4, PartialSuccess(Some(id(3))))] {
        let mut fixture = Fixture::new();
        fixture.expect_call(append(1, 3), Purpose::Raft, (1, 3)).await.respond(Success);
        assert_eq!(fixture.send(append(1, last)).await, Some(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_response_does_not_answer_another_request() {
    let next_term = Append { vote: Vote::new_committed(2, 1), ..append(1, 3) };
    for (request, range) in [(next_term, (1, 3)), (append(2, 3), (2, 3)), (append(1, 1), (1, 1))] {
        let mut fixture = Fixture::new();
        fixture.expect_call(append(1, 3), Purpose::Raft, (1, 3)).await.respond(Success);
        fixture.expect_call(request, Purpose::Raft, range).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_or_expired_call_is_sent_again() {
    let mut fixture = Fixture::new();
    drop(fixture.expect_call(append(1, 2), Purpose::Raft, (1, 2)).await);
    assert!(fixture.sender.send(append(1, 2), deadline()).await.unwrap().is_err());
    let _unanswered = fixture.expect_call(append(1, 2), Purpose::Raft, (1, 2)).await;
    tokio::time::advance(CALL_TIMEOUT).await;
    fixture.expect_call(append(1, 2), Purpose::Raft, (1, 2)).await;
}

#[tokio::test(start_paused = true)]
async fn a_probe_saves_the_transfer_of_entries_that_the_follower_has() {
    let mut fixture = Fixture::new();
    for (previous, last) in [(1, MANY), (MANY, 2 * MANY)] {
        let respond = async {
            let probe = fixture.arrivals.recv().await.unwrap();
            assert_eq!((probe.request.prev_log_id, probe.request.entries.len()), (Some(id(last)), 0));
            probe.respond(Success);
        };
        let (response, ()) = tokio::join!(fixture.sender.send(append(previous, last), deadline()), respond);
        assert_eq!(response.unwrap().unwrap(), Success);
        assert!(fixture.arrivals.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_during_a_transfer_confirm_no_entries() {
    let mut fixture = Fixture::new();
    let (_transfer, heartbeat) = fixture.start_transfer().await;
    heartbeat.respond(Success);
    let due = deadline();
    assert_eq!(fixture.send(append(1, MANY)).await, Some(PartialSuccess(Some(id(1)))));
    assert!(Instant::now() >= due, "openraft retries at once, so an early return would flood the follower");
    fixture.expect_call(append(1, MANY), Purpose::Raft, (1, 1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_successful_transfer_ends_probing() {
    let mut fixture = Fixture::new();
    let (transfer, _heartbeat) = fixture.start_transfer().await;
    transfer.respond(Success);
    assert_eq!(fixture.send(append(1, MANY)).await, Some(Success));
    fixture.expect_call(append(MANY, 2 * MANY), Purpose::Bulk, (MANY, 2 * MANY)).await;
}

#[tokio::test(start_paused = true)]
async fn a_rejected_heartbeat_cancels_the_transfer() {
    let mut fixture = Fixture::new();
    let (transfer, heartbeat) = fixture.start_transfer().await;
    heartbeat.respond(HigherVote(Vote::new(2, 3)));
    assert_eq!(fixture.send(append(1, MANY)).await, Some(HigherVote(Vote::new(2, 3))));
    fixture.expect_call(append(1, MANY), Purpose::Raft, (MANY, MANY)).await;
    assert!(transfer.response.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_failed_heartbeat_keeps_the_transfer() {
    let mut fixture = Fixture::new();
    let (transfer, heartbeat) = fixture.start_transfer().await;
    drop(heartbeat);
    assert!(fixture.sender.send(append(1, MANY), deadline()).await.unwrap().is_err());
    transfer.respond(Success);
    assert_eq!(fixture.send(append(1, MANY)).await, Some(Success));
}
