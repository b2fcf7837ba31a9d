//! Clients that publish stored QoS 0 messages faster than the disk takes them.

use std::time::Duration;

use futures::future::join_all;
use rookery_harness::{
    api::{Api, Entity},
    client::Client,
    node::Node,
    ops,
    packet::{self, Message},
    runtime::{let_time_pass, run, until},
};

use crate::{
    connection::{Connection, Transport},
    create_broker, login, node_on_machine,
};

const SLOW_FSYNC: Duration = Duration::from_millis(300);

/// Retained messages of 100 kB, each of which is filled with its number.
fn snapshots(topic: &str, count: u8) -> Vec<Vec<u8>> {
    let snapshot =
        |number| Message { retain: true, ..Message::new(topic, &vec![number; 100_000], 0) }.encode();
    (0..count).map(snapshot).collect()
}

async fn until_paused(node: &Node) {
    until("a publisher is paused", || counter(node, "stored_publishes_paused") > 0).await;
}

fn counter(node: &Node, name: &str) -> u64 {
    ops::metric(node, &format!("rookery_{name}_total")).expect("the metric exists") as u64
}

async fn retained_numbers(node: &Node, broker: &Entity, count: usize) -> Vec<u8> {
    let mut viewer = Client::connected_tcp(node, &login(broker, "viewer")).await;
    viewer.subscribe_one("#").await;
    viewer.receive_exactly(count).await.iter().map(|message| message.payload[0]).collect()
}

/// The burst filled the proposal queue of 64 MiB. Later messages were not stored and overtook the queued ones, and
/// other tenants' publishers were disconnected.
#[test]
fn the_newest_values_win_and_other_tenants_keep_publishing() {
    const CAMERAS: usize = 20;
    const SNAPSHOTS: u8 = 40;
    let (node, machine) = node_on_machine();
    run(async {
        let api = Api::connect(&node);
        let (yard, other) = (create_broker(&api).await, create_broker(&api).await);
        let mut bystander = Client::connected_tcp(&node, &login(&other, "")).await;
        let mut viewer = Client::connected_tcp(&node, &login(&yard, "")).await;
        viewer.subscribe_one("camera/0").await;
        let connect = login(&yard, "");
        let cameras =
            join_all((0..CAMERAS).map(|_| Connection::connected(&node, Transport::Tcp, &connect))).await;
        machine.set_fsync_time(SLOW_FSYNC);
        let uploads = join_all(cameras.into_iter().enumerate().map(async |(number, mut camera)| {
            camera.send(&snapshots(&format!("camera/{number}"), SNAPSHOTS)).await;
            camera.close_patiently().await;
        }));
        let beside = async {
            until_paused(&node).await;
            let state = Message { retain: true, packet_identifier: 1, ..Message::new("state", b"on", 1) };
            bystander.send(&state.encode()).await;
            let_time_pass(3 * SLOW_FSYNC).await;
            machine.set_fsync_time(Duration::ZERO);
            assert_eq!(bystander.next().await, Some(packet::Packet::PubAck(1)));
        };
        tokio::join!(uploads, beside);
        let live = viewer.receive_exactly(SNAPSHOTS.into()).await;
        assert!(live.iter().map(|message| message.payload[0]).eq(0..SNAPSHOTS));
        assert_eq!(retained_numbers(&node, &yard, CAMERAS).await, [SNAPSHOTS - 1; CAMERAS]);
        assert_eq!(counter(&node, "messages_not_stored"), 0);
    });
}

/// A takeover closes the paused connection, whose newest values are still in its socket.
#[test]
fn a_publisher_that_leaves_and_returns_loses_nothing_beside_another_burst() {
    const SNAPSHOTS: u8 = 70;
    let (node, machine) = node_on_machine();
    run(async {
        let api = Api::connect(&node);
        let (yard, other) = (create_broker(&api).await, create_broker(&api).await);
        let mut neighbor = Connection::connected(&node, Transport::Tcp, &login(&other, "")).await;
        let connect = login(&yard, "camera").persistent(60);
        let mut camera = Connection::connected(&node, Transport::Tcp, &connect).await;
        machine.set_fsync_time(SLOW_FSYNC / 6);
        let upload = async {
            camera.send(&[snapshots("camera", SNAPSHOTS), vec![packet::DISCONNECT.into()]].concat()).await;
            drop(camera);
            Client::connected_tcp(&node, &connect).await.disconnect().await;
            machine.set_fsync_time(Duration::ZERO);
        };
        let burst = snapshots("burst", 2 * SNAPSHOTS);
        tokio::join!(upload, neighbor.send(&burst));
        assert_eq!(retained_numbers(&node, &yard, 1).await, [SNAPSHOTS - 1]);
        assert!(counter(&node, "stored_publishes_paused") > 0);
    });
}

#[test]
fn an_ordinary_publisher_never_pauses_and_a_paused_one_is_not_timed_out() {
    let (node, machine) = node_on_machine();
    run(async {
        let yard = create_broker(&Api::connect(&node)).await;
        let mut sensor = Client::connected_tcp(&node, &login(&yard, "")).await;
        let (connect, burst) = (login(&yard, "").keep_alive_s(2), snapshots("camera", 50));
        machine.set_fsync_time(SLOW_FSYNC);
        sensor
            .send(&Message { retain: true, ..Message::new("camera", b"off", 0) }.encode().repeat(500))
            .await;
        sensor.fence().await;
        assert_eq!(counter(&node, "stored_publishes_paused"), 0);

        let mut camera = Connection::connected(&node, Transport::Tcp, &connect).await;
        machine.set_fsync_time(Duration::from_secs(1));
        let stall = async {
            until_paused(&node).await;
            let_time_pass(Duration::from_secs(4)).await;
            machine.set_fsync_time(Duration::ZERO);
        };
        tokio::join!(camera.send(&burst), stall);
        camera.close_patiently().await;
        assert_eq!(retained_numbers(&node, &yard, 1).await, [49]);
        assert_eq!(counter(&node, "keep_alive_timeouts"), 0);
    });
}
