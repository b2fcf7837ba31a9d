//! Opens one TLS connection to a peer.

use std::future::ready;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use futures::{FutureExt as _, TryFutureExt as _};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::{Service, service_fn};

use super::{CONNECTION_WINDOW_BYTES, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, STREAM_WINDOW_BYTES};
use crate::pki::{self, PeerIdentity, SessionBinding, session_binding};

/// The total timeout for name resolution, the TCP connect and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay before the fallback address is tried in parallel. A pod's former IP address silently drops packets.
const HEAD_START: Duration = Duration::from_millis(200);

/// The destination and TLS settings of a connection.
#[derive(Clone)]
pub(crate) struct DialTarget {
    /// `host:port`.
    pub(crate) address: String,
    /// Returns a fallback address. Called on each attempt, because a channel reuses its target.
    pub(crate) elsewhere: Option<Arc<dyn Fn() -> Option<SocketAddr> + Send + Sync>>,
    /// The name that the other end's certificate must carry.
    pub(crate) name: ServerName<'static>,
    pub(crate) tls: Arc<ClientConfig>,
    /// The address from which to dial.
    pub(crate) source: Option<IpAddr>,
}

/// Connects to the target's address, or to its fallback address if the first fails or is slow.
pub(crate) async fn dial(target: DialTarget) -> io::Result<TlsStream<TcpStream>> {
    let connecting = async {
        let mut first = dial_at(&target, &target.address);
        let Some(elsewhere) = target.elsewhere.as_ref().and_then(|find| find()) else { return first.await };
        let elsewhere = elsewhere.to_string();
        let second = dial_at(&target, &elsewhere);
        match tokio::time::timeout(HEAD_START, &mut first).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => second.await.or(Err(error)),
            Err(_elapsed) => match select(first, second).await {
                Either::Left((Ok(stream), _)) | Either::Right((Ok(stream), _)) => Ok(stream),
                Either::Left((Err(error), second)) => second.await.or(Err(error)),
                Either::Right((Err(_not_there), first)) => first.await,
            },
        }
    };
    tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_elapsed| io::ErrorKind::TimedOut)?
}

fn dial_at<'a>(target: &'a DialTarget, address: &'a str) -> BoxFuture<'a, io::Result<TlsStream<TcpStream>>> {
    Box::pin(async move {
        let stream = connect(address, target.source).await?;
        let connector = TlsConnector::from(Arc::clone(&target.tls));
        connector.connect(target.name.clone(), stream).await.inspect_err(pki::tls::log_threshold_mismatch)
    })
}

async fn connect(address: &str, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut failure = io::Error::from(io::ErrorKind::NotFound);
    for address in super::resolver::resolve(address).await? {
        match connect_to(address, source).await {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// Opens a TCP connection.
pub(crate) async fn connect_to(address: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if let Some(source) = source.filter(|source| source.is_ipv4() == address.is_ipv4()) {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    let stream = socket.connect(address).await?;
    super::configure(&stream)?;
    Ok(stream)
}

/// A channel that dials when it is used, and again after its connection was lost.
pub(crate) fn lazy_channel(target: DialTarget) -> Channel {
    endpoint().connect_with_connector_lazy(connector(Box::new(move || dial(target.clone()).boxed())))
}

/// Connects to whichever node listens at `address`, for an introduction (the join handshake). Also returns the TLS
/// channel binding for the handshake's proofs. The channel does not reconnect.
///
/// # Errors
/// When there is no connection within a second.
pub(crate) async fn introduction_channel(
    address: &str,
    source: Option<IpAddr>,
) -> io::Result<(Channel, SessionBinding)> {
    let tls = pki::tls::introduction_client().map_err(io::Error::other)?;
    let name = pki::name::server_name(0);
    let stream = dial(DialTarget { address: address.to_owned(), elsewhere: None, name, tls, source }).await?;
    let binding = session_binding(stream.get_ref().1).map_err(io::Error::other)?;
    let mut stream = Some(stream);
    let once = move || ready(stream.take().ok_or_else(|| io::ErrorKind::NotConnected.into())).boxed();
    let channel =
        endpoint().connect_with_connector(connector(Box::new(once))).await.map_err(io::Error::other)?;
    Ok((channel, binding))
}

/// The node named by the certificate presented at `address`. That proves nothing yet: the certificate is not verified.
///
/// # Errors
/// When there is no connection within a second, or no node of a cluster answers.
pub(crate) async fn unverified_identity_at(
    address: SocketAddr,
    source: Option<IpAddr>,
) -> io::Result<PeerIdentity> {
    let tls = pki::tls::introduction_client().map_err(io::Error::other)?;
    let name = pki::name::server_name(0);
    let stream =
        dial(DialTarget { address: address.to_string(), elsewhere: None, name, tls, source }).await?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let certificate = certificate.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))?;
    PeerIdentity::of_certificate(certificate).map_err(io::Error::other)
}

/// Both kinds of channel have this one type of connector, so that tonic's client is compiled once.
fn connector(
    mut open: Box<dyn FnMut() -> BoxFuture<'static, io::Result<TlsStream<TcpStream>>> + Send>,
) -> impl Service<Uri, Response = TokioIo<TlsStream<TcpStream>>, Error = io::Error, Future: Send> + Send {
    service_fn(move |_uri| open().map_ok(TokioIo::new))
}

fn endpoint() -> Endpoint {
    // This URI only sets the requests' `:authority`. The connectors above choose the address and handle TLS.
    Endpoint::from_static("http://rookery.peer")
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
}
