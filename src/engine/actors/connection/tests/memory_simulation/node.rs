//! A node with a paused clock, whose memory is a fixed base plus what its thread allocates.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use actix_rt::{System, SystemRunner};
use futures::FutureExt as _;

use super::client::{Client, Series, Socket, uncounted};
use super::*;
use crate::actors::address::slot::LocalSlot;
use crate::actors::memory_control::{NodeScan, StorageWork};
use crate::domain::memory::MemoryUse;
use crate::domain::principal::SpaceId;
use crate::mqtt::properties::Properties;
use crate::store::{LinkSource, PeerService as _};

pub(super) const STEP: Duration = Duration::from_millis(20);
pub(super) const STEPS_PER_SECOND: u32 = 50;
pub(super) const LIMIT_BYTES: u64 = 64_000_000;

/// The defaults, except that no client reaches a limit of its own.
const OUTBOXES: OutboxLimits = OutboxLimits {
    plain_bytes_max: 1 << 30,
    window: WindowLimits { in_flight_messages_max: 1000, messages_max: 1 << 30, bytes_max: 1 << 30 },
    redelivery_ticks: 40,
    qos2_in_flight_messages_max: 20,
};

pub(super) type SharedClient = Rc<RefCell<Client>>;

/// A broker namespace.
#[derive(Clone)]
pub(super) struct Tenant {
    space: SpaceId,
    certificate: PeerCertificate,
}

pub(super) struct SimulatedNode {
    world: World,
    system: SystemRunner,
    tenants: u8,
    pub steps: u32,
    renewed_step: u32,
    /// The latest chunk from another node.
    receiving: Option<tokio::task::JoinHandle<()>>,
    used_bytes: i64,
    pub peak_bytes: u64,
}

impl SimulatedNode {
    pub fn new() -> Self {
        let system = System::new();
        let world =
            system.block_on(World::with_limits(VerifierSettings::default(), None, OUTBOXES, 256 << 10));
        Self {
            world,
            system,
            tenants: 0,
            steps: 0,
            renewed_step: 0,
            receiving: None,
            used_bytes: 0,
            peak_bytes: 0,
        }
    }

    pub fn add_tenant(&mut self) -> Tenant {
        self.tenants += 1;
        let (id, byte) = (BrokerId::new(format!("tenant{}", self.tenants)), 100 + self.tenants);
        let certificate =
            PeerCertificate { digest: [byte; 32], fingerprint: Fingerprint::from_sha1(&[byte; 20]) };
        let mut mutation = create_broker(&certificate, 60);
        let Change::CreateBroker(broker) = &mut mutation.change else { unreachable!() };
        (broker.id, mutation.operation_id) = (id.clone(), OperationId::new(id.as_str()));
        self.system.block_on(self.world.environment.catalog.propose(Command::Mutate(mutation))).unwrap();
        Tenant { space: SpaceId::Broker(id), certificate }
    }

    /// Connects a client for each filter, and subscribes to it. This waits for the store, so it precedes
    /// [`Self::start`].
    pub fn connect(&self, tenant: &Tenant, filters: Vec<String>) -> Vec<SharedClient> {
        let open = |filter: String| {
            let (mut client, mut packet) = (Client::default(), connect(None));
            let request = SubscribeRequest {
                filter: &filter,
                qos: QoS::AtLeastOnce,
                options: SubscribeOptions::default(),
            };
            encode_subscribe(&mut packet, Version::V3_1_1, PacketIdentifier::FIRST, None, [request]).unwrap();
            (client.read_bytes, client.write_bytes) = (1 << 20, 1 << 20);
            client.send(packet);
            client.step();
            let (client, peer) = (Rc::new(RefCell::new(client)), SocketAddr::from(([127, 0, 0, 1], 1)));
            let socket = Box::new(Socket(Rc::clone(&client)));
            start(&self.world.environment, socket, peer, Some(tenant.certificate.clone()));
            client
        };
        self.system.block_on(async {
            let clients: Vec<_> = filters.into_iter().map(open).collect();
            while clients.iter().any(|it| it.borrow().responses < 2) {
                assert!(clients.iter().all(|it| !it.borrow().is_closed), "every client is accepted");
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            clients
        })
    }

    /// The slot of the client that has connected last.
    pub fn last_slot(&self) -> LocalSlot {
        *shard::current().borrow().targets().last().unwrap()
    }

    /// Pauses the clock. Everything that is allocated so far is part of the base.
    pub fn start(&mut self, base_percent: u64) {
        self.used_bytes = (LIMIT_BYTES / 100 * base_percent).cast_signed();
        self.system.block_on(async { tokio::time::pause() });
        self.measure();
    }

    pub fn memory(&self) -> MemoryUse {
        MemoryUse { used_bytes: self.used_bytes.cast_unsigned(), limit_bytes: LIMIT_BYTES }
    }

    fn run(&mut self, work: impl AsyncFnOnce(&World)) {
        let counted = allocation_counter::measure(|| self.system.block_on(work(&self.world)));
        self.peak_bytes = self.peak_bytes.max(self.memory().used_bytes + counted.bytes_max);
        self.used_bytes += counted.bytes_current;
    }

    /// One round of the node's memory monitor.
    fn measure(&mut self) {
        let mut scan = None;
        self.run(async |world| scan = Some(NodeScan::take(&world.environment.shards).await));
        let memory = self.memory();
        self.run(async |world| {
            let Environment { shards, read_ahead, dispatcher, .. } = &*world.environment;
            read_ahead.fit_into(memory);
            scan.unwrap().renew_budget(shards, memory, StorageWork::default(), u64::MAX, || 0);
            dispatcher.fit_routes_into(memory);
        });
        self.renewed_step = self.steps;
    }

    /// The node does all that it can, and measures if that is due.
    pub fn step(&mut self) {
        // The lease expires in real time if the test is starved. The store needs this runtime to renew it.
        while !self.world.environment.lease.is_valid() {
            self.run(async |_| tokio::time::sleep(STEP).await);
        }
        self.run(async |_| tokio::time::sleep(STEP).await);
        self.steps += 1;
        let is_due = self.world.environment.budget().until_measurement_due().now_or_never().is_some();
        if is_due || self.steps - self.renewed_step >= STEPS_PER_SECOND {
            self.measure();
        }
    }

    pub fn take_over(&mut self, target: LocalSlot) {
        self.run(async |world| {
            world.environment.shards[0].control(shard::Control::Close(target, CloseReason::TakenOver))
        });
    }

    /// Whether another node would hold back the tenant's messages.
    pub fn is_congested(&self, tenant: &Tenant) -> bool {
        let key = self.world.environment.spaces.space(&tenant.space).tenant();
        shard::current().borrow().is_tenant_congested(key)
            || self.receiving.as_ref().is_some_and(|it| !it.is_finished())
    }

    /// Receives messages from another node.
    pub fn receive(&mut self, tenant: &Tenant, series: &Series, numbers: std::ops::Range<u32>) {
        let mut receiving = None;
        self.run(async |world| {
            let mut chunk = ChunkWriter::default();
            let topic = chunk.topic(&tenant.space, &format!("{}/0", series.topic));
            for number in numbers {
                let payload = uncounted(|| series.payload(number));
                chunk.message(topic, series.qos, Properties::EMPTY, &payload);
                uncounted(|| drop(payload));
            }
            let source = LinkSource { node_id: forwarding::OTHER, epoch: 1 };
            receiving = Some(actix_rt::spawn(world.peers.deliver(source, chunk.take().into())));
        });
        self.receiving = receiving;
    }

    /// Whether no message waits in the node, apart from the outboxes.
    pub fn is_drained(&mut self, tenants: &[Tenant]) -> bool {
        let mut waiters = 0;
        self.run(async |world| {
            let (reply, scan) = tokio::sync::oneshot::channel();
            world.environment.shards[0].control(shard::Control::ScanBuffers(reply));
            waiters = scan.await.unwrap().waiters.len();
        });
        let Environment { spaces, read_ahead, .. } = &*self.world.environment;
        let has_undelivered =
            |it: &Tenant| shard::current().borrow().has_undelivered(spaces.space(&it.space).tenant());
        waiters == 0 && read_ahead.bytes() == 0 && !tenants.iter().any(has_undelivered)
    }
}
