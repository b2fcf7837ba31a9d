//! Tests a release whose floor is above the format of its cluster.

use futures::future::join_all;
use rookery_proto::rookery::cluster::v1::TakeOverRequest;
use tempfile::TempDir;

use super::membership_tests::{Peer, listener, settings, start_release, three_of, until};
use super::testbed::{bind, with_timeout};
use super::*;
use crate::interface::formats::Formats;
use crate::interface::lease::LeaseState;
use crate::interface::options::PeerOptions;
use crate::storage::identity::{DataDir, NodeIdentity};
use crate::storage::log_store::LogStore;

const HELD: Formats = Formats::new(1, 9);
const NEW: Formats = Formats::new(10, 11);

/// A member that is not running.
struct Stopped {
    name: String,
    dir: TempDir,
    address: String,
}

impl Stopped {
    async fn start(&self, formats: Formats) -> Peer {
        start_release(&self.name, self.dir.path(), settings(bind(&self.address), &[], None), formats).await
    }
}

impl Peer {
    async fn serves(&self) {
        until("the node serves", || self.node.lease().is_valid()).await;
    }

    async fn waits_for_the_switch(&self) {
        let why = "the cluster writes data format 9, and this release serves only from format 10 on; upgrade";
        let says_why = |state| matches!(state, LeaseState::Fenced { reason, .. } if reason.contains(why));
        until("the node says what it waits for", || says_why(self.node.liveness().state)).await;
        assert_eq!(self.node.liveness().epoch, None);
    }

    async fn stops_at_the_switch(&self) {
        let failure = || self.node.status().borrow().failure.clone().unwrap_or_default();
        until("the old release stops", || failure().contains("writes format 10, this release writes 1 to 9"))
            .await;
    }

    /// Takes the leadership although this node has no epoch, as it could in an election.
    async fn wins_an_election(&self) {
        let mut status = self.node.status();
        let changer = self.node.shared.membership.as_ref().unwrap().router().changer();
        loop {
            let NodeStatus { leader_id, term, .. } = status.borrow().clone();
            let request = TakeOverRequest { term, last_log_id: None };
            let _may_be_refused = changer.take_over(leader_id.unwrap_or(0), request).await;
            if tokio::time::timeout(Duration::from_secs(2), status.wait_for(NodeStatus::is_leader))
                .await
                .is_ok()
            {
                return;
            }
        }
    }
}

/// Three serving voters that have applied one command each.
async fn cluster(formats: Formats) -> ([Peer; 3], [Stopped; 3]) {
    let (peers, dirs) = three_of(formats).await;
    let mut members = Vec::new();
    for ((peer, dir), name) in peers.iter().zip(dirs).zip(["a", "b", "c"]) {
        peer.serves().await;
        peer.propose().await;
        members.push(Stopped {
            name: name.to_owned(),
            dir,
            address: peer.node.peer_address().unwrap().to_string(),
        });
    }
    (peers.try_into().ok().unwrap(), members.try_into().ok().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_stopped_and_upgraded_switches_before_it_serves() {
    let (peers, members) = cluster(Formats::new(1, 1)).await;
    join_all(peers.map(Peer::end)).await;
    let peers = join_all(members.iter().map(|member| member.start(NEW))).await;
    for peer in &peers {
        peer.serves().await;
        assert_eq!((peer.recorded(), peer.count()), (11, 3));
        assert_eq!(peer.lease(), (5, 5), "format 1 records no lease, so the configured one is kept");
    }
    join_all(peers.into_iter().map(Peer::end)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_member_keeps_the_cluster_at_the_floor() {
    let (peers, [first, second, late]) = cluster(HELD).await;
    join_all(peers.map(Peer::end)).await;
    let (a, b) = tokio::join!(first.start(NEW), second.start(NEW));
    for peer in [&a, &b] {
        peer.serves().await;
        assert_eq!(peer.recorded(), 10);
        peer.propose().await;
    }
    let c = late.start(HELD).await;
    c.stops_at_the_switch().await;
    c.end().await;
    let c = late.start(NEW).await;
    c.serves().await;
    until("all write the newest format", || [&a, &b, &c].map(Peer::recorded) == [11; 3]).await;
    assert_eq!(c.count(), 5);
    join_all([a, b, c].map(Peer::end)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_nodes_in_an_older_cluster_wait_without_harm() {
    let ([a, b, c], [first, second, third]) = cluster(HELD).await;
    c.end().await;
    let c = third.start(NEW).await;
    c.waits_for_the_switch().await;
    let epochs = || [&a, &b].map(|peer| peer.node.liveness().epoch);
    let before = epochs();
    c.node.proposer().try_submit(Bytes::from_static(b"in the new format"), drop);

    with_timeout(c.wins_an_election()).await;
    let has_old_leader = || c.leader().is_some_and(|leader| leader != c.id() && a.leader() == Some(leader));
    until("an old node leads again", has_old_leader).await;
    a.propose().await;
    until("the new node replicates", || c.count() == 4).await;
    c.waits_for_the_switch().await;
    assert_eq!((epochs(), a.recorded(), a.count()), (before, 9, 4), "only the old node's command is applied");

    // The node can go back.
    c.end().await;
    let c = third.start(HELD).await;
    c.serves().await;

    // Two new voters keep an old leader serving.
    a.node.transfer_leader(a.id()).await.unwrap();
    c.end().await;
    let c = third.start(NEW).await;
    c.waits_for_the_switch().await;
    b.end().await;
    let b = second.start(NEW).await;
    b.waits_for_the_switch().await;
    a.serves().await;
    a.propose().await;
    assert_eq!((a.recorded(), a.count()), (9, 5));

    // Without its hold, the previous release serves beside them at the floor.
    a.end().await;
    let a = first.start(Formats::new(1, 10)).await;
    for peer in [&a, &b, &c] {
        until("the floor is on record", || peer.recorded() == 10).await;
        peer.serves().await;
        assert_eq!(peer.count(), 5);
    }
    join_all([a, b, c].map(Peer::end)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_learner_does_not_keep_the_voters_from_serving() {
    let ((socket, address), learner_dir) = (listener(), tempfile::tempdir().unwrap());
    drop(socket);
    let founder = Stopped { name: "a".to_owned(), dir: tempfile::tempdir().unwrap(), address };
    let voter = founder.start(HELD).await;
    let join = [founder.address.clone()];
    let options = PeerOptions { never_votes: true, ..settings(listener().0, &join, None) };
    let learner = start_release("b", learner_dir.path(), options, HELD).await;
    learner.serves().await;
    voter.end().await;
    let voter = founder.start(NEW).await;
    voter.serves().await;
    assert_eq!(voter.recorded(), 10);
    learner.stops_at_the_switch().await;
    assert!(!learner.node.lease().is_valid());
    join_all([voter, learner].map(Peer::end)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_switches_during_its_start_and_then_converts_its_log() {
    for (release, expected) in [(NEW, 11), (NEW.up_to(10).unwrap(), 10)] {
        let dir = tempfile::tempdir().unwrap();
        DataDir::lock(dir.path()).unwrap().save_identity(&NodeIdentity::found()).unwrap();
        LogStore::open_legacy(&dir.path().join("log")).unwrap().close();
        let start = |formats| start_release("a", dir.path(), settings(listener().0, &[], None), formats);
        let has_database = || dir.path().join("log/version").exists();
        let node = start(Formats::new(1, 4)).await;
        node.propose().await;
        node.node.snapshot_now().await.unwrap();
        node.propose().await;
        node.end().await;
        assert!(has_database());

        let node = start(release).await;
        assert_eq!((node.recorded(), node.node.lease().is_valid(), node.count()), (expected, true, 2));
        until("the log is in segments", || !has_database()).await;
        node.propose().await;
        node.end().await;
        let node = start(release).await;
        assert_eq!(node.count(), 3);
        node.end().await;
    }
}
