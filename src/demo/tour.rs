//! The scripted steps that a single node and a cluster have in common.

use super::device::DeviceMemory;
use super::fleet::DemoFleet;
use super::rollout::{self, FirmwareRollout};
use super::site::DemoSite;
use super::webhook::Webhook;
use super::{DemoError, alarm, recent, sleeper, story};

/// What the steps leave for the rest of the demo.
pub struct TourOutcome {
    pub sprinkler: DeviceMemory,
    /// A rollout that the user can start.
    pub update: FirmwareRollout,
}

/// Runs and prints the steps, and then runs `afterwards` while the lamps stay connected.
pub async fn run(
    site: &DemoSite,
    fleet: &DemoFleet,
    webhook: Webhook,
    afterwards: impl AsyncFnOnce(TourOutcome) -> Result<(), DemoError>,
) -> Result<(), DemoError> {
    story::demonstrate(site, fleet).await?;
    webhook.demonstrate().await?;
    Box::pin(alarm::demonstrate(site, fleet)).await?;
    Box::pin(recent::demonstrate(site, fleet)).await?;
    let sprinkler = Box::pin(sleeper::demonstrate(site, fleet)).await?;
    let lamps = rollout::add_lamps(site, fleet).await?;
    let remaining_steps = Box::pin(async {
        let update = rollout::demonstrate(site, fleet, &site.data_dir).await?;
        afterwards(TourOutcome { sprinkler, update }).await
    });
    tokio::select! {
        result = remaining_steps => result,
        () = Box::pin(rollout::run_lamps(site, &lamps)) => Ok(()),
    }
}
