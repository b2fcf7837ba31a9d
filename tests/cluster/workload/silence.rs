//! A registry with `silent_after`: reporters that stay connected, sleepers that connect only to report, and a dead
//! device.
//!
//! Faults must not make a healthy device silent, and the dead device gets at most one `silent` event. A run that lasts
//! for three grace periods requires that event. An output collects the events, because a subscriber would miss some.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rookery_harness::{
    api::Entity,
    cluster::Cluster,
    fixture::PASSWORD,
    packet::{self, Connect, Message, Packet},
    runtime::{WAIT, eventually, holds_within, let_time_pass},
    webhook::Webhook,
    wire::Wire,
};
use serde_json::Value;
use tokio::{task::JoinSet, time::timeout};
use tonic::Code;

use super::requests::{PATIENCE, connect, request, start_webhook};

/// The first data format with `silent_after`.
const SILENCE_FORMAT: u64 = 7;
/// Three periods of a sleeper, and not above the grace period, which would otherwise grow with it.
const THRESHOLD: &str = "90s";
/// The minimum grace period after a fault, with normal and with tiny thresholds.
const GRACE: Duration = Duration::from_mins(10);
const TINY_GRACE: Duration = Duration::from_secs(90);
/// Faults postpone `silent` by at most this many grace periods.
const GRACES_MAX: u32 = 3;
/// The documented delay of `silent` after its deadline.
const EVENT_DELAY_MAX: Duration = Duration::from_secs(60);

const REPORTER: Habit = Habit { period: Duration::from_secs(3), stays_connected: true };
const SLEEPER: Habit = Habit { period: Duration::from_secs(30), stays_connected: false };

/// How a healthy device reports.
#[derive(Clone, Copy)]
struct Habit {
    period: Duration,
    stays_connected: bool,
}

/// The running devices, and the target of their events.
pub struct Silence {
    cluster: Arc<Cluster>,
    registry: Entity,
    healthy: Vec<Entity>,
    dead: Entity,
    webhook: Webhook,
    tasks: JoinSet<()>,
    /// How long to wait for the dead device's event at the end. `None` if the run is too short to require the event.
    final_wait: Option<Duration>,
}

struct Sensor {
    cluster: Arc<Cluster>,
    device: Entity,
    /// The node of the current or next connection.
    node: usize,
    wire: Option<Wire>,
}

impl Silence {
    /// Creates the devices on a healthy cluster, before faults that last for `total`. Returns `None` if the cluster's
    /// data format has no `silent_after`.
    pub async fn start(cluster: &Arc<Cluster>, total: Duration) -> Option<Self> {
        let format = eventually("the status of the cluster", async || cluster.status(0).ok()).await.format;
        if format < SILENCE_FORMAT {
            eprintln!("data format {format} has no silent devices");
            return None;
        }
        let api = cluster.api(0);
        let registry = api.create_registry().await.expect("a registry is created");
        set_threshold(cluster, &registry, THRESHOLD);
        let create_sensor = async |node: usize| {
            let device = api.create_device(&registry, &[]).await.expect("a device is created");
            let device = Entity::Device(device.id);
            api.add_password(&device, PASSWORD).await.expect("a password is added");
            let mut sensor = Sensor { cluster: Arc::clone(cluster), device, node, wire: None };
            eventually("the first report", async || sensor.report().await).await;
            sensor
        };
        let dead = create_sensor(0).await.device;
        let (mut healthy, mut tasks) = (Vec::new(), JoinSet::new());
        for (number, habit) in [REPORTER, REPORTER, SLEEPER, SLEEPER].into_iter().enumerate() {
            let sensor = create_sensor(number % cluster.size()).await;
            healthy.push(sensor.device.clone());
            tasks.spawn(sensor.live(habit));
        }
        let webhook = create_output(cluster, &registry).await;
        let postponement_max = grace(cluster) * GRACES_MAX;
        let final_wait = (total >= postponement_max).then_some(postponement_max + EVENT_DELAY_MAX);
        if final_wait.is_some() {
            // If a crash lost its only activity, the device would count as never connected, and would not be watched.
            cluster.wait_until("the dead device's report is stored", || has_stored_report(cluster, &dead));
        }
        Some(Self { cluster: Arc::clone(cluster), registry, healthy, dead, webhook, tasks, final_wait })
    }

    /// Checks the events on a healed cluster, and turns the setting off, so that the log can come to rest.
    pub async fn finish(mut self) {
        if let Some(limit) = self.final_wait {
            let is_silent = holds_within(limit, || !self.events(&self.dead).is_empty()).await;
            assert!(is_silent, "the dead device has no `silent` event {limit:?} after the last fault");
        }
        set_threshold(&self.cluster, &self.registry, "never");
        self.tasks.shutdown().await;

        // A device's events arrive in order, so its history is complete once `deleted` has arrived.
        let api = self.cluster.api(0);
        for device in self.devices() {
            let delete = async || match api.delete(device).await {
                Err(status) if status.code() != Code::NotFound => None,
                _ => Some(()),
            };
            eventually("the device is deleted", delete).await;
        }
        let has_ended = |device: &Entity| self.events(device).iter().any(|kind| kind == "deleted");
        let is_complete = holds_within(WAIT * 2, || self.devices().all(has_ended)).await;
        assert!(is_complete, "a `deleted` event is missing: {:#?}", self.webhook.bodies("/"));

        for device in &self.healthy {
            assert_eq!(self.events(device), ["deleted"], "the healthy device {}", device.id());
        }
        let events = self.events(&self.dead);
        eprintln!("the healthy devices were never silent, and the dead device had the events {events:?}");
        // The deletion can overtake the `resumed` that follows from turning the setting off.
        let alternates = events == ["silent", "resumed", "deleted"] || events == ["silent", "deleted"];
        let is_too_early = self.final_wait.is_none() && events == ["deleted"];
        assert!(alternates || is_too_early, "the dead device had the events {events:?}");
        let bodies = self.webhook.bodies("/");
        let is_reported = |body: &String| event_in(body)["reported"] == true;
        assert!(!bodies.iter().any(is_reported), "the dead device has resumed by a report: {bodies:#?}");
    }

    fn devices(&self) -> impl Iterator<Item = &Entity> {
        self.healthy.iter().chain([&self.dead])
    }

    /// The types of a device's events, in the order of `sequence` and without the output's duplicates.
    fn events(&self, device: &Entity) -> Vec<String> {
        let mut types = BTreeMap::new();
        for body in self.webhook.bodies("/") {
            let event = event_in(&body);
            if event["device_id"] == device.id() {
                let sequence = event["sequence"].as_u64().expect("an event has a sequence");
                types.insert(sequence, event["type"].as_str().expect("an event has a type").to_owned());
            }
        }
        types.into_values().collect()
    }
}

impl Sensor {
    async fn live(mut self, habit: Habit) {
        loop {
            if !habit.stays_connected {
                self.disconnect().await;
            }
            let_time_pass(habit.period).await;
            // A report that no node accepts is lost: the device does not try again before its next period.
            let _ = self.report().await;
        }
    }

    /// Tries each node once, as a load balancer would. Returns `None` if none has acknowledged the report.
    async fn report(&mut self) -> Option<()> {
        for _ in 0..self.cluster.size() {
            if timeout(PATIENCE, self.publish()).await == Ok(Some(())) {
                return Some(());
            }
            self.wire = None;
            self.node = (self.node + 1) % self.cluster.size();
        }
        None
    }

    async fn publish(&mut self) -> Option<()> {
        if self.wire.is_none() {
            let login = Connect::new("").login(self.device.id(), PASSWORD).keep_alive_s(0);
            self.wire = Some(connect(&self.cluster, self.node, &login).await?.0);
        }
        let reading = Message { packet_identifier: 1, ..Message::new("$me/device/events", b"21.5", 1) };
        let answer = request(self.wire.as_mut()?, &reading.encode(), drop).await?;
        (answer == Packet::PubAck(1)).then_some(())
    }

    /// The next connection goes to the next node.
    async fn disconnect(&mut self) {
        if let Some(mut wire) = self.wire.take() {
            // The node may have failed since the report.
            let _ = wire.send(&packet::DISCONNECT).await;
        }
        self.node = (self.node + 1) % self.cluster.size();
    }
}

/// The lifecycle event in a record of the output.
fn event_in(body: &str) -> Value {
    let mut record: Value = serde_json::from_str(body).expect("a record is JSON");
    record["payload"].take()
}

fn grace(cluster: &Cluster) -> Duration {
    let node = cluster.node(0);
    let is_tiny = node.launched_as().environment.iter().any(|(name, _)| name == "ROOKERY_TEST_THRESHOLDS");
    if is_tiny { TINY_GRACE } else { GRACE }
}

fn set_threshold(cluster: &Cluster, registry: &Entity, threshold: &str) {
    let arguments = ["registry", "update", "--id", registry.id(), "--silent-after", threshold];
    cluster
        .wait_until(&format!("{arguments:?} succeeds"), || cluster.command(0, &arguments).status.success());
}

/// Asks a node to which the device has not connected, and which therefore knows only what is in the catalog.
fn has_stored_report(cluster: &Cluster, device: &Entity) -> bool {
    let printed = cluster.command(1, &["device", "find", device.id(), "--format", "json"]).stdout;
    serde_json::from_slice::<Value>(&printed).is_ok_and(|rows| rows[0]["last_report_time"].is_string())
}

async fn create_output(cluster: &Cluster, registry: &Entity) -> Webhook {
    let webhook = start_webhook(cluster).await;
    let url = webhook.url();
    let mut arguments = vec!["output", "create", "silence", "--registry-id", registry.id(), "--http", &url];
    for filter in ["$lifecycle/+/silent", "$lifecycle/+/resumed", "$lifecycle/+/deleted"] {
        arguments.extend(["--topics", filter]);
    }
    cluster.run(0, &arguments);
    webhook
}
