//! Devices that are attached lazily, have small queues and short session expiries, and leave as soon as their responses
//! would be sent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;

use super::checker::{name, payload};
use super::clients::{create_broker, open_session};
use super::connection::{Applied, Connection};
use super::faults::Nemesis;
use super::world::{NODES, World};
use super::{FAULTS_FOR, STEP, place_on, until};
use crate::domain::catalog::{
    AttributesPatch, Change, Command, Mutation, QueueLimitsPatch, SpaceSettingsPatch, UpdateBroker,
};
use crate::domain::id::{BrokerId, OperationId};
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::queue::feed::FeedStep;
use crate::domain::queue::policy::LimitSetting;
use crate::domain::queue::{QueueAddress, QueuedMessage};
use crate::domain::session::SessionId;
use crate::domain::window::Answer;
use crate::mqtt::qos::QoS;
use crate::store::queues::PendingRequest;

const DEVICES: u32 = 6;
const QUEUE_MESSAGES: u32 = 4;
/// Shorter than a run, and longer than any sleep.
const SESSION_EXPIRY_S: u32 = 20;
/// How long a connection holds its responses back.
const BACKLOG_WAIT: Duration = Duration::from_secs(2);
const WAKES_MAX: u32 = 3;

struct Wake {
    connection: Connection,
    _probe: PendingRequest,
    has_no_backlog: Arc<AtomicBool>,
    began: Duration,
}

struct Device {
    number: u32,
    address: QueueAddress,
    wake: Option<Wake>,
    wakes: u32,
    cancellation: Option<PendingRequest>,
    sent: u32,
    /// The messages that have not arrived: their commits, and how many wakes have missed each since its commit.
    owed: BTreeMap<u32, (Applied, u32)>,
}

fn limit_broker(world: &mut World) {
    let backend_queue = QueueLimitsPatch {
        messages_max: Some(LimitSetting::Exact(Some(QUEUE_MESSAGES.into()))),
        ..Default::default()
    };
    let sessions =
        SpaceSettingsPatch { expiry_s: Some(SESSION_EXPIRY_S), backend_queue, ..Default::default() };
    let attributes = AttributesPatch { sessions, ..Default::default() };
    let update = UpdateBroker { id: BrokerId::new("b"), attributes, log_options: None, retained: None };
    let (at, operation_id, change) = (world.now(), OperationId::new("limit"), Change::UpdateBroker(update));
    let mutation = Mutation { at, operation_id, subject: "".into(), idempotency_key: None, change };
    world.apply(Command::Mutate(mutation)).unwrap();
}

impl Device {
    /// Closes the first connection of a device.
    fn asleep(world: &mut World, number: u32, opened: (SessionId, u64)) -> Self {
        let address = QueueAddress::of(world.catalog.persistent_session_of(opened.0).unwrap()).unwrap();
        Connection::new(world, opened).close(world);
        Self { number, address, wake: None, wakes: 0, cancellation: None, sent: 0, owed: BTreeMap::new() }
    }

    /// Appends a message through a random node, if that node serves.
    fn send(&mut self, world: &mut World) {
        let node = world.chance.random_range(1..=NODES);
        let Some((process, epoch)) = world.serving(node) else { return };
        self.sent += 1;
        let payload = payload((self.number, self.sent), 0);
        let message =
            QueuedMessage::new(world.now(), "commands".into(), QoS::AtLeastOnce, Bytes::new(), payload);
        let commands = vec![QueueCommand::Append(vec![self.address.queue], Arc::new(message))];
        let batch = QueueBatch { stamp: world.catalog.stamp(), commands };
        self.owed
            .insert(self.sent, (Applied::submit(&process.queues, self.address.partition, epoch, &batch), 0));
    }

    /// Whether another message cannot push an owed one out of the queue.
    fn has_room(&self) -> bool {
        self.owed.first_key_value().is_none_or(|(oldest, _)| self.sent + 1 - oldest < QUEUE_MESSAGES)
    }

    fn connect(&mut self, world: &mut World) {
        let node = world.chance.random_range(1..=NODES);
        if world.serving(node).is_none() {
            return;
        }
        self.wakes += 1;
        let serial = self.number << 20 | self.wakes;
        let opened = open_session(world, node, serial, Some(&format!("device-{}", self.number)));
        assert_eq!(
            world.catalog.persistent_session_of(opened.0),
            Some(self.address.session()),
            "session present"
        );
        let mut connection = Connection::new(world, opened);
        let (_probe, has_no_backlog) = connection.probe();
        self.wake = Some(Wake { connection, _probe, has_no_backlog, began: world.elapsed() });
    }

    /// Receives and acknowledges a page. Returns whether the connection's responses would now be sent.
    fn read(&mut self, world: &World) -> bool {
        self.wake.take_if(|wake| wake.connection.is_lost(world));
        let Some(Wake { connection, has_no_backlog, began, .. }) = &mut self.wake else { return false };
        let has_page = connection.fetch().map(|page| connection.feed.take(page)).is_some();
        while let Some(FeedStep::Publish(next)) = connection.feed.step(1) {
            connection.feed.advance(&next, true);
            connection.feed.answered(next.packet_identifier, Answer::Acknowledged).unwrap();
            self.owed.remove(&name(&next.message.payload).1);
        }
        has_page || has_no_backlog.load(Ordering::Relaxed) || world.elapsed() > *began + BACKLOG_WAIT
    }

    fn step(&mut self, world: &mut World, is_healthy: bool) {
        if self.has_room() && world.chance.random_ratio(1, 400) {
            self.send(world);
        }
        if self.wake.is_none() && world.chance.random_ratio(1, 250) {
            self.connect(world);
            for (number, (applied, missed)) in &mut self.owed {
                assert!(*missed < WAKES_MAX, "device {} has missed message {number}", self.number);
                *missed += u32::from(is_healthy && self.wake.is_some() && applied.is_done());
            }
        }
        if self.read(world) {
            self.cancellation = self.wake.take().and_then(|wake| wake.connection.close(world));
        }
    }
}

async fn run_for(
    world: &mut World,
    devices: &mut [Device],
    time: Duration,
    mut nemesis: Option<&mut Nemesis>,
    is_healthy: bool,
) {
    let end = world.elapsed() + time;
    while world.elapsed() < end {
        nemesis.iter_mut().for_each(|nemesis| nemesis.step(world));
        devices.iter_mut().for_each(|device| device.step(world, is_healthy));
        world.step(STEP).await;
    }
}

async fn fleet(seed: u64) -> (World, Vec<Device>) {
    let mut world = World::new(seed, None);
    create_broker(&mut world);
    limit_broker(&mut world);
    let open = |number: u32| open_session(&mut world, 1, number << 20, Some(&format!("device-{number}")));
    let sessions: Vec<_> = (1..=DEVICES).map(open).collect();
    place_on(&mut world, [1, 2, 3]).await;
    let devices = (1..).zip(sessions).map(|(number, it)| Device::asleep(&mut world, number, it)).collect();
    (world, devices)
}

/// The first page needed a commit, and the device had left by then.
#[tokio::test(start_paused = true)]
async fn a_waiting_message_arrives_within_three_brief_wakes() {
    let seed: u64 = std::env::var("ROOKERY_TEST_SEED").map_or(1, |value| value.parse().expect("a number"));
    let _thresholds = rookery_thresholds::select_on_this_thread(seed.is_multiple_of(2));
    let ((mut world, mut devices), mut nemesis) = (fleet(seed).await, Nemesis::default());
    run_for(&mut world, &mut devices, FAULTS_FOR, Some(&mut nemesis), false).await;
    nemesis.heal(&mut world);
    let is_led = |world: &World| {
        let leaders = |node| world.serving(node).map(|(process, _)| process.partitions.status().leaders);
        (1..=NODES).all(|node| leaders(node).is_some_and(|it| !it.is_empty() && !it.contains(&None)))
    };
    for _ in 0..90 {
        run_for(&mut world, &mut devices, Duration::from_secs(1), None, false).await;
        if is_led(&world) {
            break;
        }
    }
    // A message whose node has failed before its commit was never acknowledged.
    devices.iter_mut().for_each(|device| device.owed.retain(|_, (applied, _)| applied.is_done()));
    let sent_before: u32 = devices.iter().map(|device| device.sent).sum();
    run_for(&mut world, &mut devices, Duration::from_secs(15), None, true).await;
    assert!(devices.iter().map(|device| device.sent).sum::<u32>() > sent_before + 20, "{}", world.describe());
}

/// A queue that was not attached yet counted as offline, so it dropped a burst instead of letting its device catch up.
#[tokio::test(start_paused = true)]
async fn a_connected_device_receives_a_burst_above_its_limit() {
    let (mut world, mut devices) = fleet(0).await;
    let device = &mut devices[0];
    device.connect(&mut world);
    while !device.read(&world) {
        world.step(STEP).await;
    }
    // A CONNACK waits until all nodes know the connection.
    until(&mut world, |_| true).await;
    (0..2 * QUEUE_MESSAGES).for_each(|_| device.send(&mut world));
    for _ in 0..1000 {
        device.read(&world);
        world.step(STEP).await;
    }
    assert_eq!((device.sent, device.owed.len()), (2 * QUEUE_MESSAGES, 0));
}
