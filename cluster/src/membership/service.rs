//! Accepts membership change requests on any node, and forwards them to the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_proto::rookery::cluster::v1::change_request::Change;
use rookery_proto::rookery::cluster::v1::membership_client::MembershipClient;
use rookery_proto::rookery::cluster::v1::membership_server::{Membership, MembershipServer};
use rookery_proto::rookery::cluster::v1::{
    ChangeRequest, ChangeResponse, FenceRequest, FenceResponse, IdentifyRequest, IdentifyResponse,
    JoinRequest, JoinResponse, LocateRequest, LocateResponse, TakeOverRequest, TakeOverResponse,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::change::{ChangeError, Changer};
use super::dial::MESSAGE_BYTES_MAX;
use super::introduction::Host;
use super::{ChangeReport, MembershipError, fencing};
use crate::interface::node_names::node_label;
use crate::interface::peer::BoxFuture;
use crate::transport::{Purpose, authenticated};

/// Maximum number of times that a request is forwarded.
const HOPS_MAX: u32 = 3;
/// The timeout of a forwarded request, which exceeds the leader's own timeout.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(25);

/// Routes change requests to the leader. Clones share their state.
#[derive(Clone)]
pub(crate) struct Router {
    changer: Arc<Changer>,
    /// The random ID of this process.
    pub(super) instance: Bytes,
}

impl Router {
    pub(crate) fn new(changer: Arc<Changer>, instance: Bytes) -> Router {
        Router { changer, instance }
    }

    pub(crate) fn changer(&self) -> &Arc<Changer> {
        &self.changer
    }

    /// The gRPC service.
    pub(crate) fn service(&self) -> MembershipServer<Router> {
        MembershipServer::new(self.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Performs a change locally if this node is the leader, and forwards it otherwise.
    pub(crate) async fn ask(&self, change: Change) -> Result<ChangeReport, MembershipError> {
        let request = ChangeRequest { change: Some(change), hops: 0 };
        match self.route(request).await {
            Ok(response) if response.refused.is_empty() => {
                Ok(ChangeReport { warning: Some(response.warning).filter(|warning| !warning.is_empty()) })
            }
            Ok(response) => Err(MembershipError::Refused { reason: response.refused }),
            Err(status) => Err(MembershipError::Unavailable { reason: status.message().to_owned() }),
        }
    }

    async fn route(&self, request: ChangeRequest) -> Result<ChangeResponse, Status> {
        let leader = match self.make(request.change.clone()).await {
            Ok(response) => return Ok(response),
            Err(ChangeError::NotLeader { leader }) => leader,
            Err(error @ (ChangeError::Refused(_) | ChangeError::NotAdmitted(_))) => {
                return Ok(ChangeResponse { refused: error.to_string(), ..ChangeResponse::default() });
            }
            Err(error) => return Err(Status::unavailable(error.to_string())),
        };
        if request.hops >= HOPS_MAX {
            return Err(Status::unavailable("the nodes do not agree on a leader at the moment"));
        }
        match leader {
            Some(leader) => self.forward(leader, request).await,
            None => Err(Status::unavailable("there is no leader at the moment")),
        }
    }

    async fn forward(&self, node_id: u64, request: ChangeRequest) -> Result<ChangeResponse, Status> {
        let channel = self.changer.channels.channel(node_id, Purpose::Raft);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = ChangeRequest { hops: request.hops + 1, ..request };
        let answer = timeout(FORWARD_TIMEOUT, MembershipClient::new(channel).change(request)).await;
        let answer = answer.map_err(|_elapsed| {
            Status::unavailable(format!(
                "{} does not answer; the change may still take effect",
                node_label(node_id)
            ))
        })?;
        Ok(answer?.into_inner())
    }

    /// Makes the change, if this node leads.
    async fn make(&self, change: Option<Change>) -> Result<ChangeResponse, ChangeError> {
        let change =
            change.ok_or_else(|| ChangeError::NotAdmitted("the request contains no change".to_owned()))?;
        let mut response = ChangeResponse::default();
        match change {
            Change::Remove(node_id) => self.changer.remove(node_id).await?,
            Change::Promote(node_id) => {
                let warning = self.changer.promote(node_id).await?;
                response.warning = warning.map(|warning| warning.to_string()).unwrap_or_default();
            }
            Change::TransferLeaderTo(node_id) => self.changer.transfer(node_id).await?,
            Change::SetAddress(set) => self.changer.set_address(set).await?,
            Change::SetLease(lease_ms) => self.changer.set_lease(lease_ms).await?,
        }
        Ok(response)
    }

    /// Like [`Self::ask`], but falls back to each member in turn. A node whose address has changed gets no heartbeats,
    /// so it may not know the leader.
    pub(crate) async fn ask_any_member(&self, change: Change) -> Result<ChangeReport, MembershipError> {
        let mut answer = self.ask(change.clone()).await;
        for node_id in self.changer.peers().into_keys() {
            if !matches!(answer, Err(MembershipError::Unavailable { .. })) {
                break;
            }
            if node_id != self.changer.node_id() {
                let request = ChangeRequest { change: Some(change.clone()), hops: 0 };
                answer = match self.forward(node_id, request).await {
                    Ok(response) if response.refused.is_empty() => Ok(ChangeReport::default()),
                    Ok(response) => Err(MembershipError::Refused { reason: response.refused }),
                    Err(status) => Err(MembershipError::Unavailable { reason: status.message().to_owned() }),
                };
            }
        }
        answer
    }
}

impl Membership for Router {
    async fn change(&self, request: Request<ChangeRequest>) -> Result<Response<ChangeResponse>, Status> {
        let from = authenticated(&request)?;
        let request = request.into_inner();
        // A member may only change its own address. A request that a member forwards for another has passed this check
        // there.
        if let (Some(Change::SetAddress(set)), 0 | 1) = (&request.change, request.hops)
            && set.node_id != from
        {
            return Err(Status::permission_denied("a node may only change its own address"));
        }
        self.route(request).await.map(Response::new)
    }

    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        authenticated(&request)?;
        Ok(Response::new(IdentifyResponse { instance: self.instance.clone() }))
    }

    async fn locate(&self, request: Request<LocateRequest>) -> Result<Response<LocateResponse>, Status> {
        self.changer.locate(authenticated(&request)?).await.map(Response::new)
    }

    async fn fence(&self, request: Request<FenceRequest>) -> Result<Response<FenceResponse>, Status> {
        authenticated(&request)?;
        Ok(Response::new(fencing::stop_serving(&self.changer.applied).await))
    }

    async fn take_over(
        &self,
        request: Request<TakeOverRequest>,
    ) -> Result<Response<TakeOverResponse>, Status> {
        let from = authenticated(&request)?;
        let refused = match self.changer.take_over(from, request.into_inner()).await {
            Ok(()) => String::new(),
            Err(error) => error.to_string(),
        };
        Ok(Response::new(TakeOverResponse { refused }))
    }
}

impl Host for Router {
    fn cluster_id(&self) -> Option<String> {
        self.changer.local_member.get().map(|local_member| local_member.cluster_id.clone())
    }

    fn member_addresses(&self) -> Vec<String> {
        self.changer.peers().into_values().map(|peer| peer.address).collect()
    }

    fn admit(&self, request: JoinRequest) -> BoxFuture<JoinResponse> {
        let changer = Arc::clone(&self.changer);
        Box::pin(async move {
            let refused = |refused: String| JoinResponse { refused, ..JoinResponse::default() };
            match changer.admit(request).await {
                Ok(response) => response,
                Err(ChangeError::NotLeader { leader }) => {
                    let address =
                        leader.and_then(|leader| changer.peers().remove(&leader)).map(|peer| peer.address);
                    let reason = match &address {
                        Some(_) => "the contacted node is not the leader",
                        None => "there is no leader at the moment",
                    };
                    JoinResponse { ask_address: address.unwrap_or_default(), ..refused(reason.to_owned()) }
                }
                Err(error) => refused(error.to_string()),
            }
        })
    }
}
