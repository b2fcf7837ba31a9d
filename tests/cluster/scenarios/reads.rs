//! Catalog reads on any node return current data or fail.

use std::collections::BTreeSet;

use futures::future::join_all;
use rookery_harness::{
    api::{Api, Entity},
    client::Client,
    cluster::Cluster,
    fixture::{PASSWORD, unique_client_id},
    ops,
    runtime::{run, within},
};
use tonic::Code;

use super::{
    on_three_nodes,
    site::{connect, others},
};

/// Changes that are read at once through all nodes.
const ROUNDS: usize = 60;

#[test]
fn what_one_node_has_acknowledged_every_node_knows_at_once() {
    on_three_nodes(|cluster| {
        run(async {
            let apis: Vec<Api> = (0..cluster.size()).map(|node| cluster.api(node)).collect();
            let registry = apis[0].create_registry().await.expect("a registry is created");
            for round in 0..ROUNDS {
                let writer = &apis[round % apis.len()];
                let device = writer.create_device(&registry, &[]).await.expect("a device is created");
                let device = Entity::Device(device.id);
                let read = join_all(apis.iter().map(|api| api.device(&device))).await;
                read.into_iter()
                    .for_each(|found| drop(found.expect("the device is found through every node")));
                let name = format!("round-{round}");
                let renamer = &apis[(round + 1) % apis.len()];
                renamer
                    .rename_device(&device, &name)
                    .await
                    .expect("a device is renamed through another node");
                for found in join_all(apis.iter().map(|api| api.device(&device))).await {
                    assert_eq!(found.expect("the device is found").name, name);
                }
                apis[(round + 2) % apis.len()].delete(&device).await.expect("a device is deleted");
                for found in join_all(apis.iter().map(|api| api.device(&device))).await {
                    assert_eq!(found.expect_err("the device is gone").code(), Code::NotFound);
                }
            }
        });
    });
}

#[test]
fn credentials_just_created_on_another_node_are_accepted() {
    on_three_nodes(|cluster| {
        run(async {
            for writer in 0..cluster.size() {
                let api = cluster.api(writer);
                let registry = api.create_registry().await.expect("a registry is created");
                let device = api.create_device(&registry, &[]).await.expect("a device is created");
                let device = Entity::Device(device.id);
                api.add_password(&device, PASSWORD).await.expect("a password is added");
                for node in others(cluster, writer) {
                    let mut client = Client::tcp(cluster.node(node).address("mqtt")).await;
                    assert_eq!(client.connect(&connect(&device, &unique_client_id())).await, 0);
                }
                let text =
                    cluster.run(writer, &["token", "create", "new", "--role", "viewer", "--format", "json"]);
                let made: serde_json::Value = serde_json::from_str(&text).expect("the answer is JSON");
                let secret = made["secret"].as_str().expect("the secret is shown once");
                for node in others(cluster, writer) {
                    let api = Api::with_token(&cluster.node(node), Some(secret));
                    api.device(&device).await.expect("the token is good through every node");
                }
            }
        });
    });
}

#[test]
fn without_a_quorum_only_stale_reads_succeed() {
    on_three_nodes(|cluster| {
        run(async {
            let alone = others(cluster, cluster.leader(0))[0];
            let elsewhere = cluster.api(others(cluster, alone)[0]);
            let registry = elsewhere.create_registry().await.expect("a registry is created");
            let known = elsewhere.create_device(&registry, &[]).await.expect("a device is created").id;
            cluster.wait_until_applied(&elsewhere).await;
            cluster.network().isolate(&[alone]);
            let newer = elsewhere.create_device(&registry, &[]).await.expect("the majority takes writes").id;

            let refused = cluster.api(alone).device_ids(&registry).await.expect_err("it cannot know");
            assert_eq!(refused.code(), Code::Unavailable, "{refused}");
            let list = ["device", "list", "--registry-id", registry.id(), "--format", "json"];
            let output = cluster.command(alone, &list);
            let complaint = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && complaint.contains("--stale"), "{complaint}");
            let old = cluster.run(alone, &[&list[..], &["--stale"]].concat());
            assert!(old.contains(&known) && !old.contains(&newer), "{old}");
            answers_operators(cluster, alone, &known).await;

            cluster.network().heal_all();
            let knows_again = async {
                loop {
                    if let Ok(found) = cluster.api(alone).device_ids(&registry).await {
                        return found;
                    }
                }
            };
            assert_eq!(within("the node to know again", knows_again).await, BTreeSet::from([known, newer]));
            cluster.wait_until_all_ready();
            assert!(cluster.api(alone).is_healthy().await.expect("health is told"));
        });
    });
}

/// Diagnostic requests must still work on an isolated node.
async fn answers_operators(cluster: &Cluster, alone: usize, device: &str) {
    cluster.wait_until("the node is not ready", || !cluster.is_ready(alone));
    assert_eq!(ops::get(&cluster.node(alone), "/readyz").0, 503);
    assert!(!cluster.api(alone).is_healthy().await.expect("health is told"), "as /readyz says");
    assert!(cluster.status(alone).expect("there is a status").leader.is_empty());
    cluster.run(alone, &["session", "list"]);
    cluster.run(alone, &["device", "logs", device]);
    cluster.run(alone, &["node", "status"]);
}
