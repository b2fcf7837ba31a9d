//! Handles hello and join requests from nodes that have no certificate yet. A request without valid proof of the join
//! secret is rejected after a delay.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_proto::rookery::cluster::v1::introduction_server::{Introduction, IntroductionServer};
use rookery_proto::rookery::cluster::v1::{
    Candidate, HelloRequest, HelloResponse, JoinRequest, JoinResponse,
};
use rookery_proto::transport::ConnectionInfo;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status};

use super::bootstrap::{DiscoveryState, LABEL_BYTES_MAX, OwnSettings};
use super::dial::MESSAGE_BYTES_MAX;
use super::proof::{JoinSecret, SecretDiffers};
use crate::interface::peer::BoxFuture;
use crate::storage::join_request::REQUEST_ID_BYTES;
use crate::transport::admission::PeerInfo;
use crate::transport::origins::in_place_of_name;

/// Maximum number of concurrent join requests. Further ones are rejected, and the caller retries.
const JOINS_MAX: usize = 16;
/// The delay before an invalid proof is rejected.
const PENALTY: Duration = Duration::from_secs(1);
/// Maximum number of delayed rejections. Further invalid proofs are rejected immediately.
const PENALTIES_MAX: usize = 64;
/// The minimum interval between log lines about invalid proofs from one IP address.
const LOG_AGAIN: Duration = Duration::from_secs(10);
/// Maximum number of IP addresses tracked for that rate limit.
const LOGGED_MAX: usize = 256;
/// Maximum number of callers whose source IP is remembered. Further callers are reachable only at their advertised
/// address.
const CALLERS_MAX: usize = 32;

/// The membership operations that the [`Introducer`] needs.
pub(crate) trait Host: Send + Sync + 'static {
    /// The cluster ID, once this node is a member.
    fn cluster_id(&self) -> Option<String>;
    /// The members' advertised addresses.
    fn member_addresses(&self) -> Vec<String>;
    /// Admits, rejects or redirects a node that has proven the join secret.
    fn admit(&self, request: JoinRequest) -> BoxFuture<JoinResponse>;
}

/// The `Introduction` gRPC service and this node's discovery state. Clones share the state.
#[derive(Clone)]
pub(crate) struct Introducer {
    inner: Arc<Inner>,
}

struct Inner {
    secret: JoinSecret,
    me: OwnSettings,
    discovery: Mutex<DiscoveryState>,
    host: Mutex<Option<Arc<dyn Host>>>,
    joins: Semaphore,
    penalties: Semaphore,
    logged: Mutex<HashMap<IpAddr, Instant>>,
    /// The source IP of each caller, by advertised address.
    callers: Mutex<HashMap<String, IpAddr>>,
}

impl Introducer {
    /// Creates the service, which reports no cluster until its host has one.
    pub(crate) fn new(secret: JoinSecret, me: OwnSettings) -> Introducer {
        Introducer {
            inner: Arc::new(Inner {
                secret,
                discovery: Mutex::new(DiscoveryState::new(me.clone())),
                me,
                host: Mutex::new(None),
                joins: Semaphore::new(JOINS_MAX),
                penalties: Semaphore::new(PENALTIES_MAX),
                logged: Mutex::default(),
                callers: Mutex::default(),
            }),
        }
    }

    /// The gRPC service.
    pub(crate) fn service(&self) -> IntroductionServer<Introducer> {
        IntroductionServer::new(self.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Sets the host that admits nodes, once this node is a member.
    pub(crate) fn set_host(&self, host: Arc<dyn Host>) {
        *self.inner.host.lock() = Some(host);
    }

    /// This node's bootstrap settings.
    pub(crate) fn me(&self) -> &OwnSettings {
        &self.inner.me
    }

    /// Gives locked access to the nodes and clusters discovered so far.
    pub(crate) fn discovery<T>(&self, with: impl FnOnce(&mut DiscoveryState) -> T) -> T {
        with(&mut self.inner.discovery.lock())
    }

    /// The nodes without a cluster that this node knows.
    pub(crate) fn candidates(&self) -> Vec<Candidate> {
        let seen = self.discovery(|discovery| discovery.sees());
        seen.into_iter().map(|label| Candidate { name: label.name, address: label.address }).collect()
    }

    /// A fallback for `address` that uses the node's source IP, because its DNS name may not resolve yet.
    pub(crate) fn origin_of(&self, address: &str) -> Option<SocketAddr> {
        in_place_of_name(address, *self.inner.callers.lock().get(address)?)
    }

    fn note_origin(&self, address: &str, ip: IpAddr) {
        let mut callers = self.inner.callers.lock();
        if address.len() <= LABEL_BYTES_MAX && (callers.len() < CALLERS_MAX || callers.contains_key(address))
        {
            callers.insert(address.to_owned(), ip);
        }
    }

    fn member(&self) -> Option<(Arc<dyn Host>, String)> {
        let host = self.inner.host.lock().clone()?;
        let cluster_id = host.cluster_id()?;
        Some((host, cluster_id))
    }

    fn answer_hello(&self, request: &HelloRequest) -> HelloResponse {
        let me = self.me();
        let mut response = HelloResponse {
            name: me.label.name.clone(),
            address: me.label.address.clone(),
            instance: me.instance.clone().into(),
            expect_voters: u32::from(me.expect_voters.unwrap_or_default()),
            ..HelloResponse::default()
        };
        match self.member() {
            Some((host, cluster_id)) => {
                response.cluster_id = cluster_id;
                response.member_addresses = host.member_addresses();
            }
            None => {
                self.discovery(|discovery| {
                    discovery.mention(&request.address);
                    request.candidates.iter().for_each(|candidate| discovery.mention(&candidate.address));
                });
                response.candidates = self.candidates();
            }
        }
        response
    }

    async fn answer_join(&self, request: JoinRequest) -> Result<JoinResponse, Status> {
        let refused = |rule: &str| JoinResponse { refused: rule.to_owned(), ..JoinResponse::default() };
        let is_label = |text: &str| !text.is_empty() && text.len() <= LABEL_BYTES_MAX;
        if !is_label(&request.name) || !is_label(&request.address) {
            return Ok(refused("name and address must have 1 to 255 bytes"));
        }
        if request.request_id.len() != REQUEST_ID_BYTES {
            return Ok(refused("the request ID must have 16 bytes"));
        }
        let Some((host, _)) = self.member() else {
            return Ok(refused("the contacted node is not a cluster member either"));
        };
        let Ok(_slot) = self.inner.joins.try_acquire() else {
            return Err(Status::resource_exhausted("too many concurrent join requests"));
        };
        Ok(host.admit(request).await)
    }

    /// Logs an invalid proof and rejects it after a delay.
    async fn refuse(&self, remote: SocketAddr, differs: SecretDiffers) -> Status {
        if self.may_log(remote.ip()) {
            tracing::warn!(%remote, "join secret differs: rejected a request from a node with a different secret");
        }
        if let Ok(_slot) = self.inner.penalties.try_acquire() {
            sleep(PENALTY).await;
        }
        Status::unauthenticated(differs.to_string())
    }

    fn may_log(&self, remote: IpAddr) -> bool {
        let now = Instant::now();
        let mut logged = self.inner.logged.lock();
        logged.retain(|_, at| now - *at < LOG_AGAIN);
        let may = logged.len() < LOGGED_MAX && !logged.contains_key(&remote);
        if may {
            logged.insert(remote, now);
        }
        may
    }
}

impl Introduction for Introducer {
    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloResponse>, Status> {
        let PeerInfo { binding, remote, .. } = connection(&request)?;
        let request = request.into_inner();
        let secret = &self.inner.secret;
        if let Err(differs) = secret.verify_hello_request(binding, &request) {
            return Err(self.refuse(remote, differs).await);
        }
        self.note_origin(&request.address, remote.ip());
        let mut response = self.answer_hello(&request);
        secret.sign_hello_response(binding, &request.nonce, &mut response);
        Ok(Response::new(response))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let PeerInfo { binding, remote, admission, .. } = connection(&request)?;
        let request = request.into_inner();
        let secret = &self.inner.secret;
        if let Err(differs) = secret.verify_join_request(binding, &request) {
            return Err(self.refuse(remote, differs).await);
        }
        let nonce = request.nonce.clone();
        let mut response = self.answer_join(request).await?;
        if !response.certificate.is_empty() {
            // Record the source IP now, because the new member makes no calls until it has received the log.
            admission.origins.note(response.node_id, remote.ip());
        }
        secret.sign_join_response(binding, &nonce, &mut response);
        Ok(Response::new(response))
    }
}

fn connection<T>(request: &Request<T>) -> Result<PeerInfo, Status> {
    let info = ConnectionInfo::get::<PeerInfo>(request.extensions());
    info.cloned().ok_or_else(|| Status::internal("the connection is not known"))
}
