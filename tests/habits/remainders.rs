//! Publishers that are paused for the Raft log, and that meanwhile ping, acknowledge, leave or return.

use std::time::Duration;

use rookery_harness::{
    api::{Api, Entity},
    client::Client,
    fixture::PASSWORD,
    node::Node,
    ops,
    packet::{self, Message, Packet},
    runtime::{run, until},
};

use crate::{
    connection::{Connection, Transport},
    create_broker, login, node_on_machine,
};

/// At this speed, a burst takes many seconds, but no message waits long enough to fail.
const SLOW_FSYNC: Duration = Duration::from_millis(250);
/// 12 MB, which is more than the store window and the kernel's buffers together.
const PICTURES: usize = 120;

fn retained(topic: &str, payload: &[u8], quality: u8) -> Vec<u8> {
    Message { retain: true, packet_identifier: 1, ..Message::new(topic, payload, quality) }.encode()
}

fn pictures() -> Vec<Vec<u8>> {
    (0..PICTURES).map(|number| retained(&format!("picture/{number}"), &vec![0; 100_000], 0)).collect()
}

fn counter(node: &Node, name: &str) -> usize {
    ops::metric(node, &format!("rookery_{name}_total")).expect("the metric exists") as usize
}

async fn until_read(node: &Node, packets: &[Vec<u8>]) {
    let bytes = packets.iter().map(Vec::len).sum();
    until("the node has read the burst", || counter(node, "bytes_received") > bytes).await;
}

async fn retained_payload(node: &Node, broker: &Entity, topic: &str) -> Vec<u8> {
    let mut viewer = Client::connected_tcp(node, &login(broker, "viewer")).await;
    viewer.subscribe_one(topic).await;
    viewer.receive().await.payload
}

/// The end of the burst waited in the client's socket, and was lost with the DISCONNECT when the client closed it. An
/// older value of the burst also overwrote a correction that a later connection had stored.
#[test]
fn a_burst_outlives_its_connection_and_precedes_later_values_of_its_topics() {
    let (node, machine) = node_on_machine();
    run(async {
        let yard = create_broker(&Api::connect(&node)).await;
        let connect = login(&yard, "job").will("status", b"failed", 1, true);
        let mut job = Connection::connected(&node, Transport::Tcp, &connect).await;
        let mut corrector = Connection::connected(&node, Transport::Tcp, &login(&yard, "corrector")).await;
        let mut sensor = Connection::connected(&node, Transport::Tcp, &login(&yard, "sensor")).await;
        machine.set_fsync_time(SLOW_FSYNC);
        let ending =
            [retained("status", b"done", 0), retained("price", b"old", 0), packet::DISCONNECT.into()];
        let burst = [&pictures()[..], &ending].concat();
        job.send(&burst).await;
        until_read(&node, &burst).await;
        drop(job);
        corrector.send(&[retained("price", b"new", 1)]).await;
        sensor.send(&[retained("temperature", b"21", 1)]).await;
        assert_eq!(sensor.next().await, Packet::PubAck(1));
        assert!(counter(&node, "messages_received") < PICTURES, "an unrelated topic does not wait");
        machine.set_fsync_time(Duration::ZERO);
        assert_eq!(corrector.next().await, Packet::PubAck(1));
        assert_eq!(retained_payload(&node, &yard, "price").await, b"new");
        assert_eq!(retained_payload(&node, &yard, "status").await, b"done");
        assert_eq!(counter(&node, "messages_received"), PICTURES + 4);
    });
}

/// A takeover stored the waiting correction at once, and the rest of the burst then overwrote it.
#[test]
fn a_correction_survives_the_takeover_of_its_waiting_connection() {
    let (node, machine) = node_on_machine();
    run(async {
        let yard = create_broker(&Api::connect(&node)).await;
        let mut viewer = Client::connected_tcp(&node, &login(&yard, "watcher")).await;
        viewer.subscribe_one("status").await;
        let mut job = Connection::connected(&node, Transport::Tcp, &login(&yard, "job")).await;
        let mut corrector = Connection::connected(&node, Transport::Tcp, &login(&yard, "corrector")).await;
        machine.set_fsync_time(SLOW_FSYNC);
        let ending =
            [retained("price", b"old", 0), retained("status", b"done", 0), packet::DISCONNECT.into()];
        let burst = [&pictures()[..], &pictures(), &ending].concat();
        job.send(&burst).await;
        until_read(&node, &burst).await;
        drop(job);
        corrector.send(&[retained("price", b"new", 0), packet::DISCONNECT.into()]).await;
        let _again = Connection::connected(&node, Transport::Tcp, &login(&yard, "corrector")).await;
        assert!(counter(&node, "messages_received") < 2 * PICTURES, "the takeover precedes the burst's end");
        machine.set_fsync_time(Duration::ZERO);
        assert_eq!(viewer.receive().await.text(), "done");
        assert_eq!(retained_payload(&node, &yard, "price").await, b"new");
    });
}

/// A client's own keep-alive runs on during a pause, and Paho dropped the connection.
#[test]
fn a_paused_publisher_gets_each_pingresp_once_and_its_will_follows_the_burst() {
    let (node, machine) = node_on_machine();
    run(async {
        let yard = create_broker(&Api::connect(&node)).await;
        let mut viewer = Client::connected_tcp(&node, &login(&yard, "viewer")).await;
        viewer.subscribe_one("status").await;
        let connect = login(&yard, "job").keep_alive_s(6).will("status", b"failed", 1, true);
        let mut job = Connection::connected(&node, Transport::Tcp, &connect).await;
        machine.set_fsync_time(SLOW_FSYNC);
        job.send(&[pictures(), vec![packet::PINGREQ.into(), retained("status", b"running", 1)]].concat())
            .await;
        assert_eq!(job.next().await, Packet::PingResp);
        assert!(counter(&node, "messages_received") < PICTURES, "the PINGRESP overtakes the burst");
        machine.set_fsync_time(Duration::ZERO);
        assert_eq!(job.next().await, Packet::PubAck(1));

        machine.set_fsync_time(SLOW_FSYNC);
        job.send(&[pictures(), vec![retained("status", b"last", 0)]].concat()).await;
        until_read(&node, &[pictures(), pictures()].concat()).await;
        drop(job);
        machine.set_fsync_time(Duration::ZERO);
        let statuses: Vec<_> = viewer.receive_exactly(3).await.iter().map(Message::text).collect();
        assert_eq!(statuses, ["running", "last", "failed"]);
    });
}

#[test]
fn a_revocation_discards_what_was_read_ahead() {
    let (node, machine) = node_on_machine();
    run(async {
        let api = Api::connect(&node);
        let yard = create_broker(&api).await;
        let mut job = Connection::connected(&node, Transport::Tcp, &login(&yard, "job")).await;
        machine.set_fsync_time(SLOW_FSYNC);
        let burst = [pictures(), pictures(), pictures()].concat();
        job.send(&burst).await;
        until_read(&node, &burst).await;
        api.delete(&yard).await.expect("the broker is deleted");
        machine.set_fsync_time(Duration::ZERO);
        until("the connection is closed", || ops::metric(&node, "rookery_connections_open") == Some(0.0))
            .await;
        assert!(counter(&node, "messages_received") < burst.len());
    });
}

/// A device that publishes a burst of states, and its registry.
struct StateJob {
    registry: Entity,
    device: Entity,
    password_id: String,
}

impl StateJob {
    async fn create(api: &Api) -> Self {
        let registry = api.create_registry().await.expect("a registry is created");
        api.add_password(&registry, PASSWORD).await.expect("a password is added");
        let device = Entity::Device(api.create_device(&registry, &[]).await.expect("a device is created").id);
        let password_id = api.add_password(&device, PASSWORD).await.expect("a password is added");
        Self { registry, device, password_id }
    }

    fn topic(&self, name: &str) -> String {
        format!("$devices/{}/state/{name}", self.device.id())
    }

    /// 12 MB, the messages of `ending` with their QoS and packet ID, 3 MB and a DISCONNECT.
    fn burst(&self, ending: &[(&str, u8, u16)]) -> Vec<Vec<u8>> {
        let picture = Message::new(&self.topic("picture"), &vec![0; 100_000], 0).encode();
        let old = ending.iter().map(|&(name, quality, packet_identifier)| {
            Message { packet_identifier, ..Message::new(&self.topic(name), b"old", quality) }.encode()
        });
        let pictures = |count| std::iter::repeat_n(picture.clone(), count);
        pictures(PICTURES).chain(old).chain(pictures(30)).chain([packet::DISCONNECT.into()]).collect()
    }
}

/// Only the MQTT clients of the same node waited for a burst, so it replaced the values of the API and of last wills.
#[test]
fn a_burst_is_skipped_without_an_acknowledgement_where_it_would_replace_a_later_write() {
    let (node, machine) = node_on_machine();
    run(async {
        let api = Api::connect(&node);
        let ending = [("api", 0, 1), ("will", 0, 1), ("cleared", 0, 1), ("api", 1, 7), ("other", 1, 8)];
        let yard = StateJob::create(&api).await;
        let burst = yard.burst(&ending);
        let connect = login(&yard.device, "sensor").will(&yard.topic("will"), b"new", 0, false);
        let sensor = Connection::connected(&node, Transport::Tcp, &connect).await;
        let mut job = Connection::connected(&node, Transport::Tcp, &login(&yard.device, "job")).await;
        machine.set_fsync_time(SLOW_FSYNC);
        job.send(&burst).await;
        until_read(&node, &burst).await;
        drop(sensor);
        let (corrected, cleared) = (yard.topic("api"), yard.topic("cleared"));
        tokio::try_join!(
            api.publish(&yard.device, &corrected, b"new"),
            api.publish(&yard.device, &cleared, b"")
        )
        .expect("the API publishes");
        machine.set_fsync_time(Duration::ZERO);
        assert_eq!(job.next().await, Packet::PubAck(8));
        assert_eq!((counter(&node, "messages_superseded"), counter(&node, "messages_not_stored")), (4, 0));
        for (name, payload) in [("api", b"new"), ("will", b"new"), ("other", b"old")] {
            assert_eq!(retained_payload(&node, &yard.registry, &yard.topic(name)).await, payload);
        }
    });
}

/// Deleting the temporary password of a job that had finished discarded most of its burst.
#[test]
fn a_finished_burst_keeps_its_pace_without_its_password_until_its_registry_is_disabled() {
    for is_disabled in [false, true] {
        let (node, machine) = node_on_machine();
        run(async {
            let api = Api::connect(&node);
            let yard = StateJob::create(&api).await;
            let burst = yard.burst(&[]);
            let mut job = Connection::connected(&node, Transport::Tcp, &login(&yard.device, "job")).await;
            machine.set_fsync_time(2 * SLOW_FSYNC);
            job.send(&burst).await;
            until_read(&node, &burst).await;
            api.delete_password(&yard.device, &yard.password_id).await.expect("the password is deleted");
            if is_disabled {
                api.disable(&yard.registry).await.expect("the registry is disabled");
            }
            assert!(counter(&node, "messages_received") < burst.len() - 1, "the burst is still paced");
            machine.set_fsync_time(Duration::ZERO);
            until("the connection is closed", || ops::metric(&node, "rookery_connections_open") == Some(0.0))
                .await;
            let dropped = counter(&node, "messages_dropped_at_close");
            assert_eq!(
                (counter(&node, "messages_received") + dropped, dropped > 0),
                (burst.len() - 1, is_disabled)
            );
        });
    }
}
