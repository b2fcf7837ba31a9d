//! Tests rolling upgrades and data format switches.

use std::path::Path;

use super::membership_tests::{Peer, listener, settings, start_release, three_of, until};
use super::*;
use crate::interface::formats::Formats;
use crate::interface::options::PeerOptions;

const OLD: Formats = Formats::new(10, 10);
const NEW: Formats = Formats::new(10, 11);

impl Peer {
    fn format(&self) -> u32 {
        self.node.proposer().format()
    }

    /// The current lease length and the longest outstanding one, in seconds.
    pub(super) fn lease(&self) -> (u64, u64) {
        let lease = self.node.shared.machine.nodes().lease(Duration::from_secs(7));
        (lease.current.as_secs(), lease.longest.as_secs())
    }

    pub(super) fn recorded(&self) -> u32 {
        self.node.shared.machine.nodes().format()
    }
}

/// Restarts a member as another release.
async fn exchange(peer: Peer, name: &str, dir: &Path, formats: Formats) -> Peer {
    let node_id = peer.id();
    peer.end().await;
    let peer = start_release(name, dir, settings(listener().0, &[], None), formats).await;
    peer.is_member().await;
    until("it serves again", || peer.node.shared.machine.nodes().epoch(node_id).is_some()).await;
    peer
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_writes_the_newer_format_when_the_last_member_can() {
    let (peers, dirs) = three_of(OLD).await;
    until("the first format is on record", || peers.iter().all(|peer| peer.recorded() == 10)).await;
    let mut peers = peers.into_iter();
    let (a, b, c) = (peers.next().unwrap(), peers.next().unwrap(), peers.next().unwrap());
    let c = exchange(c, "c", dirs[2].path(), NEW).await;
    let b = exchange(b, "b", dirs[1].path(), NEW).await;
    // Rollback is possible while any member runs the old release.
    let c = exchange(c, "c", dirs[2].path(), OLD).await;
    let c = exchange(c, "c", dirs[2].path(), NEW).await;
    c.propose().await;
    assert_eq!([&a, &b, &c].map(Peer::recorded), [10; 3]);

    let a = exchange(a, "a", dirs[0].path(), NEW).await;
    until("all write the newer format", || [&a, &b, &c].iter().all(|peer| peer.format() == 11)).await;
    a.propose().await;
    assert_eq!([&a, &b, &c].map(|peer| peer.lease()), [(5, 5); 3], "the cluster keeps its lease");
    let refused = b.node.set_lease(100).await.unwrap_err().to_string();
    assert!(refused.contains("a lease lasts 1500 to 60000 ms (got 100)"), "{refused}");
    b.node.set_lease(2000).await.unwrap();
    until("all know the new lease", || [&a, &b, &c].iter().all(|peer| peer.lease().0 == 2)).await;
    until("nobody waits for the old one", || [&a, &b, &c].iter().all(|peer| peer.lease() == (2, 2))).await;

    // The old release can no longer join, and a downgraded member reports why it cannot run.
    let dir = tempfile::tempdir().unwrap();
    let through = [a.node.peer_address().unwrap().to_string()];
    let late = start_release("d", dir.path(), settings(listener().0, &through, None), OLD).await;
    c.end().await;
    let refused = refusal(dirs[2].path()).await;
    assert!(refused.contains("the cluster writes format 11, this release writes 10"), "{refused}");
    assert!(late.node.status().borrow().role.is_none(), "it was not admitted");
    // The failed downgrade loses no data: the new release still works with the same directory.
    let c = start_release("c", dirs[2].path(), settings(listener().0, &[], None), NEW).await;
    c.is_member().await;
    c.propose().await;
    assert_eq!(c.format(), 11);
    for peer in [a, b, c, late] {
        peer.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_alone_writes_the_newest_format_and_keeps_to_it() {
    let dir = tempfile::tempdir().unwrap();
    let start = |formats| start_release("a", dir.path(), settings(listener().0, &[], None), formats);
    let node = start(OLD).await;
    until("the first format is on record", || node.recorded() == 10).await;
    node.end().await;
    let node = start(NEW).await;
    until("the newer format is on record", || node.recorded() == 11).await;
    node.node.snapshot_now().await.unwrap();
    node.end().await;
    let refused = refusal(dir.path()).await;
    assert!(refused.contains("the cluster writes format 11, this release writes 10"), "{refused}");
    let node = start(NEW).await;
    assert_eq!(node.format(), 11);
    node.end().await;
}

/// A new cluster served in format 1 for its first second.
#[tokio::test(flavor = "multi_thread")]
async fn a_founder_writes_its_newest_format_before_it_serves() {
    for formats in [OLD, NEW] {
        let dir = tempfile::tempdir().unwrap();
        let node = start_release("a", dir.path(), settings(listener().0, &[], None), formats).await;
        assert_eq!((node.recorded(), node.format()), (formats.newest(), formats.newest()));
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_begins_with_a_short_lease_unless_another_is_configured() {
    for (configured, expected) in [(None, 2), (Some(Duration::from_secs(3)), 3)] {
        let dir = tempfile::tempdir().unwrap();
        let settings = PeerOptions { lease: configured, ..settings(listener().0, &[], None) };
        let node = start_release("a", dir.path(), settings, NEW).await;
        until("a lease is on record", || node.lease().0 == expected).await;
        assert_eq!(node.lease(), (expected, expected), "a failover waits for no longer lease");
        node.end().await;
    }
}

/// The error of the old release on this directory, whether it occurs at startup or during replication.
async fn refusal(dir: &Path) -> String {
    let mut options = NodeOptions::new(dir);
    options.reserve_bytes = Some(0);
    options.release.formats = OLD;
    options.peers = Some(settings(listener().0, &[], None));
    let counter = Arc::new(super::disk_tests::Counter::default());
    match ClusterNode::start(options, counter, Effects::new(), Arc::new(crate::interface::peer::NoPeers))
        .await
    {
        Err(error) => with_causes(&error),
        Ok(node) => {
            let failure = || node.status().borrow().failure.clone();
            until("the old release cannot go on", || failure().is_some()).await;
            let failure = failure().unwrap_or_default();
            node.shutdown().await;
            failure
        }
    }
}

/// The error with its causes.
fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
