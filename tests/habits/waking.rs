//! Devices that wake, exchange a few packets, and leave at the last response.

use std::assert_matches;
use std::time::Duration;

use rookery_harness::{
    api::{Api, Entity},
    client::Client,
    fixture::PASSWORD,
    janitor,
    node::{Launch, Node},
    ops,
    packet::{self, Message, Packet},
    paths::binary,
    runtime::{let_time_pass, run},
};
use rookery_proto::rookery::fleet::v1::{QueueLimits, Settings};

use crate::{
    connection::{Connection, Transport, publish},
    login, node_on_machine,
};

/// Longer than the pause after which a device is attached to its queue lazily.
const SLEEP: Duration = Duration::from_secs(33);
const COMMANDS: &str = "$me/device/commands";
const CONFIG: &str = "$me/device/config";

/// A registry whose devices have subscribed to their commands and configs, and are offline.
struct Fleet<'a> {
    node: &'a Node,
    api: Api,
    registry: Entity,
    devices: Vec<Entity>,
}

impl<'a> Fleet<'a> {
    async fn create(node: &'a Node, count: usize) -> Self {
        let api = Api::connect(node);
        let registry = api.create_registry().await.expect("a registry is created");
        api.add_password(&registry, PASSWORD).await.expect("a password is added");
        let mut fleet = Self { node, api, registry, devices: Vec::new() };
        for number in 0..count {
            let device = fleet.api.create_device(&fleet.registry, &[]).await.expect("a device is created");
            fleet.devices.push(Entity::Device(device.id));
            fleet.api.add_password(&fleet.devices[number], PASSWORD).await.expect("a password is added");
            let mut device = fleet.wake(number).await;
            device.request(packet::subscribe(1, &[(COMMANDS, 1), (CONFIG, 1)])).await;
            device.close_patiently().await;
        }
        fleet
    }

    async fn wake(&self, number: usize) -> Connection {
        let connect = login(&self.devices[number], "firmware").persistent(3600);
        Connection::connected(self.node, Transport::Tcp, &connect).await
    }

    /// Publishes the payloads to a device at once, and waits for their acknowledgements.
    async fn send(&self, number: usize, kind: &str, payloads: &[String]) {
        let mut backend = Client::connected_tcp(self.node, &login(&self.registry, "")).await;
        let topic = format!("$devices/{}/{kind}", self.devices[number].id());
        let packets = payloads
            .iter()
            .zip(1..)
            .flat_map(|(payload, identifier)| publish(&topic, payload, 1, identifier));
        backend.send(&packets.collect::<Vec<_>>()).await;
        for _ in payloads {
            assert_matches!(backend.next().await, Some(Packet::PubAck(_)));
        }
    }
}

fn texts(messages: &[Message]) -> Vec<String> {
    messages.iter().map(Message::text).collect()
}

/// The requests that a device may wait for before it leaves.
fn requests() -> [Vec<u8>; 3] {
    [
        packet::subscribe(1, &[(COMMANDS, 1)]),
        publish("$me/device/events", "21.5", 1, 1),
        packet::PINGREQ.into(),
    ]
}

async fn expect_backlog_first(fleet: &Fleet<'_>) {
    for (number, request) in requests().into_iter().enumerate() {
        fleet.send(number, "commands", &["stay awake".to_owned()]).await;
        let mut device = fleet.wake(number).await;
        assert_eq!(texts(&device.request(request).await), ["stay awake"], "request {number}");
        device.close_patiently().await;
    }
}

/// The responses overtook the commit that attaches the queue, so a brief wake never got its message. A queue that was
/// not attached yet also counted as offline, and dropped a burst that its device was ready to read.
#[test]
fn a_device_gets_its_backlog_before_its_first_response_and_a_burst_above_its_limit() {
    let (node, machine) = node_on_machine();
    run(async {
        let fleet = Fleet::create(&node, 4).await;
        let device_queue = Some(QueueLimits { messages: Some(100), ..Default::default() });
        fleet.api.change_settings(&fleet.registry, Settings { device_queue, ..Default::default() }).await;
        machine.set_fsync_time(Duration::from_millis(20));
        expect_backlog_first(&fleet).await;
        let_time_pass(SLEEP).await;
        expect_backlog_first(&fleet).await;

        machine.set_fsync_time(Duration::ZERO);
        let mut device = fleet.wake(3).await;
        device.request(packet::PINGREQ.into()).await;
        fleet.send(3, "commands", &(0..150).map(|it| it.to_string()).collect::<Vec<_>>()).await;
        for number in 0..150 {
            let Packet::Publish(message) = device.next().await else { panic!("only messages are due") };
            assert_eq!(message.text(), number.to_string());
            device.send(&[packet::puback(message.packet_identifier)]).await;
        }
    });
}

/// Subscribes to the config again, and returns the messages up to the response to a following PINGREQ.
async fn resubscribe(device: &mut Connection) -> Vec<String> {
    let mut messages = device.request(packet::subscribe(1, &[(CONFIG, 1)])).await;
    messages.extend(device.request(packet::PINGREQ.into()).await);
    texts(&messages)
}

/// Reads and acknowledges messages until one has this payload. Returns the payloads.
async fn receive_until(device: &mut Connection, last: &str) -> Vec<String> {
    let mut payloads = Vec::new();
    while payloads.last().is_none_or(|it| it != last) {
        if let Packet::Publish(message) = device.next().await {
            device.send(&[packet::puback(message.packet_identifier)]).await;
            payloads.push(message.text());
        }
    }
    payloads
}

/// Every wake that subscribed to its config waited for three commits.
#[test]
fn a_repeated_subscription_delivers_the_config_without_a_commit_and_loses_nothing() {
    let (node, _machine) = node_on_machine();
    let metric = |name| ops::metric(&node, name).expect("the metric exists");
    run(async {
        let fleet = Fleet::create(&node, 1).await;
        let (id, version) = (&fleet.devices[0], |number: u32| [format!("version {number}")]);
        fleet.send(0, "config", &version(1)).await;
        let mut device = fleet.wake(0).await;
        receive_until(&mut device, "version 1").await;
        device.close_patiently().await;
        fleet.api.until_queued(id, 0).await;
        // The partitions report their progress to the catalog once a second.
        let_time_pass(Duration::from_secs(3)).await;

        let (mut device, before) = (fleet.wake(0).await, metric("rookery_raft_applied_index"));
        for _ in 0..50 {
            assert_eq!(resubscribe(&mut device).await, version(1));
        }
        assert!(metric("rookery_raft_applied_index") - before < 25.0);
        // The device leaves without acknowledging the config, so the next connection gets it.
        device.send(&[packet::subscribe(1, &[(CONFIG, 1)])]).await;
        assert_matches!(device.next().await, Packet::SubAck { .. });
        device.close_patiently().await;
        fleet.api.until_queued(id, 1).await;
        let mut device = fleet.wake(0).await;
        assert_eq!(texts(&device.request(packet::PINGREQ.into()).await), version(1));
        device.close_patiently().await;
        fleet.api.until_queued(id, 0).await;

        // Updates race with the subscriptions, and no value may follow a newer one.
        let mut device = fleet.wake(0).await;
        let updates = async {
            for number in 2..=9 {
                fleet.send(0, "config", &version(number)).await;
            }
        };
        let reading = async {
            let mut payloads = Vec::new();
            while payloads.iter().all(|it| it != "version 9") {
                payloads.extend(resubscribe(&mut device).await);
            }
            payloads
        };
        let ((), payloads) = tokio::join!(updates, reading);
        assert!(payloads.is_sorted(), "{payloads:?}");
    });
}

/// The repeated config was redelivered after its update, because only the RETAIN flag prevented that.
#[test]
fn a_busy_device_ends_with_its_new_config_without_the_retain_flag() {
    let mut launch = Launch::new(binary().as_ref(), &janitor::new_directory("node-"));
    let settings = [("LIMITS__REDELIVERY_INTERVAL_S", "1"), ("LIMITS__RETAIN_FLAG_ON_STORED", "false")];
    launch.environment.extend(settings.map(|(key, value)| (format!("ROOKERY_{key}"), value.to_owned())));
    let node = Node::launch(launch);
    run(async {
        let fleet = Fleet::create(&node, 1).await;
        fleet.send(0, "config", &["old".to_owned()]).await;
        let mut first = fleet.wake(0).await;
        let Packet::Publish(config) = first.next().await else { panic!("the device gets its config") };
        first.send(&[packet::puback(config.packet_identifier)]).await;
        first.close_patiently().await;
        let_time_pass(Duration::from_secs(1)).await;

        let mut busy = fleet.wake(0).await;
        busy.send(&[packet::subscribe(1, &[(CONFIG, 1)])]).await;
        assert_matches!(busy.next().await, Packet::SubAck { .. });
        fleet.send(0, "config", &["new".to_owned()]).await;
        let mut received: Vec<Message> = Vec::new();
        while !received.iter().any(|message| message.text() == "new") {
            let Packet::Publish(message) = busy.next().await else { panic!("the device gets its config") };
            received.push(message);
        }
        // Nothing is acknowledged for three redelivery intervals.
        let_time_pass(Duration::from_secs(3)).await;
        received.extend(busy.request(packet::PINGREQ.into()).await);
        assert_eq!(texts(&received), ["old", "new"]);
    });
}
