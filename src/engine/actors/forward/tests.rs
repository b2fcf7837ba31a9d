//! Tests forwarding from threads other than shards.

use super::fixture::FakeLinks;
use super::*;
use crate::domain::id::BrokerId;
use crate::domain::principal::SpaceId;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

fn route(nodes: &[(u64, QoS)]) -> Route {
    Route::to_nodes(SpaceId::Broker(BrokerId::new("b1")), "a", nodes)
}

#[tokio::test]
async fn wait_for_needs_an_acknowledgement_from_every_node() {
    let links = FakeLinks::default();
    let forwarding = links.forwarding(1000);
    links.0.lock().unregistered.insert(4);
    let route = route(&[(2, QoS::AtLeastOnce), (3, QoS::AtMostOnce), (4, QoS::AtLeastOnce)]);
    let _earlier = forwarding
        .send_message(&route, &OutgoingMessage::new(b"earlier", Properties::EMPTY, QoS::AtLeastOnce));
    let tickets =
        forwarding.send_message(&route, &OutgoingMessage::new(b"x", Properties::EMPTY, QoS::AtLeastOnce));
    assert_eq!(tickets.len(), 2, "nobody is there on the third");
    let mut taken = std::pin::pin!(forwarding.wait_for(&tickets));
    assert!(futures::poll!(taken.as_mut()).is_pending());
    forwarding.settle(2, 2);
    forwarding.settle(3, 1);
    assert!(futures::poll!(taken.as_mut()).is_pending());
    forwarding.settle(3, 5);
    assert!(futures::poll!(taken).is_ready());
    // An older acknowledgement does not undo a newer one, so this returns immediately.
    forwarding.settle(2, 1);
    forwarding.wait_for(&tickets).await;
    assert_eq!(links.messages(3)[1], [("a".to_owned(), QoS::AtMostOnce, b"x".to_vec())]);
}

#[test]
fn send_message_drops_qos_0_for_a_congested_node() {
    let links = FakeLinks::default();
    let forwarding = links.forwarding(1000);
    let route = route(&[(2, QoS::AtLeastOnce), (3, QoS::AtLeastOnce)]);
    assert!(!forwarding.is_congested(&route));
    links.set_load(2, 1001, true);
    assert!(forwarding.is_congested(&route));
    assert_eq!(
        forwarding
            .send_message(&route, &OutgoingMessage::new(b"x", Properties::EMPTY, QoS::AtMostOnce))
            .len(),
        1
    );
    assert_eq!(forwarding.counters.messages_dropped_link_full.load(Ordering::Relaxed), 1);
    assert!(links.messages(2).is_empty());
}

#[test]
fn nothing_is_sent_before_the_links_are_connected() {
    let forwarding = Forwarding::new(1000);
    assert_eq!(
        forwarding.send_message(
            &route(&[(2, QoS::AtLeastOnce)]),
            &OutgoingMessage::new(b"x", Properties::EMPTY, QoS::AtLeastOnce)
        ),
        []
    );
}

#[test]
fn last_sent_tracks_each_link_separately() {
    let links = FakeLinks::default();
    let forwarding = links.forwarding(1000);
    assert_eq!(forwarding.last_sent(2), 0);
    for _ in 0..3 {
        assert!(forwarding.send(2, b"chunk".to_vec()).is_some());
    }
    assert!(forwarding.send(3, b"chunk".to_vec()).is_some());
    links.0.lock().unregistered.insert(2);
    assert_eq!(forwarding.send(2, b"chunk".to_vec()), None);
    assert_eq!((forwarding.last_sent(2), forwarding.last_sent(3)), (3, 1));
}

#[tokio::test]
async fn a_removed_node_releases_its_waiters_and_gets_no_new_entry() {
    let links = FakeLinks::default();
    let forwarding = links.forwarding(1000);
    let message = OutgoingMessage::new(b"x", Properties::EMPTY, QoS::AtLeastOnce);
    let route = route(&[(2, QoS::AtLeastOnce)]);
    let tickets = forwarding.send_message(&route, &message);
    let mut early = std::pin::pin!(forwarding.wait_for(&tickets));
    assert!(futures::poll!(early.as_mut()).is_pending());
    links.0.lock().unregistered.insert(2);
    forwarding.forget(2);
    assert!(futures::poll!(early).is_ready());
    assert_eq!(forwarding.send_message(&route, &message), []);
    forwarding.settle(2, 0);
    assert!(futures::poll!(std::pin::pin!(forwarding.wait_for(&tickets))).is_ready());
    assert!(forwarding.progress.read().is_empty());
}
