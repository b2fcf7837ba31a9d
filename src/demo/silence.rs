//! A device that stays connected but stops publishing, until the node marks it as silent.

use std::time::Duration;

use prost_reflect::Value;
use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::client::Client;
use serde_json::json;
use tokio::time::sleep;

use super::device::{AwakeDevice, DeviceMemory};
use super::fleet::{DemoFleet, text_of};
use super::site::DemoSite;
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
const IDLE: Duration = Duration::from_hours(1);

/// Sets `silent_after` for the device's area.
pub async fn set_threshold(api: &mut Client, fleet: &DemoFleet) -> Result<(), DemoError> {
    let setting = format!("area={AREA}:10s");
    api.call(SETTINGS, "UpdateSettings", json!({ "space_id": fleet.registry, "silent_after": setting }))
        .await?;
    Ok(())
}

/// Keeps the device connected until the future is dropped.
pub async fn run(site: &DemoSite, boiler: &MqttConnection, reconnect_delay: Duration) {
    loop {
        // The user may disable or disconnect the device, or kill its node.
        let _ = Box::pin(publish_once(site, boiler)).await;
        sleep(reconnect_delay).await;
    }
}

/// Publishes one reading, and then only pings. The device still answers a command or config, and so resumes.
async fn publish_once(site: &DemoSite, connection: &MqttConnection) -> Result<(), DemoError> {
    let mut memory = DeviceMemory::new(3, 61.5);
    let mut boiler = AwakeDevice::wake(site, connection, &mut memory).await?;
    boiler.publish("$me/device/events/temperature", r#"{"temperature": 61.5}"#).await?;
    loop {
        boiler.react(now() + IDLE).await?;
    }
}

/// Polls the device's status until the user deletes the device or it is marked, and then prints the diagnosis.
pub async fn announce(site: &DemoSite, boiler: &MqttConnection) -> Result<(), DemoError> {
    say(&format!(
        "{DEVICE} stays connected but stops publishing, and will be marked as silent within a minute."
    ))?;
    let mut api = site.api()?;
    while let Ok(status) = api.call(STATUS, "GetDeviceStatus", json!({ "device_id": boiler.username })).await
    {
        if status.get_field_by_name("silent").as_deref().and_then(Value::as_bool) == Some(true) {
            return say(&format!("\n{DEVICE} is silent. {}", text_of(&status, "sentence")));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
