//! The demo with one node, which runs in the demo's own process.

use std::path::Path;

use rookery_cli::arguments::server::DemoArguments;
use rookery_cli::next;

use super::fleet::DemoFleet;
use super::life::BackgroundFleet;
use super::site::{DemoSite, NodeAddresses};
use super::tour::{self, TourOutcome};
use super::webhook::Webhook;
use super::{DemoError, hints, say, silence};
use crate::app::{self, RunningNode, Signals};
use crate::config::{Config, Flags, Problems, Sources, load};

const INTRODUCTION: &str = "This demo runs a broker and a simulated greenhouse. Devices send telemetry,\n\
    raise an alarm, receive commands and configs, and get a firmware update that\n\
    stops when it fails.";

/// Runs the demo with its data in `directory`.
pub async fn run(arguments: &DemoArguments, directory: &Path, mut signals: Signals) -> Result<(), DemoError> {
    let config = configuration(arguments, &directory.join("data"))?;
    say(INTRODUCTION)?;
    say("\nStarting a node in a temporary directory …")?;
    let node = Box::pin(app::start(&config, &app::release(), None)).await?;
    let result = tokio::select! {
        result = Box::pin(perform(arguments, &config, &node)) => result,
        () = signals.wait() => Ok(()),
    };
    signals.exit_on_next_signal(&node);
    Box::pin(node.stop(config.node.grace_period)).await;
    result
}

fn configuration(arguments: &DemoArguments, data_dir: &Path) -> Result<Config, Problems> {
    let free_port = || Some("127.0.0.1:0".to_owned());
    let flags = Flags::default()
        .with("node.data_dir", data_dir.display().to_string())
        .with("listen.mqtts", arguments.mqtts.map(|address| address.to_string()).or_else(free_port))
        .with("listen.api", arguments.api.map(|address| address.to_string()).or_else(free_port))
        .with("listen.ops", free_port())
        .with("listen.peer", "off");
    load(&Sources { flags, ..Sources::default() })
}

async fn perform(arguments: &DemoArguments, config: &Config, node: &RunningNode) -> Result<(), DemoError> {
    let address = |wanted: &str| {
        node.listeners()
            .iter()
            .find(|(name, _)| *name == wanted)
            .map(|(_, address)| next::reachable(*address))
            .expect("it is configured")
    };
    let (mqtts, api) = (address("mqtts"), address("api"));
    let site = &DemoSite::new(&config.node.data_dir, vec![NodeAddresses { mqtts, api }]);
    say(&format!("  MQTT over TLS at {mqtts}, API at {api}"))?;
    let fleet = &DemoFleet::create(site).await?;
    fleet.introduce()?;
    let webhook = Webhook::start(site, fleet).await?;
    let afterwards = async |TourOutcome { sprinkler, update }| {
        if arguments.once {
            return say("Everything was delivered.");
        }
        say(&hints::for_single_node(site, fleet, &update))?;
        let (address, token) = hints::console(site)?;
        say(&format!(
            "Open the console (your browser will warn about the certificate):\n\n  {address}\n  token: {token}\n"
        ))?;
        let background = Box::pin(BackgroundFleet::create(site, fleet)).await?;
        let running = async {
            Box::pin(background.run(site, fleet, sprinkler)).await;
            Ok(())
        };
        tokio::try_join!(running, silence::announce(site, &background.boiler)).map(drop)
    };
    tour::run(site, fleet, webhook, afterwards).await
}
