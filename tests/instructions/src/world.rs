//! A node without listeners and with one shard: everything of the message path runs on the thread that made it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use rookery_cluster::LinkLoad;
use rookery_engine::actors::connection;
use rookery_engine::actors::environment::{ConnectionSettings, Environment, Foundation, StorageHandles};
use rookery_engine::actors::forward::{Forwarding, PeerLinks};
use rookery_engine::actors::peer::Peers;
use rookery_engine::actors::session::authenticator::{Authenticator, PeerCertificate};
use rookery_engine::actors::shard::{self, OutboxLimits};
use rookery_engine::actors::space_actor::SubscriptionSettings;
use rookery_engine::actors::space_actor::activity;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    Change, Command, CreateBroker, CreateDevice, CreateRegistry, Mutation, NewCertificate, NewCredentials,
    SpaceSettingsPatch,
};
use rookery_engine::domain::credential::Fingerprint;
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::{BrokerId, DeviceId, FolderId, OperationId, RegistryId};
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::recent_messages::KeptMessages;
use rookery_engine::domain::resolve::{self, TopicOptions};
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::window::WindowLimits;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::mqtt::version::Version;
use rookery_engine::observe::connection_log::ConnectionLog;
use rookery_engine::store::{self, FORMATS, Release, StoreOptions};
use rookery_engine::verify::password::{PasswordVerifier, VerifierSettings};
use rookery_engine::verify::throttle::{Throttle, ThrottleSettings};
use tokio::runtime::Builder;

use crate::client::Client;

/// The node that [`World::subscribe_elsewhere`] subscribes on.
pub const OTHER_NODE: u64 = 7;

/// Room between a client and the node in each direction, in bytes.
const STREAM_BYTES: usize = 256 * 1024;

/// Links to nodes that have no sessions any more: what is sent to them is given up at once, and waited for by nobody.
struct Sink;

impl PeerLinks for Sink {
    fn send(&self, _node_id: u64, chunk: Bytes) -> Option<u64> {
        drop(chunk);
        None
    }

    fn load(&self, _node_id: u64) -> LinkLoad {
        LinkLoad { backlog_bytes: 0, is_connected: true }
    }
}

/// The ID of the registry that [`World::backend`] creates.
pub const REGISTRY: &str = "plant";

/// A node with a broker, whose clients all log in with one certificate. It may also get a registry with devices.
pub struct World {
    environment: Arc<Environment>,
    certificate: PeerCertificate,
    /// This node as others see it.
    pub peers: Peers,
    /// Dropped last.
    _kept: (store::Store, tempfile::TempDir),
}

impl World {
    /// A running node. Called once per process.
    pub async fn new() -> anyhow::Result<Self> {
        let data = tempfile::tempdir()?;
        let shards = shard::shards(1);
        let forwarding = Arc::new(Forwarding::new(usize::MAX));
        forwarding.connect(Sink);
        shard::install(0, &shards, limits(), Arc::clone(&forwarding), activity::report);
        let foundation = Foundation::new(shards, forwarding, vec![actix_rt::Arbiter::current()], u64::MAX);
        let effects = store::Effects::new();
        let observer = foundation.observer(&effects, TopicOptions::default());
        let mut options = StoreOptions::new(data.path().join("raft"), "instructions".to_owned());
        options.node.release = Release { version: env!("CARGO_PKG_VERSION").to_owned(), formats: FORMATS };
        // On a thread of its own, as in the product. Else its timers would be counted, the more the busier the machine.
        let service =
            Box::leak(Box::new(Builder::new_multi_thread().worker_threads(1).enable_all().build()?));
        let store = service
            .spawn(store::open(options, Arc::new(observer), effects, Arc::new(store::NoPeers)))
            .await??;
        foundation.own_node.set(u32::try_from(store.status().borrow().node_id)?);
        let catalog = store.catalog();
        let certificate = certificate(u8::MAX);
        catalog
            .propose(mutation("broker", create_broker(&certificate)))
            .await
            .map_err(|error| anyhow::anyhow!("the broker cannot be created: {error:?}"))?;
        let verifier = Arc::new(PasswordVerifier::start(VerifierSettings::default(), Arc::default())?);
        let throttle = Arc::new(Throttle::new(ThrottleSettings::default()));
        let authenticator = Authenticator::new(catalog.clone(), verifier, throttle);
        let environment = Arc::new(Environment::new(
            foundation,
            StorageHandles {
                catalog,
                lease: store.lease(),
                barrier: store.barrier(),
                queues: store.queues(),
            },
            authenticator,
            connection_settings(),
            subscription_settings(),
            ConnectionLog::default(),
        ));
        let peers = Peers::new(Arc::clone(&environment.shards), Arc::clone(&environment.forwarding));
        peers.serve(&environment.dispatcher);
        Ok(Self { environment, certificate, peers, _kept: (store, data) })
    }

    /// A client that has received CONNACK 0.
    pub async fn client(&self, version: Version) -> anyhow::Result<Client> {
        self.connect(self.certificate.clone(), version).await
    }

    /// Creates the registry, and connects its backend.
    pub async fn backend(&self, kept: KeptMessages) -> anyhow::Result<Client> {
        let certificate = certificate(u8::MAX - 1);
        let registry = CreateRegistry {
            id: RegistryId::new(REGISTRY),
            folder_id: FolderId::new("folder"),
            name: "".into(),
            description: "".into(),
            labels: Labels::default(),
            log_options: None,
            credentials: credentials(&certificate),
            session_expiry_s: 0,
            settings: SpaceSettingsPatch { recent_messages: Some(kept), ..SpaceSettingsPatch::default() },
        };
        self.create_and_connect(mutation(REGISTRY, Change::CreateRegistry(registry)), certificate).await
    }

    /// Creates a device of the registry, whose ID is `d` and the number, and connects it.
    pub async fn device(&self, number: u8) -> anyhow::Result<Client> {
        let (id, certificate) = (format!("d{number}"), certificate(number));
        let device = CreateDevice {
            device_type: DeviceType::default(),
            id: DeviceId::new(&id),
            registry_id: RegistryId::new(REGISTRY),
            name: "".into(),
            description: "".into(),
            labels: Labels::default(),
            topic_aliases: Default::default(),
            credentials: credentials(&certificate),
        };
        self.create_and_connect(mutation(&id, Change::CreateDevice(device)), certificate).await
    }

    async fn create_and_connect(
        &self,
        command: Command,
        certificate: PeerCertificate,
    ) -> anyhow::Result<Client> {
        let created = self.environment.catalog.propose(command).await;
        created.map_err(|error| anyhow::anyhow!("the identity cannot be created: {error:?}"))?;
        self.connect(certificate, Version::V3_1_1).await
    }

    /// The memory of the devices' recent messages.
    pub fn recent_bytes(&self) -> usize {
        self.environment.recent.used_bytes()
    }

    async fn connect(&self, certificate: PeerCertificate, version: Version) -> anyhow::Result<Client> {
        let (near, far) = tokio::io::duplex(STREAM_BYTES);
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        connection::start(&self.environment, Box::new(far), peer, Some(certificate));
        Client::connect(near, version).await.context("CONNECT")
    }

    /// A client that has subscribed.
    pub async fn subscriber(&self, version: Version, filter: &str, qos: QoS) -> anyhow::Result<Client> {
        let mut client = self.client(version).await?;
        client.subscribe(filter, qos).await.with_context(|| format!("SUBSCRIBE {filter}"))?;
        Ok(client)
    }

    /// A session on another node subscribes.
    pub fn subscribe_elsewhere(&self, filter: &str, qos: QoS) -> anyhow::Result<()> {
        let principal = Principal::Broker(BrokerId::new("broker"));
        let interest = resolve::granted(&principal, filter, TopicOptions::default())
            .with_context(|| format!("{filter} is refused"))?;
        let session = SessionId { node: u32::try_from(OTHER_NODE)?, shard: 0, index: 0, generation: 0 };
        self.environment.spaces.space(&principal.space()).change(session, &[], &[(interest, qos.into())]);
        Ok(())
    }

    /// Messages sent to other nodes so far.
    pub fn messages_forwarded(&self) -> u64 {
        self.environment.shards[0].counters.messages_forwarded.get()
    }
}

fn limits() -> OutboxLimits {
    let (messages_max, bytes_max) = (10_000, 16 * 1024 * 1024);
    OutboxLimits {
        plain_bytes_max: bytes_max,
        window: WindowLimits { in_flight_messages_max: 100, messages_max, bytes_max },
        redelivery_ticks: 0,
        qos2_in_flight_messages_max: 20,
    }
}

fn connection_settings() -> ConnectionSettings {
    ConnectionSettings {
        connect_timeout: Duration::from_mins(10),
        connect_bytes_max: 4096,
        properties_bytes_max: 8192,
        payload_bytes_max: 4096,
        storing_messages_max: 1000,
        topic_aliases_max: None,
        device_rate: None,
        broker_rate: None,
        partitions: 1,
    }
}

fn subscription_settings() -> SubscriptionSettings {
    SubscriptionSettings {
        subscriptions_max: 10_000,
        backend_subscriptions_max: 10_000,
        stored_messages_per_subscribe_max: None,
        retain_flag_on_stored: true,
        topics: TopicOptions::default(),
    }
}

fn certificate(number: u8) -> PeerCertificate {
    PeerCertificate { digest: [number; 32], fingerprint: Fingerprint::from_sha1(&[number; 20]) }
}

fn credentials(certificate: &PeerCertificate) -> NewCredentials {
    let PeerCertificate { digest, fingerprint } = certificate.clone();
    let certificates = vec![NewCertificate { digest, fingerprint, certificate_data: Arc::from("text") }];
    NewCredentials { certificates, password: None }
}

fn mutation(operation_id: &str, change: Change) -> Command {
    Command::Mutate(Mutation {
        at: clock::now(),
        operation_id: OperationId::new(operation_id),
        subject: "instructions".into(),
        idempotency_key: None,
        change,
    })
}

fn create_broker(certificate: &PeerCertificate) -> Change {
    Change::CreateBroker(CreateBroker {
        session_expiry_s: 0,
        id: BrokerId::new("broker"),
        folder_id: FolderId::new("folder"),
        name: "".into(),
        description: "".into(),
        labels: Labels::default(),
        log_options: None,
        credentials: credentials(certificate),
        retained: true,
    })
}
