//! An alarm rule turns a series of hot readings into one alarm, which clears when the greenhouse has cooled down.

use rookery_cli::mqtt::connection::MqttSession;
use serde_json::{Value as Json, json};

use super::fleet::DemoFleet;
use super::site::DemoSite;
use super::story::{certificate, login, publish, receive, subscribe};
use super::webhook::OUTPUTS;
use super::{DemoError, expect, say};

const NAME: &str = "too-hot";
const RAISE: &str = "json > 35";
const CLEAR: &str = "json < 30";

/// Creates the rule, publishes readings, and prints the two events that the backend receives.
pub async fn demonstrate(site: &DemoSite, fleet: &DemoFleet) -> Result<(), DemoError> {
    // The other sensors publish objects, so the rule takes only the thermometer's topic.
    let topic = format!("$devices/{}/events/temperature", fleet.thermometer);
    let rule = json!({
        "space_id": fleet.registry, "name": NAME, "topics": [topic],
        "alarm": {"raise": RAISE, "clear": CLEAR}, "fields": {"celsius": "json"},
    });
    site.api()?.call(OUTPUTS, "Put", rule).await?;
    let mut backend = site.open(&login(&fleet.registry, &fleet.registry_password)).await?;
    let mut thermometer =
        site.open(&certificate(&fleet.thermometer_certificate, &fleet.thermometer_key)).await?;
    subscribe(&mut backend, "$lifecycle/+/alarm").await?;

    say(&format!("\nAlarm: {NAME} is raised if {RAISE}, and clears if {CLEAR}"))?;
    for (readings, state) in [(["36", "38", "37"], "raised"), (["34", "31", "28"], "cleared")] {
        for reading in readings {
            publish(&mut thermometer, &topic, reading.as_bytes()).await?;
        }
        say(&format!("  thermometer  published      {}", readings.join(", ")))?;
        show_event(&mut backend, state).await?;
    }
    thermometer.close().await?;
    Ok(backend.close().await?)
}

async fn show_event(backend: &mut MqttSession, state: &'static str) -> Result<(), DemoError> {
    let message = receive(backend, "the alarm's event").await?;
    let event: Json = serde_json::from_str(&message.payload).unwrap_or_default();
    expect("the alarm", event["state"].as_str().unwrap_or_default(), state)?;
    say(&format!("  backend      received       {}  {NAME} {state}  {}", message.topic, event["fields"]))
}
