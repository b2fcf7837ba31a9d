//! Meters that publish numbered readings to a backend with a persistent session. The backend and some of the meters
//! start on the leader, so they must move to another node when the leader is killed.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::join_all;
use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::mqtt::connection::MqttSession;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::status::CLUSTER_WAIT_MAX;
use super::tally::{METERS, MessageCount, MessageTally, Reading};
use crate::demo::DemoError;
use crate::demo::fleet::DemoFleet;
use crate::demo::site::DemoSite;
use crate::demo::story::{login, now, publish, receive, subscribe};

/// The delay between a PUBACK and the meter's next reading, during the scripted failover.
const READING_INTERVAL: Duration = Duration::from_millis(100);
/// The same afterwards, when the demo may run for hours.
const SLOW_READING_INTERVAL: Duration = Duration::from_millis(400);
/// The readings that each meter sends before the kill, without the killed node, and after its return.
const READINGS_PER_PHASE: u32 = 10;
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Outlasts every wait for the cluster.
const SESSION_EXPIRY_S: u32 = 600;

/// The meters, their backend, and the count of their messages.
pub struct MeterLoad<'a> {
    site: &'a DemoSite,
    meters: Vec<MqttConnection>,
    backend: MqttConnection,
    tally: RefCell<MessageTally>,
    interval: Cell<Duration>,
}

impl<'a> MeterLoad<'a> {
    /// Creates the meters, and returns the backend's subscribed session on the node `leader` too.
    pub async fn create(
        site: &'a DemoSite,
        fleet: &DemoFleet,
        leader: usize,
    ) -> Result<(Self, MqttSession), DemoError> {
        let (mut api, mut meters) = (site.api()?, Vec::new());
        for number in 1..=METERS {
            let name = format!("meter-{number}");
            let (id, password) = fleet.add_device(&mut api, &name, json!({ "role": "meter" })).await?;
            meters.push(login(&id, &password));
        }
        let backend = MqttConnection {
            client_id: Some("billing".into()),
            persistent: true,
            session_expiry_s: Some(SESSION_EXPIRY_S),
            ..login(&fleet.registry, &fleet.registry_password)
        };
        let mut session = site.open_at(leader, &backend).await?;
        subscribe(&mut session, "$devices/+/events/reading").await?;
        let (tally, interval) = (RefCell::default(), Cell::new(READING_INTERVAL));
        Ok((Self { site, meters, backend, tally, interval }, session))
    }

    /// Publishes and receives until the future is dropped.
    pub async fn run(&self, session: MqttSession) {
        let meters = (1..).zip(&self.meters).map(|(meter, connection)| self.run_meter(meter, connection));
        tokio::join!(join_all(meters), self.run_backend(session));
    }

    /// Lowers the message rate.
    pub fn slow_down(&self) {
        self.interval.set(SLOW_READING_INTERVAL);
    }

    /// Waits until every meter has had several more readings acknowledged.
    pub async fn until_every_meter_progresses(&self) -> Result<(), DemoError> {
        let goals = self.tally.borrow().acknowledged().map(|count| count + READINGS_PER_PHASE);
        let has_progressed =
            || self.tally.borrow().acknowledged().iter().zip(&goals).all(|(count, goal)| count >= goal);
        let late = |_| DemoError::NotDelivered("a meter's PUBACK", CLUSTER_WAIT_MAX.as_secs());
        timeout(CLUSTER_WAIT_MAX, until(has_progressed)).await.map_err(late)
    }

    /// Counts the readings that were acknowledged so far, once they have arrived, and begins a new count.
    pub async fn count(&self) -> MessageCount {
        let ends = self.tally.borrow().acknowledged();
        // After a timeout, the missing messages count as lost.
        let _ = timeout(CLUSTER_WAIT_MAX, until(|| self.tally.borrow().count(ends).lost() == 0)).await;
        let count = self.tally.borrow().count(ends);
        self.tally.borrow_mut().restart_at(ends);
        count
    }

    /// Begins a new count, and forgets the readings so far.
    pub fn restart_count(&self) {
        let mut tally = self.tally.borrow_mut();
        let ends = tally.acknowledged();
        tally.restart_at(ends);
    }

    /// As firmware does, the meter reconnects and resends until it gets the PUBACK.
    async fn run_meter(&self, meter: usize, connection: &MqttConnection) {
        let mut session = self.connect(connection).await;
        for reading in 0..u32::MAX {
            let (payload, began) = (json!(Reading { meter, reading }).to_string(), now());
            while publish(&mut session, "$me/device/events/reading", payload.as_bytes()).await.is_err() {
                session = self.connect(connection).await;
            }
            self.tally.borrow_mut().acknowledge(meter, now() - began);
            sleep(self.interval.get()).await;
        }
    }

    /// The subscription is part of the session, so it is not repeated.
    async fn run_backend(&self, mut session: MqttSession) {
        loop {
            let Ok(message) = receive(&mut session, "a reading").await else {
                session = self.connect(&self.backend).await;
                continue;
            };
            // The user can publish anything on these topics.
            if let Ok(reading) = serde_json::from_str(&message.payload) {
                self.tally.borrow_mut().receive(reading);
            }
        }
    }

    async fn connect(&self, connection: &MqttConnection) -> MqttSession {
        loop {
            sleep(RECONNECT_DELAY).await;
            if let Ok(session) = self.site.open(connection).await {
                return session;
            }
        }
    }
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(READING_INTERVAL).await;
    }
}
