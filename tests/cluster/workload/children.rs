//! A gateway that reports for a child. Every acknowledged report must become an event of the child, which a second
//! output collects.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use rookery_harness::{
    cluster::Cluster,
    fixture::PASSWORD,
    packet::{Connect, Message, Packet},
    runtime::{WAIT, eventually, holds_within, let_time_pass},
    webhook::Webhook,
    wire::Wire,
};
use serde_json::json;
use tokio::{sync::watch, task::JoinHandle, time::timeout};

use super::requests::{Ending, PATIENCE, connect, request, start_webhook};

/// The first data format with the target `child`.
const CHILD_FORMAT: u64 = 8;
const PERIOD: Duration = Duration::from_millis(500);
const READINGS_PER_MESSAGE: u64 = 3;
/// Each of the two outputs can be in its longest pause between retries when the faults end.
const RETRY_PAUSES: Duration = Duration::from_secs(120);

/// The running gateway, and the target of its child's events.
pub struct Children {
    webhook: Webhook,
    is_ending: watch::Sender<bool>,
    gateway: JoinHandle<BTreeSet<u64>>,
}

impl Children {
    /// Needs a healthy cluster. Returns `None` if its data format has no children.
    pub async fn start(cluster: &Arc<Cluster>) -> Option<Self> {
        let format = eventually("the status of the cluster", async || cluster.status(0).ok()).await.format;
        if format < CHILD_FORMAT {
            eprintln!("data format {format} has no children");
            return None;
        }
        let webhook = start_webhook(cluster).await;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let child = json!({ "name": "levels[1]", "topic": "events", "via": "hub={id}" });
        let http = json!({ "url": webhook.url() });
        let registry = json!({
            "name": "children",
            "rules": [{ "publish": ["up/+"] }],
            "devices": [
                { "id": "gateway", "passwords": { "main": { "file": "password" } } },
                { "id": "child", "name": "meter", "labels": { "hub": "gateway" } },
            ],
            "outputs": [
                { "name": "children", "topics": ["up/+"], "each": "json", "child": child },
                { "name": "web", "topics": ["$devices/child/events"], "format": "raw", "http": http },
            ],
        });
        let fleet = directory.path().join("fleet.yaml");
        std::fs::write(directory.path().join("password"), PASSWORD).expect("the password is written");
        std::fs::write(&fleet, json!({ "registries": [registry] }).to_string())
            .expect("the fleet file is written");
        cluster.run(0, &["apply", "-f", &fleet.to_string_lossy()]);
        let (is_ending, ending) = watch::channel(false);
        let gateway = tokio::spawn(keep_reporting(Arc::clone(cluster), Ending::new(ending)));
        Some(Self { webhook, is_ending, gateway })
    }

    /// Checks the events on a healed cluster.
    pub async fn finish(self) {
        self.is_ending.send_replace(true);
        let acknowledged = self.gateway.await.expect("the gateway does not panic");
        assert!(!acknowledged.is_empty(), "no report of the gateway was acknowledged");
        let missing = || {
            let bodies = self.webhook.bodies("/");
            let arrived: BTreeSet<u64> =
                bodies.iter().map(|it| it.parse().expect("a reading is a number")).collect();
            &acknowledged - &arrived
        };
        let is_complete = holds_within(RETRY_PAUSES + WAIT, || missing().is_empty()).await;
        assert!(is_complete, "the child's events {:?} are lost", missing());
        eprintln!("all {} acknowledged readings became events of the child", acknowledged.len());
    }
}

/// Returns the acknowledged readings. After a failure, the gateway moves to the next node.
async fn keep_reporting(cluster: Arc<Cluster>, mut ending: Ending) -> BTreeSet<u64> {
    let (mut acknowledged, mut wire, mut node, mut next) = (BTreeSet::new(), None, 0, 0);
    while !ending.is_due(acknowledged.len()) {
        let readings: Vec<u64> = (next..next + READINGS_PER_MESSAGE).collect();
        next += READINGS_PER_MESSAGE;
        wire = timeout(PATIENCE, report(&cluster, node, wire.take(), &readings)).await.ok().flatten();
        match wire {
            Some(_) => acknowledged.extend(readings),
            None => node = (node + 1) % cluster.size(),
        }
        let_time_pass(PERIOD).await;
    }
    acknowledged
}

/// Returns the connection if the report was acknowledged.
async fn report(cluster: &Cluster, node: usize, wire: Option<Wire>, readings: &[u64]) -> Option<Wire> {
    let mut wire = match wire {
        Some(wire) => wire,
        None => connect(cluster, node, &Connect::new("").login("gateway", PASSWORD).keep_alive_s(0)).await?.0,
    };
    let payload = json!(readings).to_string();
    let message = Message { packet_identifier: 1, ..Message::new("up/meter", payload.as_bytes(), 1) };
    (request(&mut wire, &message.encode(), drop).await? == Packet::PubAck(1)).then_some(wire)
}
