//! Tests when the epoch of a removed node ends.

use super::membership_tests::{Peer, listener, settings, start_with, until};
use crate::interface::options::{LEASE_RANGE, PeerOptions};

/// Starts a node whose lease outlasts the timeout of [`until`], so that only a confirmation ends its epoch in time.
async fn start_serving(name: &str, dir: &std::path::Path, join: &[String]) -> Peer {
    let settings = PeerOptions { lease: Some(*LEASE_RANGE.end()), ..settings(listener().0, join, None) };
    let peer = start_with(name, dir, settings).await;
    until("the node serves", || peer.node.lease().is_valid()).await;
    peer
}

#[tokio::test(flavor = "multi_thread")]
async fn the_epoch_of_a_removed_node_ends_once_its_work_is_done() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let leader = start_serving("a", dirs[0].path(), &[]).await;
    let removed =
        start_serving("b", dirs[1].path(), &[leader.node.peer_address().unwrap().to_string()]).await;
    let (node_id, lease) = (removed.id(), removed.node.lease());
    let has_epoch = || leader.node.shared.machine.nodes().epoch(node_id).is_some();
    let work = lease.track_work();

    leader.node.remove(node_id).await.unwrap();
    until("the removed node is fenced", || lease.is_over()).await;
    // An eviction that did not wait would commit before these commands.
    for _ in 0..20 {
        leader.propose().await;
    }
    assert!(!lease.is_valid());
    assert!(has_epoch(), "work that began under the lease is still running");

    drop(work);
    until("the epoch ends", || !has_epoch()).await;
    removed.end().await;
    leader.end().await;
}

/// Such a node knows no voter, so no pre-vote can tell it about its removal.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_removed_before_its_first_entry_learns_of_the_removal() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let leader = start_serving("a", dirs[0].path(), &[]).await;
    let join = [leader.node.peer_address().unwrap().to_string()];
    let (_silent, advertise) = listener();
    let unreachable = PeerOptions { advertise, ..settings(listener().0, &join, None) };
    let removed = start_with("b", dirs[1].path(), unreachable).await;
    until("the node is admitted", || removed.id() != 0).await;

    leader.node.remove(removed.id()).await.unwrap();
    until("the node knows of its removal", || removed.node.is_removed()).await;
    assert!(removed.node.members().borrow().is_empty(), "no entry has arrived");
    removed.end().await;
    leader.end().await;
}
