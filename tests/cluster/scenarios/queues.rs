//! Queued messages survive node failures and cluster resizing.

use std::fs;

use rookery_harness::{
    cluster::{Options, name, network::Way},
    runtime::run,
};

use super::{
    backlog::{Backlog, partitions, resume, wait_until_placed},
    on_own_nodes, on_three_nodes,
    site::{Site, connect, others},
};

const ALL: [usize; 3] = [0, 1, 2];

#[test]
fn only_what_is_unacknowledged_is_repeated_on_the_next_node() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            let topic = site.topic("commands");
            let wake = async |node| resume(cluster, node, connect(&site.device, "wanderer")).await;
            let mut back_end = site.connect(2, &site.registry).await;
            let (mut first, is_present) = wake(0).await;
            assert_eq!((is_present, first.subscribe_one(&topic).await), (false, 1));
            back_end.publish(&topic, b"acknowledged").await;
            assert_eq!(first.receive().await.text(), "acknowledged");
            first.acknowledges = false;
            back_end.publish(&topic, b"open").await;
            let open = first.receive().await;
            assert_eq!((open.text().as_str(), open.duplicate), ("open", false));
            first.disconnect().await;
            back_end.publish(&topic, b"missed").await;

            let (mut second, is_present) = wake(1).await;
            let (again, missed) = (second.receive().await, second.receive().await);
            assert!(is_present && again.duplicate, "{again:?}");
            assert_eq!((again.text(), again.packet_identifier), (open.text(), open.packet_identifier));
            assert_eq!((missed.text().as_str(), missed.duplicate), ("missed", false));

            // The next one takes over a connection that is still there.
            second.fence().await;
            let (mut third, is_present) = wake(2).await;
            second.expect_closed().await;
            back_end.publish(&topic, b"live").await;
            assert_eq!((is_present, third.receive().await.text().as_str()), (true, "live"));
        });
    });
}

#[test]
fn pubacks_resume_when_a_leader_of_partitions_is_killed() {
    on_three_nodes(|cluster| {
        run(async {
            let mut backlog = Backlog::of_new_broker(cluster).await;
            wait_until_placed(cluster, &ALL);
            let listed = partitions(cluster, 0);
            let led =
                |node: &usize| listed.iter().filter(|partition| partition["leader"] == name(*node)).count();
            let victim = ALL.into_iter().max_by_key(led).expect("there are nodes");
            assert!(led(&victim) >= listed.len() / 3, "{listed:?}");
            let survivors = others(cluster, victim);
            let mut publisher = backlog.publisher(survivors[0]).await;
            backlog.publish_by(&mut publisher).await;
            cluster.kill(victim);
            // On the same connection, and without a message being sent again.
            backlog.publish_by(&mut publisher).await;
            backlog.fetch(&survivors).await;
        });
    });
}

#[test]
fn a_backlog_survives_when_all_nodes_are_killed() {
    on_three_nodes(|cluster| {
        run(async {
            let mut backlog = Backlog::of_new_broker(cluster).await;
            ALL.into_iter().for_each(|node| cluster.kill(node));
            cluster.heal();
            backlog.fetch(&ALL).await;
        });
    });
}

#[test]
fn a_backlog_of_one_node_spreads_to_three_and_outlives_the_first() {
    on_own_nodes(Options { voters: 1, ..Options::three(Way::of_choice()) }, |cluster| {
        run(async {
            let mut backlog = Backlog::of_new_broker(cluster).await;
            for _ in 0..2 {
                let node = cluster.add(&["--join", &cluster.network().advertised(0)]);
                cluster.wait_until_ready(node);
                // While replicas move.
                backlog.publish(node).await;
            }
            wait_until_placed(cluster, &ALL);
            cluster.kill(0);
            backlog.fetch(&[1, 2]).await;
        });
    });
}

/// In the end the only node is the one that has lost its disk, so all that it has was sent to it.
#[test]
fn a_wiped_node_is_rebuilt_and_keeps_the_backlog_when_the_others_leave() {
    on_own_nodes(Options::three(Way::of_choice()), |cluster| {
        run(async {
            let mut backlog = Backlog::of_new_broker(cluster).await;
            wait_until_placed(cluster, &ALL);
            cluster.kill(2);
            fs::remove_dir_all(cluster.data_directory(2)).expect("the data directory is removed");
            backlog.publish(0).await;
            cluster.restart(2);
            cluster.wait_until_ready(2);
            for node in [0, 1] {
                wait_until_placed(cluster, &ALL[node..]);
                let data_directory = cluster.data_directory(node).display().to_string();
                cluster.run(node, &["node", "leave", "--data-dir", &data_directory]);
                // Nothing may depend on a node that has been told that it can go.
                cluster.kill(node);
                backlog.publish(2).await;
            }
            wait_until_placed(cluster, &[2]);
            backlog.fetch(&[2]).await;
        });
    });
}
