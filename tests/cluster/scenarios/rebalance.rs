//! Clients spread over the nodes again.

use rookery_harness::{
    client::Client,
    cluster::{Options, name, network::Way},
    runtime::run,
};

use super::{on_own_nodes, on_three_nodes, site::Site};

const CLIENTS: usize = 30;

/// Regression: rebalancing picked a node's first sessions of any kind, disconnecting all backends at once.
#[test]
fn a_node_with_too_many_clients_gives_away_devices_and_keeps_back_ends() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            let mut back_ends = Vec::new();
            for _ in 0..3 {
                back_ends.push(site.subscriber(1, &site.registry, &site.topic("events")).await);
                back_ends.push(site.subscriber(1, &site.broker, "plant/#").await);
            }
            let mut clients = Vec::new();
            while back_ends.len() + clients.len() < CLIENTS {
                clients.push(site.connect(1, &site.device).await);
                clients.push(site.connect(1, &site.broker).await);
            }
            let sessions = |node: usize| {
                let status = cluster.status(0).ok()?;
                status.node(&name(node)).map(|node| node.sessions)
            };
            cluster.wait_until("all clients are on one node", || {
                [0, 1, 2].map(sessions) == [Some(0), Some(CLIENTS as u64), Some(0)]
            });
            let plan = cluster.run(0, &["cluster", "rebalance", "--dry-run", "--format", "json"]);
            let plan: serde_json::Value = serde_json::from_str(&plan).expect("it is JSON");
            let to_move = |node: usize| {
                let mut rows = plan.as_array().expect("a list").iter();
                rows.find(|row| row["name"] == name(node).as_str()).and_then(|row| row["to_move"].as_u64())
            };
            assert_eq!([0, 1, 2].map(to_move), [Some(0), Some(20), Some(0)], "{plan}");
            assert_eq!(sessions(1), Some(CLIENTS as u64), "it was only shown");

            let said = cluster.run(0, &["cluster", "rebalance", "--rate", "40"]);
            assert!(said.contains("TO MOVE") && said.contains("20"), "{said}");
            cluster.wait_until("the rest is gone", || sessions(1) == Some(10));
            assert!(cluster.is_ready(1), "it stayed in service");
            let ended = futures::future::join_all(clients.iter_mut().map(is_ended)).await;
            assert_eq!(ended.iter().filter(|ended| **ended).count(), 20);
            assert!(ended.iter().step_by(2).all(|ended| *ended), "devices go first: {ended:?}");
            let ended = futures::future::join_all(back_ends.iter_mut().map(is_ended)).await;
            assert_eq!(ended, [false; 6]);
            site.connect(1, &site.registry).await.fence().await;
        });
    });
}

#[test]
fn nodes_that_rebalance_automatically_share_clients_only_with_each_other() {
    let environment = vec![("ROOKERY_CLUSTER__REBALANCE_INTERVAL_S".to_owned(), "1".to_owned())];
    on_own_nodes(Options { voters: 1, environment, ..Options::three(Way::of_choice()) }, |cluster| {
        run(async {
            let file = cluster.token_path().with_file_name("edge.toml");
            std::fs::write(&file, "[cluster]\nvote = false\nrebalance_rate = 50")
                .expect("the file is written");
            let edge = ["--join", &cluster.network().advertised(0), "--config", &file.display().to_string()];
            cluster.wait_until_ready(cluster.add(&edge));
            let site = Site::create(cluster).await;
            let mut backend = site.subscriber(1, &site.registry, &site.topic("events")).await;
            let mut clients = Vec::new();
            for _ in 1..CLIENTS {
                clients.push(site.connect(1, &site.broker).await);
            }
            let ended = futures::future::join_all(clients.iter_mut().map(is_ended)).await;
            assert!(!ended.contains(&true), "the empty voter is not in the pool");

            cluster.wait_until_ready(cluster.add(&edge));
            cluster.wait_until("the first edge node has shed half of its clients", || {
                let status = cluster.status(0);
                status.is_ok_and(|it| it.node(&name(1)).is_some_and(|it| it.sessions <= CLIENTS as u64 / 2))
            });
            assert!(is_ended(&mut clients[0]).await, "the oldest connection moves first");
            assert!(!is_ended(&mut clients[CLIENTS - 2]).await && !is_ended(&mut backend).await);
        });
    });
}

/// Whether the server has closed the connection, and if not, that it works.
async fn is_ended(client: &mut Client) -> bool {
    client.send(&rookery_harness::packet::PINGREQ).await;
    client.next().await.is_none()
}
