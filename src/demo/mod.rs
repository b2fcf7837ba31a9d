//! `rookery demo`: a node in a temporary directory, a registry with three devices, and real TLS clients that exchange
//! telemetry, commands and a config. More devices then start, to receive rollouts and populate the console.
//!
//! Everything goes through the public listeners: the API with the administrator's token, and MQTT over TLS with a
//! certificate and with passwords. Nothing here touches the inside of the node.
//!
//! Reading order: [`fleet`] creates the first devices, and [`story`] exchanges their messages. An output forwards one
//! message to the [`webhook`]. [`sleeper`] delivers a config and a command to a sleeping device, [`rollout`]
//! updates firmware in waves, and [`life`] runs a larger fleet. The last three use the firmware in [`device`].
//! [`silence`] adds a device to that fleet which stops publishing.

mod device;
mod fleet;
mod life;
mod rollout;
mod silence;
mod sleeper;
mod story;
mod webhook;

use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;

use fleet::DemoFleet;
use rookery_cli::arguments::server::DemoArguments;
use rookery_cli::arguments::{ClientArguments, Format};
use rookery_cli::error::CliError;
use rookery_cli::next;
use webhook::Webhook;

use crate::app::{self, RunningNode};
use crate::config::{Config, Flags, Problems, Sources, load};

/// Why the demo failed.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// An I/O operation failed, for example on the temporary directory or standard output.
    #[error("{what}: {error}")]
    System {
        /// The resource being used.
        what: &'static str,
        error: std::io::Error,
    },
    /// The node's configuration is invalid.
    #[error(transparent)]
    Configuration(#[from] Problems),
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] app::NodeStartError),
    /// A client failed.
    #[error(transparent)]
    Client(#[from] CliError),
    /// A certificate could not be made.
    #[error("certificate of the demo's device: {0}")]
    Certificate(#[from] rcgen::Error),
    /// A message did not arrive.
    #[error("{0} did not arrive within {1} s")]
    NotDelivered(&'static str, u64),
    /// The node reported a status that the demo did not expect.
    #[error("{what} is {found}, and should be {expected}")]
    Unexpected {
        /// The twin, command or rollout that was checked.
        what: &'static str,
        found: String,
        expected: &'static str,
    },
}

impl DemoError {
    fn system(what: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |error| Self::System { what, error }
    }
}

/// Runs the demo until interrupted, or with `--once` until the scripted steps are complete.
///
/// # Errors
/// [`DemoError`]. The node is stopped and its directory removed in either case.
pub async fn run(arguments: &DemoArguments) -> Result<(), DemoError> {
    let mut signals = app::Signals::register().map_err(DemoError::system("signals"))?;
    let directory = tempfile::tempdir().map_err(DemoError::system("temporary directory"))?;
    let config = configuration(arguments, &directory.path().join("data"))?;
    say("Starting a node in a temporary directory …")?;
    let node = Box::pin(app::start(&config, &app::release(), None)).await?;
    let result = tokio::select! {
        result = perform(arguments, &config, &node) => result,
        () = signals.wait() => Ok(()),
    };
    signals.exit_on_next_signal(&node);
    Box::pin(node.stop(config.node.grace_period)).await;
    result
}

fn configuration(arguments: &DemoArguments, data_dir: &Path) -> Result<Config, Problems> {
    let free_port = || Some("127.0.0.1:0".to_owned());
    let flags = Flags {
        data_dir: Some(data_dir.display().to_string()),
        mqtts: arguments.mqtts.map(|address| address.to_string()).or_else(free_port),
        api: arguments.api.map(|address| address.to_string()).or_else(free_port),
        ops: free_port(),
        peer: Some("off".to_owned()),
        ..Flags::default()
    };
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
    let client = client_arguments(config, api);
    say(&format!("  MQTT over TLS at {mqtts}, API at {api}"))?;
    let fleet = DemoFleet::create(&client, &config.node.data_dir).await?;
    fleet.introduce()?;
    let webhook = Webhook::start(&client, &fleet).await?;
    story::demonstrate(&client, mqtts, &fleet).await?;
    webhook.demonstrate().await?;
    let sprinkler = Box::pin(sleeper::demonstrate(&client, mqtts, &fleet)).await?;
    let lamps = rollout::add_lamps(&client, mqtts, &fleet).await?;
    let remaining_steps = async {
        let data_dir = &config.node.data_dir;
        let update = rollout::demonstrate(&client, &fleet, data_dir).await?;
        if arguments.once {
            return say("Everything was delivered.");
        }
        say(&fleet.commands_to_paste(data_dir, mqtts, api, (&update.name, &update.file)))?;
        let token = fs::read_to_string(data_dir.join("admin.token"));
        if let (Some(address), Ok(token)) = (next::console(node.listeners()), token) {
            say(&format!(
                "Open the console (your browser will warn about the certificate):\n\n  {address}\n  token: {}\n",
                token.trim()
            ))?;
        }
        Box::pin(life::run(&client, mqtts, &fleet, sprinkler)).await?;
        std::future::pending().await
    };
    tokio::select! {
        result = Box::pin(remaining_steps) => result,
        () = Box::pin(rollout::run_lamps(&client, &lamps)) => Ok(()),
    }
}

fn client_arguments(config: &Config, api: SocketAddr) -> ClientArguments {
    ClientArguments {
        endpoint: Some(api.to_string()),
        token_file: None,
        ca_file: None,
        tls_name: None,
        data_dir: Some(config.node.data_dir.clone()),
        folder_id: Some(fleet::FOLDER.into()),
        format: Format::Text,
        retry: 3,
        stale: false,
    }
}

fn expect(what: &'static str, found: &str, expected: &'static str) -> Result<(), DemoError> {
    (found == expected).then_some(()).ok_or_else(|| DemoError::Unexpected {
        what,
        found: found.to_owned(),
        expected,
    })
}

fn say(line: &str) -> Result<(), DemoError> {
    let mut output = std::io::stdout().lock();
    writeln!(output, "{line}").and_then(|()| output.flush()).map_err(DemoError::system("standard output"))
}
