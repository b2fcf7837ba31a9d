//! Format negotiation: the server under test beside today's code that claims older or newer data formats.

use std::{os::unix::fs::symlink, path::Path};

use rookery_harness::{
    cluster::{Cluster, Options, network::Way},
    janitor,
    node::Node,
    paths,
    runtime::run,
};

use super::{backlog::Backlog, on_nodes_of, random::expect_no_violation};
use crate::{binary, workload::Workload};

/// The newest format that the server under test writes.
pub(super) const NEWEST_FORMAT: u64 = 12;

pub(super) const HOLD_FORMAT: &str = "ROOKERY_CLUSTER__HOLD_FORMAT";

/// A release, as clusters tell it from others.
pub(super) struct Release {
    pub program: String,
    /// The newest format that it writes.
    pub newest: u64,
    /// The oldest format in which it serves.
    pub oldest: u64,
}

pub(super) fn this_release() -> Release {
    Release { program: binary().to_owned(), oldest: NEWEST_FORMAT - 1, newest: NEWEST_FORMAT }
}

/// Today's code, claiming to write other formats.
fn simulated_release(oldest: u64, newest: u64) -> Release {
    let link = janitor::new_directory("release-").join(format!("formats-{oldest}-{newest}"));
    symlink(paths::program("ROOKERY_TEST_OTHER_RELEASE"), &link).expect("the directory is writable");
    Release { program: link.display().to_string(), oldest, newest }
}

pub(super) fn exchange(cluster: &Cluster, node: usize, program: &str) {
    cluster.stop(node);
    cluster.restart_as(node, program);
    cluster.wait_until_ready(node);
}

/// The cluster's data format, as reported by each node.
pub(super) fn formats(cluster: &Cluster) -> Vec<u64> {
    let status = |node| cluster.status(node).map_or(0, |status| status.format);
    (0..cluster.size()).map(status).collect()
}

/// Starts a node as a release that cannot take part any more, and reads why.
fn is_refused(cluster: &Cluster, node: usize, program: &str, refusal: &str) {
    cluster.stop(node);
    let process = cluster.try_as(node, program);
    let said = process.log().wait_for(|line| line.contains(refusal));
    assert!(said.is_some(), "the node says why it cannot take part:\n{}", process.log().tail(20));
    process.kill();
}

#[test]
fn a_rolling_upgrade_to_the_next_release_loses_nothing_acknowledged() {
    upgrade_under_load(&this_release(), &simulated_release(NEWEST_FORMAT, NEWEST_FORMAT + 1));
}

#[test]
fn a_rolling_upgrade_to_the_next_release_keeps_the_backlog() {
    let (old, new) = (this_release(), simulated_release(NEWEST_FORMAT, NEWEST_FORMAT + 1));
    on_nodes_of(&old.program, Options::three(Way::of_choice()), |cluster| {
        let mut backlog = run(Backlog::of_new_broker(cluster));
        upgrade(cluster, &old, &new, |node| run(backlog.publish(node)));
        run(backlog.fetch(&[0, 1, 2]));
        expect_old_release_is_refused(cluster, &old, &new);
    });
}

pub(super) fn upgrade_under_load(old: &Release, new: &Release) {
    on_nodes_of(&old.program, Options::three(Way::of_choice()), |cluster| {
        let workload = run(Workload::start(std::sync::Arc::clone(cluster), 2));
        upgrade(cluster, old, new, |_| run(workload.flows()));
        run(workload.flows());
        expect_no_violation(workload);
        expect_old_release_is_refused(cluster, old, new);
    });
}

/// Upgrades one node at a time. `before_stop` is called with the node that stops next.
fn upgrade(cluster: &Cluster, old: &Release, new: &Release, mut before_stop: impl FnMut(usize)) {
    cluster.wait_until("the older format is on record", || formats(cluster) == [old.newest; 3]);
    // The second node goes back once: the release before can be put back until the last node is new.
    for (node, release) in [(2, new), (1, new), (1, old), (1, new), (0, new)] {
        assert_eq!(formats(cluster), [old.newest; 3], "while one node cannot write the newer format");
        before_stop(node);
        exchange(cluster, node, &release.program);
    }
    cluster.wait_until("the newer format is written", || formats(cluster) == [new.newest; 3]);
    let status = cluster.status(0).expect("the node answers");
    assert!(status.nodes.iter().all(|node| node.newest_format == new.newest));
}

fn expect_old_release_is_refused(cluster: &Cluster, old: &Release, new: &Release) {
    // The previous release cannot read the new format, and trying to start it loses no data.
    let refusal = format!(
        "the cluster writes format {}, this release writes {} to {}",
        new.newest, old.oldest, old.newest
    );
    is_refused(cluster, 1, &old.program, &refusal);
    cluster.restart_as(1, &new.program);
    cluster.wait_until_ready(1);
    let snapshot = cluster.command(1, &["node", "snapshot"]);
    assert!(snapshot.status.success(), "{snapshot:?}");
    exchange(cluster, 1, &new.program);
    is_refused(cluster, 1, &old.program, &refusal);
    cluster.restart_as(1, &new.program);
    cluster.wait_until_ready(1);
    let states = cluster.equal_states();
    assert!(states.iter().all(|(_, _, hash)| *hash == states[0].2), "{states:?}");

    // Nor is a new node of the release before let in.
    let founder = cluster.network().advertised(0);
    let late = cluster.add(&["--join", &founder]);
    let log = cluster.node(late);
    let said = log.log().wait_for(|line| line.contains(&refusal));
    assert!(said.is_some(), "the node says why it is not let in:\n{}", log.log().tail(20));
}

#[test]
fn a_held_format_allows_a_downgrade() {
    downgrade_while_held(&simulated_release(NEWEST_FORMAT - 1, NEWEST_FORMAT - 1), 1);
    for format in [NEWEST_FORMAT - 2, NEWEST_FORMAT + 1] {
        let mut node = Node::command(Path::new(binary()), &janitor::new_directory("held-"));
        let output = node.env(HOLD_FORMAT, format.to_string()).output().expect("the program runs");
        let said = String::from_utf8_lossy(&output.stderr);
        let rule =
            format!("cluster.hold_format must be {} to {NEWEST_FORMAT} (is {format})", NEWEST_FORMAT - 1);
        assert!(!output.status.success() && said.contains(&rule), "{said}");
    }
}

/// The previous release takes over directories that this release has created while it held that release's format.
pub(super) fn downgrade_while_held(old: &Release, voters: usize) {
    let environment = vec![(HOLD_FORMAT.to_owned(), old.newest.to_string())];
    let options = Options { voters, environment, ..Options::three(Way::of_choice()) };
    on_nodes_of(binary(), options, |cluster| {
        let mut backlog = run(Backlog::of_new_broker(cluster));
        cluster.run(0, &["node", "snapshot"]);
        cluster.run(0, &["registry", "create", "fleet"]);
        let nodes: Vec<usize> = (0..voters).collect();
        for program in [old.program.as_str(), binary()] {
            nodes.iter().for_each(|node| exchange(cluster, *node, program));
            assert_eq!(formats(cluster), vec![old.newest; voters]);
            cluster.run(0, &["registry", "get", "fleet"]);
            run(backlog.fetch(&nodes));
        }
    });
}
