//! Handles Raft, proposal, lease and ReadIndex RPCs from other nodes.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::stream::{self, BoxStream};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::AppendEntriesRequest;
use rookery_proto::rookery::cluster::v1 as proto;
use rookery_proto::rookery::cluster::v1::raft_server;
use rookery_proto::transport::ConnectionInfo;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::consensus::ballot::WAIT_MAX;
use crate::consensus::snapshot_intake::{Receiver, SnapshotIntake};
use crate::consensus::{ElectionContext, assumptions, history};
use crate::entries::convert::{self, AppendResponse};
use crate::entries::raft::{LogId, Raft, TypeConfig, Vote};
use crate::interface::health::HANGING_SYNC;
use crate::interface::options::WINDOW_ENTRIES;
use crate::liveness::LivenessControl;
use crate::node::shared::SharedNode;
use crate::proposer::intake::ProposalIntake;
use crate::proposer::merger::BatchMerger;
use crate::reader::{NoIndex, ReadIndex};
use crate::storage::disk::DiskGuard;
use crate::transport::admission::PeerInfo;
use crate::transport::authenticated;

/// The `Raft` gRPC service. It exists before the node belongs to a cluster, and outlives its Raft cores.
#[derive(Clone)]
pub(crate) struct RaftService {
    node_name: String,
    raft: watch::Receiver<Option<Raft>>,
    elections: ElectionContext,
    guard: Arc<DiskGuard>,
    merger: BatchMerger,
    liveness: LivenessControl,
    read_index: ReadIndex,
    /// One snapshot is received at a time.
    snapshot_slot: Arc<Semaphore>,
}

impl RaftService {
    pub(crate) fn new(shared: &SharedNode) -> RaftService {
        RaftService {
            node_name: shared.options.node_name.clone(),
            raft: shared.raft.subscribe(),
            elections: shared.elections.clone(),
            guard: Arc::clone(&shared.guard),
            merger: shared.commands.merger.clone(),
            liveness: shared.liveness.clone(),
            read_index: shared.read_index.clone(),
            snapshot_slot: Arc::new(Semaphore::new(1)),
        }
    }

    fn raft(&self) -> Result<Raft, Status> {
        let raft = self.raft.borrow().clone();
        raft.ok_or_else(|| Status::unavailable("replication is not running on this node"))
    }

    async fn append(
        &self,
        from: u64,
        request: proto::AppendEntriesRequest,
    ) -> Result<proto::AppendEntriesResponse, Status> {
        let request = convert::append_request(request).map_err(|error| invalid(&error))?;
        self.admit(from, &request.vote)?;
        // Entries would pile up in memory, and heartbeats would let this node count toward the leader's quorum.
        if self.elections.history.sync_latency().pending >= HANGING_SYNC {
            return Err(Status::unavailable("an fsync of this node's log is hanging"));
        }
        // No leader has term 0, so this is a probe. A core without a vote would take it for a leader's message.
        if request.vote.leader_id.term == 0 {
            let vote =
                self.raft()?.with_raft_state(|state| *state.vote_ref()).await.map_err(|_| stopped())?;
            return Ok(convert::append_response_message(&AppendResponse::HigherVote(vote)));
        }
        self.refuse_contradiction(&request)?;
        let (of_leader, proof) = (request.vote.is_committed(), history::verified_index(&request));
        let answer = assumptions::append(&self.raft()?, request).await.ok_or_else(stopped)?;
        if of_leader && !matches!(answer, AppendResponse::HigherVote(_)) {
            self.elections.leader_contact.note();
        }
        if let (Some(committed), AppendResponse::Success) = (proof, &answer) {
            self.elections.history.mark_verified(committed);
        }
        Ok(convert::append_response_message(&answer))
    }

    /// Rejects leaders until vote recovery is complete, because this node may have lost its vote for a newer leader.
    fn admit(&self, from: u64, vote: &Vote) -> Result<(), Status> {
        own_vote(from, vote)?;
        if vote.is_committed() && !self.elections.vote_recovery.admits_leader() {
            return Err(Status::unavailable(
                "this node has just started and is waiting for the other voters, which may know a newer leader",
            ));
        }
        Ok(())
    }

    /// Whether this node can vote for a node whose log ends with `candidate`. Always, once this node is verified.
    async fn supports(&self, raft: &Raft, candidate: Option<LogId>) -> bool {
        let history = &self.elections.history;
        history.is_log_verified()
            || history.leaderless_for() >= WAIT_MAX
            || self.elections.voters(raft).ask().await.supports(candidate)
    }

    /// Stops replication on this node if the append conflicts with entries that are committed here.
    fn refuse_contradiction(&self, request: &AppendEntriesRequest<TypeConfig>) -> Result<(), Status> {
        let ElectionContext { history, applied, .. } = &self.elections;
        match history.contradiction(request, applied.last()) {
            None => Ok(()),
            Some(found) => {
                let reason = found.explain(&self.node_name);
                history.contradict(&reason);
                Err(Status::failed_precondition(reason))
            }
        }
    }
}

/// A vote that a node sends must be its own.
fn own_vote(from: u64, vote: &Vote) -> Result<(), Status> {
    if vote.leader_id.node_id == from {
        Ok(())
    } else {
        Err(Status::permission_denied("the vote belongs to another node"))
    }
}

fn invalid(error: &convert::ConvertError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped() -> Status {
    Status::unavailable("the Raft core has stopped")
}

impl raft_server::Raft for RaftService {
    async fn append_entries(
        &self,
        request: Request<proto::AppendEntriesRequest>,
    ) -> Result<Response<proto::AppendEntriesResponse>, Status> {
        let from = authenticated(&request)?;
        self.append(from, request.into_inner()).await.map(Response::new)
    }

    type ReplicateStream = BoxStream<'static, Result<proto::AppendEntriesResponse, Status>>;

    async fn replicate(
        &self,
        request: Request<Streaming<proto::AppendEntriesRequest>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        let (metadata, extensions, requests) = request.into_parts();
        let call = Request::from_parts(metadata, extensions, ());
        authenticated(&call)?;
        let answers =
            stream::try_unfold((self.clone(), call, requests), |(service, call, mut requests)| async {
                let Some(request) = requests.message().await? else { return Ok(None) };
                // The node may have been removed since the stream began.
                let answer = service.append(authenticated(&call)?, request).await?;
                Ok(Some((answer, (service, call, requests))))
            });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn vote(
        &self,
        request: Request<proto::VoteRequest>,
    ) -> Result<Response<proto::VoteResponse>, Status> {
        let from = authenticated(&request)?;
        let request =
            convert::vote_request::<TypeConfig>(request.into_inner()).map_err(|error| invalid(&error))?;
        own_vote(from, &request.vote)?;
        let raft = self.raft()?;
        // A pre-vote; see `ballot`.
        if request.vote.leader_id.term == 0 {
            if !self.elections.leader_contact.needs_leader(&raft) {
                return Err(Status::failed_precondition("this node has a leader"));
            }
            if self.elections.leader_contact.unfit_leader() == Some(from) {
                return Err(Status::failed_precondition("the caller was just deposed as an unfit leader"));
            }
        } else if !self.supports(&raft, request.last_log_id).await {
            return Err(Status::failed_precondition(
                "this node has just started and is waiting for the other voters, which may have a longer log",
            ));
        }
        let answer = assumptions::vote(&raft, request).await.ok_or_else(stopped)?;
        let unproven = !self.elections.history.is_log_verified();
        Ok(Response::new(proto::VoteResponse { unproven, ..convert::vote_response_message(&answer) }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotChunk>>,
    ) -> Result<Response<proto::InstallSnapshotResponse>, Status> {
        let from = authenticated(&request)?;
        let raft = self.raft()?;
        let local_member = self.elections.local_member.get();
        let receiver = Receiver {
            raft,
            snapshots: Arc::clone(&local_member.expect("only a cluster member replicates").snapshots),
            guard: Arc::clone(&self.guard),
            leader_contact: Arc::clone(&self.elections.leader_contact),
            applied: Arc::clone(&self.elections.applied),
            slot: Arc::clone(&self.snapshot_slot),
        };
        let intake = SnapshotIntake::begin(receiver, request.into_inner()).await?;
        self.admit(from, &intake.vote)?;
        let vote = intake.run().await?;
        Ok(Response::new(proto::InstallSnapshotResponse { vote: Some(convert::vote_message(&vote)) }))
    }

    type ProposeStream = BoxStream<'static, Result<proto::ProposeResponse, Status>>;

    async fn propose(
        &self,
        request: Request<Streaming<proto::ProposeRequest>>,
    ) -> Result<Response<Self::ProposeStream>, Status> {
        let from = authenticated(&request)?;
        let raft = self.raft()?;
        if raft.metrics().borrow_watched().state != ServerState::Leader {
            return Err(Status::failed_precondition("this node is not the leader"));
        }
        let (guard, merger) = (Arc::clone(&self.guard), self.merger.clone());
        let intake = ProposalIntake { raft, guard, merger, from };
        let (answers, receiver) = mpsc::channel(WINDOW_ENTRIES);
        tokio::spawn(intake.run(request.into_inner(), answers).boxed());
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn renew_lease(
        &self,
        request: Request<proto::RenewLeaseRequest>,
    ) -> Result<Response<proto::RenewLeaseResponse>, Status> {
        let from = authenticated(&request)?;
        let info = ConnectionInfo::get::<PeerInfo>(request.extensions());
        let mut origins = info.map(|info| info.admission.origins.to_wire()).unwrap_or_default();
        // A node's own entry comes from a search for duplicates, so it may be a loopback address or a clone's.
        let own_id = self.elections.local_member.get().map(|own| own.node_id);
        origins.retain(|origin| Some(origin.node_id) != own_id);
        let answer = self.liveness.answer(from, request.into_inner());
        Ok(Response::new(proto::RenewLeaseResponse { origins, ..answer }))
    }

    async fn read_index(
        &self,
        request: Request<proto::ReadIndexRequest>,
    ) -> Result<Response<proto::ReadIndexResponse>, Status> {
        authenticated(&request)?;
        let index = self.read_index.get().await.map_err(|refused| match refused {
            NoIndex::NotLeader => Status::failed_precondition(refused.to_string()),
            NoIndex::NoQuorum => Status::unavailable(refused.to_string()),
        })?;
        Ok(Response::new(proto::ReadIndexResponse { index }))
    }
}
