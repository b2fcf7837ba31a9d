//! Data volumes restored from older snapshots.

use std::thread;

use rookery_harness::cluster::{Cluster, Options, name, network::Way};

use super::{on_own_nodes, on_three_nodes, site::others};

/// Names of the registries, as a node lists them.
fn registries(cluster: &Cluster, node: usize) -> String {
    cluster.run(node, &["registry", "list", "--format", "json"])
}

fn create(cluster: &Cluster, node: usize, registry: &str) {
    cluster.run(node, &["registry", "create", registry]);
}

/// Each node served another list of registries, and `cluster status` ended with 0.
#[test]
fn nodes_with_volumes_of_different_age_agree_on_the_newest() {
    on_three_nodes(|cluster| {
        let leader = cluster.leader(0);
        for (age, node) in [leader].into_iter().chain(others(cluster, leader)).enumerate() {
            cluster.equal_states();
            cluster.copy_volume(node);
            create(cluster, node, &format!("of-age-{age}"));
        }
        (0..cluster.size()).for_each(|node| cluster.kill(node));
        (0..cluster.size()).for_each(|node| cluster.put_volume_back(node));
        // Together, because they wait for each other only so long.
        thread::scope(|scope| {
            (0..cluster.size()).for_each(|node| drop(scope.spawn(move || cluster.restart(node))));
        });
        cluster.wait_until_all_ready();
        let states = cluster.equal_states();
        assert!(states.iter().all(|(_, _, hash)| *hash == states[0].2), "{states:?}");
        for node in 0..cluster.size() {
            let known = registries(cluster, node);
            assert!(known.contains("of-age-1") && !known.contains("of-age-2"), "{known}");
        }
    });
}

/// Two nodes go on, one of which has forgotten what it had confirmed to the third. The third says so, and comes back by
/// the documented command.
#[test]
fn a_node_with_changes_that_the_others_lack_is_named_and_can_rejoin() {
    on_own_nodes(Options::three(Way::of_choice()), |cluster| {
        let leader = cluster.leader(0);
        let [forgetful, absent] = others(cluster, leader)[..] else { panic!("there are three nodes") };
        create(cluster, leader, "known-to-all");
        cluster.equal_states();
        cluster.kill(absent);
        cluster.copy_volume(forgetful);
        create(cluster, forgetful, "known-to-one");
        // With the next write at the latest, a node has it on disk that the one before is committed.
        create(cluster, forgetful, "known-to-one-too");
        [leader, forgetful].into_iter().for_each(|node| cluster.kill(node));
        cluster.put_volume_back(forgetful);
        [forgetful, absent].into_iter().for_each(|node| cluster.restart(node));
        cluster.wait_until_ready(forgetful);
        create(cluster, forgetful, "known-to-the-others");

        cluster.restart(leader);
        let complaint = format!("{} holds changes that the cluster lacks", name(leader));
        let mut printed = String::new();
        cluster.wait_until("the cluster names the node", || {
            let status = cluster.command(forgetful, &["cluster", "status"]);
            printed = String::from_utf8_lossy(&status.stdout).into_owned();
            !status.status.success() && printed.contains(&complaint)
        });
        assert!(printed.contains("rookery node rejoin"), "{printed}");
        assert!(!cluster.is_ready(leader));

        let data_directory = cluster.data_directory(leader).display().to_string();
        cluster.run(leader, &["node", "rejoin", "--data-dir", &data_directory]);
        cluster.stop(leader);
        cluster.restart(leader);
        cluster.wait_until_all_ready();
        let known = registries(cluster, leader);
        assert!(known.contains("known-to-the-others") && !known.contains("known-to-one"), "{known}");
        assert!(cluster.data_directory(leader).join("raft.aside-1").is_dir(), "its data is kept");
        cluster.run(leader, &["cluster", "status"]);
    });
}
