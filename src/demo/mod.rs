//! `rookery demo`: a node or a cluster in a temporary directory, a registry with three devices, and real TLS clients
//! that exchange telemetry, commands and a config. More devices then start, to receive rollouts and fill the console.
//!
//! Everything goes through the public listeners: the API with the administrator's token, and MQTT over TLS with a
//! certificate and with passwords. Nothing here touches the inside of a node.
//!
//! Reading order: [`single`] and [`cluster`] start the nodes, which clients reach through [`site`]. [`fleet`] creates
//! the first devices, and [`tour`] runs the steps: [`story`] exchanges messages, an output forwards one to the
//! [`webhook`], an [`alarm`] is raised and cleared, [`recent`] lists an offline device's messages, [`sleeper`] reaches
//! a sleeping device, and [`rollout`] updates firmware in waves. Afterwards, [`hints`] has commands for the user, and
//! [`life`] runs a larger fleet, in which the device of [`silence`] stops publishing. [`device`] is the simulated
//! firmware.

mod alarm;
mod cluster;
mod device;
mod fleet;
mod hints;
mod life;
mod recent;
mod rollout;
mod silence;
mod single;
mod site;
mod sleeper;
mod story;
mod tour;
mod webhook;

use std::io::Write as _;

pub use cluster::exit_with_demo;
use rookery_cli::arguments::server::DemoArguments;
use rookery_cli::error::CliError;

use crate::app;
use crate::config::Problems;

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
    /// A node of the cluster exited during the scripted steps.
    #[error("{0}")]
    NodeExited(String),
    /// The cluster did not form or recover.
    #[error("the cluster is not healthy after {seconds} s: {reason}")]
    Unhealthy { seconds: u64, reason: String },
    /// The failover lost this many messages.
    #[error("{0} of the acknowledged messages did not reach the backend")]
    Lost(usize),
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
/// [`DemoError`]. The nodes are stopped and their directory removed in either case.
pub async fn run(arguments: &DemoArguments) -> Result<(), DemoError> {
    let mut signals = app::Signals::register().map_err(DemoError::system("signals"))?;
    let directory = tempfile::tempdir().map_err(DemoError::system("temporary directory"))?;
    if arguments.nodes == 1 {
        return Box::pin(single::run(arguments, directory.path(), signals)).await;
    }
    tokio::select! {
        result = Box::pin(cluster::run(arguments, directory.path())) => result,
        () = signals.wait() => Ok(()),
    }
}

fn expect(what: &'static str, found: &str, expected: &'static str) -> Result<(), DemoError> {
    (found == expected).ok_or_else(|| DemoError::Unexpected { what, found: found.to_owned(), expected })
}

fn say(line: &str) -> Result<(), DemoError> {
    let mut output = std::io::stdout().lock();
    writeln!(output, "{line}").and_then(|()| output.flush()).map_err(DemoError::system("standard output"))
}
