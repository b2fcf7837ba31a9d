//! Publishers with wills, a writer of a retained topic, and consumers that sleep and return on other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt as _;

use super::checker::{History, Name, Receipt, WILL};
use super::world::{NODES, World};
use crate::domain::catalog::{
    Change, ChangeSubscriptions, CloseSession, Command, CreateBroker, Mutation, NewCredentials, NewPassword,
    OpenSession, SessionRequest, SetPermanent,
};
use crate::domain::credential::CredentialReference;
use crate::domain::id::{BrokerId, FolderId, OperationId, PasswordId};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::queue::command::{NewHead, QueueBatch, QueueChange, QueueCommand};
use crate::domain::queue::feed::{Feed, QueuePage};
use crate::domain::queue::{QueueAddress, QueueId, QueuedMessage};
use crate::domain::session::{SessionId, Will};
use crate::domain::stamp::Stamp;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;
use crate::store::queues::{Fetch, PartitionLoad, PendingRequest, Queues};

const PARTITIONS: u16 = 3;
const CONSUMERS: usize = 7;
/// Retained before anybody subscribes: more than one page.
const RETAINED: u32 = 270;
/// The authors of those, and of the topic that keeps changing. Publishers follow.
const RETAINER: u32 = 0;
const WRITER: u32 = 1;
const UNANSWERED_MAX: usize = 20;

struct Publisher {
    author: u32,
    epoch: u64,
    published: u32,
    /// With how many partitions lack each.
    unanswered: Vec<(Name, Arc<AtomicUsize>)>,
}

struct Connection {
    id: SessionId,
    epoch: u64,
    attached: Stamp,
    feed: Feed,
    request: Option<PendingRequest>,
    page: Arc<Mutex<Option<QueuePage>>>,
    unacknowledged: Vec<u16>,
    progress: Option<NewHead>,
}

pub(super) struct Clients {
    history: History,
    /// By node.
    publishers: Vec<Option<Publisher>>,
    consumers: Vec<(QueueAddress, Option<Connection>)>,
    /// Numbers connections and authors.
    serial: u32,
    written: u32,
}

fn payload((author, number): Name, padding: usize) -> Bytes {
    [&author.to_be_bytes()[..], &number.to_be_bytes(), &vec![0; padding]].concat().into()
}

fn name(payload: &[u8]) -> Name {
    let numbers = payload.as_chunks().0;
    (u32::from_be_bytes(numbers[0]), u32::from_be_bytes(numbers[1]))
}

fn create_broker(world: &mut World) {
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

impl Clients {
    pub(super) fn new(world: &mut World) -> Self {
        let history = History { receipts: vec![Vec::new(); CONSUMERS], ..History::default() };
        let publishers = (0..NODES).map(|_| None).collect();
        let mut clients = Self { history, publishers, consumers: Vec::new(), serial: WRITER, written: 0 };
        create_broker(world);
        (0..RETAINED)
            .for_each(|number| clients.retain(world, &format!("old/{number:04}"), (RETAINER, number)));
        for consumer in 0..CONSUMERS {
            let (id, epoch) = clients.open(world, 1, Some(consumer));
            let (added, wants_stored) = (vec![("#".into(), QoS::AtLeastOnce.into())], vec![true]);
            let change = ChangeSubscriptions {
                id,
                epoch,
                added,
                wants_stored,
                removed: Vec::new(),
                subscriptions_max: 1,
            };
            world.apply(Command::ChangeSubscriptions(change)).unwrap();
            let session = world.catalog.persistent_session_of(id).unwrap();
            clients.consumers.push((QueueAddress::of(session).unwrap(), None));
        }
        clients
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
        };
        world.apply(Command::SetPermanent(message)).unwrap();
        self.history.acknowledged.insert(name);
    }

    /// Opens the session of a consumer, or else that of a publisher whose author is the new serial.
    fn open(&mut self, world: &mut World, node: u32, consumer: Option<usize>) -> (SessionId, u64) {
        self.serial += 1;
        let id = SessionId { node, shard: 0, index: self.serial, generation: 0 };
        let (epoch, queue) = (world.catalog.epoch_of_node(node).unwrap(), QueueId(world.chance.random()));
        let (payload, qos) = (payload((self.serial, WILL), 0), QoS::AtLeastOnce);
        let will =
            Will { topic: "live".into(), payload, properties: Bytes::new(), qos, retain: false, delay_s: 0 };
        let open = OpenSession {
            id,
            epoch,
            principal: Principal::Broker(BrokerId::new("b")),
            client_id: consumer
                .map_or(format!("publisher-{}", self.serial), |it| format!("consumer-{it}"))
                .into(),
            credential: CredentialReference::Password(PasswordId::new("p")),
            peer: None,
            at: world.now(),
            version: Version::V5,
            request: consumer.map(|_| SessionRequest {
                clean_start: false,
                expiry_s: 3600,
                queue,
                partitions: PARTITIONS,
            }),
            will: consumer.is_none().then_some(will),
        };
        world.apply(Command::OpenSession(open)).unwrap();
        (id, epoch)
    }

    /// Without `is_busy` nobody publishes or sleeps.
    pub(super) fn step(&mut self, world: &mut World, is_busy: bool) {
        if is_busy && world.chance.random_ratio(1, 100) {
            self.written += 1;
            self.retain(world, "config", (WRITER, self.written));
        }
        (1..=NODES).for_each(|node| self.publish(world, node, is_busy));
        (0..CONSUMERS).for_each(|consumer| self.consume(world, consumer, is_busy));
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
        let answered =
            publisher.unanswered.extract_if(.., |(_, missing)| missing.load(Ordering::Relaxed) == 0);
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
        let (message, missing) = (Arc::new(message), Arc::new(AtomicUsize::new(PARTITIONS.into())));
        for partition in 0..PARTITIONS {
            let ids =
                self.consumers.iter().filter(|(it, _)| it.partition == partition).map(|(it, _)| it.queue);
            let commands = vec![QueueCommand::Append(ids.collect(), Arc::clone(&message))];
            let (batch, missing) =
                (QueueBatch { stamp: world.catalog.stamp(), commands }, Arc::clone(&missing));
            queues.submit_awaited(partition, epoch, &batch, move || {
                missing.fetch_sub(1, Ordering::Relaxed);
            });
        }
        publisher.unanswered.push((name, missing));
    }

    fn consume(&mut self, world: &mut World, consumer: usize, is_busy: bool) {
        let (address, node) = (self.consumers[consumer].0, world.chance.random_range(1..=NODES));
        let Some(connection) = &mut self.consumers[consumer].1 else {
            if world.serving(node).is_some() && world.chance.random_ratio(1, if is_busy { 600 } else { 10 }) {
                let (id, epoch) = self.open(world, node, Some(consumer));
                let attached = world.catalog.persistence(address.session()).unwrap().attached;
                let (feed, request, page, unacknowledged, progress) = Default::default();
                let connection =
                    Connection { id, epoch, attached, feed, request, page, unacknowledged, progress };
                self.consumers[consumer].1 = Some(connection);
            }
            return;
        };
        let serving = world.serving(connection.id.node).filter(|(_, epoch)| *epoch == connection.epoch);
        let Some(queues) = serving.map(|(process, _)| process.queues.clone()) else {
            self.consumers[consumer].1 = None;
            return;
        };
        connection.receive(&queues, address, &mut self.history.receipts[consumer]);
        let count = world.chance.random_range(0..=connection.unacknowledged.len());
        for identifier in connection.unacknowledged.drain(..count) {
            connection.progress =
                connection.feed.acknowledge(identifier).map(|it| it.head).or(connection.progress);
        }
        let leaves = is_busy && world.chance.random_ratio(1, 400);
        let progress = connection.progress.take_if(|_| leaves || world.chance.random_ratio(1, 25));
        let detach =
            QueueChange::Detach { connection: connection.attached, sent: connection.feed.sent_below() };
        for change in progress.map(QueueChange::Progress).into_iter().chain(leaves.then_some(detach)) {
            let batch = QueueBatch {
                stamp: Stamp::default(),
                commands: vec![QueueCommand::Change(address.queue, change)],
            };
            queues.submit(address.partition, connection.epoch, &batch);
        }
        if leaves {
            let (id, epoch, at) = (connection.id, connection.epoch, world.now());
            world
                .apply(Command::CloseSession(CloseSession {
                    id,
                    epoch,
                    at,
                    publishes_will: false,
                    expiry_s: None,
                }))
                .unwrap();
            self.consumers[consumer].1 = None;
        }
    }

    /// Whether everything is answered, taken, settled and consumed.
    pub(super) fn is_drained(&self, world: &World) -> bool {
        let queued = |node| {
            world.serving(node).map(|(it, _)| it.queues.metrics().queued_messages.load(Ordering::Relaxed))
        };
        let has_all = |receipts: &Vec<Receipt>| {
            let names: std::collections::BTreeSet<Name> =
                receipts.iter().map(|receipt| receipt.name).collect();
            names.is_superset(&self.history.acknowledged)
        };
        self.publishers.iter().all(|publisher| publisher.as_ref().is_some_and(|it| it.unanswered.is_empty()))
            && world.catalog.spool_bytes() == 0
            && world.catalog.placements().iter().all(|placement| placement.is_settled)
            && (1..=NODES).all(|node| queued(node) == Some(0))
            && self
                .consumers
                .iter()
                .all(|(_, connection)| connection.as_ref().is_some_and(Connection::is_idle))
            && self.history.receipts.iter().all(has_all)
    }
}

impl Connection {
    fn is_idle(&self) -> bool {
        self.unacknowledged.is_empty() && self.progress.is_none()
    }

    fn receive(&mut self, queues: &Queues, address: QueueAddress, receipts: &mut Vec<Receipt>) {
        if let Some(page) = self.page.lock().take() {
            self.feed.take(page);
            self.request = None;
        }
        while let Some(next) = self.feed.peek(50) {
            self.feed.advance(true);
            let (number, name) = (self.feed.sent_below() - 1, name(&next.message.payload));
            receipts.push(Receipt { number, name, is_repeated: next.is_repeated });
            self.unacknowledged.push(next.packet_identifier);
        }
        if let Some((from, bytes_max)) = self.feed.wanted(false).filter(|_| self.request.is_none()) {
            let (fetch, page) = (
                Fetch { queue: address.queue, connection: self.attached, from, bytes_max },
                Arc::clone(&self.page),
            );
            self.request = Some(queues.fetch(address.partition, fetch, move |found| *page.lock() = found));
        }
    }
}
