//! Assembles the components of a node's message path.
//!
//! Connections and the rest of the node get the whole [`Environment`]. Lower layers get only the parts that they use.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use actix_rt::ArbiterHandle;

use crate::actors::address::own_node::OwnNode;
use crate::actors::client_trace::ClientTraces;
use crate::actors::forward::Forwarding;
use crate::actors::mailbox_pacing::MailboxPacing;
use crate::actors::observer::Observer;
use crate::actors::queues::NodeDirectory;
use crate::actors::read_ahead::ReadAheadPool;
use crate::actors::remainders::Remainders;
use crate::actors::routing::dispatcher::Dispatcher;
use crate::actors::routing::link_routes::LinkCaches;
use crate::actors::session::authenticator::{Authenticator, LoginRefusal};
use crate::actors::session::event_log::EventLog;
use crate::actors::session::gate::ConnectGate;
use crate::actors::session::lease::SessionLeases;
use crate::actors::session::quota_disconnects::QuotaDisconnects;
use crate::actors::shard::Shards;
use crate::actors::space::changes::ChangeTable;
use crate::actors::space::table::Spaces;
use crate::actors::space_actor::{SpaceActors, SpaceServices, SubscriptionSettings};
use crate::budget::MemoryBudget;
use crate::clock;
use crate::domain::catalog::BackfillSettings;
use crate::domain::id::DeviceId;
use crate::domain::principal::Principal;
use crate::domain::queue::QueuedMessage;
use crate::domain::queue::envelope::{MessageIdGenerator, MessageIdSource};
use crate::domain::rate::Rate;
use crate::domain::resolve::TopicOptions;
use crate::observe::connection_log::ConnectionLog;
use crate::observe::histogram::Histogram;
use crate::observe::recent::entry::RecentMessage;
use crate::observe::recent::table::RecentTable;
use crate::store::queues::{QueueSignals, Queues};
use crate::store::{Barrier, CatalogHandle, Effects, Lease, OpenError, Store};

/// The settings that apply to each connection.
#[derive(Debug, Clone)]
pub struct ConnectionSettings {
    /// The time allowed for CONNECT, counted from when the transport is ready.
    pub connect_timeout: Duration,
    /// Largest CONNECT packet, in bytes.
    pub connect_bytes_max: usize,
    /// Largest payload, in bytes.
    pub payload_bytes_max: usize,
    /// Maximum size of a message's properties (MQTT 5), in bytes.
    pub properties_bytes_max: usize,
    /// Maximum number of publishes of one connection that wait for the disk or for other nodes.
    pub storing_messages_max: usize,
    /// The number of MQTT 5 topic aliases that CONNACK offers, if the operator has stated it.
    pub topic_aliases_max: Option<u16>,
    /// How often one connection of a device may publish (U-M11).
    pub device_rate: Option<Rate>,
    /// How often the clients of a broker together may publish on this node.
    pub broker_rate: Option<Rate>,
    /// The number of partitions, if the cluster has none yet.
    pub partitions: u16,
}

/// The components that must exist before the store opens, because opening applies entries and calls the [`Observer`].
#[derive(Clone)]
pub struct Foundation {
    pub own_node: OwnNode,
    pub shards: Shards,
    /// Sends messages to other nodes.
    pub forwarding: Arc<Forwarding>,
    /// The topic spaces in use.
    pub spaces: Arc<Spaces>,
    /// The actor of each active topic space.
    pub space_actors: Arc<SpaceActors>,
    /// Notifies the partitions of catalog changes.
    pub queue_signals: QueueSignals,
}

impl Foundation {
    /// Space actors run on `arbiters`, which must not be empty. `memory_bytes` is the node's memory limit.
    pub fn new(
        shards: Shards,
        forwarding: Arc<Forwarding>,
        arbiters: Vec<ArbiterHandle>,
        memory_bytes: u64,
    ) -> Self {
        let own_node = OwnNode::default();
        let spaces = Arc::new(Spaces::new(own_node.clone(), ChangeTable::new(memory_bytes)));
        let space_actors = Arc::new(SpaceActors::new(arbiters));
        Self { own_node, shards, forwarding, spaces, space_actors, queue_signals: QueueSignals::default() }
    }

    /// The observer of this node's catalog.
    pub fn observer(&self, effects: &Arc<Effects>, topics: TopicOptions) -> Observer {
        Observer {
            own_node: self.own_node.clone(),
            shards: self.shards.clone(),
            spaces: Arc::clone(&self.spaces),
            space_actors: Arc::clone(&self.space_actors),
            effects: Arc::clone(effects),
            queues: self.queue_signals.clone(),
            topics,
            is_replaying: false.into(),
            stored_routes: parking_lot::Mutex::default(),
        }
    }

    /// Starts this node's queue partitions, once the store is open.
    ///
    /// # Errors
    /// If a thread cannot be spawned.
    pub fn start_queues(&self, store: &Store, settings: &SubscriptionSettings) -> Result<(), OpenError> {
        let directory = NodeDirectory {
            own_node: self.own_node.clone(),
            catalog: store.catalog(),
            spaces: Arc::clone(&self.spaces),
            settings: BackfillSettings {
                topics: settings.topics,
                retain_flag_on_stored: settings.retain_flag_on_stored,
            },
            lease: store.lease().state(),
            served: None,
        };
        store.start_queues(Box::new(directory), Arc::clone(&self.spaces), self.queue_signals.clone())
    }
}

/// The handles to the store that the message path uses.
pub struct StorageHandles {
    pub catalog: CatalogHandle,
    /// Whether this node may serve.
    pub lease: Lease,
    /// Waits until an entry is in effect on all nodes.
    pub barrier: Barrier,
    /// The queues of persistent sessions.
    pub queues: Queues,
}

/// All components of the message path.
pub struct Environment {
    pub own_node: OwnNode,
    pub shards: Shards,
    /// Sends messages to other nodes.
    pub forwarding: Arc<Forwarding>,
    pub catalog: CatalogHandle,
    /// The queues of persistent sessions.
    pub queues: Queues,
    /// The topic spaces in use.
    pub spaces: Arc<Spaces>,
    /// The actor of each active topic space.
    pub space_actors: Arc<SpaceActors>,
    /// The services that space actors use.
    pub space_services: Arc<SpaceServices>,
    /// Sends messages from any thread.
    pub dispatcher: Arc<Dispatcher>,
    /// Authenticates CONNECT requests.
    pub authenticator: Authenticator,
    pub settings: ConnectionSettings,
    /// Whether this node may serve.
    pub lease: Lease,
    /// Opens and closes sessions through the Raft log.
    pub session_leases: Arc<SessionLeases>,
    /// The messages over a quota that have already closed a connection.
    pub quota_disconnects: Arc<QuotaDisconnects>,
    /// Backpressure for publishers of commands.
    pub mailbox_pacing: Arc<MailboxPacing>,
    /// Limits what is read from paused publishers.
    pub read_ahead: Arc<ReadAheadPool>,
    /// The unhandled messages of clients that have left.
    pub remainders: Arc<Remainders>,
    /// The latency from SUBSCRIBE to SUBACK.
    pub subscribe_times: Histogram,
    /// Writes the connection log.
    pub event_log: Arc<EventLog>,
    /// Decides whether the node admits clients.
    pub gate: Arc<ConnectGate>,
    pub client_traces: ClientTraces,
    /// The last messages of the devices that this node has served.
    pub recent: Arc<RecentTable>,
    /// Generates the IDs of messages for outputs.
    ids: MessageIdGenerator,
}

impl Environment {
    pub fn new(
        foundation: Foundation,
        storage: StorageHandles,
        authenticator: Authenticator,
        settings: ConnectionSettings,
        subscriptions: SubscriptionSettings,
        connection_log: ConnectionLog,
    ) -> Self {
        let Foundation { own_node, shards, forwarding, spaces, space_actors, .. } = foundation;
        let StorageHandles { catalog, lease, barrier, queues } = storage;
        let session_leases =
            SessionLeases::new(catalog.clone(), lease.clone(), barrier.clone(), Arc::clone(&spaces));
        let event_log = Arc::new(EventLog::new(catalog.clone(), connection_log));
        let dispatcher = Arc::new(Dispatcher {
            catalog: catalog.clone(),
            queues: queues.clone(),
            spaces: Arc::clone(&spaces),
            shards: shards.clone(),
            forwarding: Arc::clone(&forwarding),
            barrier: barrier.clone(),
            messages_not_stored: AtomicU64::new(0),
            messages_superseded: AtomicU64::new(0),
            link_caches: LinkCaches::default(),
        });
        let space_services = Arc::new(SpaceServices {
            catalog: catalog.clone(),
            dispatcher: Arc::clone(&dispatcher),
            session_leases: Arc::clone(&session_leases),
            barrier,
            event_log: Arc::clone(&event_log),
            settings: subscriptions,
        });
        Self {
            gate: Arc::new(ConnectGate::new(own_node.clone(), lease.clone())),
            own_node,
            shards,
            forwarding,
            catalog,
            queues,
            spaces,
            space_actors,
            space_services,
            dispatcher,
            authenticator,
            settings,
            lease,
            session_leases,
            quota_disconnects: Arc::default(),
            mailbox_pacing: Arc::default(),
            read_ahead: Arc::default(),
            remainders: Arc::default(),
            subscribe_times: Histogram::default(),
            event_log,
            client_traces: ClientTraces::default(),
            recent: Arc::default(),
            ids: MessageIdGenerator::default(),
        }
    }

    /// The node's memory budget.
    pub fn budget(&self) -> &Arc<MemoryBudget> {
        &self.shards[0].budget
    }

    /// Frees the actors and spaces of deleted registries and brokers, and with them their metrics. Called periodically,
    /// because a space is removed only after its actor and its connections have ended.
    pub fn forget_deleted_spaces(&self) {
        let ids: Vec<_> = self.spaces.all().iter().map(|space| space.id.clone()).collect();
        for id in &ids {
            // The lock keeps the ID from being reused meanwhile.
            self.catalog.read(|catalog| {
                if catalog.folder_of_space(id).is_none() {
                    self.space_actors.stop(id);
                    self.spaces.remove_unused(id);
                }
            });
        }
    }

    /// Counts a refused CONNECT for its registry or broker, if that is known.
    pub fn note_refused_login(&self, refusal: &LoginRefusal) {
        let entity = refusal.known_entity.as_deref().and_then(|id| self.catalog.read(|it| it.principal(id)));
        if let Some(entity) = entity {
            self.spaces.space(&entity.space()).traffic.note_refusal();
        }
    }

    /// Adds a message that was published on behalf of a device to its recent messages, at the current time.
    pub fn record_for(&self, device: &DeviceId, message: RecentMessage<'_>) {
        let at = clock::now();
        if let Some(owner) = self.catalog.read(|catalog| self.recent.owner(catalog, device.as_str(), at)) {
            self.recent.add(&owner, RecentMessage { at, ..message });
        }
    }

    /// Adds the metadata that outputs need: a message ID and the publishing device.
    pub fn enveloped(&self, message: QueuedMessage, publisher: &Principal) -> QueuedMessage {
        message.enveloped(
            &self.ids,
            MessageIdSource::Node(self.own_node.get().unwrap_or_default()),
            publisher.device(),
        )
    }
}
