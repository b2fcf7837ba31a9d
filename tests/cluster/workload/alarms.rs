//! Doors that open and close while nodes fail, and alarm rules that watch them.
//!
//! A webhook gets the doors' messages in the order in which they were queued, and the alarms' events. Without `for`,
//! the events must follow exactly from those messages. With `for`, a door that was surely open for long must raise, one
//! that surely was not must not, and faults may decide the others either way.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use rookery_harness::{
    cluster::Cluster,
    fixture::PASSWORD,
    packet::{Connect, Message, Packet},
    runtime::{WAIT, holds_within, let_time_pass},
    webhook::Webhook,
    wire::Wire,
};
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

use super::requests::{PATIENCE, connect, request, start_webhook};

/// Each door, and the kind of topic on which it reports.
const DOORS: [(&str, &str); 4] =
    [("door-a", "events"), ("door-b", "events"), ("door-c", "state"), ("door-d", "state")];
const FOR: Duration = Duration::from_secs(5);
/// Allows for the skew between the nodes' clocks.
const MARGIN: Duration = Duration::from_secs(2);
/// The cluster may record a longer gap in its service as downtime, which does not count toward `for`.
const SERVICE_GAP_MAX: Duration = Duration::from_secs(3);
/// Whether the door is open, and the milliseconds until its next message. The longest pause races with the timer.
const CYCLE: [(bool, u64); 8] =
    [(true, 0), (false, 0), (true, 500), (true, 500), (false, 500), (true, 8500), (false, 500), (false, 500)];
/// The webhook's output can be in its longest pause between retries when the faults end.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// A run of this length must have a door that was surely open for long, and then closed.
const LONG_RUN: Duration = Duration::from_secs(240);

/// The running doors, and the target of their messages and events.
pub struct Alarms {
    webhook: Webhook,
    is_ending: watch::Sender<bool>,
    doors: Vec<JoinHandle<Vec<DoorMessage>>>,
    service: JoinHandle<Vec<Instant>>,
}

/// One attempt to publish. Its index is the number in its payload.
struct DoorMessage {
    sent_at: Instant,
    acknowledged_at: Option<Instant>,
}

/// The numbers of the messages that open a door and close it again.
type Episode = (usize, Option<usize>);

impl Alarms {
    /// Needs a healthy cluster.
    pub async fn start(cluster: &Arc<Cluster>) -> Self {
        let webhook = start_webhook(cluster).await;
        let topics = ["$devices/+/events", "$devices/+/state", "$lifecycle/+/alarm"];
        let mut outputs = vec![json!({ "name": "web", "topics": topics, "http": { "url": webhook.url() } })];
        for kind in ["events", "state"] {
            for (name, for_s) in [("instant", 0), ("lasting", FOR.as_secs())] {
                outputs.push(json!({
                    "name": format!("{name}-{kind}"),
                    "topics": [format!("$devices/+/{kind}")],
                    "alarm": { "raise": "json.open", "for": format!("{for_s}s") },
                    "fields": { "number": "json.number" },
                }));
            }
        }
        let devices =
            DOORS.map(|(id, _)| json!({ "id": id, "passwords": { "main": { "file": "password" } } }));
        let registry = json!({ "name": "doors", "devices": devices, "outputs": outputs });
        let directory = tempfile::tempdir().expect("a temporary directory");
        let fleet = directory.path().join("fleet.yaml");
        std::fs::write(directory.path().join("password"), PASSWORD).expect("the password is written");
        std::fs::write(&fleet, json!({ "registries": [registry] }).to_string())
            .expect("the fleet file is written");
        cluster.run(0, &["apply", "-f", &fleet.to_string_lossy()]);
        let (is_ending, ending) = watch::channel(false);
        let start = |door| tokio::spawn(keep_swinging(Arc::clone(cluster), door, ending.clone()));
        let service = tokio::spawn(watch_service(Arc::clone(cluster), ending.clone()));
        Self { webhook, is_ending, doors: (0..DOORS.len()).map(start).collect(), service }
    }

    /// Checks the events on a healed cluster.
    pub async fn finish(self) {
        self.is_ending.send_replace(true);
        let served = self.service.await.expect("watching the nodes does not panic");
        let mut demanded = 0;
        for (door, task) in DOORS.into_iter().zip(self.doors) {
            let sent = task.await.expect("the door does not panic");
            let verdict = || check(&self.webhook, door, &sent, &served);
            holds_within(RETRY_PAUSE + WAIT, || verdict().is_ok()).await;
            demanded += verdict().unwrap_or_else(|error| panic!("{}: {error}", door.0));
        }
        eprintln!("{demanded} closed episodes had to raise a lasting alarm");
        let is_long = served.first().is_some_and(|first| first.elapsed() > LONG_RUN);
        assert!(demanded > 0 || !is_long, "the faults have excused every lasting alarm");
    }
}

/// The door's last message opens it, so its events are complete once both rules have raised for that message.
/// Returns how many closed episodes had to raise a lasting alarm.
fn check(
    webhook: &Webhook,
    (door, kind): (&str, &str),
    sent: &[DoorMessage],
    served: &[Instant],
) -> Result<usize, String> {
    let (mut ids, mut messages, mut events) = (BTreeSet::new(), Vec::new(), BTreeMap::new());
    for body in webhook.bodies("/") {
        let mut record: Value = serde_json::from_str(&body).expect("a record is JSON");
        if record["device_id"] == door && ids.insert(record["id"].to_string()) {
            let payload = record["payload"].take();
            match payload["sequence"].as_u64() {
                Some(sequence) => drop(events.insert(sequence, payload)),
                None => messages.push((number_in(&payload), payload["open"] == true)),
            }
        }
    }
    let is_queued = |number: &usize| messages.iter().any(|(queued, _)| queued == number);
    if let Some(lost) = (0..sent.len()).find(|it| sent[*it].acknowledged_at.is_some() && !is_queued(it)) {
        return Err(format!("the acknowledged message {lost} is missing"));
    }
    let changes = messages.chunk_by(|first, second| first.1 == second.1).map(|run| run[0]);
    let changes: Vec<_> = changes.skip_while(|(_, is_open)| !is_open).map(|(number, _)| number).collect();
    let episodes: Vec<Episode> = changes.chunks(2).map(|pair| (pair[0], pair.get(1).copied())).collect();

    let instant = alarms_of(&events, &format!("instant-{kind}"))?;
    if instant != episodes {
        return Err(format!("the door was open during {episodes:?}, but the alarms were {instant:?}"));
    }
    let lasting = alarms_of(&events, &format!("lasting-{kind}"))?;
    let allowed = |episode: &&Episode| {
        must_raise(**episode, sent, served).unwrap_or_else(|| lasting.contains(*episode))
    };
    let expected: Vec<Episode> = episodes.iter().filter(allowed).copied().collect();
    if lasting != expected {
        return Err(format!(
            "the door was open for long during {expected:?}, but the alarms were {lasting:?}"
        ));
    }
    Ok(episodes.iter().filter(|it| it.1.is_some() && must_raise(**it, sent, served) == Some(true)).count())
}

fn number_in(object: &Value) -> usize {
    object["number"].as_u64().expect("a message and the fields of an event have a number") as usize
}

/// The alarms of a rule, whose events must alternate.
fn alarms_of(events: &BTreeMap<u64, Value>, rule: &str) -> Result<Vec<Episode>, String> {
    let own: Vec<_> = events.values().filter(|event| event["alarm"] == rule).collect();
    let alarm = |pair: &[&Value]| {
        let is_pair = pair[0]["state"] == "raised"
            && pair
                .get(1)
                .is_none_or(|it| it["state"] == "cleared" && it["raised_time"] == pair[0]["raised_time"]);
        let episode = (number_in(&pair[0]["fields"]), pair.get(1).map(|it| number_in(&it["fields"])));
        is_pair.then_some(episode).ok_or_else(|| format!("{rule} has the events {pair:?}"))
    };
    own.chunks(2).map(alarm).collect()
}

/// `None` if either is right.
fn must_raise((opening, closing): Episode, sent: &[DoorMessage], served: &[Instant]) -> Option<bool> {
    let Some(closing) = closing else { return Some(true) };
    let (opened, closed) = (&sent[opening], &sent[closing]);
    if closed.acknowledged_at? + MARGIN < opened.sent_at + FOR && opening < closing {
        return Some(false);
    }
    let (from, to) = (opened.acknowledged_at?, closed.sent_at);
    let between = served.iter().copied().filter(|at| (from..to).contains(at));
    let times: Vec<_> = [from].into_iter().chain(between).chain([to]).collect();
    let has_downtime = times.array_windows().any(|&[earlier, later]| later - earlier > SERVICE_GAP_MAX);
    (closing == opening + 1 && from + FOR + MARGIN < to && !has_downtime).then_some(true)
}

/// The times at which a node was seen to be ready. A connection proves nothing, because a fenced node keeps it.
async fn watch_service(cluster: Arc<Cluster>, ending: watch::Receiver<bool>) -> Vec<Instant> {
    let (mut served, mut node) = (Vec::new(), 0);
    while !*ending.borrow() {
        let cluster_to_ask = Arc::clone(&cluster);
        if spawn_blocking(move || cluster_to_ask.is_ready(node)).await.expect("asking does not panic") {
            served.push(Instant::now());
        } else {
            node = (node + 1) % cluster.size();
        }
        let_time_pass(Duration::from_millis(500)).await;
    }
    served
}

/// After a failure, the door moves to the next node. It ends with two acknowledged messages that close and open it.
async fn keep_swinging(
    cluster: Arc<Cluster>,
    door: usize,
    ending: watch::Receiver<bool>,
) -> Vec<DoorMessage> {
    let (mut sent, mut wire, mut node) = (Vec::<DoorMessage>::new(), None, door % cluster.size());
    let (mut cycle, mut last_steps) = (CYCLE.into_iter().cycle().skip(2 * door), vec![(true, 0), (false, 0)]);
    let mut attempts_left = 20;
    while let Some(&last_step) = last_steps.last() {
        let is_ending = *ending.borrow();
        let (is_open, pause_ms) =
            if is_ending { last_step } else { cycle.next().expect("a cycle has no end") };
        let (sent_at, payload) =
            (Instant::now(), json!({ "open": is_open, "number": sent.len() }).to_string());
        let attempt = report(&cluster, node, DOORS[door], wire.take(), &payload);
        wire = timeout(PATIENCE, attempt).await.ok().flatten();
        sent.push(DoorMessage { sent_at, acknowledged_at: wire.is_some().then(Instant::now) });
        if wire.is_some() {
            last_steps.pop_if(|_| is_ending);
            let_time_pass(Duration::from_millis(pause_ms)).await;
        } else {
            attempts_left -= u32::from(is_ending);
            assert!(attempts_left > 0, "the healed cluster does not acknowledge a door's message");
            node = (node + 1) % cluster.size();
            let_time_pass(Duration::from_secs(1)).await;
        }
    }
    sent
}

/// Returns the connection if the message was acknowledged.
async fn report(
    cluster: &Cluster,
    node: usize,
    (login, kind): (&str, &str),
    wire: Option<Wire>,
    payload: &str,
) -> Option<Wire> {
    let mut wire = match wire {
        Some(wire) => wire,
        None => connect(cluster, node, &Connect::new("").login(login, PASSWORD).keep_alive_s(0)).await?.0,
    };
    let topic = format!("$devices/{login}/{kind}");
    let message = Message { packet_identifier: 1, ..Message::new(&topic, payload.as_bytes(), 1) };
    (request(&mut wire, &message.encode(), drop).await? == Packet::PubAck(1)).then_some(wire)
}
