//! The composition root: builds the modules bottom-up, and stops them in reverse.
//!
//! Threads: one actix arbiter per connection thread, each with one shard; a runtime for Raft, storage, the API and the
//! operations listener; a separate runtime for accepts and TLS handshakes, so that a handshake storm cannot starve the
//! others; and the password hashing pool.
//!
//! Reading order, following a node's life cycle:
//! * Startup: [`setup`] prepares files and runtimes, [`trust`] fetches the cluster's CA and token, [`parts`] bundles
//!   the components, [`time_sync`] obtains the cluster time, the [`pause_recorder`] records downtime, and
//!   [`listeners`] opens the ports.
//! * Serving: [`backends`] implements the API. [`questions`] sends requests to peers, and [`answers`] handles them.
//!   [`file_access`] keeps a hanging file from blocking the node.
//! * Monitoring: [`monitor`], [`metrics`] and the [`history`] behind the console's charts. The rounds of [`listening`]
//!   advance the clock by which devices become silent, and [`recent`] keeps their last messages.
//! * Reloading, draining and shutdown: [`lifecycle`].

mod answers;
mod backends;
mod file_access;
mod history;
mod lifecycle;
mod listeners;
mod listening;
mod metrics;
mod monitor;
mod parts;
mod pause_recorder;
mod questions;
mod recent;
mod setup;
mod time_sync;
mod trust;

use std::net::SocketAddr;
use std::sync::Arc;

use crate::pki::ServerPkiError;
use actix_rt::Arbiter;
use answers::{NodeAnswers, NodeConditions};
use backends::operators::ClusterOperators;
use backends::publisher::MessagePath;
use futures::FutureExt as _;
use history::HistoryRecorder;
use lifecycle::drain::Drain;
use lifecycle::rebalance::Rebalancer;
pub use lifecycle::renewal::HangUps;
pub use lifecycle::stop::Signals;
use monitor::problems::NodeMonitor;
use monitor::replica_sync::ReplicaSync;
use monitor::sharing::SharingMonitor;
use monitor::usage::ProcessUsage;
use monitor::{disk, foreign_cluster};
use recent::file::RecentFile;
use rookery_background::task;
use rookery_egress::Egress;
use rookery_engine::actors::address::own_node::OwnNode;
use rookery_engine::actors::environment::{ConnectionSettings, Environment, Foundation, StorageHandles};
use rookery_engine::actors::forward::Forwarding;
use rookery_engine::actors::peer::{Peers, report_congestion};
use rookery_engine::actors::session::authenticator::Authenticator;
use rookery_engine::actors::session::fence;
use rookery_engine::actors::shard::wheel::TICK_MS;
use rookery_engine::actors::shard::{self, OutboxLimits, Shards};
use rookery_engine::actors::space_actor::SubscriptionSettings;
use rookery_engine::actors::space_actor::activity;
use rookery_engine::domain::resolve::TopicOptions;
use rookery_engine::domain::window::WindowLimits;
use rookery_engine::net::tls::TlsSetupError;
use rookery_engine::observe::audit_log::AuditLog;
use rookery_engine::observe::connection_log::ConnectionLog;
use rookery_engine::store::directory::rejoin::PendingRejoin;
use rookery_engine::store::{
    self, Formats, FoundingVeto, NodeStatus, OpenError, PeerOptions, Release, StoreError,
};
use rookery_engine::verify::password::{PasswordVerifier, VerifierError, VerifierSettings};
use rookery_engine::verify::throttle::{Throttle, ThrottleSettings};
use rookery_identity::Identities;
use rookery_outputs::Outputs;
use setup::certificates::CertificateState;
pub use setup::release::release;
use setup::threads::Threads;
use setup::token_file::HeldToken;
use setup::{first_start, peers, preflight};
use time_sync::TimeSync;
use tokio::sync::watch;
use trust::SharedTrust;

use crate::api::output_reports::watch_alarm_problems;
use crate::api::publish::Publisher as _;
use crate::config::{Config, Confinement, Limits};
use crate::fleet::rollouts::task::{RolloutSettings, RolloutTask};

/// Why the node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum NodeStartError {
    /// The storage cannot be opened.
    #[error("storage")]
    Storage(#[from] OpenError),
    /// A write during the first start failed.
    #[error("storage")]
    FirstWrite(#[from] StoreError),
    /// The server certificate cannot be loaded or created.
    #[error("certificates")]
    Certificates(#[from] ServerPkiError),
    /// TLS cannot be configured.
    #[error(transparent)]
    Tls(#[from] TlsSetupError),
    /// The password hashing pool cannot be started.
    #[error("password verification")]
    Passwords(#[from] VerifierError),
    /// A listener cannot bind its address.
    #[error("listener {name} at {address}: {error} ({})", bind_advice(.name, .address, .error))]
    Bind {
        /// The listener's name, such as `mqtts`.
        name: &'static str,
        address: SocketAddr,
        error: std::io::Error,
    },
    /// The operator pins a format that this release does not write.
    #[error(
        "cluster.hold_format must be {formats} (is {given}): this release writes no other format; change or remove the setting"
    )]
    HoldFormat {
        /// The configured format.
        given: u32,
        /// The formats that this release can write.
        formats: Formats,
    },
    /// The node is marked to rejoin its cluster, but has no address to join and would found a new one.
    #[error(
        "this node is marked to rejoin its cluster (rookery node rejoin), so it needs --join; to keep its data instead, delete the file `rejoin` in the data directory"
    )]
    RejoinNowhere,
    /// The same, after the node has set its data aside.
    #[error(
        "this node is rejoining its cluster, so it needs --join. {way_back}. To found an empty cluster instead, delete the file `rejoining` in the data directory"
    )]
    RejoinUnfinished {
        /// How to return to the old data.
        way_back: String,
    },
    /// A file operation failed, or a thread cannot be started.
    #[error("{what}: {error}")]
    System {
        /// The file or operation that failed.
        what: String,
        error: std::io::Error,
    },
}

impl NodeStartError {
    fn system(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |error| Self::System { what, error }
    }
}

fn bind_advice(name: &str, address: &SocketAddr, error: &std::io::Error) -> String {
    Confinement::detect()
        .and_then(|unit| unit.port_advice(address.port(), error))
        .unwrap_or_else(|| format!("--{name} gives it another address"))
}

/// A running node.
pub struct RunningNode {
    environment: Arc<Environment>,
    store: Arc<store::Store>,
    drain: Arc<Drain>,
    outputs: Arc<Outputs>,
    history: Arc<HistoryRecorder>,
    recent_file: RecentFile,
    listeners: listeners::Listeners,
    time: Arc<TimeSync>,
    arbiters: Vec<Arbiter>,
    /// Raft, storage, the API and operations.
    service: Threads,
    /// Links and frames between nodes.
    streams: Vec<Threads>,
    /// Accepts and TLS handshakes.
    acceptor: Threads,
}

/// Starts a node on the current thread, which must run an actix `System`. The node does not bootstrap a new cluster
/// while `veto` forbids it.
///
/// # Errors
/// [`NodeStartError`]. Components that were already started are stopped.
pub async fn start(
    config: &Config,
    release: &Release,
    veto: Option<FoundingVeto>,
) -> Result<RunningNode, NodeStartError> {
    let release = &setup::release::held(release, config)?;
    let data_dir = &config.node.data_dir;
    let rejoin = setup::rejoin::begin(data_dir, &config.cluster)?;
    first_start::prepare_data_dir(data_dir)?;
    setup::departure::settle(data_dir, !config.cluster.founds_alone()).await?;
    let origin = first_start::NodeOrigin::of(config)?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    // One thread would make an unbatched log entry 20% cheaper, but a slow entry would delay heartbeats and leases.
    let service = Threads::start("service", (cores / 4).clamp(2, 4))?;
    // A handshake storm may use every core. The listeners limit concurrent handshakes.
    let acceptor = Threads::start_with_low_priority("acceptor", cores)?;

    let shards = shard::shards(config.node.connection_threads);
    let forwarding = Arc::new(Forwarding::new(config.limits.node_backlog_bytes_max));
    let arbiters = start_arbiters(&shards, &config.limits, &forwarding);
    let handles = arbiters.iter().map(Arbiter::handle).collect();
    let peers = Arc::new(Peers::new(shards.clone(), Arc::clone(&forwarding)));
    let foundation = Foundation::new(shards, Arc::clone(&forwarding), handles, memory_limit_bytes(config));
    let subscriptions = subscription_settings(&config.limits);
    let effects = store::Effects::new();
    let observer = foundation.observer(&effects, subscriptions.topics);

    let peer_options = peers::options(config, veto, &service)?;
    preflight::check(config, origin.is_member)?;
    let streams =
        Threads::start_separate("streams", peer_options.as_ref().map_or(0, |_| (cores / 2).clamp(1, 4)))?;
    let mut options = store_options(config, release, &origin, peer_options);
    options.node.stream_threads = streams.iter().map(|thread| thread.handle().clone()).collect();
    options.node.rejoin_advice = rejoin.as_ref().filter(|it| it.is_waiting).map(PendingRejoin::way_back);
    let opening = store::open(options, Arc::new(observer), effects, Arc::<Peers>::clone(&peers));
    let opened = on(&service, "storage task", opening).await?;
    let store = Arc::new(opened.map_err(|error| error.with_held_format(config.cluster.hold_format))?);
    if let Some(rejoin) = rejoin {
        service.spawn(
            task::optional("rejoin", setup::rejoin::finish_when_joined(Arc::clone(&store), rejoin)).boxed(),
        );
    }
    forwarding.connect(store.links());
    learn_own_node(foundation.own_node.clone(), store.status(), &service);
    foundation.start_queues(&store, &subscriptions)?;
    let catalog = store.catalog();
    let token =
        first_start::ensure_admin_token(&store, foundation.own_node.clone(), config, &service).await?;

    let audit_log = AuditLog::open(&data_dir.join("audit")).map_err(NodeStartError::system("audit log"))?;
    let (verifier, authenticator) = authentication(config, &store, &foundation, &audit_log, &service)?;
    let connection_log = ConnectionLog::open(&data_dir.join("connections"))
        .map_err(NodeStartError::system("connection log"))?;
    let environment = Arc::new(Environment::new(
        foundation,
        StorageHandles { catalog, lease: store.lease(), barrier: store.barrier(), queues: store.queues() },
        authenticator,
        connection_settings(&config.limits, config.queues.partitions),
        subscriptions,
        connection_log,
    ));
    let recent_file = RecentFile::load(data_dir, &environment.recent, &store, !origin.is_member).await;
    peers.serve(&environment.dispatcher);
    let runtime = service.handle().clone();
    let drain = Drain::new(Arc::clone(&store), Arc::clone(&environment), runtime, config);
    let drain = Arc::new(drain);
    let node = (&store, &environment, &drain);
    let conditions = answer_questions(&peers, release, node, token, audit_log, config)?;
    watch(&service, &store, &environment, &conditions, config, origin);
    lifecycle::start::until_ready(&store, &conditions.time).await;

    let parts = parts::ListenerParts {
        environment: &environment,
        store: &store,
        verifier: &verifier,
        operators: &operators(&service, &store, &environment, &conditions.outputs, config),
        arbiters: &arbiters,
        certificate: &conditions.certificate,
        audit_log: &conditions.audit_log,
        logins: &Arc::default(),
        history: &conditions.history,
        monitor: &conditions.monitor,
        replicas: &conditions.replicas,
        sharing: &conditions.sharing,
        outputs: &conditions.outputs,
        identities: &conditions.identities,
    };
    let listeners = listeners::open(config, &parts, &service, &acceptor).await?;
    recent_file.consume(&environment.recent).await;
    conditions.time.note_listeners_open();
    service.spawn(task::optional("clock file", Arc::clone(&conditions.time).keep_saved()).boxed());
    let trust = conditions.trust.run(listeners.certificates_wanted());
    service.spawn(task::essential("cluster CA", trust).boxed());
    let (outputs, history, time) = (conditions.outputs, conditions.history, conditions.time);
    Ok(RunningNode {
        environment,
        store,
        drain,
        outputs,
        history,
        recent_file,
        listeners,
        time,
        arbiters,
        service,
        streams,
        acceptor,
    })
}

impl RunningNode {
    /// The listeners and their bound addresses, in the documented order.
    pub fn listeners(&self) -> &[(&'static str, SocketAddr)] {
        &self.listeners.addresses
    }

    /// Completes if another process turns out to run as this node. This process must then exit without a drain.
    pub async fn until_duplicate(&self) -> NodeStartError {
        self.store.until_duplicate().await.into()
    }

    /// Watches the node's status in the cluster.
    pub fn status(&self) -> watch::Receiver<NodeStatus> {
        self.store.status()
    }
}

/// Builds the password verifier and the authenticator that uses it. Devices provisioned by a CA are audited.
fn authentication(
    config: &Config,
    store: &store::Store,
    foundation: &Foundation,
    audit_log: &AuditLog,
    service: &Threads,
) -> Result<(Arc<PasswordVerifier>, Authenticator), NodeStartError> {
    let budget = Arc::clone(&foundation.shards[0].budget);
    let verifier = Arc::new(PasswordVerifier::start(VerifierSettings::default(), budget)?);
    let throttle = Arc::new(Throttle::new(ThrottleSettings::within(config.limits.connect_timeout())));
    let authenticator = Authenticator::new(store.catalog(), Arc::clone(&verifier), throttle);
    let anonymous = config.security.anonymous.as_ref().map(|access| setup::anonymous::start(access, service));
    Ok((verifier, authenticator.auditing(audit_log.clone()).with_anonymous(anonymous.transpose()?)))
}

/// Runs `work` on another runtime, and waits for the result.
async fn on<T: Send + 'static>(
    threads: &Threads,
    what: &str,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, NodeStartError> {
    threads.spawn(work).await.map_err(std::io::Error::other).map_err(NodeStartError::system(what))
}

fn store_options(
    config: &Config,
    release: &Release,
    origin: &first_start::NodeOrigin,
    peers: Option<PeerOptions>,
) -> store::StoreOptions {
    let path = config.node.data_dir.join(store::STORAGE_DIRECTORY);
    let (name, keeps_name) = origin.node_name(config);
    let mut options = store::StoreOptions::new(path, name);
    options.node.keeps_name = keeps_name;
    options.limits = config.quotas.clone();
    options.quota_keys.clone_from(&config.quota_keys);
    options.storage = config.queues.storage.clone();
    options.queue_reserve_bytes = config.queues.disk_reserve_bytes;
    options.move_bytes_per_second = config.queues.move_bytes_per_second;
    options.memory_limit_bytes = memory_limit_bytes(config);
    options.verify_interval = config.queues.verify_interval;
    options.node.commit_interval = config.queues.commit_interval;
    options.node.scrub_interval = config.queues.scrub_interval;
    options.node.release = release.clone();
    options.node.peers = peers;
    options.waits_for_time = true;
    options
}

/// Starts asking the other nodes, which includes measuring the problems of alarm rules.
fn operators(
    service: &Threads,
    store: &Arc<store::Store>,
    environment: &Environment,
    outputs: &Arc<Outputs>,
    config: &Config,
) -> Arc<ClusterOperators> {
    let _on_service = service.enter();
    let operators = ClusterOperators::start(Arc::clone(store), Arc::clone(&environment.spaces), config);
    let problems = watch_alarm_problems(Arc::clone(outputs), Arc::<ClusterOperators>::clone(&operators));
    service.spawn(task::optional("alarm problems", problems).boxed());
    operators
}

/// Starts handling requests from other nodes, and builds the components that those requests use.
fn answer_questions(
    peers: &Peers,
    release: &Release,
    (store, environment, drain): (&Arc<store::Store>, &Arc<Environment>, &Arc<Drain>),
    token: HeldToken,
    audit_log: AuditLog,
    config: &Config,
) -> Result<NodeConditions, NodeStartError> {
    let key_file = first_start::own_certificates(config).join("secrets.key");
    let networks = &config.outputs.allow_networks;
    let egress = Arc::new(Egress::new(Arc::clone(environment), Arc::clone(store), networks, key_file));
    let outputs = Outputs::start(Arc::clone(&egress), config.outputs.memory_bytes_max)
        .map_err(NodeStartError::system("threads of outputs"))?;
    let replicas = Arc::new(ReplicaSync::default());
    let rebalancer =
        Rebalancer::new(Arc::clone(store), Arc::clone(environment), Arc::clone(&replicas), &config.cluster);
    let conditions = NodeConditions {
        identities: Identities::start(Arc::clone(&egress), outputs.threads()),
        outputs: Arc::new(outputs),
        egress,
        audit_log,
        history: Arc::new(HistoryRecorder::open(&config.node.data_dir, Arc::clone(environment), store)),
        usage: Arc::new(ProcessUsage::start()),
        monitor: Arc::new(NodeMonitor::new(
            Arc::clone(store),
            &config.node.data_dir,
            Arc::clone(environment.authenticator.verifier()),
        )),
        sharing: Arc::new(SharingMonitor::new(
            Arc::clone(store),
            Arc::clone(environment),
            config.node.memory_bytes_max,
        )),
        time: Arc::new(TimeSync::new(Arc::clone(store), &config.node.data_dir)),
        drain: Arc::clone(drain),
        rebalancer: Arc::new(rebalancer),
        anonymous: config.security.anonymous.clone().map(Arc::new),
        replicas,
        token,
        certificate: Arc::new(CertificateState::default()),
        trust: Arc::new(SharedTrust::new(Arc::clone(store), config)),
    };
    let answers = NodeAnswers::new(release.clone(), store, environment, &conditions);
    let answers = Arc::new(answers);
    peers.set_request_handler(Box::new(move |question| {
        let answers = Arc::clone(&answers);
        Box::pin(async move { answers.answer(question).await })
    }));
    Ok(conditions)
}

/// Starts the background tasks that retry session closes, watch the lease, disk and membership, and record the history.
fn watch(
    service: &Threads,
    store: &Arc<store::Store>,
    environment: &Arc<Environment>,
    conditions: &NodeConditions,
    config: &Config,
    origin: first_start::NodeOrigin,
) {
    service
        .spawn(task::essential("session closing", Arc::clone(&environment.session_leases).retry()).boxed());
    let sampling = Arc::clone(&conditions.monitor.load).watch(Arc::clone(store));
    service.spawn(task::essential("thread load", sampling).boxed());
    let (lease, gate) = (environment.lease.clone(), Arc::clone(&environment.gate));
    let fencing = fence::watch(lease, environment.shards.clone(), gate, config.cluster.fenced_drop);
    service.spawn(task::essential("fence", fencing).boxed());
    let confirming = fence::confirm_removal(environment.lease.clone(), environment.shards.clone());
    service.spawn(task::optional("removal confirmation", confirming).boxed());
    service.spawn(
        task::essential(
            "memory",
            monitor::memory::watch(
                Arc::clone(&conditions.sharing),
                Arc::clone(environment),
                config.limits.outboxes_bytes_max as u64,
            ),
        )
        .boxed(),
    );
    service.spawn(task::essential("fair shares", Arc::clone(&conditions.sharing).watch_shares()).boxed());
    let pacing =
        Arc::clone(&environment.spaces.store_pacing).watch_partitions(store.catalog(), store.queues());
    service.spawn(task::essential("store windows", pacing).boxed());
    let reports = report_congestion(Arc::clone(&environment.dispatcher));
    service.spawn(task::essential("congestion reports", reports).boxed());
    let trimming = monitor::history_trimming::run(Arc::clone(store), Arc::clone(&conditions.sharing));
    service.spawn(task::optional("history trimming", trimming).boxed());
    service.spawn(task::optional("disk warnings", disk::watch(store.status(), store.queues())).boxed());
    let cleanup = setup::departure::delete_when_confirmed(Arc::clone(store), config.node.data_dir.clone());
    service.spawn(task::optional("departed data", cleanup).boxed());
    let is_new = !origin.is_member;
    let warnings = foreign_cluster::log_changes(Arc::clone(store), config.clone(), origin);
    service.spawn(task::optional("membership warnings", warnings).boxed());
    service.spawn(task::essential("cluster time", Arc::clone(&conditions.time).run()).boxed());
    let sampling = Arc::clone(&conditions.replicas).run(Arc::clone(store), is_new);
    service.spawn(task::essential("replica check", sampling).boxed());
    let rebalancing = Arc::clone(&conditions.rebalancer).run(Arc::clone(&conditions.drain));
    service.spawn(task::optional("rebalancing", rebalancing).boxed());
    let recording = Arc::clone(&conditions.history).run(Arc::clone(&conditions.usage));
    service.spawn(task::optional("history", recording).boxed());
    let recent_bytes = config.limits.recent_messages_bytes_max;
    let upkeep = recent::keep_up(Arc::clone(environment), Arc::clone(&conditions.sharing), recent_bytes);
    service.spawn(task::essential("recent messages", upkeep).boxed());
    service.spawn(task::essential("listening clock", listening::run(Arc::clone(store))).boxed());
    let settings = RolloutSettings {
        config_bytes_max: MessagePath(Arc::clone(environment)).payload_bytes_max(),
        topics: topic_options(&config.limits),
    };
    let rollouts =
        RolloutTask { catalog: store.catalog(), lease: store.lease(), status: store.status(), settings };
    service.spawn(task::optional("rollouts", rollouts.run()).boxed());
}

/// Sets `own_node` as soon as the node ID is known. A new node gets its ID only when it has joined.
fn learn_own_node(own_node: OwnNode, mut status: watch::Receiver<NodeStatus>, service: &Threads) {
    let learn = move |status: &NodeStatus| {
        let id = u32::try_from(status.node_id).expect("identifiers of nodes are counted from 1");
        own_node.set(id);
        id != 0
    };
    if !learn(&status.borrow()) {
        service.spawn(task::essential("node identifier", async move {
            // This fails only when the store is gone, and the identifier is not needed any more.
            let _ = status.wait_for(|status| learn(status)).await;
        }));
    }
}

fn start_arbiters(shards: &Shards, limits: &Limits, forwarding: &Arc<Forwarding>) -> Vec<Arbiter> {
    let outbox_limits = outbox_limits(limits);
    (0..u16::try_from(shards.len()).unwrap_or(u16::MAX))
        .map(|number| {
            let arbiter = Arbiter::new();
            let (shards, forwarding) = (shards.clone(), Arc::clone(forwarding));
            arbiter.spawn_fn(move || {
                shard::install(number, &shards, outbox_limits, forwarding, activity::report);
            });
            arbiter
        })
        .collect()
}

fn memory_limit_bytes(config: &Config) -> u64 {
    let now = rookery_engine::clock::monotonic();
    rookery_engine::observe::memory::measure(config.node.memory_bytes_max, now).memory.limit_bytes
}

fn outbox_limits(limits: &Limits) -> OutboxLimits {
    let redelivery_ticks = limits.redelivery_interval().as_millis() / u128::from(TICK_MS);
    OutboxLimits {
        plain_bytes_max: limits.outbox_bytes_max,
        window: WindowLimits {
            in_flight_messages_max: u16::try_from(limits.in_flight_messages_max).unwrap_or(u16::MAX),
            messages_max: limits.queue_messages_max,
            bytes_max: limits.queue_bytes_max,
        },
        redelivery_ticks: u32::try_from(redelivery_ticks).unwrap_or(u32::MAX),
        qos2_in_flight_messages_max: limits.qos2_in_flight_messages_max,
    }
}

fn connection_settings(limits: &Limits, partitions: u16) -> ConnectionSettings {
    ConnectionSettings {
        connect_timeout: limits.connect_timeout(),
        connect_bytes_max: limits.connect_bytes_max,
        payload_bytes_max: limits.payload_bytes_max,
        properties_bytes_max: limits.properties_bytes_max,
        storing_messages_max: limits.storing_messages_max,
        topic_aliases_max: limits.topic_aliases_max,
        device_rate: limits.device_rate(),
        broker_rate: limits.broker_rate(),
        partitions,
    }
}

fn subscription_settings(limits: &Limits) -> SubscriptionSettings {
    SubscriptionSettings {
        subscriptions_max: limits.subscriptions_max,
        backend_subscriptions_max: limits.backend_subscriptions_max,
        stored_messages_per_subscribe_max: limits.stored_messages_per_subscribe_max,
        retain_flag_on_stored: limits.retain_flag_on_stored,
        topics: topic_options(limits),
    }
}

fn topic_options(limits: &Limits) -> TopicOptions {
    TopicOptions { kind_wildcard_covers_permanent: limits.kind_wildcard_covers_permanent }
}
