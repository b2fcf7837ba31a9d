//! Kills the leader while meters publish to a backend with a persistent session. The backend and some of the meters are
//! connected to the leader, so they must move to another node.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::try_join_all;
use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::mqtt::connection::MqttSession;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::processes::{DemoCluster, node_name};
use super::status::{self, CLUSTER_WAIT_MAX};
use super::tally::MessageTally;
use crate::demo::fleet::DemoFleet;
use crate::demo::site::DemoSite;
use crate::demo::story::{login, now, publish, receive, subscribe};
use crate::demo::{DemoError, say};

const METERS: usize = 6;
/// The delay between a PUBACK and the meter's next reading.
const READING_INTERVAL: Duration = Duration::from_millis(100);
/// The readings that each meter sends before the kill, without the killed node, and after its return.
const READINGS_PER_PHASE: u32 = 10;
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Outlasts every wait of this step.
const SESSION_EXPIRY_S: u32 = 600;

/// Runs and prints the step. Fails if an acknowledged message does not reach the backend.
pub async fn demonstrate(
    site: &DemoSite,
    cluster: &mut DemoCluster,
    fleet: &DemoFleet,
) -> Result<(), DemoError> {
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
    let mut session = site.open_at(leader(site, cluster).await?, &backend).await?;
    subscribe(&mut session, "$devices/+/events/reading").await?;

    say(&format!("\nFailover: {METERS} meters publish with QoS 1 to a persistent session"))?;
    let load =
        MeterLoad { site, tally: RefCell::default(), sent: Default::default(), is_over: Cell::new(false) };
    let publishing = Box::pin(async {
        let meters = meters.iter().enumerate().map(|(meter, connection)| load.run_meter(meter, connection));
        tokio::try_join!(try_join_all(meters), kill_and_restart(&load, cluster))?;
        // After a timeout, the tally reports the missing messages as lost.
        let _ = timeout(CLUSTER_WAIT_MAX, until(|| load.tally.borrow().missing() == 0)).await;
        Ok::<_, DemoError>(())
    });
    tokio::select! {
        result = publishing => result?,
        () = load.run_backend(session, &backend) => {}
    }
    let tally = load.tally.take();
    say(&format!("  {}", tally.summary()))?;
    tally.verdict()
}

/// The leader's index, once the cluster is healthy.
async fn leader(site: &DemoSite, cluster: &mut DemoCluster) -> Result<usize, DemoError> {
    let found = status::until_healthy(site, cluster).await?.leader;
    let index = (0..site.nodes.len()).find(|node| node_name(*node) == found);
    index.ok_or(DemoError::Unexpected { what: "the leader", found, expected: "a node of the demo" })
}

async fn kill_and_restart(load: &MeterLoad<'_>, cluster: &mut DemoCluster) -> Result<(), DemoError> {
    load.until_every_meter_progresses().await;
    let victim = leader(load.site, cluster).await?;
    let (name, killed_at) = (node_name(victim), now());
    let report = |event: String| say(&format!("  {:4.1} s  {event}", (now() - killed_at).as_secs_f64()));
    report(format!("{name}, the leader, is killed with SIGKILL"))?;
    cluster.kill(victim)?;

    let status = status::until_elected(load.site, victim).await?;
    let term = status.nodes.iter().map(|node| node.term).max().unwrap_or_default();
    report(format!("{} is elected leader in Raft term {term}", status.leader))?;
    load.until_every_meter_progresses().await;

    cluster.restart(victim)?;
    status::until_healthy(load.site, cluster).await?;
    report(format!("{name} has restarted and caught up"))?;
    load.until_every_meter_progresses().await;
    load.is_over.set(true);
    Ok(())
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(READING_INTERVAL).await;
    }
}

/// The state that the meters, the backend and the script share.
struct MeterLoad<'a> {
    site: &'a DemoSite,
    tally: RefCell<MessageTally>,
    /// Each meter's number of acknowledged readings.
    sent: [Cell<u32>; METERS],
    is_over: Cell<bool>,
}

impl MeterLoad<'_> {
    /// Needs no timeout, because a meter that is stuck fails the step.
    async fn until_every_meter_progresses(&self) {
        let goals = self.sent.each_ref().map(|sent| sent.get() + READINGS_PER_PHASE);
        until(|| self.sent.iter().zip(goals).all(|(sent, goal)| sent.get() >= goal)).await;
    }

    /// Publishes numbered readings. As firmware does, the meter reconnects and resends until it gets the PUBACK.
    async fn run_meter(&self, meter: usize, connection: &MqttConnection) -> Result<(), DemoError> {
        let (mut session, sent) = (self.site.open(connection).await?, &self.sent[meter]);
        while !self.is_over.get() {
            let (payload, began) = (json!({ "meter": meter + 1, "reading": sent.get() }).to_string(), now());
            let delivery = async {
                while publish(&mut session, "$me/device/events/reading", payload.as_bytes()).await.is_err() {
                    session = self.reconnect(connection).await;
                }
            };
            let late = |_| DemoError::NotDelivered("a meter's PUBACK", CLUSTER_WAIT_MAX.as_secs());
            timeout(CLUSTER_WAIT_MAX, delivery).await.map_err(late)?;
            self.record_puback(payload, now() - began);
            sent.set(sent.get() + 1);
            sleep(READING_INTERVAL).await;
        }
        // Every reading is acknowledged, so a broken connection no longer matters.
        let _ = session.close().await;
        Ok(())
    }

    fn record_puback(&self, payload: String, pause: Duration) {
        let mut tally = self.tally.borrow_mut();
        tally.acknowledged.insert(payload);
        tally.longest_pause = tally.longest_pause.max(pause);
    }

    /// Receives until the future is dropped. The subscription is part of the session, so it is not repeated.
    async fn run_backend(&self, mut session: MqttSession, connection: &MqttConnection) {
        loop {
            match receive(&mut session, "a reading").await {
                Ok(message) => _ = self.tally.borrow_mut().received.insert(message.payload),
                Err(_) => session = self.reconnect(connection).await,
            }
        }
    }

    async fn reconnect(&self, connection: &MqttConnection) -> MqttSession {
        loop {
            sleep(RECONNECT_DELAY).await;
            if let Ok(session) = self.site.open(connection).await {
                return session;
            }
        }
    }
}
