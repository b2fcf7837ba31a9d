//! Tests how the catalog tracks sessions, and how connections behave on a node without a lease.

use super::*;
use crate::actors::observer::Observer;
use crate::domain::catalog::Catalog;
use crate::domain::id::BrokerId;
use crate::domain::principal::SpaceId;
use crate::store::{ApplyObserver as _, Effects, Lease};

/// Waits for a condition, ten seconds at most.
pub(super) async fn until(what: &str, condition: impl Fn() -> bool) {
    let polling = async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), polling).await.unwrap_or_else(|_| panic!("{what} in time"));
}

impl World {
    fn sessions(&self) -> usize {
        self.environment.catalog.read(|catalog| catalog.all_sessions().count())
    }

    fn subscriptions(&self) -> usize {
        let space = self.environment.spaces.find(&SpaceId::Broker(BrokerId::new("broker")));
        space.map_or(0, |space| space.subscriptions())
    }

    pub(super) fn observer(&self) -> Observer {
        Observer {
            queues: Default::default(),
            own_node: self.environment.own_node.clone(),
            shards: self.environment.shards.clone(),
            spaces: Arc::clone(&self.environment.spaces),
            space_actors: Arc::clone(&self.environment.space_actors),
            effects: Effects::new(),
            topics: TopicOptions::default(),
            is_replaying: false.into(),
            stored_routes: parking_lot::Mutex::default(),
        }
    }
}

#[actix_rt::test]
async fn a_session_is_in_the_log_as_long_as_its_connection() {
    let world = World::new().await;
    let mut first = world.subscriber("a/#", QoS::AtLeastOnce).await;
    let second = world.client(None).await;
    assert_eq!((world.sessions(), world.subscriptions()), (2, 1));
    drop(second);
    until("its end is in the log", || world.sessions() == 1).await;
    let mut packet = Vec::new();
    crate::mqtt::client_side::encode_unsubscribe(
        &mut packet,
        Version::V3_1_1,
        PacketIdentifier::FIRST,
        ["a/#", "never"],
    )
    .expect("encodes");
    first.write_all(&packet).await.expect("the server reads");
    assert_eq!(read(&mut first, 4).await, [0xb0, 2, 0, 1], "UNSUBACK");
    assert_eq!(world.subscriptions(), 0);
    first.write_all(&[0xe0, 0]).await.expect("the server reads");
    until("its end is in the log", || world.sessions() == 0).await;
}

/// A session that opens after its connection has ended must still be closed.
#[actix_rt::test]
async fn a_connection_that_ends_while_its_session_is_opened_leaves_none_behind() {
    let world = World::new().await;
    for _ in 0..50 {
        let (mut near, far) = tokio::io::duplex(4096);
        world.accept(Box::new(far));
        near.write_all(&connect(None)).await.expect("the server reads");
        tokio::task::yield_now().await;
    }
    until("all connections have ended", || world.counter(|counters| counters.connections_open.get()) == 0)
        .await;
    let settled = || world.sessions() == 0 && world.environment.session_leases.closing_count() == 0;
    until("all sessions have ended", settled).await;
}

#[actix_rt::test]
async fn deleting_a_broker_closes_its_connections() {
    let world = World::new().await;
    let mut client = world.subscriber("a", QoS::AtMostOnce).await;
    let mut delete = create_broker(&world.certificate, 0);
    delete.operation_id = OperationId::new("another");
    delete.change = Change::DeleteBroker { id: BrokerId::new("broker") };
    world.environment.catalog.propose(Command::Mutate(delete)).await.expect("the broker is deleted");
    assert_eq!(client.read(&mut [0; 8]).await.expect("a closed stream"), 0, "its stream is closed");
    assert_eq!((world.sessions(), world.subscriptions()), (0, 0));
}

/// A fenced node holds back both what it reads and what it has to write.
#[actix_rt::test]
async fn nothing_is_handled_or_acknowledged_without_a_lease() {
    let world = World::new().await;
    let mut witness = world.subscriber("a", QoS::AtMostOnce).await;
    let mut publisher = world.client(None).await;
    let shard = shard::current();
    let valid = shard.borrow_mut().replace_lease(Lease::default()).expect("there were connections");
    let message = publish("a", b"x", QoS::AtLeastOnce);
    publisher.write_all(&message).await.expect("the stream takes it");
    let received = world.counter(|counters| counters.bytes_received.get());
    until("the shard has noticed", || {
        let read_it = world.counter(|counters| counters.bytes_received.get()) > received;
        shard.borrow().is_fenced() || read_it
    })
    .await;
    assert_eq!(world.counter(|counters| counters.messages_received.get()), 0);
    // A response that is buffered now must not be written until the lease returns.
    let slot = world.environment.catalog.read(|catalog| {
        let mut sessions = catalog.all_sessions();
        sessions.find(|session| !session.subscriptions.is_empty()).map(|session| OutboxSlot::from(session.id))
    });
    let slot = slot.expect("the witness has subscribed");
    shard.borrow_mut().send_control(slot, encode_pingresp);
    until("the shard has noticed", || shard.borrow().is_fenced()).await;
    let pending = shard.borrow_mut().get(slot.into()).map(|outbox| outbox.output.pending_bytes());
    assert_eq!(pending, Some(2), "nothing is written");

    shard.borrow_mut().replace_lease(valid);
    assert_eq!(read(&mut publisher, 4).await, [0x40, 2, 0, 1], "PUBACK");
    assert_eq!(read(&mut witness, 2).await, [0xd0, 0], "what was kept");
    let expected = publish("a", b"x", QoS::AtMostOnce);
    assert_eq!(read(&mut witness, expected.len()).await, expected);
}

/// A last will that becomes due during a leader election must not be lost.
#[actix_rt::test]
async fn a_connection_that_ends_without_a_lease_publishes_its_will_when_there_is_one() {
    let world = World::new().await;
    let mut witness = world.subscriber("wills/a", QoS::AtMostOnce).await;
    let client = world.client(Some("wills/a")).await;
    let shard = shard::current();
    let valid = shard.borrow_mut().replace_lease(Lease::default()).expect("there were connections");
    drop(client);
    until("the shard has noticed", || shard.borrow().is_fenced()).await;
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(world.counter(|counters| counters.connections_open.get()), 2, "its end waits");
    shard.borrow_mut().replace_lease(valid);
    let will = publish("wills/a", b"gone", QoS::AtMostOnce);
    assert_eq!(read(&mut witness, will.len()).await, will);
    assert_eq!(world.counter(|counters| counters.wills_lost.get()), 0);
}

/// Sends a CONNECT, runs `meanwhile`, and returns the server's response.
async fn answer(world: &World, meanwhile: impl FnOnce()) -> Vec<u8> {
    let (mut near, far) = tokio::io::duplex(4096);
    world.accept(Box::new(far));
    let received = || world.counter(|counters| counters.bytes_received.get());
    let before = received();
    near.write_all(&connect(None)).await.expect("the server reads");
    until("the CONNECT has arrived", || received() > before).await;
    meanwhile();
    let mut answer = Vec::new();
    near.read_to_end(&mut answer).await.expect("the stream ends");
    answer
}

#[actix_rt::test]
async fn a_connect_without_a_lease_waits_and_then_gets_return_code_3() {
    const UNAVAILABLE: [u8; 4] = [0x20, 2, 0, 3];
    let world = World::fenced().await;
    assert_eq!(answer(&world, || {}).await, UNAVAILABLE, "after the timeout of a CONNECT");
    assert_eq!(answer(&world, || world.environment.gate.set_draining(true)).await, UNAVAILABLE);
    assert_eq!(answer(&world, || {}).await, UNAVAILABLE, "a node that was draining already hung up");
    world.environment.gate.set_draining(false);
    let drop_all = || world.environment.shards[0].control(shard::Control::CloseAll(CloseReason::Fenced));
    assert_eq!(answer(&world, drop_all).await, UNAVAILABLE);
    world.environment.gate.set_cut_off(true);
    assert_eq!(answer(&world, || {}).await, UNAVAILABLE);
    assert_eq!(world.sessions(), 0);
}

#[actix_rt::test]
async fn after_a_snapshot_indices_and_connections_are_those_of_the_new_state() {
    let world = World::new().await;
    let mut client = world.subscriber("a", QoS::AtMostOnce).await;
    let now = world.environment.catalog.view();
    let epochs = world.environment.spaces.space(&SpaceId::Broker(BrokerId::new("broker"))).epochs();
    world.observer().restored(&now);
    assert_eq!(world.subscriptions(), 1, "made anew");
    let message = publish("a", b"x", QoS::AtMostOnce);
    client.write_all(&message).await.expect("the server reads");
    assert_eq!(read(&mut client, message.len()).await, message, "it goes on");
    let space = world.environment.spaces.space(&SpaceId::Broker(BrokerId::new("broker")));
    assert_ne!(space.epochs(), epochs, "remembered routes are stale");

    world.observer().restored(&Catalog::new());
    assert_eq!(world.subscriptions(), 0);
    assert_eq!(client.read(&mut [0; 8]).await.expect("a closed stream"), 0, "its session is not there");
    until("its end is in the log", || world.sessions() == 0).await;
}

/// A resumed session that repeated a subscription paid a log entry, and invalidated all routes of its space.
#[actix_rt::test]
async fn repeating_a_subscription_of_a_persistent_session_bypasses_the_log() {
    let world = World::new().await;
    let (mut client, far) = tokio::io::duplex(4096);
    world.accept(Box::new(far));
    let mut packet = Vec::new();
    encode_connect(
        &mut packet,
        &ConnectRef { client_id: "c", clean_session: false, ..ConnectRef::default() },
    )
    .expect("encodes");
    client.write_all(&packet).await.expect("the server reads");
    assert_eq!(read(&mut client, 4).await, [0x20, 2, 0, 0], "CONNACK 0");
    let space = world.environment.spaces.space(&SpaceId::Broker(BrokerId::new("broker")));
    for (qos, is_logged) in [(QoS::AtLeastOnce, true), (QoS::AtLeastOnce, false), (QoS::AtMostOnce, true)] {
        let before = space.epochs().index;
        subscribe(&mut client, "a/#", qos).await;
        assert_eq!(space.epochs().index != before, is_logged, "{qos:?}");
    }
}
