//! The demo step for a battery-powered device: a command and a new interval are sent while it sleeps, and delivered
//! when it wakes. The step then checks that the traffic appears in the node's charts.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{DynamicMessage, Value};
use rookery_cli::client::Client;
use serde_json::json;
use tokio::time::sleep;

use super::device::{AwakeDevice, DeviceMemory};
use super::fleet::{DemoFleet, text_of};
use super::site::DemoSite;
use super::story::{WAIT_MAX, login, now};
use super::{DemoError, expect, say};

const COMMANDS: &str = "rookery.devices.v1.CommandService";
const TWINS: &str = "rookery.devices.v1.TwinService";
const HISTORY: &str = "rookery.fleet.v1.HistoryService";

/// The sprinkler's sleep time before and after the config update, in seconds.
const INTERVALS_S: [u64; 2] = [60, 15];
/// Polling interval for the chart history.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs and prints the step, and returns the sprinkler's final state.
pub async fn demonstrate(site: &DemoSite, fleet: &DemoFleet) -> Result<DeviceMemory, DemoError> {
    let (mut api, id) = (site.api()?, &fleet.sprinkler);
    let connection = login(id, &fleet.sprinkler_password);
    let mut memory = DeviceMemory::new(INTERVALS_S[0], 19.5);

    say("\nA sleeping device: operator -> sprinkler, which uses a clean session")?;
    let mut sprinkler = AwakeDevice::wake(site, &connection, &mut memory).await?;
    let (topic, state) = sprinkler.report().await?;
    sprinkler.fall_asleep(Duration::ZERO).await?;
    say(&format!("  sprinkler    published      {topic}  {state}, and went to sleep"))?;

    let config = json!({ "interval": INTERVALS_S[1] }).to_string();
    let twin = api.call(TWINS, "Update", json!({ "device_id": id, "config": config })).await?;
    say(&format!("  operator     rookery twin set sprinkler '{config}'"))?;
    show_twin(&twin, false)?;
    let request = json!({ "device_id": id, "payload": STANDARD.encode("water"), "expect_reply": true });
    let command = api.call(COMMANDS, "Send", request).await?;
    say("  operator     rookery command send sprinkler -m water --reply")?;
    show_command(&command, "waiting")?;

    let mut sprinkler = AwakeDevice::wake(site, &connection, &mut memory).await?;
    say("  sprinkler    woke up")?;
    let deadline = now() + WAIT_MAX;
    for _ in ["config", "command"] {
        let late = DemoError::NotDelivered("the sprinkler's config or command", WAIT_MAX.as_secs());
        let reaction = sprinkler.react(deadline).await?.ok_or(late)?;
        say(&format!("  sprinkler    received       {}", reaction.received))?;
        if let Some((topic, payload)) = reaction.published {
            say(&format!("  sprinkler    published      {topic}  {payload}"))?;
        }
    }
    sprinkler.fall_asleep(Duration::ZERO).await?;

    show_twin(&api.call(TWINS, "Get", json!({ "device_id": id })).await?, true)?;
    let request =
        json!({ "device_id": id, "command_id": text_of(&command, "id"), "wait_s": WAIT_MAX.as_secs() });
    show_command(&api.call(COMMANDS, "Get", request).await?, "succeeded")?;
    show_history(&mut api, fleet).await?;
    Ok(memory)
}

fn show_twin(twin: &DynamicMessage, is_in_sync: bool) -> Result<(), DemoError> {
    let words = |is_in_sync| if is_in_sync { "in sync" } else { "not in sync" };
    let found =
        words(twin.get_field_by_name("in_sync").as_deref().and_then(Value::as_bool).unwrap_or_default());
    say(&format!(
        "  twin         {found:<14} config {}, state {}",
        text_of(twin, "config"),
        text_of(twin, "state")
    ))?;
    expect("the twin", found, words(is_in_sync))
}

fn show_command(command: &DynamicMessage, expected: &'static str) -> Result<(), DemoError> {
    let status = text_of(command, "status");
    say(&format!("  command      {status:<14} {}", text_of(command, "id")))?;
    expect("the command", &status, expected)
}

/// Waits until the registry's chart history shows traffic, and prints the rate.
async fn show_history(api: &mut Client, fleet: &DemoFleet) -> Result<(), DemoError> {
    let deadline = now() + WAIT_MAX;
    while now() < deadline {
        let history = api.call(HISTORY, "GetHistory", json!({ "space_id": fleet.registry })).await?;
        let points = history.get_field_by_name("points");
        let points = points.as_deref().and_then(Value::as_list).unwrap_or_default();
        let rate = |point: &Value| point.as_message()?.get_field_by_name("messages_per_second")?.as_f64();
        if let Some(rate) = points.iter().filter_map(rate).rfind(|rate| *rate > 0.0) {
            say("\nCharts: the node keeps history for the last hour, day and week")?;
            return say(&format!("  greenhouse   message rate   {rate:.1}/s"));
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(DemoError::NotDelivered("the first point of the charts", WAIT_MAX.as_secs()))
}
