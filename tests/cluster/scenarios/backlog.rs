//! Fixture: offline clients in most partitions, each with a backlog of numbered messages.

use rookery_harness::{
    api::Entity,
    client::Client,
    cluster::{Cluster, name},
    packet::{Connect, Packet},
};
use serde_json::Value;

use super::site::{Site, connect};

/// Enough for five of six partitions.
const SLEEPERS: usize = 40;
/// Messages that are published at a time.
const BATCH: usize = 10;
/// What they subscribe to.
const TOPIC: &str = "for/all";

/// The sleepers of a broker.
pub struct Backlog<'a> {
    cluster: &'a Cluster,
    broker: Entity,
    /// Messages so far.
    published: usize,
    /// Messages that all have got.
    fetched: usize,
}

impl<'a> Backlog<'a> {
    /// Creates a broker with offline clients and queues their first messages.
    pub async fn of_new_broker(cluster: &'a Cluster) -> Self {
        Self::new(cluster, &Site::create(cluster).await.broker, 0).await
    }

    /// Clients without a session subscribe at a node and leave. Then a batch is published.
    pub async fn new(cluster: &'a Cluster, broker: &Entity, node: usize) -> Self {
        for sleeper in 0..SLEEPERS {
            let (mut client, is_present) = resume(cluster, node, connect(broker, &client_id(sleeper))).await;
            assert!(!is_present, "sleeper {sleeper} has no session yet");
            assert_eq!(client.subscribe_one(TOPIC).await, 1);
            client.disconnect().await;
        }
        let mut backlog = Self { cluster, broker: broker.clone(), published: 0, fetched: 0 };
        backlog.publish(node).await;
        backlog
    }

    /// Publishes a batch through a node.
    pub async fn publish(&mut self, node: usize) {
        self.publish_by(&mut self.publisher(node).await).await;
    }

    /// A client of the broker.
    pub async fn publisher(&self, node: usize) -> Client {
        Client::connected_tcp(&self.cluster.node(node), &connect(&self.broker, "")).await
    }

    /// Publishes a batch; every PUBACK must come.
    pub async fn publish_by(&mut self, publisher: &mut Client) {
        for _ in 0..BATCH {
            publisher.publish(TOPIC, self.published.to_string().as_bytes()).await;
            self.published += 1;
        }
    }

    /// All come back, at these nodes in turn, while a further batch is published. They must get all in order.
    pub async fn fetch(&mut self, nodes: &[usize]) {
        let mut clients = Vec::new();
        for sleeper in 0..SLEEPERS {
            let connect = connect(&self.broker, &client_id(sleeper));
            let (client, is_present) = resume(self.cluster, nodes[sleeper % nodes.len()], connect).await;
            assert!(is_present, "the session of sleeper {sleeper} is present");
            clients.push(client);
        }
        self.publish(nodes[0]).await;
        for (sleeper, mut client) in clients.into_iter().enumerate() {
            let mut next = self.fetched;
            while next < self.published {
                let message = client.receive().await;
                let number: usize = message.text().parse().expect("it is a number");
                // Its last acknowledgements may have been lost with a node.
                if !(message.duplicate && number < self.fetched) {
                    assert_eq!(number, next, "at sleeper {sleeper}");
                    next += 1;
                }
            }
            client.disconnect().await;
        }
        self.fetched = self.published;
    }
}

fn client_id(sleeper: usize) -> String {
    format!("sleeper-{sleeper}")
}

/// Connects without a clean session; also whether the session is present.
pub async fn resume(cluster: &Cluster, node: usize, connect: Connect) -> (Client, bool) {
    let mut client = Client::tcp(cluster.node(node).address("mqtt")).await;
    client.send(&connect.clean_session(false).encode()).await;
    match client.next().await {
        Some(Packet::ConnAck { code: 0, session_present }) => (client, session_present),
        other => panic!("expected a CONNACK that accepts, got {other:?}"),
    }
}

/// The rows of `partition list` at a node; none if it does not answer.
pub fn partitions(cluster: &Cluster, asked: usize) -> Vec<Value> {
    rows(cluster, asked, &["partition", "list"])
}

/// The rows of a command; none if it fails.
pub fn rows(cluster: &Cluster, asked: usize, command: &[&str]) -> Vec<Value> {
    let output = cluster.command(asked, &[command, &["--format", "json"]].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// Waits until nothing moves, and the members have these numbers of replicas. Asks node 0.
pub fn wait_until_spread(cluster: &Cluster, replicas: &[u64]) {
    cluster.wait_until(&format!("the nodes have {replicas:?} replicas"), || {
        let nodes = rows(cluster, 0, &["partition", "list", "--by-node"]);
        let is_settled = partitions(cluster, 0).iter().all(|partition| partition["state"] == "ok");
        is_settled
            && nodes.iter().map(|node| node["replicas"].as_u64().unwrap_or(0)).eq(replicas.iter().copied())
    });
}

/// Waits until three nodes lead a third of the partitions each. Until then, leadership may still return to a node that
/// has just started.
pub fn wait_until_leaders_settle(cluster: &Cluster) {
    cluster.wait_until("each node leads a third of the partitions", || {
        let nodes = rows(cluster, 0, &["partition", "list", "--by-node"]);
        nodes.iter().map(|node| node["leads"].as_u64()).eq([Some(8); 3])
    });
}

/// Waits until every partition is in order, with its replicas on exactly these nodes.
pub fn wait_until_placed(cluster: &Cluster, nodes: &[usize]) {
    let is_placed = |partition: &Value| {
        let replicas = partition["replicas"].as_array().map_or(&[][..], Vec::as_slice);
        let has = |node: &usize| replicas.iter().any(|replica| *replica == name(*node));
        partition["state"] == "ok" && replicas.len() == nodes.len() && nodes.iter().all(has)
    };
    cluster.wait_until(&format!("all partitions are on nodes {nodes:?}"), || {
        let partitions = partitions(cluster, nodes[0]);
        !partitions.is_empty() && partitions.iter().all(is_placed)
    });
}
