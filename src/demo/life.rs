//! Background activity that fills the console's charts: sensors send telemetry, one device sleeps, a backend connects
//! periodically, and several devices are offline for different reasons.

use std::time::Duration;

use futures::future::join_all;
use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::client::Client;
use serde_json::json;
use tokio::time::{sleep, timeout_at};

use super::device::{AwakeDevice, DeviceMemory};
use super::fleet::{DemoFleet, self_signed};
use super::site::DemoSite;
use super::story::{Incoming, acknowledge, certificate, login, now, publish, subscribe};
use super::{DemoError, silence};

/// Each sensor's name, area, measured quantity and mean value.
const SENSORS: [(&str, &str, &str, f64); 8] = [
    ("soil-1", "north", "moisture", 41.0),
    ("soil-2", "north", "moisture", 38.0),
    ("soil-3", "south", "moisture", 44.0),
    ("air-1", "north", "temperature", 22.5),
    ("air-2", "south", "temperature", 24.0),
    ("light-1", "north", "lux", 8200.0),
    ("light-2", "south", "lux", 9100.0),
    ("tank-1", "south", "level", 73.0),
];

/// Seconds between sensor readings, until the twin's config changes the interval.
const INTERVAL_S: u64 = 3;

/// Readings per state report. State is stored, so it is more expensive than telemetry.
const VALUES_PER_STATE: u32 = 4;

/// Delay between the first connections of consecutive sensors.
const ARRIVAL: Duration = Duration::from_millis(200);

/// The sprinkler stays awake until it has had no message for this long.
const AWAKE: Duration = Duration::from_secs(3);

/// How long the archive backend stays offline, then online, so that its backlog rises and falls.
const ARCHIVE_TURNS: [Duration; 2] = [Duration::from_secs(40), Duration::from_secs(5)];

/// Reconnect delay for sensors and for the device with an unregistered certificate.
const RETRY: Duration = Duration::from_secs(25);

/// Reconnect delay for sensors in a cluster, where they move to another node while theirs is down.
const CLUSTER_RETRY: Duration = Duration::from_secs(2);

/// The connection settings of the devices that keep running.
pub struct BackgroundFleet {
    /// In the order of [`SENSORS`].
    sensors: Vec<MqttConnection>,
    pub boiler: MqttConnection,
    unregistered: MqttConnection,
}

impl BackgroundFleet {
    /// Creates the devices.
    pub async fn create(site: &DemoSite, fleet: &DemoFleet) -> Result<Self, DemoError> {
        let (mut api, mut sensors) = (site.api()?, Vec::new());
        for (name, area, ..) in SENSORS {
            sensors.push(add(&mut api, fleet, name, area).await?);
        }
        let boiler = add(&mut api, fleet, silence::DEVICE, silence::AREA).await?;
        silence::set_threshold(&mut api, fleet).await?;
        offline(site, &mut api, fleet).await?;
        let (unknown, key, _) = self_signed(&site.data_dir, "from-the-shelf")?;
        Ok(Self { sensors, boiler, unregistered: certificate(&unknown, &key) })
    }

    /// Runs the devices until the future is dropped, whatever the user does to them or to the nodes.
    pub async fn run(&self, site: &DemoSite, fleet: &DemoFleet, sprinkler: DeviceMemory) {
        let retry = if site.is_cluster() { CLUSTER_RETRY } else { RETRY };
        let sensors = (0..).zip(SENSORS).zip(&self.sensors);
        let sensors = sensors.map(|((number, (.., measures, value)), connection)| async move {
            sleep(ARRIVAL * number).await;
            let mut memory = DeviceMemory::new(INTERVAL_S, 0.0);
            loop {
                let _ = measure(site, connection, &mut memory, (measures, value), number).await;
                sleep(retry).await;
            }
        });
        tokio::join!(
            join_all(sensors),
            wake_and_sleep(site, login(&fleet.sprinkler, &fleet.sprinkler_password), sprinkler),
            archive(site, fleet),
            silence::run(site, &self.boiler, retry),
            retry_unregistered(site, &self.unregistered),
        );
    }
}

/// Creates a device with a password, and returns its connection settings.
async fn add(
    api: &mut Client,
    fleet: &DemoFleet,
    name: &str,
    area: &str,
) -> Result<MqttConnection, DemoError> {
    let (id, password) = fleet.add_device(api, name, json!({ "area": area })).await?;
    Ok(login(&id, &password))
}

/// A value that oscillates within 3% of `around`.
fn wander(around: f64, step: u32) -> f64 {
    around * (1.0 + 0.03 * (f64::from(step) / 9.0 + around).sin())
}

/// Sends the values of the sensor with this number, for as long as it is connected.
async fn measure(
    site: &DemoSite,
    connection: &MqttConnection,
    memory: &mut DeviceMemory,
    (measures, around): (&str, f64),
    number: u32,
) -> Result<(), DemoError> {
    let mut sensor = AwakeDevice::wake(site, connection, memory).await?;
    let usual_temperature = if measures == "temperature" { around } else { 18.0 + f64::from(number) };
    for step in (0..=u32::MAX).cycle() {
        let (payload, began) = (format!("{{\"{measures}\": {:.1}}}", wander(around, step)), now());
        sensor.publish(&format!("$me/device/events/{measures}"), &payload).await?;
        sensor.memory.temperature = wander(usual_temperature, step);
        if step.is_multiple_of(VALUES_PER_STATE) {
            sensor.report().await?;
        }
        while sensor.react(began + Duration::from_secs(sensor.memory.interval_s)).await?.is_some() {}
    }
    Ok(())
}

/// Runs the sprinkler's cycle: sleep, connect, report, handle messages, disconnect.
async fn wake_and_sleep(site: &DemoSite, connection: MqttConnection, mut memory: DeviceMemory) {
    let usual_temperature = memory.temperature;
    for step in (0..=u32::MAX).cycle() {
        sleep(Duration::from_secs(memory.interval_s)).await;
        memory.temperature = wander(usual_temperature, step);
        let awake = async {
            let mut sprinkler = AwakeDevice::wake(site, &connection, &mut memory).await?;
            let reading = format!("{{\"temperature\": {:.1}}}", sprinkler.memory.temperature);
            sprinkler.publish("$me/device/events/temperature", &reading).await?;
            sprinkler.report().await?;
            sprinkler.fall_asleep(AWAKE).await
        };
        // The user may have disabled the device. Retry after the next sleep.
        let _ = awake.await;
    }
}

/// A backend with a persistent session that periodically fetches queued telemetry.
async fn archive(site: &DemoSite, fleet: &DemoFleet) {
    let connection = MqttConnection {
        client_id: Some("archive".into()),
        persistent: true,
        ..login(&fleet.registry, &fleet.registry_password)
    };
    let [offline_time, connected] = ARCHIVE_TURNS;
    let fetch = async |is_first: bool| -> Result<(), DemoError> {
        let mut session = site.open(&connection).await?;
        if is_first {
            subscribe(&mut session, "$devices/+/events/#").await?;
        }
        let deadline = now() + connected;
        while let Ok(message) = timeout_at(deadline, session.receive(|packet| Incoming::of(&packet))).await {
            if let Some(message) = message? {
                acknowledge(&mut session, &message).await?;
            }
        }
        Ok(session.close().await?)
    };
    for turn in (0..=u32::MAX).cycle() {
        // Subscribe only once: if the user deletes the session, no new backlog builds up.
        let _ = fetch(turn == 0).await;
        sleep(offline_time).await;
    }
}

/// Simulates devices that fail on purpose, so that the console has problems to diagnose.
async fn offline(site: &DemoSite, api: &mut Client, fleet: &DemoFleet) -> Result<(), DemoError> {
    add(api, fleet, "weather-station", "roof").await?;
    let mut old_password = add(api, fleet, "pump-1", "south").await?;
    old_password.password = Some("the-password-before".into());
    let _ = site.open(&old_password).await;
    let camera = add(api, fleet, "camera-1", "roof").await?;
    if let Ok(mut session) = site.open(&camera).await {
        let _ = publish(&mut session, &format!("$devices/{}/events/motion", fleet.valve), b"1").await;
    }
    let door = add(api, fleet, "door-1", "north").await?;
    // Dropped without DISCONNECT, as in a power cut.
    drop(site.open(&door).await);
    Ok(())
}

async fn retry_unregistered(site: &DemoSite, connection: &MqttConnection) {
    loop {
        // Succeeds once the user has created a device from this certificate.
        if let Ok(session) = site.open(connection).await {
            let _ = session.close().await;
        }
        sleep(RETRY).await;
    }
}
