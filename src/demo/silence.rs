//! A device that stays connected but stops publishing, until the node marks it as silent.

use std::time::Duration;

use prost_reflect::Value;
use rookery_cli::arguments::ClientArguments;
use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::client::Client;
use serde_json::json;
use tokio::time::sleep;

use super::device::{AwakeDevice, DeviceMemory};
use super::fleet::{DemoFleet, text_of};
use super::story::now;
use super::{DemoError, say};

const SETTINGS: &str = "rookery.fleet.v1.SettingsService";
const STATUS: &str = "rookery.fleet.v1.StatusService";

/// The device's name.
pub const DEVICE: &str = "boiler-1";
/// The device's `area` label. Only this area has a threshold, so no other device becomes silent.
pub const AREA: &str = "cellar";

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long the device waits for a message before it starts waiting again.
const IDLE: Duration = Duration::from_secs(3600);

/// Sets the threshold, runs the device, and prints its diagnosis once it is marked.
pub async fn run(
    client: &ClientArguments,
    fleet: &DemoFleet,
    boiler: &MqttConnection,
) -> Result<(), DemoError> {
    let mut api = Client::new(client)?;
    let setting = format!("area={AREA}:10s");
    api.call(SETTINGS, "UpdateSettings", json!({ "space_id": fleet.registry, "silent_after": setting }))
        .await?;
    say(&format!(
        "{DEVICE} stays connected but stops publishing, and will be marked as silent within a minute."
    ))?;
    let running = async {
        // The user may disable or disconnect the device.
        let _ = Box::pin(publish_once(client, boiler)).await;
        Ok(())
    };
    tokio::try_join!(running, announce(&mut api, boiler)).map(drop)
}

/// Publishes one reading, and then only pings. The device still answers a command or config, and so resumes.
async fn publish_once(client: &ClientArguments, connection: &MqttConnection) -> Result<(), DemoError> {
    let mut memory = DeviceMemory::new(3, 61.5);
    let mut boiler = AwakeDevice::wake(client, connection, &mut memory).await?;
    boiler.publish("$me/device/events/temperature", r#"{"temperature": 61.5}"#).await?;
    loop {
        boiler.react(now() + IDLE).await?;
    }
}

/// Polls the device's status until the device is marked, or the user deletes it.
async fn announce(api: &mut Client, boiler: &MqttConnection) -> Result<(), DemoError> {
    while let Ok(status) = api.call(STATUS, "GetDeviceStatus", json!({ "device_id": boiler.username })).await
    {
        if status.get_field_by_name("silent").as_deref().and_then(Value::as_bool) == Some(true) {
            return say(&format!("\n{DEVICE} is silent. {}", text_of(&status, "sentence")));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
