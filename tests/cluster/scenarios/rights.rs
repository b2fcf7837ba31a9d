//! Topic rule changes take effect on every node immediately.

use rookery_harness::{
    api::Entity,
    client::{Client, Outcome},
    rules::Rule,
    runtime::run,
};

use super::{on_three_nodes, site::Site};

const BY_ID: &str = "cmd/{id}/#";

#[test]
fn a_rule_that_goes_and_comes_back_counts_on_every_node() {
    on_three_nodes(|cluster| {
        run(async {
            let site = Site::create(cluster).await;
            let api = cluster.api(0);
            let rules = [Rule::new(&["dt/{id}"], &[BY_ID]), Rule::new(&["other"], &[])];
            api.set_rules(&site.registry, &rules).await.expect("the rules are set");
            let mut own = subscribers(&site, &site.device).await;
            let mut foreign = subscribers(&site, &site.other).await;
            let topic = format!("cmd/{}/x", site.device.id());
            for publisher in 0..cluster.size() {
                let mut registry = site.connect(publisher, &site.registry).await;
                registry.publish(&topic, b"1").await;
                for device in &mut own {
                    assert_eq!(device.receive_exactly(1).await[0].topic, topic, "from node {publisher}");
                }
            }
            // Routes to the topic are remembered everywhere now, and so is who may publish.
            let mut devices = Vec::new();
            for node in 0..cluster.size() {
                let mut device = site.connect(node, &site.device).await;
                device.publish(&format!("dt/{}", site.device.id()), b"1").await;
                devices.push(device);
            }
            let set = api.set_rules(&site.registry, &rules[1..]).await;
            set.expect("the rule is removed");
            cluster.wait_until_applied(&api).await;
            for (node, device) in devices.iter_mut().enumerate() {
                let refused = device.try_publish(&format!("dt/{}", site.device.id()), b"2").await;
                assert_eq!(refused, Outcome::Closed, "node {node}");
                site.connect(node, &site.registry).await.publish(&topic, b"2").await;
            }
            expect_nothing(&mut own).await;
            api.set_rules(&site.registry, &rules).await.expect("the rule is back");
            cluster.wait_until_applied(&api).await;
            site.connect(1, &site.registry).await.publish(&topic, b"3").await;
            for device in &mut own {
                assert_eq!(device.receive_exactly(1).await[0].text(), "3", "without a new SUBSCRIBE");
            }
            expect_nothing(&mut foreign).await;
        });
    });
}

/// A client of the device at each node that asks for everything.
async fn subscribers(site: &Site<'_>, device: &Entity) -> Vec<Client> {
    let mut clients = Vec::new();
    for node in 0..site.cluster.size() {
        clients.push(site.subscriber(node, device, "#").await);
    }
    clients
}

async fn expect_nothing(clients: &mut [Client]) {
    for client in clients {
        client.expect_nothing().await;
    }
}
