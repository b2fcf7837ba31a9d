//! The simulated clients: publishers with last wills, a writer of a retained topic, a QoS 2 publisher (the meter),
//! consumers, and the members of a shared subscription (the workers).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rand::RngExt as _;

use super::checker::{History, Name, RETAINER, Receipt, WILL, payload};
use super::connection::{Applied, Connection};
use super::consumer::Consumer;
use super::meter::Meter;
use super::worker::Worker;
use super::world::{NODES, World};
use crate::domain::catalog::{
    Change, ChangeSubscriptions, Command, CreateBroker, Mutation, NewCredentials, NewPassword, OpenSession,
    SessionRequest, SetPermanent,
};
use crate::domain::credential::CredentialReference;
use crate::domain::id::{BrokerId, FolderId, OperationId, PasswordId};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::queue::{QueueAddress, QueueId, QueuedMessage};
use crate::domain::session::{SessionId, Will};
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;
use crate::store::queues::PartitionLoad;

pub(super) const PARTITIONS: u16 = 3;
const CONSUMERS: usize = 7;
const WORKERS_MAX: usize = 3;
/// The number of messages retained before the first subscription. They fill more than one page.
const RETAINED: u32 = 270;
/// The publisher IDs of the retained-topic writer and of the meter. Other publishers get higher IDs.
const WRITER: u32 = 1;
const METER: u32 = 2;
const UNANSWERED_MAX: usize = 20;

struct Publisher {
    author: u32,
    epoch: u64,
    published: u32,
    unanswered: Vec<(Name, Vec<Applied>)>,
}

/// The queues that get every message.
pub(super) struct Receivers {
    consumers: Vec<QueueAddress>,
    group: QueueId,
}

pub(super) struct Clients {
    history: History,
    receivers: Receivers,
    /// One publisher per node.
    publishers: Vec<Option<Publisher>>,
    meter: Meter,
    consumers: Vec<Consumer>,
    workers: Vec<Worker>,
    /// The last ID assigned to a connection or publisher.
    serial: u32,
    written: u32,
}

impl Receivers {
    /// The commands that append a message in one partition: to the consumers' queues and, in the publisher's home
    /// partition, to the shared subscription's queue.
    pub(super) fn appends(
        &self,
        partition: u16,
        author: u32,
        message: &Arc<QueuedMessage>,
    ) -> [QueueCommand; 2] {
        let queues =
            self.consumers.iter().filter(|it| it.partition == partition).map(|it| it.queue).collect();
        let group = (author as u16 % PARTITIONS == partition).then_some(self.group).into_iter().collect();
        let for_group = Arc::new(QueuedMessage { qos: QoS::AtLeastOnce, ..QueuedMessage::clone(message) });
        [QueueCommand::Append(queues, Arc::clone(message)), QueueCommand::Append(group, for_group)]
    }
}

pub(super) fn create_broker(world: &mut World) {
    let password = NewPassword { id: PasswordId::new("p"), hash: "hash".into() };
    let change = Change::CreateBroker(CreateBroker {
        id: BrokerId::new("b"),
        folder_id: FolderId::new("f"),
        name: "".into(),
        description: "".into(),
        labels: Default::default(),
        log_options: None,
        credentials: NewCredentials { certificates: Vec::new(), password: Some(password) },
        retained: true,
        session_expiry_s: 3600,
    });
    let (at, operation_id) = (world.now(), OperationId::new("o"));
    world
        .apply(Command::Mutate(Mutation {
            at,
            operation_id,
            subject: "".into(),
            idempotency_key: None,
            change,
        }))
        .unwrap();
}

/// Opens the session of connection number `serial`. Without a client ID, it is a clean session with a last will.
pub(super) fn open_session(
    world: &mut World,
    node: u32,
    serial: u32,
    persistent: Option<&str>,
) -> (SessionId, u64) {
    let id = SessionId { node, shard: 0, index: serial, generation: 0 };
    let (epoch, queue) = (world.catalog.epoch_of_node(node).unwrap(), QueueId(world.chance.random()));
    let (payload, qos) = (payload((serial, WILL), 0), QoS::AtLeastOnce);
    let will =
        Will { topic: "live".into(), payload, properties: Bytes::new(), qos, retain: false, delay_s: 0 };
    let open = OpenSession {
        id,
        epoch,
        principal: Principal::Broker(BrokerId::new("b")),
        client_id: persistent.map_or(format!("publisher-{}", serial).into(), Into::into),
        credential: CredentialReference::Password(PasswordId::new("p")),
        peer: None,
        at: world.now(),
        version: Version::V5,
        request: persistent.map(|_| SessionRequest {
            clean_start: false,
            expiry_s: 3600,
            queue,
            partitions: PARTITIONS,
            stopped_partitions: 0,
            displace: None,
        }),
        will: persistent.is_none().then_some(will),
        notes_use: false,
    };
    world.apply(Command::OpenSession(open)).unwrap();
    (id, epoch)
}

impl Clients {
    pub(super) fn new(world: &mut World) -> Self {
        let history = History { receipts: vec![Vec::new(); CONSUMERS], ..History::default() };
        let publishers = (0..NODES).map(|_| None).collect();
        let mut clients = Self {
            history,
            receivers: Receivers { consumers: Vec::new(), group: QueueId(0) },
            publishers,
            meter: Meter::new(METER),
            consumers: (0..CONSUMERS).map(|_| Consumer::default()).collect(),
            workers: Vec::new(),
            serial: METER,
            written: 0,
        };
        create_broker(world);
        (0..RETAINED)
            .for_each(|number| clients.retain(world, &format!("old/{number:04}"), (RETAINER, number)));
        for consumer in 0..CONSUMERS {
            let address = clients.subscribe(world, &format!("consumer-{consumer}"), "#");
            clients.receivers.consumers.push(address);
        }
        clients.subscribe(world, "member", "$share/workers/#");
        clients.receivers.group =
            QueueId::of(world.catalog.shared_subscriptions().next().unwrap().session.id);
        clients
    }

    fn subscribe(&mut self, world: &mut World, client_id: &str, filter: &str) -> QueueAddress {
        let (id, epoch) = self.open(world, 1, Some(client_id));
        let (added, wants_stored) = (vec![(filter.into(), QoS::ExactlyOnce.into())], vec![filter == "#"]);
        let change =
            ChangeSubscriptions { id, epoch, added, wants_stored, removed: Vec::new(), subscriptions_max: 1 };
        world.apply(Command::ChangeSubscriptions(change)).unwrap();
        QueueAddress::of(world.catalog.persistent_session_of(id).unwrap()).unwrap()
    }

    pub(super) fn history(&self) -> &History {
        &self.history
    }

    fn retain(&mut self, world: &mut World, topic: &str, name: Name) {
        let message = SetPermanent {
            space: SpaceId::Broker(BrokerId::new("b")),
            topic: topic.into(),
            payload: payload(name, 0),
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            at: world.now(),
            origin: None,
            publisher: None,
            tag: None,
        };
        world.apply(Command::SetPermanent(message)).unwrap();
        self.history.acknowledged.insert(name);
    }

    /// Opens a persistent session with the given client ID or, without one, the session of a new publisher.
    fn open(&mut self, world: &mut World, node: u32, persistent: Option<&str>) -> (SessionId, u64) {
        self.serial += 1;
        open_session(world, node, self.serial, persistent)
    }

    /// Advances all clients. They publish and go offline only while `is_busy`.
    pub(super) fn step(&mut self, world: &mut World, is_busy: bool) {
        if is_busy && world.chance.random_ratio(1, 100) {
            self.written += 1;
            self.retain(world, "config", (WRITER, self.written));
        }
        (1..=NODES).for_each(|node| self.publish(world, node, is_busy));
        for consumer in 0..CONSUMERS {
            self.consumers[consumer].step(world, &mut self.history.receipts[consumer], is_busy);
            if self.consumers[consumer].connection.is_none()
                && world.chance.random_ratio(1, if is_busy { 600 } else { 10 })
            {
                let connection = self.connect(world, &format!("consumer-{consumer}"));
                self.consumers[consumer].resume(connection);
            }
        }
        self.meter.step(world, &self.receivers, &mut self.history, is_busy);
        if self.meter.connection.is_none() && world.chance.random_ratio(1, 5) {
            let connection = self.connect(world, "meter");
            self.meter.resume(connection);
        }
        self.workers.retain_mut(|worker| worker.step(world, &mut self.history, is_busy));
        if self.workers.len() < WORKERS_MAX && world.chance.random_ratio(1, 200) {
            let node = world.chance.random_range(1..=NODES);
            self.workers.extend(Worker::new(world, node, self.receivers.group));
        }
    }

    /// Resumes a session on a random node. `None` if that node is not serving.
    fn connect(&mut self, world: &mut World, client_id: &str) -> Option<Connection> {
        let node = world.chance.random_range(1..=NODES);
        world.serving(node)?;
        let opened = self.open(world, node, Some(client_id));
        Some(Connection::new(world, opened))
    }

    fn publish(&mut self, world: &mut World, node: u32, is_busy: bool) {
        let serving = world.serving(node).map(|(process, epoch)| (process.queues.clone(), epoch));
        let at = node as usize - 1;
        if let Some(lost) =
            self.publishers[at].take_if(|it| world.catalog.epoch_of_node(node) != Some(it.epoch))
        {
            self.history.acknowledged.insert((lost.author, WILL));
        }
        let Some((queues, epoch)) = serving else { return };
        if self.publishers[at].is_none() {
            self.open(world, node, None);
        }
        let new = Publisher { author: self.serial, epoch, published: 0, unanswered: Vec::new() };
        let publisher = self.publishers[at].get_or_insert(new);
        let answered = publisher.unanswered.extract_if(.., |(_, given)| given.iter().all(Applied::is_done));
        self.history.acknowledged.extend(answered.map(|(name, _)| name));
        let is_free = (0..PARTITIONS).all(|partition| queues.load(partition) == PartitionLoad::Free);
        if !is_busy
            || !is_free
            || publisher.unanswered.len() == UNANSWERED_MAX
            || !world.chance.random_ratio(1, 50)
        {
            return;
        }
        publisher.published += 1;
        let (name, padding) = (
            (publisher.author, publisher.published),
            if world.chance.random_ratio(1, 30) { 4200 } else { 0 },
        );
        let message = QueuedMessage::new(
            world.now(),
            "live".into(),
            QoS::AtLeastOnce,
            Bytes::new(),
            payload(name, padding),
        );
        let message = Arc::new(message);
        let give = |partition| {
            let commands = self.receivers.appends(partition, name.0, &message).into();
            Applied::submit(&queues, partition, epoch, &QueueBatch { stamp: world.catalog.stamp(), commands })
        };
        publisher.unanswered.push((name, (0..PARTITIONS).map(give).collect()));
    }

    /// Whether all pending work has finished and all queues are empty.
    pub(super) fn is_drained(&self, world: &World) -> bool {
        let queued = |node| {
            world.serving(node).map(|(it, _)| it.queues.metrics().queued_messages.load(Ordering::Relaxed))
        };
        let has_all = |receipts: &Vec<Receipt>| {
            let names: BTreeSet<Name> = receipts.iter().map(|receipt| receipt.name).collect();
            names.is_superset(&self.history.acknowledged)
        };
        self.publishers.iter().all(|publisher| publisher.as_ref().is_some_and(|it| it.unanswered.is_empty()))
            && world.catalog.spool_bytes() == 0
            && world.catalog.placements().iter().all(|placement| placement.is_settled)
            && (1..=NODES).all(|node| queued(node) == Some(0))
            && self.meter.is_idle()
            && self.consumers.iter().all(Consumer::is_idle)
            && self.history.receipts.iter().all(has_all)
            && self.history.unworked().next().is_none()
    }
}
