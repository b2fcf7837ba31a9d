//! Tests last wills that are stored in the catalog.

use super::forwarding::{OTHER, ping};
use super::sessions::until;
use super::*;
use crate::domain::catalog::Catalog;
use crate::store::{ApplyObserver as _, PeerService as _};

#[actix_rt::test]
async fn the_end_is_reported_when_other_nodes_have_what_the_client_has_published() {
    let world = World::new().await;
    world.subscribe_elsewhere(OTHER, "#", QoS::AtLeastOnce);
    let mut witness = world.subscriber("wills/+", QoS::AtMostOnce).await;
    let mut client = world.client(Some("wills/a")).await;
    client.write_all(&publish("a", b"last", QoS::AtMostOnce)).await.expect("the server reads");
    drop(client);
    until("it is closed", || world.counter(|counters| counters.connections_open.get()) == 1).await;
    // If the disconnect had been proposed too early, it would be applied before this SUBSCRIBE.
    subscribe(&mut witness, "other", QoS::AtMostOnce).await;
    assert!(world.environment.catalog.read(Catalog::has_wills));
    world.peers.acknowledged(OTHER, 1);
    let will = publish("wills/a", b"gone", QoS::AtMostOnce);
    assert_eq!(read(&mut witness, will.len()).await, will);
    ping(&mut witness).await;
    assert_eq!(world.links.messages(OTHER).concat().len(), 1, "each node delivers the will itself");
    assert_eq!(world.counter(|counters| counters.wills_published.get()), 1);
}

#[actix_rt::test]
async fn a_snapshot_that_may_hide_a_will_closes_the_subscribers() {
    let world = World::new().await;
    let mut witness = world.subscriber("wills/+", QoS::AtMostOnce).await;
    let mut bystander = world.client(None).await;
    drop(world.client(Some("wills/a")).await);
    read(&mut witness, publish("wills/a", b"gone", QoS::AtMostOnce).len()).await;
    // For this observer no entry is in effect yet.
    world.observer().restored(&world.environment.catalog.view());
    assert_eq!(witness.read(&mut [0; 8]).await.expect("a closed stream"), 0);
    ping(&mut bystander).await;
}
