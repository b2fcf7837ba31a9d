//! The real previous release beside the server under test. `tests/run` builds that release for `--all`, and for
//! `--test cluster real_upgrade`.

use std::{fs, os::unix::fs::PermissionsExt as _, sync::Arc, time::Duration};

use rookery_harness::{
    client::Outcome,
    cluster::{Cluster, Options, name, network::Way},
    janitor, ops,
    packet::Message,
    paths::{binary, program},
    runtime::{let_time_pass, run},
};

use super::{
    backlog::{Backlog, partitions, wait_until_placed},
    on_nodes_of,
    power_loss::lose_replicated_entries,
    random::{expect_no_violation, seed},
    site::{Site, others},
    unfit_leader::{slow_down, term, write},
    upgrade::{
        HOLD_FORMAT, NEWEST_FORMAT, Release, downgrade_while_held, exchange, formats, this_release,
        upgrade_under_load,
    },
    variable,
};
use crate::{
    checker::states::check_last,
    nemesis::{Limits, Nemesis},
    workload::Workload,
};

fn previous_release() -> Release {
    Release {
        program: program("ROOKERY_TEST_PREVIOUS_RELEASE"),
        oldest: NEWEST_FORMAT - 2,
        newest: NEWEST_FORMAT - 1,
    }
}

#[test]
fn a_rolling_upgrade_loses_nothing_acknowledged() {
    upgrade_under_load(&previous_release(), &this_release());
}

#[test]
fn a_mixed_cluster_keeps_the_promises_under_faults() {
    let total = Duration::from_secs(variable("ROOKERY_CLUSTER_SECONDS", 60));
    on_nodes_of(&previous_release().program, Options::three(Way::of_nature()), |cluster| {
        let seed = seed();
        let workload = run(Workload::start(Arc::clone(cluster), seed));
        // First the old nodes are the majority, then the new ones.
        for upgraded in [2, 1] {
            exchange(cluster, upgraded, binary());
            for leader in [0, upgraded, 0] {
                transfer_leadership(cluster, leader);
                run(workload.flows());
            }
            let limits = Limits { nodes: 3, total, disks: false, machines: false };
            Nemesis::start(workload.shared(), seed + upgraded as u64, limits).finish(workload.shared());
        }
        exchange(cluster, 0, binary());
        cluster.wait_until("the new format is written", || formats(cluster) == [NEWEST_FORMAT; 3]);
        run(workload.flows());
        expect_no_violation(workload);
    });
}

#[test]
fn each_release_rebuilds_its_queues_from_snapshots_of_the_other() {
    on_nodes_of(&previous_release().program, Options::three(Way::of_choice()), |cluster| {
        let mut backlog = run(Backlog::of_new_broker(cluster));
        exchange(cluster, 2, binary());
        rebuild_queues(cluster, 2);
        run(backlog.publish(2));
        exchange(cluster, 1, binary());
        rebuild_queues(cluster, 0);
        run(backlog.fetch(&[0, 1, 2]));
        let differences = check_last(&cluster.equal_states());
        assert!(differences.is_empty(), "the releases have different catalogs: {differences:?}");
    });
}

/// The node whose release differs from that of the other two.
const ODD: usize = 2;

/// Runs a test twice, with [`ODD`] as the catalog's leader: as the only new node, and as the only old one.
fn with_a_leader_of_each_release(test: impl Fn(&Cluster)) {
    for upgraded in [&[ODD][..], &[0, 1]] {
        on_nodes_of(&previous_release().program, Options::three(Way::of_choice()), |cluster| {
            upgraded.iter().for_each(|node| exchange(cluster, *node, binary()));
            transfer_leadership(cluster, ODD);
            test(cluster);
        });
    }
}

#[test]
fn a_new_leader_that_has_lost_replicated_entries_restarts_as_either_release() {
    for program in [previous_release().program.as_str(), binary()] {
        on_nodes_of(&previous_release().program, Options::three(Way::of_choice()), |cluster| {
            exchange(cluster, ODD, binary());
            transfer_leadership(cluster, ODD);
            lose_replicated_entries(cluster, program);
        });
    }
}

#[test]
fn followers_depose_a_slow_leader_of_the_other_release() {
    with_a_leader_of_each_release(|cluster| {
        slow_down(cluster, ODD, 600);
        write(cluster, 0, "slow");
        cluster.wait_until("a node with a fast disk leads", || cluster.leader(0) != ODD);
        write(cluster, 0, "deposed");
        cluster.heal();
    });
}

#[test]
fn slow_disks_on_all_nodes_of_a_mixed_cluster_cause_no_election_loop() {
    with_a_leader_of_each_release(|cluster| {
        let before = term(cluster);
        (0..3).for_each(|node| slow_down(cluster, node, 1500));
        write(cluster, 0, "first");
        run(let_time_pass(Duration::from_secs(5)));
        write(cluster, ODD, "second");
        // An overloaded test machine may cause an election of its own.
        assert!(term(cluster) <= before + 2, "the term rose from {before} to {}", term(cluster));
        cluster.heal();
    });
}

#[test]
fn a_rolled_back_follower_catches_up_from_the_log_and_a_snapshot_of_the_other_release() {
    with_a_leader_of_each_release(|cluster| {
        let roll_back = |while_stopped: &dyn Fn()| {
            cluster.kill(0);
            cluster.put_volume_back(0);
            while_stopped();
            cluster.restart(0);
            cluster.wait_until_ready(0);
            let differences = check_last(&cluster.equal_states());
            assert!(differences.is_empty(), "the releases have different catalogs: {differences:?}");
        };
        cluster.equal_states();
        cluster.copy_volume(0);
        let site = run(Site::create(cluster));
        roll_back(&|| {});

        cluster.copy_volume(0);
        roll_back(&|| {
            // The log is purged only where it is larger than the snapshot, and 256 entries behind.
            run(async {
                let mut publisher = site.connect(ODD, &site.broker).await;
                for _ in 0..600 {
                    let message = Message { retain: true, ..Message::new("small", b"x", 1) };
                    assert_eq!(publisher.try_publish_message(message).await, Outcome::Acknowledged);
                }
            });
            for node in others(cluster, 0) {
                cluster.run(node, &["node", "snapshot"]);
            }
        });
        let sign = "received a snapshot from the leader";
        cluster.node(0).wait_for_log(|line| line.contains(sign), sign);
    });
}

#[test]
fn the_previous_release_opens_directories_that_this_one_has_created() {
    downgrade_while_held(&previous_release(), 3);
}

#[test]
fn one_new_node_in_a_cluster_below_the_floor_harms_nobody() {
    const HELD: u64 = NEWEST_FORMAT - 2;
    let old = previous_release_holding(HELD);
    on_nodes_of(&old, Options::three(Way::of_choice()), |cluster| {
        let mut backlog = run(Backlog::of_new_broker(cluster));
        wait_until_placed(cluster, &[0, 1, 2]);
        // Of two voters with equal logs, the one with the higher ID is elected.
        let members = cluster.status(0).expect("the node answers").nodes;
        let mut nodes = [0, 1, 2];
        nodes.sort_by_key(|node| members.iter().find(|it| it.name == name(*node)).map(|it| it.id));
        let [failing, staying, new] = nodes;
        let mut client = run(backlog.publisher(staying));

        cluster.stop(new);
        cluster.restart_as(new, binary());
        let why = format!("the cluster writes data format {HELD}, and this release serves only from format");
        let says_why =
            || matches!(ops::get(&cluster.node(new), "/readyz"), (503, body) if body.contains(&why));
        cluster.wait_until("the new node says what it waits for", says_why);
        run(backlog.publish_by(&mut client));

        let has_logged = |text: &str| cluster.node(new).log().tail(usize::MAX).contains(text);
        for attempt in 0.. {
            assert!(attempt < 5, "the new node is never elected");
            transfer_leadership(cluster, failing);
            cluster.kill(failing);
            let is_elected = cluster.leader(staying) == new;
            cluster.restart(failing);
            cluster.wait_until_ready(failing);
            cluster.wait_until("an old node leads", || cluster.leader(staying) != new);
            run(backlog.publish_by(&mut client));
            if is_elected {
                break;
            }
        }
        assert!(has_logged("transferring leadership"));
        cluster.wait_until("the new node warns", || has_logged(&format!("serves no clients: {why}")));
        assert!(says_why());
        assert_eq!(
            [failing, staying].map(|node| cluster.status(node).map(|it| it.format)),
            [Ok(HELD), Ok(HELD)]
        );

        // It can go back, and the whole cluster can be upgraded at once.
        exchange(cluster, new, &old);
        run(backlog.fetch(&[new, failing, staying]));
        run(backlog.publish(new));
        nodes.iter().for_each(|node| cluster.kill(*node));
        nodes.iter().for_each(|node| cluster.restart_as(*node, binary()));
        cluster.wait_until_all_ready();
        cluster.wait_until("the new format is written", || formats(cluster) == [NEWEST_FORMAT; 3]);
        run(backlog.fetch(&[0, 1, 2]));
    });
}

/// A script that starts the previous release with `cluster.hold_format`, which the other nodes then need not share.
fn previous_release_holding(format: u64) -> String {
    let path = janitor::new_directory("held-").join("rookery");
    let script = format!("#!/bin/sh\n{HOLD_FORMAT}={format} exec '{}' \"$@\"\n", previous_release().program);
    fs::write(&path, script).expect("the directory is writable");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("the file is there");
    path.display().to_string()
}

fn transfer_leadership(cluster: &Cluster, to: usize) {
    cluster.wait_until(&format!("{} leads", name(to)), || {
        cluster.command(to, &["cluster", "transfer-leader", &name(to)]);
        cluster.leader(to) == to
    });
}

/// Deletes the queues of a node, and waits until the node leads partitions with its rebuilt replicas.
fn rebuild_queues(cluster: &Cluster, node: usize) {
    let queues = |node| cluster.data_directory(node).join("raft/queues");
    wait_until_placed(cluster, &[0, 1, 2]);
    // A checkpoint purges the log, so only a snapshot can fill an empty replica afterwards.
    cluster.wait_until("all nodes have made a checkpoint", || {
        (0..3).all(|node| {
            fs::read_dir(queues(node).join("state/tables")).is_ok_and(|tables| tables.count() > 0)
        })
    });
    cluster.stop(node);
    fs::remove_dir_all(queues(node)).expect("the queues can be deleted");
    cluster.restart(node);
    cluster.wait_until_ready(node);
    cluster.wait_until("the rebuilt replicas lead their share", || {
        let partitions = partitions(cluster, node);
        let led = partitions.iter().filter(|partition| partition["leader"] == name(node)).count();
        led > 0 && led == partitions.len() / 3
    });
}
