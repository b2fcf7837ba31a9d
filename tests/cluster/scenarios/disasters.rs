//! After the loss of a majority, queues go on from the replicas that are left, or from a backup.

use rookery_harness::{
    cluster::{Cluster, Options, name, network::Way},
    runtime::run,
};

use super::{
    backlog::{Backlog, partitions, rows, wait_until_placed, wait_until_spread},
    on_own_nodes,
    site::Site,
};

/// Kills the nodes that run, makes a new cluster of the directory of node 0 by a command, and starts it.
fn begin_anew(cluster: &Cluster, command: &[&str]) {
    (0..cluster.size()).filter(|node| cluster.node(*node).is_running()).for_each(|node| cluster.kill(node));
    cluster.run(0, &[command, &[&cluster.data_directory(0).display().to_string()]].concat());
    cluster.restart(0);
    cluster.wait_until_ready(0);
    wait_until_placed(cluster, &[0]);
}

/// The log of node 0 says this of the sessions of all sleepers.
fn expect_told(cluster: &Cluster, what: &str) {
    let line = cluster.node(0).log().wait_for(|line| line.contains(what));
    assert!(line.as_ref().is_some_and(|line| line.contains("sessions=40")), "{line:?}");
}

const RECOVER: [&str; 4] = ["cluster", "recover", "--unsafe-new-cluster", "--from"];

#[test]
fn a_recovered_cluster_keeps_the_queues_of_its_node() {
    on_own_nodes(Options::three(Way::of_choice()), |cluster| {
        run(async {
            let mut backlog = Backlog::of_new_broker(cluster).await;
            // From here on no message is acknowledged without node 0.
            cluster.kill(2);
            backlog.publish(0).await;
            begin_anew(cluster, &RECOVER);
            expect_told(cluster, "recovered from one replica or a backup");
            backlog.publish(0).await;
            cluster.kill(0);
            cluster.restart(0);
            cluster.wait_until_ready(0);
            backlog.fetch(&[0]).await;
        });
    });
}

/// Clients learn of the loss by a session that is not present.
#[test]
fn a_cluster_that_is_recovered_from_a_node_without_replicas_ends_the_sessions() {
    on_own_nodes(Options::three(Way::of_choice()), |cluster| {
        run(async {
            let broker = Site::create(cluster).await.broker;
            Backlog::new(cluster, &broker, 0).await;
            cluster.run(0, &["node", "evacuate"]);
            begin_anew(cluster, &RECOVER);
            expect_told(cluster, "their sessions have ended");
            // The same clients, and the same numbers once more.
            Backlog::new(cluster, &broker, 0).await.fetch(&[0]).await;
        });
    });
}

#[test]
fn an_operator_recovers_partitions_without_a_majority_from_surviving_replicas() {
    on_own_nodes(Options { learners: 2, ..Options::three(Way::of_choice()) }, |cluster| {
        run(async {
            let mut backlog = Backlog::of_new_broker(cluster).await;
            let is_ok = || partitions(cluster, 0).iter().filter(|it| it["state"] == "ok").count() == 24;
            let nodes = || rows(cluster, 0, &["partition", "list", "--by-node"]);
            let is_even = || is_ok() && nodes().iter().all(|node| node["replicas"].as_u64() >= Some(14));
            cluster.wait_until("the replicas are spread", is_even);
            assert!(rows(cluster, 0, &["partition", "recover", "--accept-data-loss"]).is_empty());
            let has = |partition: &serde_json::Value, node| {
                partition["replicas"].as_array().is_some_and(|it| it.contains(&name(node).into()))
            };
            let stuck = partitions(cluster, 0).iter().filter(|it| has(it, 3) && has(it, 4)).count();
            assert!(stuck > 0, "some partition has replicas on both");

            // No message is acknowledged without the survivors from here on.
            cluster.kill(3);
            backlog.publish(0).await;
            cluster.kill(4);
            let planned = || rows(cluster, 1, &["partition", "recover", "--dry-run"]);
            cluster.wait_until("the partitions have lost their leaders", || planned().len() == stuck);
            let recovered = rows(cluster, 1, &["partition", "recover", "--accept-data-loss"]);
            let lost = serde_json::json!([name(3), name(4)]);
            assert!(recovered.iter().all(|it| it["survivor"] != "" && it["lost"] == lost), "{recovered:?}");
            assert_eq!(recovered.len(), stuck);
            backlog.fetch(&[0, 1, 2]).await;

            // Their old replicas must not come to life again.
            cluster.heal();
            cluster.wait_until("the replicas are spread again", is_even);
            backlog.fetch(&[3, 4]).await;
        });
    });
}

#[test]
fn a_backup_with_queues_is_read_from_all_leaders_and_restored_on_one_node() {
    on_own_nodes(Options { learners: 1, ..Options::three(Way::of_choice()) }, |cluster| {
        run(async {
            let mut backlog = Backlog::of_new_broker(cluster).await;
            wait_until_spread(cluster, &[18; 4]);
            let file = cluster.token_path().with_file_name("queues.backup").display().to_string();
            let made = cluster.run(3, &["backup", "create", "--queues", &file, "--format", "json"]);
            let made: serde_json::Value = serde_json::from_str(&made).expect("it prints JSON");
            assert_eq!([&made["sessions"], &made["queued_messages"]], [40, 400], "{made}");
            begin_anew(cluster, &["backup", "restore", &file, "--replace", "--to"]);
            backlog.fetch(&[0]).await;
        });
    });
}
