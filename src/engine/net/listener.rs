//! The accept loop of one listener, TCP or TLS.
//!
//! Accepts, applies socket options, runs the TLS handshake in its own task, and hands the finished connection to an
//! [`Accept`]. Run it on a multi-thread runtime that serves neither connections nor consensus: a storm of handshakes
//! keeps its threads busy.
//!
//! Limits: open connections ([`ListenerSettings::connections`]; at the limit a new connection replaces a slow
//! handshake, or else is closed), unfinished handshakes ([`super::pending`]), handshake time ([`super::tls`]). All are
//! counted in [`ListenerCounters`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_background::Backoff;
use rustls::pki_types::CertificateDer;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;

use super::pending::{HandshakeSlot, PendingHandshakes};
use super::plain_http;
use super::proxy_header::{self, HeaderError, Proxies};
use super::refusal;
use super::socket::{self, SocketSettings};
use super::tls::{self, HandshakeError, HandshakeFacts, ServerTls};
use super::transport::{ParkedStream, Socket};
use crate::clock;
use crate::domain::connection_event::Refusal;
use crate::observe::histogram::Histogram;
use crate::observe::refusals;

const LOG_TARGET: &str = "rookery::net::listener";

/// The backoff after persistent accept errors (out of file descriptors or memory).
const ACCEPT_RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));

/// How long a new connection waits for an evicted handshake to close.
const EVICTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// A connection that is ready to be served.
#[derive(Debug)]
pub struct Accepted {
    /// The byte stream; attach it on the thread that will serve it. It holds the connection's slot in the limit of open
    /// connections until it is dropped.
    pub transport: ParkedStream,
    /// The client's address. Behind a load balancer, it comes from the PROXY header.
    pub peer: SocketAddr,
    /// The address of this server that the peer connected to.
    pub local: SocketAddr,
    /// The leaf certificate (DER) whose key the peer holds; `None` on plain TCP and without one.
    pub certificate: Option<CertificateDer<'static>>,
}

/// Receives connections after their handshake. Runs on the listener's tasks, so it must not block.
pub trait Accept: Send + Sync + 'static {
    /// Takes one connection; dropping it closes it.
    fn accepted(&self, connection: Accepted);
}

impl<F: Fn(Accepted) + Send + Sync + 'static> Accept for F {
    fn accepted(&self, connection: Accepted) {
        self(connection);
    }
}

/// The number of open connections permitted, shared by the listeners of a node.
#[derive(Clone, Debug)]
pub struct ConnectionLimit {
    free: Arc<Semaphore>,
    connections_max: usize,
    /// The unfinished handshakes of each listener that shares this limit.
    handshakes: Arc<Mutex<Vec<Arc<PendingHandshakes>>>>,
}

impl ConnectionLimit {
    /// A limit of `connections_max` open connections. The process also needs that many descriptors.
    pub fn new(connections_max: usize) -> Self {
        let connections_max = connections_max.min(Semaphore::MAX_PERMITS);
        Self { free: Arc::new(Semaphore::new(connections_max)), connections_max, handshakes: Arc::default() }
    }

    /// Connections that are open now, including those still in their handshake.
    pub fn open(&self) -> usize {
        self.connections_max - self.free.available_permits()
    }

    /// A permit for a new connection. At the limit, it comes from a slow handshake if there is one.
    async fn enter(&self) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = Arc::clone(&self.free).try_acquire_owned() {
            return Some(permit);
        }
        let now = clock::monotonic();
        let has_evicted = self.handshakes.lock().iter().any(|pending| pending.evict_slow(now));
        if !has_evicted {
            return None;
        }
        tokio::time::timeout(EVICTION_WAIT_MAX, Arc::clone(&self.free).acquire_owned()).await.ok()?.ok()
    }
}

/// The settings of a listener, other than its address.
#[derive(Clone, Debug)]
pub struct ListenerSettings {
    /// The name in logs, `mqtts` or `mqtt`.
    pub name: &'static str,
    /// Options of accepted sockets.
    pub socket: SocketSettings,
    /// The limit of open connections.
    pub connections: ConnectionLimit,
    /// Maximum number of concurrent handshakes. Default 8192; one costs about 10 kB. Policy at the limit: see
    /// [`super::pending`].
    pub pending_handshakes_max: usize,
    /// Age from which a pending handshake may be closed for a new connection. Default 3 s.
    pub pending_timeout: Duration,
    /// Load balancers that send a PROXY header with the client's address. Default none.
    pub proxies: Arc<Proxies>,
    /// Whether an IPv6 socket excludes IPv4, because another listener uses the port for IPv4. Default false.
    pub is_only_v6: bool,
    /// Whether failed handshakes appear in the list of rejected clients. Default true; false for the API listener.
    pub lists_refused: bool,
    /// If set, a TLS listener answers plain HTTP within this time, with a page that names the HTTPS address.
    pub plain_http_timeout: Option<Duration>,
    /// While this is true the port refuses connections, which sends load balancers to another node. Default never.
    pub is_closed: watch::Receiver<bool>,
}

impl ListenerSettings {
    /// Defaults for a listener with this name.
    pub fn new(name: &'static str, connections: ConnectionLimit) -> Self {
        Self {
            name,
            socket: SocketSettings::default(),
            connections,
            pending_handshakes_max: 8192,
            pending_timeout: Duration::from_secs(3),
            proxies: Arc::default(),
            is_only_v6: false,
            lists_refused: true,
            plain_http_timeout: None,
            is_closed: watch::channel(false).1,
        }
    }
}

/// Totals since the start of the listener.
#[derive(Debug, Default)]
pub struct ListenerCounters {
    /// Connections handed to [`Accept`].
    pub accepted: AtomicU64,
    /// Connections closed because the limit of open connections was reached.
    pub refused: AtomicU64,
    /// Errors of the `accept` call.
    pub accept_errors: AtomicU64,
    /// Handshakes that failed: not TLS, no common parameters, bad proof of possession, peer gone.
    pub handshakes_failed: AtomicU64,
    /// Handshakes that took too long.
    pub handshakes_timed_out: AtomicU64,
    /// Slow handshakes that were evicted to make room for new connections.
    pub handshakes_evicted: AtomicU64,
    /// Connections of load balancers closed because of their PROXY header.
    pub proxy_headers_refused: AtomicU64,
    /// Handshakes that resumed an earlier session.
    pub handshakes_resumed: AtomicU64,
    /// Duration of successful handshakes, from accept to end.
    pub handshake_times: Histogram,
}

/// A bound listener; [`Listener::run`] accepts.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    local: SocketAddr,
    settings: ListenerSettings,
    tls: Option<Arc<ServerTls>>,
    pending: Arc<PendingHandshakes>,
    counters: Arc<ListenerCounters>,
}

impl Listener {
    /// Binds the address (port 0: any free port); with `tls` connections are encrypted. Must be called
    /// within the runtime that will [`run`](Self::run) it.
    pub fn bind(
        address: SocketAddr,
        settings: ListenerSettings,
        tls: Option<Arc<ServerTls>>,
    ) -> io::Result<Self> {
        let socket = socket::listen(address, settings.is_only_v6, &settings.socket)?;
        let local = socket.local_addr()?;
        let pending = PendingHandshakes::new(settings.pending_handshakes_max, settings.pending_timeout);
        settings.connections.handshakes.lock().push(Arc::clone(&pending));
        Ok(Self { socket, local, settings, tls, pending, counters: Arc::default() })
    }

    /// The bound address, with the port that the kernel chose for port 0.
    pub fn local_address(&self) -> SocketAddr {
        self.local
    }

    /// The totals, for metrics; they stay readable after the listener is gone.
    pub fn counters(&self) -> Arc<ListenerCounters> {
        Arc::clone(&self.counters)
    }

    /// The table of pending handshakes, for metrics.
    pub fn pending(&self) -> Arc<PendingHandshakes> {
        Arc::clone(&self.pending)
    }

    /// Accepts until the future is dropped. That closes the listening socket and unfinished handshakes, but not
    /// established connections.
    pub async fn run(mut self, accept: Arc<dyn Accept>) {
        let mut handshakes = JoinSet::new();
        let mut is_closed = self.settings.is_closed.clone();
        loop {
            tokio::select! {
                () = self.accept_all(&accept, &mut handshakes) => {}
                () = until(&mut is_closed, true) => {}
            }
            drop(self.socket);
            self.socket = reopen(self.local, &self.settings, &mut is_closed).await;
        }
    }

    async fn accept_all(&self, accept: &Arc<dyn Accept>, handshakes: &mut JoinSet<()>) {
        let mut backoff = ACCEPT_RETRY;
        loop {
            // A connection that begins with TLS or a PROXY header needs a slot; waiting for one leaves new connections
            // in the kernel's backlog.
            let slot = match self.tls.is_some() || !self.settings.proxies.networks.is_empty() {
                true => Some(self.pending.enter().await),
                false => None,
            };
            match self.socket.accept().await {
                Ok((stream, peer)) => {
                    backoff.reset();
                    self.admit(stream, peer, slot.map(HandshakeSlot::begin), accept, handshakes).await;
                }
                Err(error) => self.recover(&error, &mut backoff).await,
            }
            while handshakes.try_join_next().is_some() {}
        }
    }

    /// Sets a fresh socket up and serves it or starts its handshake.
    async fn admit(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        slot: Option<HandshakeSlot>,
        accept: &Arc<dyn Accept>,
        handshakes: &mut JoinSet<()>,
    ) {
        let Some(permit) = self.settings.connections.enter().await else {
            self.counters.refused.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(target: LOG_TARGET, listener = self.settings.name, %peer, "connection refused: limit of open connections");
            if let Some(limit) = Refusal::ConnectionLimit.limit().filter(|_| self.settings.lists_refused) {
                refusals::log_for_address(clock::monotonic(), peer, limit.cause);
            }
            return;
        };
        let local = match socket::configure(&stream, &self.settings.socket).and_then(|()| stream.local_addr())
        {
            Ok(local) => local,
            Err(error) => {
                // The peer is gone already; there is nothing to serve.
                tracing::debug!(target: LOG_TARGET, listener = self.settings.name, %peer, %error, "connection lost at accept");
                return;
            }
        };
        let counters = Arc::clone(&self.counters);
        let accept = Arc::clone(accept);
        let ListenerSettings { lists_refused, plain_http_timeout, .. } = self.settings;
        let fresh = Fresh {
            stream,
            peer,
            local,
            permit,
            counters,
            accept,
            is_proxy: false,
            lists_refused,
            plain_http_timeout,
        };
        let name = self.settings.name;
        match (self.tls.clone(), slot) {
            (tls, Some(slot)) if self.settings.proxies.include(peer.ip()) => {
                handshakes.spawn(fresh.read_proxy_header(tls, slot, name, self.settings.proxies.timeout));
            }
            (Some(tls), Some(slot)) => {
                handshakes.spawn(fresh.encrypt(tls, slot, name));
            }
            _ => fresh.serve_plain(),
        }
    }

    /// Counts and logs an accept error, and pauses where trying again at once would only spin.
    async fn recover(&self, error: &io::Error, backoff: &mut Backoff) {
        self.counters.accept_errors.fetch_add(1, Ordering::Relaxed);
        let transient = matches!(
            error.kind(),
            io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
        );
        if transient {
            return;
        }
        let pause = backoff.next_delay();
        tracing::warn!(target: LOG_TARGET, listener = self.settings.name, %error, pause_ms = pause.as_millis() as u64,
            "cannot accept connections; raise the limit of open files if this persists");
        tokio::time::sleep(pause).await;
    }
}

/// Waits until the value is `wanted`. Never returns if the sender is dropped first.
async fn until(value: &mut watch::Receiver<bool>, wanted: bool) {
    if value.wait_for(|value| *value == wanted).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Reserves the port of a closed listener, and listens again when `is_closed` becomes false.
async fn reopen(
    address: SocketAddr,
    settings: &ListenerSettings,
    is_closed: &mut watch::Receiver<bool>,
) -> TcpListener {
    let mut backoff = ACCEPT_RETRY;
    loop {
        // A failed reservation is ignored: the port is probably still free, and otherwise `listen` reports the error.
        let reserved = socket::reserve(address, settings.is_only_v6, &settings.socket);
        until(is_closed, false).await;
        drop(reserved);
        match socket::listen(address, settings.is_only_v6, &settings.socket) {
            Ok(socket) => return socket,
            Err(error) => {
                tracing::error!(target: LOG_TARGET, listener = settings.name, %address, %error, "cannot listen again; retrying");
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// A connection that was accepted and not handed over yet.
struct Fresh {
    stream: TcpStream,
    peer: SocketAddr,
    local: SocketAddr,
    permit: OwnedSemaphorePermit,
    counters: Arc<ListenerCounters>,
    accept: Arc<dyn Accept>,
    /// Whether this is a load balancer's own connection, a health check: it may close at any time.
    is_proxy: bool,
    lists_refused: bool,
    plain_http_timeout: Option<Duration>,
}

impl Fresh {
    fn serve_plain(self) {
        if let Ok(transport) = ParkedStream::plain(self.stream) {
            self.counters.accepted.fetch_add(1, Ordering::Relaxed);
            let transport = transport.with_permit(self.permit);
            self.accept.accepted(Accepted {
                transport,
                peer: self.peer,
                local: self.local,
                certificate: None,
            });
        }
    }

    /// Reads the client's address from the load balancer's PROXY header, and continues with the client.
    async fn read_proxy_header(
        mut self,
        tls: Option<Arc<ServerTls>>,
        mut slot: HandshakeSlot,
        listener: &'static str,
        timeout: Duration,
    ) {
        let proxy = self.peer;
        let outcome = tokio::select! {
            outcome = proxy_header::read(&mut self.stream, timeout) => outcome,
            () = slot.evicted() => {
                self.counters.handshakes_evicted.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(target: LOG_TARGET, listener, %proxy, "slow PROXY header closed for newer connections");
                return;
            }
        };
        match outcome {
            Ok(Some(client)) => self.peer = client,
            Ok(None) => self.is_proxy = true,
            Err(error) => {
                tracing::debug!(target: LOG_TARGET, listener, %proxy, %error, "connection of a load balancer refused");
                // Balancers connect and disconnect to check that the port is open.
                if !matches!(error, HeaderError::Connection(_)) {
                    self.counters.proxy_headers_refused.fetch_add(1, Ordering::Relaxed);
                }
                if let Some(cause) = error.cause() {
                    refusals::log_for_address(clock::monotonic(), proxy, cause);
                }
                return;
            }
        }
        match tls {
            Some(tls) => self.encrypt(tls, slot, listener).await,
            None => self.serve_plain(),
        }
    }

    async fn encrypt(self, tls: Arc<ServerTls>, mut slot: HandshakeSlot, listener: &'static str) {
        let peer = self.peer;
        let begun = clock::monotonic();
        let mut facts = HandshakeFacts::default();
        let mut stream = self.stream;
        let handshake = async {
            if let Some(limit) = self.plain_http_timeout {
                Box::pin(plain_http::reject(&mut stream, self.local, limit)).await?;
            }
            tls::handshake(Socket::new(stream), &tls, &mut facts).await
        };
        let outcome = tokio::select! {
            outcome = handshake => outcome,
            () = slot.evicted() => Err(HandshakeError::Evicted),
        };
        let (stream, certificate) = match outcome {
            Ok(finished) => finished,
            Err(HandshakeError::Connection(_)) if self.is_proxy => return,
            Err(error) => {
                let counter = match error {
                    HandshakeError::Evicted => &self.counters.handshakes_evicted,
                    HandshakeError::Timeout(_) => &self.counters.handshakes_timed_out,
                    HandshakeError::NotTls
                    | HandshakeError::ProxyHeader
                    | HandshakeError::Protocol(_)
                    | HandshakeError::Connection(_) => &self.counters.handshakes_failed,
                };
                counter.fetch_add(1, Ordering::Relaxed);
                tracing::debug!(target: LOG_TARGET, listener, %peer, %error, "TLS handshake refused");
                if let Some(cause) = refusal::cause(&error, facts).filter(|_| self.lists_refused) {
                    refusals::log_for_address(clock::monotonic(), peer, cause);
                }
                return;
            }
        };
        self.counters.handshake_times.record(begun.elapsed());
        if stream.get_ref().1.handshake_kind() == Some(rustls::HandshakeKind::Resumed) {
            self.counters.handshakes_resumed.fetch_add(1, Ordering::Relaxed);
        }
        if let Ok(transport) = ParkedStream::tls(stream) {
            self.counters.accepted.fetch_add(1, Ordering::Relaxed);
            let transport = transport.with_permit(self.permit);
            self.accept.accepted(Accepted { transport, peer, local: self.local, certificate });
        }
    }
}
