//! The demo step for firmware updates: the rollout of a broken version stops after its first wave and is rolled
//! back, and the rollout of a good version reaches every lamp.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use prost_reflect::{DynamicMessage, Value};
use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::client::Client;
use serde_json::{Value as Json, json};
use tokio::time::sleep;

use super::device::{AwakeDevice, BROKEN_FIRMWARE, DeviceMemory};
use super::fleet::{DemoFleet, text_of};
use super::site::DemoSite;
use super::story::{WAIT_MAX, login, now};
use super::{DemoError, expect, say};

const ROLLOUTS: &str = "rookery.devices.v1.RolloutService";

const LAMPS: u64 = 6;
const FIRST_FIRMWARE: &str = "1.0";
const GOOD_FIRMWARE: &str = "2.1";
/// The version that the user can roll out afterwards.
const NEXT_FIRMWARE: &str = "2.2";
/// Delay before a lamp reconnects.
const RETRY: Duration = Duration::from_secs(2);
/// How often a lamp reports its state. A rollout waits for such a sign of life after `watch`.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// How long the demo waits for a rollout to stop running, in multiples of [`WAIT_MAX`].
const WAITS_MAX: u32 = 3;

/// Creates the lamps, and returns their connection settings.
pub async fn add_lamps(site: &DemoSite, fleet: &DemoFleet) -> Result<Vec<MqttConnection>, DemoError> {
    let (mut api, mut lamps) = (site.api()?, Vec::new());
    for number in 1..=LAMPS {
        let name = format!("lamp-{number}");
        let (id, password) = fleet.add_device(&mut api, &name, json!({ "role": "lamp" })).await?;
        lamps.push(login(&id, &password));
    }
    Ok(lamps)
}

/// Keeps the lamps connected until the future is dropped.
pub async fn run_lamps(site: &DemoSite, lamps: &[MqttConnection]) {
    join_all(lamps.iter().map(|connection| run_lamp(site, connection))).await;
}

async fn run_lamp(site: &DemoSite, connection: &MqttConnection) {
    let mut memory = DeviceMemory::new(60, 21.0);
    memory.config.insert("firmware".to_owned(), FIRST_FIRMWARE.into());
    loop {
        // The user may disable or disconnect a lamp.
        let _ = listen(site, connection, &mut memory).await;
        sleep(RETRY).await;
    }
}

/// Reports the state, and then applies configs until the connection fails.
async fn listen(
    site: &DemoSite,
    connection: &MqttConnection,
    memory: &mut DeviceMemory,
) -> Result<(), DemoError> {
    let mut lamp = AwakeDevice::wake(site, connection, memory).await?;
    lamp.report().await?;
    loop {
        if lamp.react(now() + REPORT_INTERVAL).await?.is_none() {
            lamp.report().await?;
        }
    }
}

/// A rollout of one firmware version, and the file that describes it.
pub struct FirmwareRollout {
    pub name: String,
    pub file: PathBuf,
    /// The same settings as the file, for the API.
    spec: Json,
}

impl FirmwareRollout {
    fn write(directory: &Path, version: &str, watch: &str) -> Result<Self, DemoError> {
        let name = format!("firmware-{version}");
        let selector = r#"device.labels.role == "lamp""#;
        let failed_when = format!(r#"state.rejected == "{version}""#);
        let (config, waves) = (json!({ "firmware": version }).to_string(), ["1", "50%", "100%"]);
        let text = format!(
            "name: {name}\nregistry: greenhouse\nwhere: {selector}\nconfig: {config}\n\
             failed_when: {failed_when}\nwaves: [{}]\nwatch: {watch}\n",
            waves.join(", ")
        );
        let file = directory.join(format!("{name}.yaml"));
        fs::write(&file, text).map_err(DemoError::system("demo files"))?;
        let spec = json!({
            "where": selector, "config": config, "failed_when": failed_when, "waves": waves, "watch": watch,
        });
        Ok(Self { name, file, spec })
    }

    /// Starts the rollout, waits until it stops running, and prints its waves.
    async fn run(&self, api: &mut Client, registry: &str) -> Result<DynamicMessage, DemoError> {
        say(&format!("  operator     rookery rollout start -f {}", self.file.display()))?;
        let request = json!({ "registry_id": registry, "name": self.name, "spec": self.spec });
        let rollout = api.call(ROLLOUTS, "Start", request).await?;
        let rollout = until_stopped(api, registry, rollout).await?;
        let waves = rollout.get_field_by_name("waves");
        let waves = waves.as_deref().and_then(Value::as_list).unwrap_or_default();
        for (number, wave) in (1..).zip(waves.iter().filter_map(Value::as_message)) {
            match (count(wave, "succeeded"), count(wave, "failed")) {
                (0, 0) => say(&format!("  wave {number}       not started"))?,
                (good, bad) => say(&format!("  wave {number}       {good} succeeded, {bad} failed"))?,
            }
        }
        Ok(rollout)
    }
}

/// Waits until a rollout stops running.
async fn until_stopped(
    api: &mut Client,
    registry: &str,
    mut rollout: DynamicMessage,
) -> Result<DynamicMessage, DemoError> {
    let (name, deadline) = (text_of(&rollout, "name"), now() + WAIT_MAX * WAITS_MAX);
    while text_of(&rollout, "state") == "running" && now() < deadline {
        let request = json!({ "registry_id": registry, "name": name, "wait_s": WAIT_MAX.as_secs() });
        rollout = api.call(ROLLOUTS, "Get", request).await?;
    }
    Ok(rollout)
}

/// The devices of a rollout or wave that have this status.
fn count(message: &DynamicMessage, status: &str) -> u64 {
    let counts = message.get_field_by_name("counts");
    counts.and_then(|counts| counts.as_message()?.get_field_by_name(status)?.as_u64()).unwrap_or_default()
}

/// Runs and prints the step while [`run_lamps`] runs. Returns a further rollout for the user to start.
pub async fn demonstrate(
    site: &DemoSite,
    fleet: &DemoFleet,
    directory: &Path,
) -> Result<FirmwareRollout, DemoError> {
    let mut api = site.api()?;

    say(&format!("\nA bad update: firmware {BROKEN_FIRMWARE} for {LAMPS} lamps, which fails its self-test"))?;
    let broken = FirmwareRollout::write(directory, BROKEN_FIRMWARE, "0s")?;
    let rollout = broken.run(&mut api, &fleet.registry).await?;
    expect("the bad rollout", &text_of(&rollout, "state"), "paused")?;
    expect("the reason for the pause", &text_of(&rollout, "reason"), "failures")?;
    let spared = count(&rollout, "pending");
    say(&format!("  rollout      paused         {spared} of {LAMPS} lamps never received the update"))?;
    say(&format!("  operator     rookery rollout rollback {} --registry-name greenhouse", broken.name))?;
    let request = json!({ "registry_id": fleet.registry, "name": broken.name });
    let rollback = api.call(ROLLOUTS, "Rollback", request).await?;
    let restored = count(&until_stopped(&mut api, &fleet.registry, rollback).await?, "succeeded");
    expect("the lamps that were rolled back", &restored.to_string(), "1")?;
    say(&format!("  rollback     done           {restored} of {LAMPS} lamps got the previous config back"))?;

    say(&format!("\nA good update: firmware {GOOD_FIRMWARE}"))?;
    let good = FirmwareRollout::write(directory, GOOD_FIRMWARE, "0s")?;
    let rollout = good.run(&mut api, &fleet.registry).await?;
    expect("the good rollout", &text_of(&rollout, "state"), "done")?;
    let updated = count(&rollout, "succeeded");
    say(&format!("  rollout      done           {updated} of {LAMPS} lamps run {GOOD_FIRMWARE}"))?;

    // Slow enough to follow in the console.
    FirmwareRollout::write(directory, NEXT_FIRMWARE, "4s")
}
