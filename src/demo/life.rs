//! What goes on in the greenhouse while the user watches it in the console: most devices send telemetry, and some are
//! offline, each for another reason.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use rookery_cli::arguments::ClientArguments;
use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::client::Client;
use rookery_engine::verify::generate;
use serde_json::json;
use tokio::time::sleep;

use super::DemoError;
use super::fleet::{DemoFleet, self_signed};
use super::story::{certificate, login, open, publish};

/// Name, area, what it measures, and around which value.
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

/// Time between two values of a sensor.
const PERIOD: Duration = Duration::from_secs(3);

/// Time in which its devices are connected one after the other.
const ARRIVAL: Duration = Duration::from_millis(200);

/// Adds the devices and runs them until this is dropped.
pub async fn go_on(client: &ClientArguments, mqtts: SocketAddr, fleet: &DemoFleet) -> Result<(), DemoError> {
    let mut api = Client::new(client)?;
    let mut sensors = Vec::new();
    for (number, (name, area, measures, value)) in SENSORS.into_iter().enumerate() {
        let connection = add(&mut api, fleet, mqtts, name, area).await?;
        sensors.push(measure(
            client,
            connection,
            ARRIVAL * u32::try_from(number).unwrap_or(0),
            measures,
            value,
        ));
    }
    let offline = offline(client, &mut api, fleet, mqtts);
    let (_, offline) = tokio::join!(join_all(sensors), offline);
    offline
}

/// Registers a device with a password; returns how it logs in.
async fn add(
    api: &mut Client,
    fleet: &DemoFleet,
    mqtts: SocketAddr,
    name: &str,
    area: &str,
) -> Result<MqttConnection, DemoError> {
    let password = generate::password();
    let labels = json!({ "area": area });
    let id = fleet.add_device(api, json!({ "name": name, "labels": labels, "password": &*password })).await?;
    Ok(login(mqtts, &id, &password))
}

/// Sends a value that wanders a little, until the node ends.
async fn measure(
    client: &ClientArguments,
    connection: MqttConnection,
    delay: Duration,
    measures: &str,
    around: f64,
) {
    sleep(delay).await;
    let Ok(mut session) = open(client, &connection).await else { return };
    for step in 0_u32.. {
        let value = around * (1.0 + 0.03 * (f64::from(step) / 9.0 + around).sin());
        let payload = format!("{{\"{measures}\": {value:.1}}}");
        if publish(&mut session, &format!("$me/device/events/{measures}"), payload.as_bytes()).await.is_err()
        {
            return;
        }
        sleep(PERIOD).await;
    }
}

/// Devices that need attention. That their clients fail is the point.
async fn offline(
    client: &ClientArguments,
    api: &mut Client,
    fleet: &DemoFleet,
    mqtts: SocketAddr,
) -> Result<(), DemoError> {
    add(api, fleet, mqtts, "weather-station", "roof").await?;
    let mut old_password = add(api, fleet, mqtts, "pump-1", "south").await?;
    old_password.password = Some("the-password-before".into());
    let _ = open(client, &old_password).await;
    let camera = add(api, fleet, mqtts, "camera-1", "roof").await?;
    if let Ok(mut session) = open(client, &camera).await {
        let _ = publish(&mut session, &format!("$devices/{}/events/motion", fleet.valve), b"1").await;
    }
    let door = add(api, fleet, mqtts, "door-1", "north").await?;
    // Dropped without DISCONNECT, as in a power cut.
    drop(open(client, &door).await);
    let directory = fleet.thermometer_certificate.parent().unwrap_or_else(|| Path::new("."));
    let (unknown, key, _) = self_signed(directory, "from-the-shelf")?;
    let _ = open(client, &certificate(mqtts, &unknown, &key)).await;
    Ok(())
}
