//! Opens the listeners as the last step of startup, and closes them during shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix_rt::{Arbiter, ArbiterHandle};
use futures::{FutureExt as _, stream};
use rookery_background::task;
use rookery_engine::actors::connection;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::session::authenticator::PeerCertificate;
use rookery_engine::domain::credential::Fingerprint;
use rookery_engine::net::handover;
use rookery_engine::net::listener::{
    Accepted, ConnectionLimit, Listener, ListenerCounters, ListenerSettings,
};
use rookery_engine::net::proxy_header::Proxies;
use rookery_engine::net::socket::SocketSettings;
use rookery_engine::net::tls::{ServerTls, TlsSettings};
use rookery_engine::net::transport::Stream;
use rookery_engine::net::websocket::WebSockets;
use rookery_engine::observe::audit_log::AuditLog;
use rookery_engine::observe::health::Checks;
use rookery_engine::verify::certificate;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;

use super::NodeStartError;
use super::backends::api_sessions::ApiSessions;
use super::backends::operators::ClusterOperators;
use super::backends::publisher::MessagePath;
use super::metrics::{health, samples};
use super::monitor::balancers;
use super::parts::ListenerParts;
use super::setup::certificates::CertificateWatch;
use super::setup::{descriptors, first_start};
use crate::api::audit::Auditor;
use crate::api::waiting::WaitingRequests;
use crate::api::{self, Backend, ServerLimits};
use crate::config::Config;
use crate::ops;

/// Maximum accepted API connections queued for the server. Further ones are closed.
const API_BACKLOG: usize = 64;

/// Maximum open API connections. Further ones are closed immediately.
const API_CONNECTIONS_MAX: usize = 1024;

/// The open listeners.
pub struct Listeners {
    /// The name and bound address of each listener.
    pub addresses: Vec<(&'static str, SocketAddr)>,
    /// The MQTT listeners; aborting one closes its socket and unfinished handshakes.
    mqtt: Vec<JoinHandle<()>>,
    /// The API and operations listeners, which end when `stop` is set.
    others: Vec<JoinHandle<()>>,
    stop: watch::Sender<bool>,
    /// Triggers an immediate check of the certificates.
    reload: Arc<Notify>,
    /// Records what callers of the API do.
    pub audit_log: AuditLog,
}

impl Listeners {
    /// Stops accepting MQTT connections.
    pub fn close_mqtt(&mut self) {
        for listener in self.mqtt.drain(..) {
            listener.abort();
        }
    }

    /// Loads a renewed certificate now instead of at the next check.
    pub fn reload_certificates(&self) {
        self.reload.notify_one();
    }

    /// The handle to notify when the server needs a new certificate.
    pub fn certificates_wanted(&self) -> Arc<Notify> {
        Arc::clone(&self.reload)
    }

    /// Stops the API and operations listeners, and lets calls in progress finish.
    pub async fn close_others(&mut self) {
        // Sending fails only if all tasks have already ended.
        let _ = self.stop.send(true);
        for server in self.others.drain(..) {
            let _ = server.await;
        }
    }
}

/// Binds all listeners first, so that either all are open or none, and then starts to serve.
pub async fn open(
    config: &Config,
    parts: &ListenerParts<'_>,
    service: &Runtime,
    acceptor: &Runtime,
) -> Result<Listeners, NodeStartError> {
    let identity = first_start::server_identity(config)?.with_rsa(first_start::rsa_identity(config)?);
    let api_tls_settings = TlsSettings {
        handshake_timeout: config.limits.handshake_timeout(),
        application_protocols: vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        ..TlsSettings::default()
    };
    let tls_settings = TlsSettings {
        tls13_session_tickets: config.security.tls13_session_tickets,
        asks_browsers: !config.listen.websocket_origins.is_empty(),
        application_protocols: Vec::new(),
        ..api_tls_settings.clone()
    };
    let tls = Arc::new(ServerTls::new(tls_settings, &first_start::server_keys(&identity))?);
    let api_tls = Arc::new(ServerTls::new(api_tls_settings, &first_start::server_keys(&identity))?);
    let certificate_state = Arc::clone(parts.certificate);
    certificate_state.note(&identity);
    let listeners = vec![Arc::clone(&tls), Arc::clone(&api_tls)];
    let watch = CertificateWatch::new(config, &identity, listeners, Arc::clone(&certificate_state));
    let shares = descriptors::shares(config.limits.connections_max, API_CONNECTIONS_MAX);
    parts.environment.spaces.connections_max.get_or_init(|| shares.mqtt as u64);
    let mut api_settings = ListenerSettings::new("api", ConnectionLimit::new(shares.api));
    api_settings.pending_handshakes_max = API_CONNECTIONS_MAX;
    api_settings.lists_refused = false;
    api_settings.plain_http_timeout = Some(config.limits.handshake_timeout());

    let on_acceptor = acceptor.enter();
    let is_closed = close_for_balancers(config, parts, service);
    let mqtt = bind_mqtt(config, &ConnectionLimit::new(shares.mqtt), &tls, &is_closed)?;
    let api = config.listen.api.map(|address| bind(address, api_settings, Some(api_tls))).transpose()?;
    drop(on_acceptor);
    let ops = match config.listen.ops {
        Some(address) => Some(bind_ops(address, service).await?),
        None => None,
    };

    let (stop, stopped) = watch::channel(false);
    let reload = Arc::new(Notify::new());
    service.spawn(task::essential("certificate renewal", watch.run(Arc::clone(&reload))).boxed());
    let audit_log = parts.audit_log.clone();
    let mut listeners =
        Listeners { addresses: Vec::new(), mqtt: Vec::new(), others: Vec::new(), stop, reload, audit_log };
    let mut counters: Vec<(&'static str, Arc<ListenerCounters>)> = Vec::new();
    let anonymous_origins = config.security.anonymous.iter().flat_map(|it| it.origins.clone()).collect();
    let websockets = Arc::new(WebSockets::new(config.listen.websocket_origins.clone(), anonymous_origins));
    let accept = Arc::new(ConnectionSpreader::new(parts, &websockets));
    for MqttListener { name, listener, admits_anonymous } in mqtt {
        if name == "mqtts" {
            parts.operators.note_mqtts_port(listener.local_address().port());
        }
        listeners.addresses.push((name, listener.local_address()));
        counters.push((name, listener.counters()));
        let accept = Arc::clone(&accept);
        let accepting = listener.run(Arc::new(move |accepted| accept.take(accepted, admits_anonymous)));
        listeners.mqtt.push(acceptor.spawn(task::essential("MQTT listener", accepting).boxed()));
    }
    if let Some(listener) = api {
        listeners.addresses.push(("api", listener.local_address()));
        let ready = health::readiness(parts, &certificate_state);
        serve_api(&mut listeners, (listener, shares.api), parts, ready, (service, acceptor), stopped.clone());
    }
    if let Some(listener) = ops {
        listeners
            .addresses
            .push(("ops", listener.local_addr().map_err(NodeStartError::system("ops listener"))?));
        let operations = Arc::new(samples::operations(parts, counters, websockets, certificate_state));
        let serving = ops::serve(listener, operations, until_stopped(stopped));
        listeners.others.push(service.spawn(task::essential("ops listener", serving).boxed()));
    }
    // The peer listener was opened earlier, together with the storage.
    listeners.addresses.extend(parts.store.peer_address().map(|address| ("peer", address)));
    Ok(listeners)
}

/// Returns a flag that is set while the MQTT ports should be closed. Without load balancers the ports stay open, so
/// that clients get a CONNACK with the reason.
fn close_for_balancers(
    config: &Config,
    parts: &ListenerParts<'_>,
    service: &Runtime,
) -> watch::Receiver<bool> {
    let (sender, is_closed) = watch::channel(false);
    if !config.listen.proxies.is_empty() {
        let ready = health::readiness(parts, parts.certificate);
        let steering = balancers::steer(ready, Arc::clone(&parts.environment.gate), sender);
        service.spawn(task::essential("closing of MQTT ports", steering).boxed());
    }
    is_closed
}

/// A bound address of `listen.mqtts` or `listen.mqtt`.
struct MqttListener {
    name: &'static str,
    listener: Listener,
    admits_anonymous: bool,
}

/// Binds one listener for each MQTT address.
fn bind_mqtt(
    config: &Config,
    limit: &ConnectionLimit,
    tls: &Arc<ServerTls>,
    is_closed: &watch::Receiver<bool>,
) -> Result<Vec<MqttListener>, NodeStartError> {
    let (listen, limits) = (&config.listen, &config.limits);
    let proxies = Proxies { networks: listen.proxies.clone(), timeout: limits.handshake_timeout() };
    let proxies = Arc::new(proxies);
    let encrypted = listen.mqtts.iter().map(|address| ("mqtts", *address, Some(Arc::clone(tls))));
    let all: Vec<_> = encrypted.chain(listen.mqtt.iter().map(|address| ("mqtt", *address, None))).collect();
    let bind = |(name, address, tls): &(&'static str, SocketAddr, Option<Arc<ServerTls>>)| {
        let settings = ListenerSettings {
            socket: SocketSettings::allowing(limits.handshake_timeout().max(limits.connect_timeout())),
            pending_handshakes_max: limits.handshakes_max,
            proxies: Arc::clone(&proxies),
            is_only_v6: listen.is_only_v6(*address),
            is_closed: is_closed.clone(),
            ..ListenerSettings::new(name, limit.clone())
        };
        let admits_anonymous =
            tls.is_none() && config.security.anonymous.as_ref().is_some_and(|access| access.covers(*address));
        Ok(MqttListener { name, listener: bind(*address, settings, tls.clone())?, admits_anonymous })
    };
    all.iter().map(bind).collect()
}

fn bind(
    address: SocketAddr,
    settings: ListenerSettings,
    tls: Option<Arc<ServerTls>>,
) -> Result<Listener, NodeStartError> {
    let name = settings.name;
    Listener::bind(address, settings, tls).map_err(|error| NodeStartError::Bind { name, address, error })
}

async fn bind_ops(address: SocketAddr, service: &Runtime) -> Result<TcpListener, NodeStartError> {
    let binding = service.spawn(TcpListener::bind(address));
    binding
        .await
        .map_err(std::io::Error::other)
        .and_then(|result| result)
        .map_err(|error| NodeStartError::Bind { name: "ops", address, error })
}

async fn until_stopped(mut stopped: watch::Receiver<bool>) {
    // An error means that the sender is gone, and with it the node.
    let _ = stopped.wait_for(|stop| *stop).await;
}

fn serve_api(
    listeners: &mut Listeners,
    (listener, connections_max): (Listener, usize),
    parts: &ListenerParts<'_>,
    ready: Checks,
    (service, acceptor): (&Runtime, &Runtime),
    stopped: watch::Receiver<bool>,
) {
    let (sender, receiver) = mpsc::channel(API_BACKLOG);
    let accepting = listener.run(Arc::new(move |accepted: Accepted| {
        // A full backlog means that the server is hopelessly behind: the connection is closed.
        let _ = sender.try_send((accepted.transport, accepted.peer));
    }));
    let accepting = acceptor.spawn(task::essential("API listener", accepting).boxed());
    let backend = Backend {
        catalog: parts.store.catalog(),
        queues: parts.store.queues(),
        outputs: Arc::clone(parts.outputs),
        identities: Arc::clone(parts.identities),
        publisher: Arc::new(MessagePath(Arc::clone(parts.environment))),
        sessions: Arc::new(ApiSessions::new(parts.environment, parts.arbiters)),
        passwords: Arc::clone(parts.verifier),
        operators: Arc::<ClusterOperators>::clone(parts.operators),
        auditor: Arc::new(Auditor::new(parts.audit_log.clone())),
        logins: Arc::clone(parts.logins),
        budget: Arc::clone(parts.environment.budget()),
        event_log: Arc::clone(&parts.environment.event_log),
        waiting: Arc::new(WaitingRequests::new(connections_max as u64)),
    };
    let streams = stream::unfold(receiver, async |mut receiver| {
        loop {
            let (transport, peer) = receiver.recv().await?;
            // A connection that cannot be attached is closed.
            if let Ok(stream) = transport.attach() {
                return Some((api::peer::connection(stream, peer), receiver));
            }
        }
    });
    let limits = ServerLimits::for_payload(parts.environment.settings.payload_bytes_max);
    let serving = api::serve(Box::pin(streams), backend, ready, limits, until_stopped(stopped));
    listeners
        .others
        .push(service.spawn(task::essential("API server", serving).map(move |()| accepting.abort())));
}

/// Spreads new MQTT connections over the connection threads.
struct ConnectionSpreader {
    environment: Arc<Environment>,
    websockets: Arc<WebSockets>,
    arbiters: Vec<ArbiterHandle>,
    next: AtomicUsize,
}

impl ConnectionSpreader {
    fn new(parts: &ListenerParts<'_>, websockets: &Arc<WebSockets>) -> Self {
        Self {
            environment: Arc::clone(parts.environment),
            websockets: Arc::clone(websockets),
            arbiters: parts.arbiters.iter().map(Arbiter::handle).collect(),
            next: AtomicUsize::new(0),
        }
    }

    fn take(&self, accepted: Accepted, admits_anonymous: bool) {
        let (environment, websockets) = (Arc::clone(&self.environment), Arc::clone(&self.websockets));
        let arbiter = &self.arbiters[self.next.fetch_add(1, Ordering::Relaxed) % self.arbiters.len()];
        let certificate = accepted.certificate.as_ref().and_then(|der| peer_certificate(der));
        // If the thread has stopped, the connection is dropped, which closes it.
        let _ = arbiter.spawn_fn(move || {
            let stream: std::io::Result<Stream> = accepted.transport.attach();
            match stream {
                Ok(stream) => {
                    let stream = handover::transport(stream, websockets);
                    match admits_anonymous {
                        true => connection::start_admitting_anonymous(&environment, stream, accepted.peer),
                        false => connection::start(&environment, stream, accepted.peer, certificate),
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, peer = %accepted.peer, "a new connection could not be attached")
                }
            }
        });
    }
}

fn peer_certificate(der: &[u8]) -> Option<PeerCertificate> {
    let parsed = certificate::parse_der(der).ok()?;
    Some(PeerCertificate { digest: parsed.sha256, fingerprint: Fingerprint::from_sha1(&parsed.sha1) })
}
