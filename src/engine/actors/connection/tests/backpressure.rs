//! Tests the waits for pending deliveries and for a congested node, each with a close, a takeover and a short
//! keep-alive.

use super::forwarding::{OTHER, ping};
use super::sessions::until;
use super::*;
use crate::budget::MemoryAllowance;
use crate::domain::principal::SpaceId;
use crate::mqtt::properties::Properties;
use crate::store::{LinkSource, PeerService as _};

const DISCONNECT: [u8; 2] = [0xe0, 0];
const SUBACK: [u8; 5] = [0x90, 3, 0, 1, 0];
/// Three of these messages fit into what a congested tenant's publisher may still send.
const PART: [u8; 3000] = [7; 3000];

fn space() -> SpaceId {
    SpaceId::Broker(BrokerId::new("broker"))
}

impl World {
    async fn named(&self, client_id: &str, keep_alive_s: u16) -> DuplexStream {
        self.connected(&ConnectRef { clean_session: true, client_id, keep_alive_s, ..ConnectRef::default() })
            .await
    }

    /// In a broker namespace, only a persistent session ends other connections with its client ID.
    async fn take_over(&self, client_id: &str) -> DuplexStream {
        self.connected(&ConnectRef { clean_session: false, client_id, ..ConnectRef::default() }).await
    }

    async fn connected(&self, connect: &ConnectRef<'_>) -> DuplexStream {
        let (mut near, far) = tokio::io::duplex(64 * 1024);
        self.accept(Box::new(far));
        let mut packet = Vec::new();
        encode_connect(&mut packet, connect).expect("encodes");
        send(&mut near, &packet).await;
        assert_eq!(read(&mut near, 4).await, [0x20, 2, 0, 0], "CONNACK 0");
        near
    }

    async fn receive(&self, mut chunk: ChunkWriter) {
        self.peers.deliver(LinkSource { node_id: OTHER, epoch: 1 }, chunk.take().into()).await;
    }

    fn set_credit(&self, credit_bytes: u64) {
        let allowance = MemoryAllowance {
            credit_bytes,
            measure_after_bytes: 1,
            reserved_bytes_max: u64::MAX,
            overdraft_bytes_max: usize::MAX,
        };
        self.environment.budget().renew(allowance);
        shard::current().borrow_mut().charge(1 << 20);
        self.environment.shards[0].control(shard::Control::Continue);
    }

    /// Leaves the message "old" to topic `a` in the pending deliveries. Each tick serves one of the large messages
    /// before it. Returns their subscriber, whose slot no other connection may get.
    async fn fall_behind(&self) -> DuplexStream {
        let reader = self.subscriber("large", QoS::AtMostOnce).await;
        self.set_credit(0);
        let mut chunk = ChunkWriter::default();
        let [large, topic] = ["large", "a"].map(|topic| chunk.topic(&space(), topic));
        (0..60).for_each(|_| chunk.message(large, QoS::AtMostOnce, Properties::EMPTY, &vec![0; 300_000]));
        chunk.message(topic, QoS::AtMostOnce, Properties::EMPTY, b"old");
        self.receive(chunk).await;
        reader
    }

    fn catch_up(&self) {
        self.set_credit(1 << 40);
    }

    async fn report(&self, congested: &[SpaceId]) {
        let mut chunk = ChunkWriter::default();
        chunk.congestion(congested);
        self.receive(chunk).await;
        let (tenant, shard) = (self.environment.spaces.space(&space()).tenant(), shard::current());
        until("the shard knows", || shard.borrow().is_tenant_congested(tenant) != congested.is_empty()).await;
    }

    /// A client that has sent five messages to a congested node, of which the last two wait.
    async fn paused_publisher(&self, keep_alive_s: u16) -> DuplexStream {
        self.subscribe_elsewhere(OTHER, "a", QoS::AtMostOnce);
        let mut client = self.named("backend", keep_alive_s).await;
        self.report(&[space()]).await;
        send(&mut client, &publish("a", &PART, QoS::AtMostOnce).repeat(5)).await;
        until("three messages are forwarded", || self.forwarded() == 3).await;
        client
    }

    /// A subscriber of `a` whose second SUBSCRIBE waits for the pending deliveries, and the result of
    /// [`Self::fall_behind`].
    async fn paused_subscriber(&self, keep_alive_s: u16) -> (DuplexStream, DuplexStream) {
        let mut client = self.named("app", keep_alive_s).await;
        subscribe(&mut client, "a", QoS::AtMostOnce).await;
        let reader = self.fall_behind().await;
        send(&mut client, &[0x82, 6, 0, 1, 0, 1, b'b', 0]).await;
        (client, reader)
    }

    fn forwarded(&self) -> usize {
        self.links.messages(OTHER).concat().len()
    }
}

async fn send(client: &mut DuplexStream, bytes: &[u8]) {
    client.write_all(bytes).await.expect("the server reads");
}

async fn expect(client: &mut DuplexStream, bytes: &[u8]) {
    assert_eq!(read(client, bytes.len()).await, bytes);
}

/// The store runs on other threads, so the clock cannot be paused.
async fn let_time_pass(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Outlasts a keep-alive of one second. The client gets nothing but its PINGRESPs meanwhile.
async fn keep_pinging(client: &mut DuplexStream) {
    for _ in 0..3 {
        let_time_pass(Duration::from_millis(500)).await;
        ping(client).await;
    }
}

async fn expect_close(client: &mut DuplexStream) {
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(Duration::from_secs(20), client.read_to_end(&mut rest)).await;
    assert_eq!(ended.expect("it closes in time").expect("the stream ends"), 0);
}

#[actix_rt::test]
async fn a_congested_node_pauses_only_bulk_messages_to_that_node() {
    let world = World::new().await;
    let mut backend = world.paused_publisher(1).await;
    let mut local = world.subscriber("b", QoS::AtMostOnce).await;
    let mut device = world.client(None).await;
    let to_local = publish("b", &PART, QoS::AtMostOnce).repeat(5);
    send(&mut device, &[publish("a", b"small", QoS::AtMostOnce), to_local.clone()].concat()).await;
    expect(&mut local, &to_local).await;
    keep_pinging(&mut backend).await;
    assert_eq!(world.forwarded(), 4);
    world.report(&[]).await;
    until("the rest is forwarded", || world.forwarded() == 6).await;
}

#[actix_rt::test]
async fn a_paused_publisher_that_leaves_loses_nothing() {
    let world = World::new().await;
    let mut backend = world.paused_publisher(0).await;
    send(&mut backend, &DISCONNECT).await;
    drop(backend);
    world.client(None).await;
    assert_eq!(world.forwarded(), 3);
    world.report(&[]).await;
    until("the rest is forwarded", || world.forwarded() == 5).await;
}

#[actix_rt::test]
async fn a_takeover_of_a_paused_publisher_neither_waits_nor_loses_messages() {
    let world = World::new().await;
    let mut backend = world.paused_publisher(0).await;
    let _successor = world.take_over("backend").await;
    expect_close(&mut backend).await;
    until("the rest is forwarded", || world.forwarded() == 5).await;
}

#[actix_rt::test]
async fn a_subscribe_follows_the_messages_that_its_connection_is_owed() {
    let world = World::new().await;
    let (mut app, _reader) = world.paused_subscriber(1).await;
    world.subscriber("c", QoS::AtMostOnce).await;
    keep_pinging(&mut app).await;
    world.catch_up();
    expect(&mut app, &[&publish("a", b"old", QoS::AtMostOnce)[..], &SUBACK].concat()).await;
}

async fn leave_behind_a_waiting_subscribe(is_taken_over: bool) {
    let world = World::new().await;
    let mut witness = world.subscriber("last", QoS::AtMostOnce).await;
    let (mut app, _reader) = world.paused_subscriber(0).await;
    let last = publish("last", b"words", QoS::AtMostOnce);
    send(&mut app, &[&last[..], &DISCONNECT].concat()).await;
    world.client(None).await;
    if is_taken_over {
        world.take_over("app").await;
        expect_close(&mut app).await;
    }
    world.catch_up();
    expect(&mut witness, &last).await;
}

#[actix_rt::test]
async fn the_packets_behind_a_waiting_subscribe_survive_a_close() {
    leave_behind_a_waiting_subscribe(false).await;
}

#[actix_rt::test]
async fn the_packets_behind_a_waiting_subscribe_survive_a_takeover() {
    leave_behind_a_waiting_subscribe(true).await;
}

/// A CONNECT delivered the whole inbox in one call, so that the new session could not overtake a last will.
#[actix_rt::test]
async fn a_new_session_begins_at_once_but_its_messages_follow_the_pending_deliveries() {
    let world = World::new().await;
    let mut app = world.subscriber("a", QoS::AtMostOnce).await;
    let _reader = world.fall_behind().await;
    let mut device = world.client(None).await;
    let [old, new] = [b"old", b"new"].map(|payload| publish("a", payload, QoS::AtMostOnce));
    send(&mut device, &new).await;
    ping(&mut device).await;
    ping(&mut app).await;
    world.catch_up();
    expect(&mut app, &[old, new].concat()).await;
}

/// A closing connection skipped the messages for which the node had no credit.
#[actix_rt::test]
async fn without_credit_the_broadcasts_of_a_closing_connection_wait_in_the_inbox() {
    let world = World::new().await;
    let mut apps = Vec::new();
    for _ in 0..10 {
        apps.push(world.subscriber("a", QoS::AtMostOnce).await);
    }
    let mut backend = world.named("backend", 0).await;
    world.set_credit(0);
    let burst = publish("a", &PART[..2000], QoS::AtMostOnce).repeat(4);
    send(&mut backend, &burst).await;
    let _successor = world.take_over("backend").await;
    expect_close(&mut backend).await;
    world.catch_up();
    for app in &mut apps {
        expect(app, &burst).await;
    }
}
