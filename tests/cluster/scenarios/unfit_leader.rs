//! The catalog's leader keeps sending heartbeats, but its disk is slow or it accepts no connections.

use std::time::Duration;

use rookery_harness::{
    cluster::{Cluster, Options, network::Way},
    machine::{DiskFault, Effect, Operation},
    ops,
    runtime::{let_time_pass, run},
};

use super::{on_own_nodes, site::others};
use crate::nemesis::sickness::ALL_STORAGE;

pub(super) fn slow_down(cluster: &Cluster, node: usize, latency_ms: u64) {
    let effect = Effect::Slow(Duration::from_millis(latency_ms));
    cluster.machine(node).break_disk(DiskFault { operation: Operation::Fsync, effect, path: ALL_STORAGE });
}

/// Commits a change to the catalog through `node`.
pub(super) fn write(cluster: &Cluster, node: usize, prefix: &str) {
    let mut attempt = 0;
    cluster.wait_until("a write succeeds", || {
        attempt += 1;
        cluster.command(node, &["registry", "create", &format!("{prefix}-{attempt}")]).status.success()
    });
}

pub(super) fn term(cluster: &Cluster) -> u64 {
    let mut term = None;
    cluster.wait_until("status is available", || {
        term = cluster.status(0).ok().and_then(|status| status.nodes.iter().map(|node| node.term).max());
        term.is_some()
    });
    term.expect("the condition has come true")
}

/// A slow leader stayed in office. A leader that could dial but not be dialled left every node without a lease.
#[test]
fn followers_depose_a_slow_or_unreachable_leader() {
    on_own_nodes(Options::three(Way::Proxy), |cluster| {
        let slow = cluster.leader(0);
        let follower = others(cluster, slow)[0];
        slow_down(cluster, slow, 600);
        write(cluster, follower, "slow");
        cluster.wait_until("a node with a fast disk leads", || cluster.leader(follower) != slow);
        cluster.wait_until("the metric shows the latency", || {
            ops::metric(&cluster.node(slow), "rookery_fsync_latency_milliseconds") >= Some(600.0)
        });
        cluster.heal();

        let unreachable = cluster.leader(0);
        let followers = others(cluster, unreachable);
        for follower in &followers {
            assert!(cluster.network().refuse(*follower, unreachable));
        }
        cluster.wait_until("a reachable node leads", || cluster.leader(followers[0]) != unreachable);
        write(cluster, followers[0], "unreachable");
        cluster.wait_until("status gives the reason for the eviction", || {
            let status = cluster.command(followers[0], &["cluster", "status"]).stdout;
            String::from_utf8_lossy(&status).contains("was evicted, which ends epoch")
        });
    });
}

/// Each long fsync of the leader started an election, which timed out while the voters wrote their votes.
#[test]
fn slow_disks_on_all_nodes_cause_no_election_loop() {
    on_own_nodes(Options::three(Way::Proxy), |cluster| {
        let before = term(cluster);
        (0..3).for_each(|node| slow_down(cluster, node, 1500));
        write(cluster, 0, "first");
        run(let_time_pass(Duration::from_secs(5)));
        write(cluster, 1, "second");
        // An overloaded test machine may cause an election of its own.
        assert!(term(cluster) <= before + 2, "the term rose from {before} to {}", term(cluster));

        let leader = cluster.leader(0);
        let follower = others(cluster, leader)[0];
        (0..3).for_each(|node| slow_down(cluster, node, 800));
        cluster.kill(leader);
        assert_ne!(cluster.leader(follower), leader);
        write(cluster, follower, "third");
    });
}
