//! A device has gone offline, and support still sees what it last sent.

use rookery_cli::error::CliError;
use rookery_cli::recent_timeline;
use serde_json::json;

use super::fleet::DemoFleet;
use super::site::DemoSite;
use super::{DemoError, say};

const MESSAGES: &str = "rookery.messages.v1.MessageService";

/// Prints what `rookery device messages` shows of the thermometer.
pub async fn demonstrate(site: &DemoSite, fleet: &DemoFleet) -> Result<(), DemoError> {
    let answer = site.api()?.call(MESSAGES, "ListRecent", json!({ "device_id": fleet.thermometer })).await?;
    let response = answer.transcode_to().map_err(|error| CliError::Answer(error.to_string()))?;
    say(
        "\nSupport: the thermometer is offline, and `rookery device messages thermometer` shows what it sent",
    )?;
    recent_timeline(&response).lines().try_for_each(|line| say(&format!("  {line}")))
}
