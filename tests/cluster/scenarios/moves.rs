//! Replicas spread over storage nodes and move off departing nodes without losing queued messages.

use rookery_harness::{
    cluster::{Options, name, network::Way},
    runtime::run,
};
use serde_json::Value;

use super::{
    backlog::{Backlog, rows, wait_until_placed, wait_until_spread},
    on_own_nodes,
};

#[test]
fn replicas_and_leaders_spread_over_five_nodes_and_return_to_three() {
    on_own_nodes(Options::three(Way::of_choice()), |cluster| {
        run(async {
            let mut backlog = Backlog::of_new_broker(cluster).await;
            let join = ["--join", &cluster.network().advertised(0)];
            for node in [(); 2].map(|()| cluster.add(&join)) {
                cluster.wait_until_ready(node);
                backlog.publish(node).await;
            }
            cluster.wait_until("each node has a fifth of the replicas and leaders", || {
                let nodes = rows(cluster, 0, &["partition", "list", "--by-node"]);
                let has_share =
                    |node: &Value| node["replicas"].as_u64() >= Some(14) && node["leads"].as_u64() >= Some(4);
                nodes.len() == 5 && nodes.iter().all(has_share)
            });

            cluster.run(0, &["node", "evacuate", &name(4)]);
            wait_until_spread(cluster, &[18, 18, 18, 18, 0]);
            backlog.publish(4).await;
            let mut said = (0..5).flat_map(|node| cluster.node(node).log().all());
            assert_eq!(
                said.find(|line| line.contains("core_result")),
                None,
                "a replica that goes is no error"
            );
            cluster.run(4, &["node", "evacuate", "--cancel"]);
            assert_eq!(rows(cluster, 4, &["partition", "list", "--by-node"])[4]["role"], "stores");

            // Both at once: neither may count on the replicas of the other.
            let directory = cluster.data_directory(3).display().to_string();
            let removed = name(4);
            std::thread::scope(|scope| {
                scope.spawn(|| cluster.run(3, &["node", "leave", "--data-dir", &directory]));
                cluster.wait_until("the node is removed", || {
                    cluster.command(0, &["cluster", "remove", &removed]).status.success()
                });
            });
            [3, 4].into_iter().for_each(|node| cluster.kill(node));
            wait_until_placed(cluster, &[0, 1, 2]);
            backlog.fetch(&[0, 1, 2]).await;
        });
    });
}

#[test]
fn the_replicas_of_a_node_that_stays_away_are_rebuilt_and_it_gets_its_share_again() {
    let environment = vec![("ROOKERY_QUEUES__REPLACE_AFTER_S".to_owned(), "1".to_owned())];
    on_own_nodes(Options { learners: 1, environment, ..Options::three(Way::of_choice()) }, |cluster| {
        run(async {
            let mut backlog = Backlog::of_new_broker(cluster).await;
            wait_until_spread(cluster, &[18; 4]);
            cluster.kill(1);
            wait_until_spread(cluster, &[24, 0, 24, 24]);
            // Without the new replicas, half of the partitions would stop now.
            cluster.kill(3);
            backlog.publish(0).await;
            cluster.heal();
            wait_until_spread(cluster, &[18; 4]);
            backlog.fetch(&[1, 3]).await;
        });
    });
}

#[test]
fn a_node_that_does_not_store_gets_nothing_and_zones_are_told() {
    let environment = vec![("ROOKERY_QUEUES__ZONE".to_owned(), "cellar".to_owned())];
    on_own_nodes(Options { environment, ..Options::three(Way::of_choice()) }, |cluster| {
        run(async {
            let file = cluster.token_path().with_file_name("edge.toml");
            std::fs::write(&file, "cluster.vote = false").expect("the file is written");
            let edge = cluster.add(&[
                "--join",
                &cluster.network().advertised(0),
                "--config",
                &file.display().to_string(),
            ]);
            cluster.wait_until_ready(edge);
            let mut backlog = Backlog::of_new_broker(cluster).await;
            wait_until_spread(cluster, &[24, 24, 24, 0]);
            let nodes = rows(cluster, edge, &["partition", "list", "--by-node"]);
            assert_eq!(
                [&nodes[0]["zone"], &nodes[0]["role"], &nodes[edge]["role"]],
                ["cellar", "stores", "none"]
            );
            let status = cluster.run(0, &["cluster", "status"]);
            assert!(status.contains("they survive the loss of 1 node, but not of a zone"), "{status}");

            cluster.run(0, &["node", "evacuate", &name(1), &name(2)]);
            let refused = cluster.command(0, &["node", "evacuate"]);
            let said = String::from_utf8_lossy(&refused.stderr);
            assert!(!refused.status.success() && said.contains("no other serving node can take"), "{said}");
            backlog.fetch(&[edge]).await;
        });
    });
}
