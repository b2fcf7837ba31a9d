//! Format negotiation: the server under test beside today's code that claims older or newer data formats.

use std::{os::unix::fs::symlink, path::Path};

use rookery_harness::{
    cluster::{Cluster, Options, network::Way},
    janitor,
    node::Node,
    paths,
    runtime::run,
};

use super::{
    backlog::{Backlog, resume},
    on_nodes_of,
    random::expect_no_violation,
    site::{Site, connect},
};
use crate::{binary, workload::Workload};

/// The first format with persistent sessions.
const SESSIONS_FORMAT: u64 = 3;

/// The newest format that the server under test writes.
pub(super) const NEWEST_FORMAT: u64 = 11;

/// A release, as clusters tell it from others.
pub(super) struct Release {
    pub program: String,
    /// The newest format that it writes.
    pub newest: u64,
    /// The oldest format that it writes.
    pub oldest: u64,
}

pub(super) fn this_release() -> Release {
    Release { program: binary().to_owned(), oldest: 1, newest: NEWEST_FORMAT }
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

/// What 0.9.0 says about a compressed snapshot, before it has learned the cluster's format.
const UNKNOWN_SNAPSHOT_FORMAT: &str = "is not usable: its format is 3, newest known format is 2";

/// Starts a node as a release that cannot take part any more, and reads why.
fn is_refused(cluster: &Cluster, node: usize, program: &str, refusal: &str) {
    cluster.stop(node);
    let process = cluster.try_as(node, program);
    let said =
        process.log().wait_for(|line| line.contains(refusal) || line.contains(UNKNOWN_SNAPSHOT_FORMAT));
    assert!(said.is_some(), "the node says why it cannot take part:\n{}", process.log().tail(20));
    process.kill();
}

#[test]
fn a_rolling_upgrade_from_a_format_without_sessions_loses_nothing_acknowledged() {
    upgrade_under_load(&simulated_release(1, SESSIONS_FORMAT - 1), &this_release());
}

#[test]
fn a_rolling_upgrade_to_the_next_release_loses_nothing_acknowledged() {
    upgrade_under_load(&this_release(), &simulated_release(NEWEST_FORMAT, NEWEST_FORMAT + 1));
}

pub(super) fn upgrade_under_load(old: &Release, new: &Release) {
    on_nodes_of(&old.program, Options::three(Way::of_choice()), |cluster| {
        let has_sessions = old.newest >= SESSIONS_FORMAT;
        let workload = run(Workload::start_with(std::sync::Arc::clone(cluster), 2, has_sessions));
        let site = run(Site::create(cluster));
        cluster.wait_until("the older format is on record", || formats(cluster) == [old.newest; 3]);
        // The second node goes back once: the release before can be put back until the last node is new.
        for (node, release) in [(2, new), (1, new), (1, old), (1, new), (0, new)] {
            assert_eq!(formats(cluster), [old.newest; 3], "while one node cannot write the newer format");
            run(workload.flows());
            exchange(cluster, node, &release.program);
        }
        cluster.wait_until("the newer format is written", || formats(cluster) == [new.newest; 3]);
        let status = cluster.status(0).expect("the node answers");
        assert!(status.nodes.iter().all(|node| node.newest_format == new.newest));
        run(workload.flows());
        expect_no_violation(workload);
        if !has_sessions {
            run(sessions_begin_with_their_setting(&site));
        }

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
    });
}

/// A broker created before the upgrade keeps no sessions until its setting is changed.
async fn sessions_begin_with_their_setting(site: &Site<'_>) {
    let (cluster, broker) = (site.cluster, &site.broker);
    for node in 0..cluster.size() {
        let (client, is_present) = resume(cluster, node, connect(broker, "as-before")).await;
        assert!(!is_present, "at node {node}");
        client.disconnect().await;
    }
    cluster.run(0, &["broker", "update", "--id", broker.id(), "--session-expiry", "1h"]);
    Backlog::new(cluster, broker, 1).await.fetch(&[0, 1, 2]).await;
}

#[test]
fn a_held_format_allows_a_downgrade() {
    let old = simulated_release(1, SESSIONS_FORMAT - 1);
    let environment = vec![("ROOKERY_CLUSTER__HOLD_FORMAT".to_owned(), "1".to_owned())];
    let options = Options { voters: 1, environment, ..Options::three(Way::of_choice()) };
    on_nodes_of(&old.program, options, |cluster| {
        exchange(cluster, 0, binary());
        let registry = cluster.command(0, &["registry", "create", "fleet"]);
        assert!(registry.status.success(), "{registry:?}");
        let snapshot = cluster.command(0, &["node", "snapshot"]);
        assert!(snapshot.status.success(), "{snapshot:?}");
        assert_eq!(formats(cluster), [1]);
        let rule = ["registry", "rule", "add", "--registry-name", "fleet", "--publish", "dt/{name}/#"];
        let refused = cluster.command(0, &rule);
        let said = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(!refused.status.success() && said.contains("FAILED_PRECONDITION"), "{said}");
        assert!(said.contains("topic rules need format 2, and the cluster still writes format 1"), "{said}");
        // Nor are there clients whose sessions the release before could not read.
        let server = cluster.node(0).address("mqtts").to_string();
        let publish =
            ["mqtt", "publish", "--server", &server, "-u", "fleet", "-P", "x", "-t", "a", "-m", "x"];
        let refused = cluster.command(0, &[&publish[..], &["--mqtt-version", "5"]].concat());
        let said = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(!refused.status.success() && said.contains("clients of MQTT 5 need format 2"), "{said}");
        exchange(cluster, 0, &old.program);
        let registry = cluster.command(0, &["registry", "get", "fleet"]);
        assert!(registry.status.success(), "{registry:?}");
    });
    let directory = janitor::new_directory("held-");
    let mut unknown = Node::command(Path::new(binary()), &directory);
    let next = (NEWEST_FORMAT + 1).to_string();
    let output = unknown.env("ROOKERY_CLUSTER__HOLD_FORMAT", &next).output().expect("the program runs");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        text.contains(&format!("cluster.hold_format must be 1 to {NEWEST_FORMAT} (is {next})")),
        "{text}"
    );
    assert!(!output.status.success());
}
