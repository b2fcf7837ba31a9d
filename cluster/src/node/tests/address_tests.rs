//! Tests members whose actual addresses differ from the membership or DNS.

use std::assert_matches;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::disk_tests::Counter;
use super::membership_tests::{self, Peer, listener, settings, start_with, three};
use super::testbed::{Machines, copy_files, until};
use crate::interface::effects::Effects;
use crate::interface::error::{ClusterStartError, DuplicateNode};
use crate::interface::options::{NodeOptions, PeerOptions};
use crate::interface::peer::NoPeers;
use crate::node::ClusterNode;

/// Regression test: after all addresses changed, nodes kept dialling the old ones and never elected a leader.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_swapped_addresses_find_each_other() {
    let mut machines = Machines::three().await;
    machines.write(1, 1).await;
    machines.agreed(1).await;
    for node_id in 1..=3 {
        machines.kill(node_id).await;
    }
    machines.rotate_addresses();
    for node_id in 1..=3 {
        machines.start(node_id).await;
    }
    machines.leader().await;
    machines.write(2, 2).await;
    assert_eq!(machines.agreed(2).await.len(), 2);
    let is_known = || {
        let members = machines.node(1).members().borrow().clone();
        members.iter().all(|member| member.address == machines.address(member.node_id)).then_some(())
    };
    until("new addresses in the log", is_known).await;
    machines.shutdown().await;
}

/// A copy of a running node's volume, started at another address, took over the node's ID and evicted the original.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_starts_at_a_new_address_only_after_the_original_has_stopped() {
    let (mut peers, dirs) = three().await;
    until_all_serve_and_reach_each_other(&Vec::from_iter(&peers)).await;
    let original = peers.pop().unwrap();
    let (epoch, address) = (original.node.lease().epoch(), original.node.peer_address().unwrap());
    let copy = tempfile::tempdir().unwrap();
    copy_files(dirs[2].path(), copy.path());

    let options =
        NodeOptions { peers: Some(settings(listener().0, &[], None)), ..NodeOptions::new(copy.path()) };
    let started =
        ClusterNode::start(options, Arc::new(Counter::default()), Effects::new(), Arc::new(NoPeers)).await;
    let Err(ClusterStartError::Duplicate(DuplicateNode::Moved { name, address: found })) = started else {
        panic!("the copy was not refused: {:?}", started.err());
    };
    assert_eq!((name.as_str(), found), ("c", address.to_string()));
    assert_eq!(original.node.lease().epoch(), epoch);

    let same_address = PeerOptions { advertise: address.to_string(), ..settings(listener().0, &[], None) };
    let options = NodeOptions { peers: Some(same_address), ..NodeOptions::new(copy.path()) };
    let started =
        ClusterNode::start(options, Arc::new(Counter::default()), Effects::new(), Arc::new(NoPeers)).await;
    let duplicate = match started {
        Err(ClusterStartError::Duplicate(duplicate)) => duplicate,
        // On a starved machine the brief probe times out, and the running clone finds its original.
        started => {
            let clone = started.unwrap();
            let duplicate = clone.until_duplicate().await;
            clone.die().await;
            duplicate
        }
    };
    assert_matches!(duplicate, DuplicateNode::Cloned { .. });
    original.propose().await;

    original.node.die().await;
    let moved = start_with("c", copy.path(), settings(listener().0, &[], None)).await;
    until_all_serve_and_reach_each_other(&[&peers[0], &peers[1], &moved]).await;

    // Under a new name for the same socket, a node finds only itself at its recorded address.
    let address = moved.node.peer_address().unwrap();
    moved.end().await;
    let socket = super::testbed::bind(&address.to_string());
    let renamed =
        PeerOptions { advertise: format!("localhost:{}", address.port()), ..settings(socket, &[], None) };
    peers.push(start_with("c", copy.path(), renamed).await);
    for peer in peers {
        peer.end().await;
    }
}

/// Simulates a pod's stale DNS entry: `localhost:PORT` accepts connections but never responds.
struct StaleName {
    _silent: TcpListener,
    port: u16,
}

impl StaleName {
    fn new() -> StaleName {
        let (silent, _) = listener();
        StaleName { port: silent.local_addr().unwrap().port(), _silent: silent }
    }

    fn address(&self) -> String {
        format!("localhost:{}", self.port)
    }

    /// Starts a node that advertises this name and listens at `ip`.
    async fn start(&self, ip: &str, dir: &Path, join: &[String], expect_voters: Option<u8>) -> Peer {
        let socket = TcpListener::bind((ip, self.port)).unwrap();
        let options = PeerOptions { advertise: self.address(), ..settings(socket, join, expect_voters) };
        start_with(&format!("n{}", self.port), dir, options).await
    }
}

async fn until_all_serve_and_reach_each_other(peers: &[&Peer]) {
    for from in peers {
        membership_tests::until("a lease", || from.node.lease().is_valid()).await;
    }
    for from in peers {
        for to in peers.iter().filter(|to| to.id() != from.id()) {
            let is_linked = || from.node.links().load(to.id()).is_connected;
            membership_tests::until(&format!("a link from {} to {}", from.id(), to.id()), is_linked).await;
        }
        from.node.propose(Bytes::from_static(b"one")).await.unwrap();
    }
}

/// Regression test: new and restarted pods waited 30 s, until stale DNS entries expired.
#[tokio::test(flavor = "multi_thread")]
async fn members_with_stale_dns_names_are_dialled_at_their_source_ip() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (socket, address) = listener();
    let first = start_with("first", dirs[0].path(), settings(socket, &[], None)).await;
    let (names, join) = ([StaleName::new(), StaleName::new()], [address]);
    let second = names[0].start("127.0.0.2", dirs[1].path(), &join, None).await;
    let third = names[1].start("127.0.0.3", dirs[2].path(), &join, None).await;
    until_all_serve_and_reach_each_other(&[&first, &second, &third]).await;
    third.end().await;
    let moved = names[1].start("127.0.0.4", dirs[2].path(), &join, None).await;
    until_all_serve_and_reach_each_other(&[&first, &second, &moved]).await;
    for peer in [first, second, moved] {
        peer.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_bootstraps_despite_a_stale_dns_name() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (name, (one, at_one), (two, at_two)) = (StaleName::new(), listener(), listener());
    let join = [at_one, at_two, name.address()];
    // These names sort last, so both nodes must join through the third.
    let one = start_with("y", dirs[0].path(), settings(one, &join, Some(3))).await;
    let two = start_with("z", dirs[1].path(), settings(two, &join, Some(3))).await;
    let founder = name.start("127.0.0.2", dirs[2].path(), &join, Some(3)).await;
    until_all_serve_and_reach_each_other(&[&founder, &one, &two]).await;
    assert_eq!(founder.id(), 1);
    for peer in [founder, one, two] {
        peer.end().await;
    }
}
