//! The client for hello and join requests. It uses TLS without verifying the server's certificate, and authenticates
//! with the join secret instead ([`super::proof`]).

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::introduction_client::IntroductionClient;
use rookery_proto::rookery::cluster::v1::{HelloRequest, HelloResponse, JoinRequest, JoinResponse};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::proof::{JoinSecret, SecretDiffers};
use crate::pki::SessionBinding;
use crate::transport::dial::introduction_channel;
use crate::transport::resolver;

/// The timeout for a DNS lookup, and for a hello request including its connection.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a join request, which takes several commits.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of socket addresses tried for one name.
const RESOLVED_MAX: usize = 16;
/// Maximum size of a request or response.
pub(crate) const MESSAGE_BYTES_MAX: usize = 32 * 1024;

/// Why a hello or join request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("cannot resolve the address: {0}")]
    Resolve(std::io::Error),
    #[error("cannot connect: {0}")]
    Connect(#[from] std::io::Error),
    #[error("no answer in {} s", .0.as_secs())]
    Timeout(Duration),
    #[error(transparent)]
    Secret(#[from] SecretDiffers),
    #[error("{0}")]
    Refused(String),
}

impl From<Status> for DialError {
    fn from(status: Status) -> DialError {
        match status.code() {
            Code::Unauthenticated => DialError::Secret(SecretDiffers),
            _ => DialError::Refused(status.message().to_owned()),
        }
    }
}

/// Sends hello and join requests, each on a new connection.
#[derive(Clone)]
pub(crate) struct Dialer {
    source: Option<IpAddr>,
    secret: JoinSecret,
}

impl Dialer {
    /// `source` is the local IP to bind outgoing connections to, if any.
    pub(crate) fn new(source: Option<IpAddr>, secret: JoinSecret) -> Dialer {
        Dialer { source, secret }
    }

    /// The socket addresses of a host and port.
    pub(crate) async fn resolve(address: &str) -> Result<Vec<SocketAddr>, DialError> {
        let found = timeout(HELLO_TIMEOUT, resolver::resolve(address)).await;
        let found = found.map_err(|_elapsed| DialError::Timeout(HELLO_TIMEOUT))?;
        Ok(found.map_err(DialError::Resolve)?.into_iter().take(RESOLVED_MAX).collect())
    }

    /// Asks the node at an address to identify itself. The proof in the response is verified.
    pub(crate) async fn hello(
        &self,
        address: SocketAddr,
        mut request: HelloRequest,
    ) -> Result<HelloResponse, DialError> {
        let ask = async {
            let (mut client, binding) = self.connect(address).await?;
            self.secret.sign_hello_request(binding, &mut request);
            let nonce = request.nonce.clone();
            let response = client.hello(request).await?.into_inner();
            self.secret.verify_hello_response(binding, &nonce, &response)?;
            Ok(response)
        };
        timeout(HELLO_TIMEOUT, Box::pin(ask)).await.unwrap_or(Err(DialError::Timeout(HELLO_TIMEOUT)))
    }

    /// Asks to become a member. The proof in the response is verified.
    pub(crate) async fn join(
        &self,
        address: SocketAddr,
        mut request: JoinRequest,
    ) -> Result<JoinResponse, DialError> {
        let ask = async {
            let (mut client, binding) = self.connect(address).await?;
            self.secret.sign_join_request(binding, &mut request);
            let nonce = request.nonce.clone();
            let response = client.join(request).await?.into_inner();
            self.secret.verify_join_response(binding, &nonce, &response)?;
            Ok(response)
        };
        timeout(JOIN_TIMEOUT, Box::pin(ask)).await.unwrap_or(Err(DialError::Timeout(JOIN_TIMEOUT)))
    }

    async fn connect(
        &self,
        address: SocketAddr,
    ) -> Result<(IntroductionClient<Channel>, SessionBinding), DialError> {
        let (channel, binding) = introduction_channel(&address.to_string(), self.source).await?;
        let client = IntroductionClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Ok((client, binding))
    }
}
