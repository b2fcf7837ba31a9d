//! Tests how a shard batches messages into chunks, tracks acknowledgements and applies backpressure.

use super::*;
use crate::actors::forward::fixture::FakeLinks;
use crate::domain::id::BrokerId;
use crate::domain::principal::SpaceId;
use crate::mqtt::properties::Properties;

const LIMIT: usize = 1024 * 1024;

const NONE_SETTLED: [u32; 0] = [];

fn route(topic: &str, nodes: &[(u64, QoS)]) -> Route {
    Route::to_nodes(SpaceId::Broker(BrokerId::new("b1")), topic, nodes)
}

fn sent(payload: &[u8], qos: QoS) -> OutgoingMessage<'_> {
    OutgoingMessage::new(payload, Properties::EMPTY, qos)
}

fn place(number: u32) -> PendingSlot {
    PendingSlot { target: LocalSlot { index: 0, generation: 0 }, number }
}

fn settled(outgoing: &mut Outgoing) -> Vec<u32> {
    let mut settled = Vec::new();
    outgoing.take_settled(&mut settled, &Histogram::default());
    settled.iter().map(|pending| pending.number).collect()
}

fn message(topic: &str, qos: QoS, payload: &[u8]) -> (String, QoS, Vec<u8>) {
    (topic.to_owned(), qos, payload.to_vec())
}

#[test]
fn a_node_gets_each_message_once_per_turn_with_the_weaker_qos_and_in_order() {
    let links = FakeLinks::default();
    let mut outgoing = Outgoing::new(0, links.forwarding(LIMIT));
    let (both, one) =
        (route("a", &[(2, QoS::AtLeastOnce), (3, QoS::AtMostOnce)]), route("b", &[(2, QoS::AtLeastOnce)]));
    outgoing.append(&both, &sent(b"1", QoS::AtLeastOnce), None);
    outgoing.append(&one, &sent(b"2", QoS::AtMostOnce), None);
    let forwarded = outgoing.append(&both, &sent(b"3", QoS::AtLeastOnce), None);
    assert_eq!(forwarded, Forwarded { nodes: 2, dropped: 0 });
    assert!(links.messages(2).is_empty(), "nothing leaves before the turn ends");
    outgoing.ship();
    outgoing.ship();
    let expected = [
        message("a", QoS::AtLeastOnce, b"1"),
        message("b", QoS::AtMostOnce, b"2"),
        message("a", QoS::AtLeastOnce, b"3"),
    ];
    assert_eq!(links.messages(2), [expected]);
    assert_eq!(
        links.messages(3),
        [[message("a", QoS::AtMostOnce, b"1"), message("a", QoS::AtMostOnce, b"3")]]
    );
}

#[test]
fn each_chunk_is_self_contained() {
    let links = FakeLinks::default();
    let mut outgoing = Outgoing::new(0, links.forwarding(LIMIT));
    let mut other_shard = Outgoing::new(1, links.forwarding(LIMIT));
    let (a, b) = (route("a", &[(2, QoS::AtLeastOnce)]), route("b", &[(2, QoS::AtLeastOnce)]));
    for _ in 0..3 {
        outgoing.append(&b, &sent(b"x", QoS::AtMostOnce), None);
        outgoing.append(&a, &sent(b"y", QoS::AtMostOnce), None);
        outgoing.ship();
    }
    // Another shard must not reuse the topic number that is cached in the route.
    other_shard.append(&a, &sent(b"z", QoS::AtMostOnce), None);
    other_shard.ship();
    let turn = vec![message("b", QoS::AtMostOnce, b"x"), message("a", QoS::AtMostOnce, b"y")];
    let expected = vec![turn.clone(), turn.clone(), turn, vec![message("a", QoS::AtMostOnce, b"z")]];
    assert_eq!(links.messages(2), expected);
}

#[test]
fn a_chunk_leaves_early_when_it_is_full() {
    let links = FakeLinks::default();
    let mut outgoing = Outgoing::new(0, links.forwarding(LIMIT));
    let a = route("a", &[(2, QoS::AtLeastOnce)]);
    for _ in 0..10 {
        outgoing.append(&a, &sent(&[7; 30_000], QoS::AtMostOnce), None);
    }
    assert_eq!(links.messages(2).len(), 3);
    outgoing.append(&a, &sent(&[7; 300_000], QoS::AtMostOnce), None);
    let sent = links.messages(2);
    assert_eq!(sent.iter().map(Vec::len).collect::<Vec<_>>(), [3, 3, 3, 2], "one message may make it longer");
}

#[test]
fn a_puback_waits_until_its_own_chunk_is_sent_and_acknowledged() {
    let links = FakeLinks::default();
    let mut outgoing = Outgoing::new(3, links.forwarding(LIMIT));
    let a = route("a", &[(2, QoS::AtLeastOnce)]);
    assert!(!outgoing.is_waiting());
    outgoing.append(&a, &sent(b"1", QoS::AtLeastOnce), Some(place(1)));
    outgoing.append(&a, &sent(b"2", QoS::AtLeastOnce), Some(place(2)));
    assert!(outgoing.is_waiting());
    assert_eq!(settled(&mut outgoing), NONE_SETTLED);
    outgoing.ship();
    outgoing.append(&a, &sent(b"q", QoS::AtMostOnce), None);
    outgoing.ship();
    outgoing.append(&a, &sent(b"3", QoS::AtLeastOnce), Some(place(3)));
    outgoing.ship();
    outgoing.append(&a, &sent(b"4", QoS::AtLeastOnce), Some(place(4)));
    outgoing.settle(2, 1);
    assert_eq!(settled(&mut outgoing), [1, 2]);
    outgoing.settle(3, 9);
    outgoing.settle(2, 2);
    assert_eq!(settled(&mut outgoing), NONE_SETTLED);
    // Another shard's chunk was the last one that the node has acknowledged.
    outgoing.settle(2, 7);
    assert_eq!(settled(&mut outgoing), [3], "the fourth has not been sent");
    outgoing.ship();
    assert_eq!(settled(&mut outgoing), [4], "its sequence is 4, and 7 was told");
    assert!(!outgoing.is_waiting());
    assert!(outgoing.nodes.iter().all(|node| node.followed.is_none()), "all that was followed is measured");
}

#[test]
fn each_node_settles_once() {
    let links = FakeLinks::default();
    let mut outgoing = Outgoing::new(0, links.forwarding(LIMIT));
    let a = route("a", &[(2, QoS::AtLeastOnce), (3, QoS::AtLeastOnce)]);
    outgoing.append(&a, &sent(b"1", QoS::AtLeastOnce), Some(place(1)));
    outgoing.ship();
    outgoing.settle(3, 1);
    assert_eq!(settled(&mut outgoing), [1]);
    assert_eq!(settled(&mut outgoing), NONE_SETTLED);
    outgoing.settle(2, 1);
    assert_eq!(settled(&mut outgoing), [1]);
}

#[test]
fn nothing_is_waited_for_from_a_node_without_sessions() {
    let links = FakeLinks::default();
    let mut outgoing = Outgoing::new(0, links.forwarding(LIMIT));
    let a = route("a", &[(2, QoS::AtLeastOnce)]);
    outgoing.append(&a, &sent(b"1", QoS::AtLeastOnce), Some(place(1)));
    outgoing.ship();
    links.0.lock().unregistered.insert(2);
    outgoing.append(&a, &sent(b"2", QoS::AtLeastOnce), Some(place(2)));
    outgoing.ship();
    assert_eq!(settled(&mut outgoing), NONE_SETTLED, "the first was sent, and is settled when the link ends");
    outgoing.settle(2, 1);
    assert_eq!(settled(&mut outgoing), [1, 2]);
}

#[test]
fn publishers_wait_for_a_full_link_and_go_on_when_half_of_it_is_free() {
    let links = FakeLinks::default();
    let mut outgoing = Outgoing::new(0, links.forwarding(LIMIT));
    let (a, b) = (route("a", &[(2, QoS::AtLeastOnce)]), route("b", &[(3, QoS::AtLeastOnce)]));
    links.set_load(2, LIMIT, true);
    assert_eq!(outgoing.congested_node(&a, QoS::AtLeastOnce), None, "nothing was sent: nothing is known");
    outgoing.append(&a, &sent(b"x", QoS::AtMostOnce), None);
    outgoing.ship();
    outgoing.append(&a, &sent(b"y", QoS::AtMostOnce), None);
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        assert_eq!(outgoing.congested_node(&a, qos), Some(2));
        assert_eq!(outgoing.congested_node(&b, qos), None, "other nodes are not concerned");
    }
    let publisher = LocalSlot { index: 5, generation: 1 };
    outgoing.pause(2, publisher);
    outgoing.ship();
    let mut resumed = Vec::new();
    links.set_load(2, LIMIT / 2 + 1, true);
    outgoing.take_resumed(&mut resumed);
    assert!(resumed.is_empty() && outgoing.is_waiting());
    links.set_load(2, LIMIT / 2, true);
    outgoing.take_resumed(&mut resumed);
    assert_eq!(resumed, [publisher]);
    assert_eq!(outgoing.congested_node(&a, QoS::AtLeastOnce), None);
    assert!(!outgoing.is_waiting());
}

#[test]
fn qos_0_is_dropped_for_a_node_that_cannot_be_reached_and_qos_1_waits() {
    let links = FakeLinks::default();
    let mut outgoing = Outgoing::new(0, links.forwarding(LIMIT));
    let both = route("a", &[(2, QoS::AtLeastOnce), (3, QoS::AtLeastOnce)]);
    links.set_load(2, LIMIT + 1, false);
    outgoing.append(&both, &sent(b"first", QoS::AtMostOnce), None);
    outgoing.ship();
    assert_eq!(outgoing.congested_node(&both, QoS::AtMostOnce), None);
    assert_eq!(outgoing.congested_node(&both, QoS::AtLeastOnce), Some(2));
    assert_eq!(
        outgoing.append(&both, &sent(b"x", QoS::AtMostOnce), None),
        Forwarded { nodes: 1, dropped: 1 }
    );
    // A will does not wait: its publisher is gone.
    assert_eq!(
        outgoing.append(&both, &sent(b"will", QoS::AtLeastOnce), None),
        Forwarded { nodes: 2, dropped: 0 }
    );
    outgoing.ship();
    assert_eq!(links.messages(2).concat().len(), 2);
    assert_eq!(links.messages(3).concat().len(), 3);
    // The link is up again: this is noticed although no publisher waits.
    links.set_load(2, 0, true);
    outgoing.take_resumed(&mut Vec::new());
    assert_eq!(
        outgoing.append(&both, &sent(b"y", QoS::AtMostOnce), None),
        Forwarded { nodes: 2, dropped: 0 }
    );
}

/// A shard kept its buffers for every node that had ever left.
#[test]
fn a_node_without_a_link_is_dropped_after_its_waiters_and_can_return() {
    let links = FakeLinks::default();
    let mut outgoing = Outgoing::new(0, links.forwarding(LIMIT));
    let cached = route("a", &[(2, QoS::AtLeastOnce)]);
    outgoing.append(&cached, &sent(b"1", QoS::AtLeastOnce), Some(place(7)));
    outgoing.ship();
    links.set_load(2, 0, false);
    outgoing.refresh();
    outgoing.settle(2, 1);
    assert_eq!(settled(&mut outgoing), [7]);
    outgoing.refresh();
    assert!(outgoing.nodes.is_empty());
    // With a reused serial, the cached route would take the other topic's number for its own.
    outgoing.append(&route("b", &[(2, QoS::AtLeastOnce)]), &sent(b"2", QoS::AtLeastOnce), None);
    outgoing.append(&cached, &sent(b"3", QoS::AtLeastOnce), None);
    outgoing.ship();
    assert_eq!(
        links.messages(2)[1],
        [message("b", QoS::AtLeastOnce, b"2"), message("a", QoS::AtLeastOnce, b"3")]
    );
}

/// A small node that had paused a tenant still received the whole backlog of the link, and shed its subscribers.
#[test]
fn the_window_pauses_publishers_only_for_a_connected_node_and_drops_nothing() {
    let (links, route) = (FakeLinks::default(), route("a", &[(2, QoS::AtLeastOnce)]));
    let mut outgoing = Outgoing::new(0, links.forwarding(LIMIT));
    outgoing.set_window(LIMIT / 4);
    outgoing.append(&route, &sent(b"1", QoS::AtLeastOnce), None);
    for is_connected in [true, false] {
        links.set_load(2, LIMIT / 2, is_connected);
        outgoing.ship();
        outgoing.refresh();
        assert_eq!(outgoing.congested_node(&route, QoS::AtLeastOnce), is_connected.then_some(2));
        assert_eq!(outgoing.state(2), (is_connected, true));
        assert_eq!(outgoing.append(&route, &sent(b"2", QoS::AtMostOnce), None).dropped, 0);
    }
}
