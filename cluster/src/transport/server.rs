//! The peer listener: accepts TLS connections, identifies the caller, and hands them to the gRPC services.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use rookery_background::task;
use rookery_proto::Services;
use rookery_proto::transport::{self, Connection, ConnectionInfo, HttpService};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;

use super::admission::{PeerAdmission, PeerInfo};
use super::arrivals::ReceivedBytes;
use super::{
    CONNECTION_WINDOW_BYTES, FRAME_BYTES_MAX, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, STREAM_WINDOW_BYTES,
};
use crate::interface::stream_threads::StreamThreads;
use crate::pki::tls::{ServerTls, carries_stream, log_threshold_mismatch};
use crate::pki::{PeerIdentity, session_binding};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Limit on concurrent handshakes. Further connections are closed at once.
const HANDSHAKES_MAX: usize = 256;
/// Limit on connections from members, each of which needs up to six. Further connections are closed at once.
const MEMBER_CONNECTIONS_MAX: usize = 384;
/// Limit on connections without a certificate. It is separate, so that they cannot crowd out members.
const UNKNOWN_CONNECTIONS_MAX: usize = 64;
/// Maximum lifetime of a connection without a certificate, which is only needed for the short join handshake.
const UNKNOWN_LIFETIME: Duration = Duration::from_secs(60);
/// Limit on concurrent calls per connection.
const CALLS_MAX: u32 = 256;
/// The socket read buffer. Without it, TLS would make a system call for every 4 KiB.
const READ_BYTES: usize = 64 * 1024;
/// The delay after `accept` fails, for example for lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// A running peer listener. Dropping it ends the listener and its connections.
pub(crate) struct PeerServer {
    tls: Arc<RwLock<ServerTls>>,
    admission: Arc<PeerAdmission>,
    address: SocketAddr,
    tasks: Vec<JoinHandle<()>>,
}

impl PeerServer {
    /// Serves `services` on `listener`: the members' streams on `threads`, and all else on the current runtime.
    ///
    /// # Errors
    /// If the listener cannot be registered with the runtime.
    pub(crate) fn start(
        listener: std::net::TcpListener,
        tls: ServerTls,
        admission: Arc<PeerAdmission>,
        services: Services,
        threads: StreamThreads,
    ) -> io::Result<PeerServer> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?;
        let tls = Arc::new(RwLock::new(tls));
        let service = HttpService::new(services);
        let mut tasks = Vec::new();
        let mut serve_on = |runtime: &Handle| {
            let (accepted, incoming) = mpsc::channel(1);
            tasks.push(
                runtime.spawn(task::essential("peer server", serve(service.clone(), incoming)).boxed()),
            );
            accepted
        };
        let acceptor = Acceptor {
            tls: Arc::clone(&tls),
            admission: Arc::clone(&admission),
            accepted: serve_on(&Handle::current()),
            accepted_streams: threads.runtimes().iter().map(serve_on).collect(),
            threads,
            handshakes: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            members: Arc::new(Semaphore::new(MEMBER_CONNECTIONS_MAX)),
            unknown: Arc::new(Semaphore::new(UNKNOWN_CONNECTIONS_MAX)),
        };
        tasks.push(tokio::spawn(
            task::essential("peer listener", accept(listener, Arc::new(acceptor))).boxed(),
        ));
        Ok(PeerServer { tls, admission, address, tasks })
    }

    /// Replaces the TLS configuration for new connections.
    pub(crate) fn set_tls(&self, tls: ServerTls) {
        *self.tls.write() = tls;
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for PeerServer {
    fn drop(&mut self) {
        self.admission.close();
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

fn serve(
    service: HttpService,
    incoming: mpsc::Receiver<Connection>,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    let server = Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_concurrent_streams(CALLS_MAX);
    transport::serve(server, service, Box::pin(ReceiverStream::new(incoming)), pending().boxed())
}

struct Acceptor {
    tls: Arc<RwLock<ServerTls>>,
    admission: Arc<PeerAdmission>,
    accepted: mpsc::Sender<Connection>,
    /// One server for each of `threads`.
    accepted_streams: Vec<mpsc::Sender<Connection>>,
    threads: StreamThreads,
    handshakes: Arc<Semaphore>,
    members: Arc<Semaphore>,
    unknown: Arc<Semaphore>,
}

async fn accept(listener: TcpListener, acceptor: Arc<Acceptor>) {
    loop {
        match listener.accept().await {
            Ok((stream, remote)) => {
                let Ok(slot) = Arc::clone(&acceptor.handshakes).try_acquire_owned() else {
                    tracing::warn!(%remote, "too many concurrent peer handshakes");
                    continue;
                };
                tokio::spawn(greet(Arc::clone(&acceptor), stream, remote, slot).boxed());
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

async fn greet(acceptor: Arc<Acceptor>, stream: TcpStream, remote: SocketAddr, slot: OwnedSemaphorePermit) {
    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.handshake(stream, remote)).await;
    match handshake.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into())) {
        // Sending fails only during shutdown.
        Ok((stream, server)) => drop(server.send(stream).await),
        Err(error) => tracing::debug!(%remote, %error, "rejected a peer connection"),
    }
    drop(slot);
}

impl Acceptor {
    /// Returns the connection, and the server to which it belongs.
    async fn handshake(
        &self,
        stream: TcpStream,
        remote: SocketAddr,
    ) -> io::Result<(Connection, &mpsc::Sender<Connection>)> {
        super::configure(&stream)?;
        let tls = self.tls.read().clone();
        let stream = BufReader::with_capacity(READ_BYTES, stream);
        let mut stream = TlsAcceptor::from(tls).accept(stream).await.inspect_err(log_threshold_mismatch)?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let identity = certificate.map(PeerIdentity::of_certificate).transpose().map_err(io::Error::other)?;
        let slots = if identity.is_some() { &self.members } else { &self.unknown };
        let slot = Arc::clone(slots).try_acquire_owned().map_err(io::Error::other)?;
        if let Some(member) = identity.as_ref().filter(|identity| self.admission.check(identity).is_ok()) {
            self.admission.origins.note(member.node_id, remote.ip());
        }
        let refused = self.admission.until_refused(identity.as_ref().map(|identity| identity.node_id));
        let lifetime = if identity.is_some() { Duration::MAX } else { UNKNOWN_LIFETIME };
        let refused = Box::pin(async move {
            // Ends on the timeout or on refusal.
            let _over = tokio::time::timeout(lifetime, refused).await;
        });
        let streaming_member = identity.as_ref().filter(|_| carries_stream(stream.get_ref().1));
        let server = match streaming_member.and_then(|member| self.threads.incoming(member.node_id)) {
            Some(position) => {
                self.threads.adopt(position, stream.get_mut().0.get_mut())?;
                &self.accepted_streams[position]
            }
            None => &self.accepted,
        };
        let binding = session_binding(stream.get_ref().1).map_err(io::Error::other)?;
        let (admission, received) = (Arc::clone(&self.admission), ReceivedBytes::default());
        let info = PeerInfo { identity, binding, remote, admission, received: received.clone() };
        let stream = PeerStream { stream, refused, received, _slot: slot };
        Ok((Connection::new(stream, remote, ConnectionInfo::new(info)), server))
    }
}

/// A peer's connection. Reads fail once the peer is removed or this node shuts down.
struct PeerStream {
    stream: TlsStream<BufReader<TcpStream>>,
    refused: Pin<Box<dyn Future<Output = ()> + Send>>,
    received: ReceivedBytes,
    _slot: OwnedSemaphorePermit,
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.refused.as_mut().poll(cx).is_ready() {
            // The future must not be polled again.
            self.refused = Box::pin(std::future::ready(()));
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let filled = buf.filled().len();
        let result = Pin::new(&mut self.stream).poll_read(cx, buf);
        self.received.add(buf.filled().len() - filled);
        result
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
