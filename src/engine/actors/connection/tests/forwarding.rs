//! Tests publishers and subscribers on different nodes. This node is real, and fake links stand in for the others.

use std::assert_matches;

use super::*;
use crate::actors::publisher::{self, PublisherError};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::resolve;
use crate::domain::session::SessionId;
use crate::mqtt::properties::Properties;
use crate::store::{LinkSource, PeerService};

/// Another node.
pub(super) const OTHER: u64 = 7;

/// The other node, in its first epoch.
const SOURCE: LinkSource = LinkSource { node_id: OTHER, epoch: 1 };

fn broker() -> Principal {
    Principal::Broker(BrokerId::new("broker"))
}

impl World {
    /// A session on another node subscribes.
    pub(super) fn subscribe_elsewhere(&self, node: u64, filter: &str, qos: QoS) {
        let interest = resolve::granted(&broker(), filter, TopicOptions::default()).expect("a filter");
        let node = u32::try_from(node).expect("a small number");
        let session = SessionId { node, shard: 0, index: 0, generation: 0 };
        self.environment.spaces.space(&broker().space()).change(session, &[], &[(interest, qos.into())]);
    }

    /// A chunk from another node with one message.
    async fn deliver(&self, topic: &str, payload: &[u8], qos: QoS) {
        let mut chunk = ChunkWriter::default();
        let number = chunk.topic(&SpaceId::Broker(BrokerId::new("broker")), topic);
        chunk.message(number, qos, Properties::EMPTY, payload);
        self.peers.deliver(SOURCE, chunk.take().into()).await;
    }

    /// Everything that was sent to the other node: topic, QoS and payload.
    fn sent(&self) -> Vec<(String, QoS, Vec<u8>)> {
        self.links.messages(OTHER).concat()
    }
}

fn message(topic: &str, qos: QoS, payload: &[u8]) -> (String, QoS, Vec<u8>) {
    (topic.to_owned(), qos, payload.to_vec())
}

/// Waits for a PINGRESP, which shows that all earlier packets were handled and forwarded.
pub(super) async fn ping(client: &mut DuplexStream) {
    client.write_all(&[0xc0, 0]).await.expect("the server reads");
    assert_eq!(read(client, 2).await, [0xd0, 0], "PINGRESP");
}

const PUBACK: [u8; 4] = [0x40, 2, 0, 1];

#[actix_rt::test]
async fn a_puback_waits_for_the_node_of_a_subscriber() {
    let world = World::new().await;
    world.subscribe_elsewhere(OTHER, "a", QoS::AtLeastOnce);
    let mut publisher = world.client(None).await;
    publisher.write_all(&publish("a", b"x", QoS::AtLeastOnce)).await.expect("the server reads");
    publisher.write_all(&publish("b", b"nobody", QoS::AtLeastOnce)).await.expect("the server reads");
    ping(&mut publisher).await;
    assert_eq!(world.sent(), [message("a", QoS::AtLeastOnce, b"x")]);
    world.peers.acknowledged(OTHER, 1);
    assert_eq!(
        read(&mut publisher, 8).await,
        [PUBACK, PUBACK].concat(),
        "the second has waited for its turn"
    );
}

#[actix_rt::test]
async fn a_puback_waits_no_longer_for_a_node_that_is_gone() {
    let world = World::new().await;
    world.subscribe_elsewhere(OTHER, "a", QoS::AtLeastOnce);
    let mut publisher = world.client(None).await;
    publisher.write_all(&publish("a", b"x", QoS::AtLeastOnce)).await.expect("the server reads");
    ping(&mut publisher).await;
    world.links.0.lock().unregistered.insert(OTHER);
    world.peers.link_ended(OTHER);
    assert_eq!(read(&mut publisher, 4).await, PUBACK);
    publisher.write_all(&publish("a", b"y", QoS::AtLeastOnce)).await.expect("the server reads");
    assert_eq!(read(&mut publisher, 4).await, PUBACK, "and is not waited for when it has no sessions");
}

#[actix_rt::test]
async fn a_message_of_another_node_reaches_the_sessions_here_and_goes_no_further() {
    let world = World::new().await;
    world.subscribe_elsewhere(OTHER, "a/#", QoS::AtLeastOnce);
    world.subscribe_elsewhere(OTHER + 1, "a/#", QoS::AtLeastOnce);
    let mut plain = world.subscriber("a/+", QoS::AtMostOnce).await;
    let mut acknowledged = world.subscriber("a/b", QoS::AtLeastOnce).await;
    let message = publish("a/b", b"x", QoS::AtLeastOnce);
    let plain_message = publish("a/b", b"x", QoS::AtMostOnce);
    for _ in 0..2 {
        world.deliver("a/b", b"x", QoS::AtLeastOnce).await;
        assert_eq!(read(&mut plain, plain_message.len()).await, plain_message);
    }
    assert_eq!(read(&mut acknowledged, message.len()).await, message);
    world.deliver("a/nobody\r\n", b"x", QoS::AtMostOnce).await;
    world.deliver("a/next", b"x", QoS::AtMostOnce).await;
    let next = publish("a/next", b"x", QoS::AtMostOnce);
    assert_eq!(read(&mut plain, next.len()).await, next, "a topic that clients hang up at is left out");
    // A new subscriber gets later messages, although the route was cached.
    let mut late = world.subscriber("a/b", QoS::AtMostOnce).await;
    world.deliver("a/b", b"y", QoS::AtMostOnce).await;
    let expected = publish("a/b", b"y", QoS::AtMostOnce);
    assert_eq!(read(&mut late, expected.len()).await, expected);
    assert!(world.links.0.lock().sent.is_empty());
}

/// A slow link may bring a message after its subscriber, who got it on another node, has moved here.
#[actix_rt::test]
async fn a_late_message_with_qos_0_does_not_reach_the_next_connection_of_a_persistent_session() {
    let world = World::new().await;
    let resume = async |is_present: bool| {
        let ((mut client, far), mut packet) = (tokio::io::duplex(4096), Vec::new());
        world.accept(Box::new(far));
        let connect = ConnectRef { clean_session: false, client_id: "wanderer", ..ConnectRef::default() };
        encode_connect(&mut packet, &connect).expect("encodes");
        client.write_all(&packet).await.expect("the server reads");
        assert_eq!(read(&mut client, 4).await, [0x20, 2, is_present.into(), 0], "CONNACK");
        client
    };
    world.subscribe_elsewhere(OTHER, "a", QoS::AtMostOnce);
    let mut publisher = world.client(None).await;
    let [early, late] = [b"1", b"2"].map(|payload| publish("a", payload, QoS::AtMostOnce));
    let mut first = resume(false).await;
    subscribe(&mut first, "a", QoS::AtMostOnce).await;
    publisher.write_all(&early).await.expect("the server reads");
    assert_eq!(read(&mut first, early.len()).await, early);
    let mut second = resume(true).await;
    publisher.write_all(&late).await.expect("the server reads");
    assert_eq!(read(&mut second, late.len()).await, late);
    ping(&mut publisher).await;

    // This node now plays the other one too.
    let mut clean = world.subscriber("a", QoS::AtMostOnce).await;
    let sent = world.links.0.lock().sent.clone();
    for (_, _, chunk) in sent {
        world.peers.deliver(SOURCE, chunk).await;
    }
    assert_eq!(read(&mut second, late.len()).await, late);
    assert_eq!(read(&mut clean, early.len()).await, early);
}

#[actix_rt::test]
async fn forwarded_messages_for_unknown_spaces_or_invalid_topics_are_dropped() {
    let world = World::new().await;
    let mut witness = world.subscriber("#", QoS::AtMostOnce).await;
    let mut chunk = ChunkWriter::default();
    let elsewhere = SpaceId::Broker(BrokerId::new("another"));
    let here = broker().space();
    for (space, topic) in [(&elsewhere, "a"), (&here, "$devices/d/events"), (&here, "a/+"), (&here, "")] {
        let number = chunk.topic(space, topic);
        chunk.message(number, QoS::AtLeastOnce, Properties::EMPTY, b"x");
    }
    world.peers.deliver(SOURCE, chunk.take().into()).await;
    world.deliver("end", b"x", QoS::AtMostOnce).await;
    let end = publish("end", b"x", QoS::AtMostOnce);
    assert_eq!(read(&mut witness, end.len()).await, end, "nothing came before");
}

#[actix_rt::test]
async fn a_malformed_chunk_is_dropped_without_stalling_the_link() {
    let world = World::new().await;
    let mut witness = world.subscriber("#", QoS::AtMostOnce).await;
    let mut chunk = ChunkWriter::default();
    let number = chunk.topic(&broker().space(), "a");
    chunk.message(number, QoS::AtMostOnce, Properties::EMPTY, b"x");
    let mut damaged = chunk.take();
    damaged.push(0xff);
    for bytes in [damaged, Vec::new(), vec![0x99; 1000]] {
        world.peers.deliver(SOURCE, bytes.into()).await;
    }
    world.deliver("end", b"x", QoS::AtMostOnce).await;
    let end = publish("end", b"x", QoS::AtMostOnce);
    assert_eq!(read(&mut witness, end.len()).await, end);
    let malformed = &world.environment.forwarding.counters.chunks_malformed;
    assert_eq!(malformed.load(std::sync::atomic::Ordering::Relaxed), 3);
}

#[actix_rt::test]
async fn a_publisher_waits_while_too_much_is_on_the_way_to_a_node() {
    let world = World::new().await;
    world.subscribe_elsewhere(OTHER, "a", QoS::AtLeastOnce);
    let (mut publisher, mut bystander) = (world.client(None).await, world.client(None).await);
    world.links.set_load(OTHER, BACKLOG_BYTES_MAX + 1, true);
    for payload in [b"1", b"2", b"3"] {
        publisher.write_all(&publish("a", payload, QoS::AtMostOnce)).await.expect("the server reads");
        ping(&mut bystander).await;
    }
    assert_eq!(world.sent(), [message("a", QoS::AtMostOnce, b"1")], "then the load was known");
    assert_eq!(world.counter(|counters| counters.messages_received.get()), 1);
    world.links.set_load(OTHER, 0, true);
    world.peers.link_changed(OTHER);
    ping(&mut publisher).await;
    let payloads: Vec<_> = world.sent().into_iter().map(|(_, _, payload)| payload).collect();
    assert_eq!(payloads, [b"1", b"2", b"3"], "each once, in order");
    assert_eq!(world.counter(|counters| counters.messages_received.get()), 3);
}

#[actix_rt::test]
async fn qos_0_is_dropped_and_counted_when_a_node_cannot_be_reached_and_enough_waits_for_it() {
    let world = World::new().await;
    world.subscribe_elsewhere(OTHER, "a", QoS::AtLeastOnce);
    let mut witness = world.subscriber("a", QoS::AtMostOnce).await;
    let mut publisher = world.client(None).await;
    world.links.set_load(OTHER, BACKLOG_BYTES_MAX + 1, false);
    for payload in [b"1", b"2"] {
        publisher.write_all(&publish("a", payload, QoS::AtMostOnce)).await.expect("the server reads");
        ping(&mut publisher).await;
    }
    assert_eq!(world.sent(), [message("a", QoS::AtMostOnce, b"1")]);
    assert_eq!(world.counter(|counters| counters.messages_dropped_link_full.get()), 1);
    let expected = [publish("a", b"1", QoS::AtMostOnce), publish("a", b"2", QoS::AtMostOnce)].concat();
    assert_eq!(read(&mut witness, expected.len()).await, expected, "sessions here get all");
}

#[actix_rt::test]
async fn the_api_waits_for_the_nodes_of_subscribers() {
    let world = World::new().await;
    world.subscribe_elsewhere(OTHER, "a", QoS::AtLeastOnce);
    let principal = broker();
    let publication = publisher::ExternalMessage {
        topic: "a",
        payload: bytes::Bytes::from_static(b"x"),
        properties: bytes::Bytes::new(),
        qos: QoS::AtLeastOnce,
        retain: false,
    };
    let publish = || publisher::publish(&world.environment, &principal, publication.clone());
    {
        let mut published = std::pin::pin!(publish());
        assert!(futures::poll!(published.as_mut()).is_pending());
        assert_eq!(world.sent(), [message("a", QoS::AtLeastOnce, b"x")]);
        world.peers.acknowledged(OTHER, 1);
        published.await.expect("it is with its subscribers");
    }
    world.links.set_load(OTHER, BACKLOG_BYTES_MAX + 1, true);
    assert_matches!(publish().await, Err(PublisherError::Congested));
    assert_eq!(world.sent().len(), 1);
}
