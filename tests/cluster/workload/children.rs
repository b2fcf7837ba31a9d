//! Two gateways on different nodes that report for one child. Every acknowledged reading must become an event of the
//! child, a key of its merged state, and a republished message. A webhook collects all three.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use rookery_harness::{
    cluster::Cluster,
    fixture::PASSWORD,
    packet::{Connect, Message, Packet},
    runtime::{WAIT, eventually, holds_within, let_time_pass},
    webhook::Webhook,
    wire::Wire,
};
use serde_json::{Value, json};
use tokio::{sync::watch, task::JoinHandle, time::timeout};

use super::requests::{Ending, PATIENCE, connect, request, start_webhook};

/// The first data format with the target `child`.
const CHILD_FORMAT: u64 = 8;
/// The first data format with `child.merge` and the target `republish`.
const MERGE_FORMAT: u64 = 9;
const GATEWAYS: [&str; 2] = ["gateway", "second-gateway"];
/// The readings of each gateway are numbered from a multiple of this.
const READINGS_MAX: u64 = 1_000_000;
/// Only a gateway's first readings become keys, so that the state stays below the payload limit in a long run.
const MERGED_READINGS_MAX: u64 = 3000;
const PERIOD: Duration = Duration::from_secs(1);
const READINGS_PER_MESSAGE: u64 = 3;
/// Each of the two outputs can be in its longest pause between retries when the faults end.
const RETRY_PAUSES: Duration = Duration::from_secs(120);

/// The running gateways, and the target of their child's messages.
pub struct Children {
    webhook: Webhook,
    is_ending: watch::Sender<bool>,
    gateways: [JoinHandle<BTreeSet<u64>>; 2],
    merges: bool,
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
        let merges = format >= MERGE_FORMAT;
        let [first, second] = GATEWAYS.map(|id| json!({ "id": id, "labels": { "serves": "a" }, "passwords": { "main": { "file": "password" } } }));
        let registry = json!({
            "name": "children",
            "rules": [{ "publish": ["up/+"] }],
            "devices": [first, second, { "id": "child", "name": "meter", "labels": { "site": "a" } }],
            "outputs": outputs(&webhook, merges),
        });
        let fleet = directory.path().join("fleet.yaml");
        std::fs::write(directory.path().join("password"), PASSWORD).expect("the password is written");
        std::fs::write(&fleet, json!({ "registries": [registry] }).to_string())
            .expect("the fleet file is written");
        cluster.run(0, &["apply", "-f", &fleet.to_string_lossy()]);
        let (is_ending, ending) = watch::channel(false);
        let gateways = [0, 1].map(|gateway| {
            tokio::spawn(keep_reporting(Arc::clone(cluster), gateway, Ending::new(ending.clone())))
        });
        Some(Self { webhook, is_ending, gateways, merges })
    }

    /// Checks the readings on a healed cluster.
    pub async fn finish(self) {
        self.is_ending.send_replace(true);
        let mut acknowledged = BTreeSet::new();
        for gateway in self.gateways {
            let readings = gateway.await.expect("the gateway does not panic");
            assert!(!readings.is_empty(), "no report of a gateway was acknowledged");
            acknowledged.extend(readings);
        }
        until_arrived(&self.webhook, "$devices/child/events", &acknowledged).await;
        if self.merges {
            until_arrived(&self.webhook, "copies", &acknowledged).await;
            acknowledged.retain(|reading| reading % READINGS_MAX < MERGED_READINGS_MAX);
            until_arrived(&self.webhook, "$devices/child/state", &acknowledged).await;
        }
    }
}

fn outputs(webhook: &Webhook, merges: bool) -> Vec<Value> {
    let via = "site={label.serves}";
    let events = json!({ "name": "levels[1]", "topic": "events", "via": via });
    let mut outputs = vec![
        json!({ "name": "children", "topics": ["up/+"], "each": "json", "child": events }),
        json!({ "name": "web", "topics": ["$devices/child/+", "copies"], "http": { "url": webhook.url() } }),
    ];
    if merges {
        let payload = format!("item % {READINGS_MAX} < {MERGED_READINGS_MAX} ? {{string(item): 1}} : null");
        let state =
            json!({ "name": "levels[1]", "topic": "state", "via": via, "merge": true, "payload": payload });
        outputs.extend([
            json!({ "name": "merged", "topics": ["up/+"], "each": "json", "child": state }),
            json!({ "name": "copies", "topics": ["up/+"], "each": "json", "republish": { "topic": "'copies'" } }),
        ]);
    }
    outputs
}

/// The readings that the webhook has for a topic: all single readings, or the keys of the largest state.
fn arrived(webhook: &Webhook, topic: &str) -> BTreeSet<u64> {
    let bodies = webhook.bodies("/");
    let records = bodies.iter().map(|body| serde_json::from_str::<Value>(body).expect("a record is JSON"));
    let payloads =
        records.filter(|record| record["topic"] == topic).map(|mut record| record["payload"].take());
    if !topic.ends_with("/state") {
        return payloads.map(|reading| reading.as_u64().expect("a reading is a number")).collect();
    }
    let states =
        payloads.map(|state| serde_json::from_value::<BTreeMap<u64, u8>>(state).expect("keys are readings"));
    states.max_by_key(BTreeMap::len).unwrap_or_default().into_keys().collect()
}

async fn until_arrived(webhook: &Webhook, topic: &str, acknowledged: &BTreeSet<u64>) {
    let missing = || acknowledged - &arrived(webhook, topic);
    let is_complete = holds_within(RETRY_PAUSES + WAIT, || missing().is_empty()).await;
    assert!(is_complete, "the readings {:?} are missing on {topic}", missing());
    eprintln!("all {} acknowledged readings arrived on {topic}", acknowledged.len());
}

/// Returns the acknowledged readings. After a failure, the gateway moves to the next node.
async fn keep_reporting(cluster: Arc<Cluster>, gateway: usize, mut ending: Ending) -> BTreeSet<u64> {
    let (mut acknowledged, mut wire) = (BTreeSet::new(), None);
    let (login, mut node, mut next) =
        (GATEWAYS[gateway], gateway % cluster.size(), gateway as u64 * READINGS_MAX);
    while !ending.is_due(acknowledged.len()) {
        let readings: Vec<u64> = (next..next + READINGS_PER_MESSAGE).collect();
        next += READINGS_PER_MESSAGE;
        wire = timeout(PATIENCE, report(&cluster, node, login, wire.take(), &readings)).await.ok().flatten();
        match wire {
            Some(_) => acknowledged.extend(readings),
            None => node = (node + 1) % cluster.size(),
        }
        let_time_pass(PERIOD).await;
    }
    acknowledged
}

/// Returns the connection if the report was acknowledged.
async fn report(
    cluster: &Cluster,
    node: usize,
    login: &str,
    wire: Option<Wire>,
    readings: &[u64],
) -> Option<Wire> {
    let mut wire = match wire {
        Some(wire) => wire,
        None => connect(cluster, node, &Connect::new("").login(login, PASSWORD).keep_alive_s(0)).await?.0,
    };
    let payload = json!(readings).to_string();
    let message = Message { packet_identifier: 1, ..Message::new("up/meter", payload.as_bytes(), 1) };
    (request(&mut wire, &message.encode(), drop).await? == Packet::PubAck(1)).then_some(wire)
}
