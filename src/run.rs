//! The entry point: parses the command line, runs one command, and returns its exit code.
//!
//! Exit codes: 0 success, 1 failure, 2 usage error, 3 something would change, 78 invalid configuration.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::{OptionFuture, join};
use rookery_cli::arguments::server::ServeArguments;
use rookery_cli::error::Failure;
use rookery_cli::output::{note, terminal};
use rookery_cli::{Cli, CliCommand, next};
use rookery_engine::domain::plain_text;
use rookery_engine::store::{FileOwner, Release, STORAGE_DIRECTORY};
use sd_notify::NotifyState;

use crate::app::{self, HangUps, Signals};
use crate::config::{self, Config, Flags, LogFormat, Sources};
use crate::founding::FoundingGuard;
use crate::logging::journal;
use crate::logging::output::{WAIT_MAX, say};
use crate::{demo, doctor, logging};

/// `EX_CONFIG` of `sysexits.h`.
const EXIT_CONFIGURATION: u8 = 78;

/// Runs the command line. `release` is the version and data formats that a node announces.
pub fn main(release: &Release) -> ExitCode {
    let command_line = Cli::from_command_line();
    if matches!(&command_line.command, CliCommand::Serve(arguments) if arguments.exit_with_demo) {
        demo::exit_with_demo();
    }
    match &command_line.command {
        CliCommand::Serve(arguments) => match config::load(&sources(arguments)) {
            Ok(config) => match system().block_on(serve(&config, release, arguments.log_only)) {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) if arguments.log_only && tracing::enabled!(tracing::Level::ERROR) => {
                    tracing::error!("{error:#}");
                    logging::finish();
                    exit_code(&error)
                }
                Err(error) => complain(&format!("error: {error:#}"), exit_code(&error)),
            },
            Err(problems) => complain(&problems.to_string(), ExitCode::from(EXIT_CONFIGURATION)),
        },
        CliCommand::Demo(arguments) => report(system().block_on(async {
            demo::run(arguments).await.context("the demo failed")?;
            Ok(ExitCode::SUCCESS)
        })),
        CliCommand::Doctor(arguments) => report(system().block_on(async {
            doctor::run(&sources(arguments), command_line.client.format).await.map_err(Failure::from)?;
            Ok(ExitCode::SUCCESS)
        })),
        _ => report(system().block_on(async { Ok(rookery_cli::run(&command_line, release.formats).await?) })),
    }
}

/// A clone of a running node exits like a misconfigured node, so that systemd does not restart it.
fn exit_code(error: &anyhow::Error) -> ExitCode {
    match error.downcast_ref() {
        Some(app::NodeStartError::Storage(error)) if error.is_clone() => ExitCode::from(EXIT_CONFIGURATION),
        _ => ExitCode::FAILURE,
    }
}

/// Where the configuration of `serve` and `doctor` comes from.
fn sources(arguments: &ServeArguments) -> Sources {
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let flags = Flags::default()
        .with("node.data_dir", path(&arguments.data_dir))
        .with("node.name", arguments.node_name.clone())
        .with("listen.mqtts", arguments.mqtts.clone())
        .with("listen.mqtt", arguments.mqtt.clone())
        .with("listen.api", arguments.api.clone())
        .with("listen.ops", arguments.ops.clone())
        .with("listen.peer", arguments.peer.clone())
        .with("security.admin_token_file", path(&arguments.admin_token_file))
        .with("security.anonymous_username", arguments.anonymous_username.clone())
        .with("security.anonymous_password_file", path(&arguments.anonymous_password_file))
        .with("security.anonymous_addresses", arguments.anonymous_addresses.clone())
        .with("security.anonymous_any_username", arguments.anonymous_any_username.then_some(true))
        .with("security.anonymous_origins", arguments.anonymous_origins.clone())
        .with("security.tls_cert", path(&arguments.tls_cert))
        .with("security.tls_key", path(&arguments.tls_key))
        .with("security.tls_names", arguments.tls_names.clone())
        .with("cluster.advertise_peer", arguments.advertise_peer.clone())
        .with("cluster.join", arguments.join.clone())
        .with("cluster.expect_voters", arguments.expect_voters)
        .with("cluster.join_secret_file", path(&arguments.join_secret_file));
    Sources { file: arguments.config.clone(), encoding: arguments.text.encoding, flags, environment: true }
}

fn system() -> actix_rt::SystemRunner {
    actix_rt::System::new()
}

fn report(result: anyhow::Result<ExitCode>) -> ExitCode {
    match result {
        Ok(code) => code,
        Err(error) => {
            note(&format!("error: {error:#}"));
            error.downcast_ref::<Failure>().map_or(ExitCode::FAILURE, |it| it.error.exit_code().into())
        }
    }
}

/// Prints a node's final error. The process ends even if the output is not read, so that it can be restarted.
fn complain(text: &str, code: ExitCode) -> ExitCode {
    // There is nowhere left to report a failure.
    let _ = say(io::stderr(), journal::as_error(&format!("{}\n", plain_text::lines(text))), WAIT_MAX);
    code
}

/// Runs a node until it gets a stop signal.
async fn serve(config: &Config, release: &Release, is_log_only: bool) -> anyhow::Result<()> {
    let _log = logging::start(
        config.log.format == LogFormat::Json,
        &config.log.filter,
        config::collector_is_named(),
    )?;
    for note in &config.notes {
        tracing::warn!("{note}");
    }
    let mut signals = Signals::register().context("signals")?;
    let mut hang_ups = HangUps::register().context("signals")?;
    // The packaged unit has no start timeout, but a drop-in may set one that a long replay would exceed.
    notify_systemd(NotifyState::ExtendTimeoutUsec(u32::MAX));
    // Replaying a long log is slow, so a stop signal may interrupt the startup.
    let is_first = !config.node.data_dir.join(STORAGE_DIRECTORY).exists();
    let guard = FoundingGuard::new(&config.cluster);
    let node = tokio::select! {
        started = app::start(config, release, guard.as_ref().map(FoundingGuard::veto)) => started?,
        () = signals.wait() => return Ok(()),
    };
    hand_over(&config.node.data_dir);
    if let Some(address) = next::console(node.listeners()) {
        tracing::info!("the console is at {address}");
    }
    if is_log_only {
        for (listener, address) in node.listeners() {
            tracing::info!(listener, %address, "a listener is open");
        }
    } else {
        announce(&node).await.context("standard output")?;
        if is_first && terminal::is_watched() {
            guide(config, &node);
        }
    }
    // Readiness must not wait for a quorum, because operators start the nodes of a cluster one at a time.
    notify_systemd(NotifyState::Ready);
    let recording = OptionFuture::from(guard.as_ref().map(|guard| guard.run(node.status())));
    tokio::select! {
        () = signals.wait() => {}
        error = node.until_duplicate() => return Err(error.into()),
        (never, _) = join(hang_ups.renew(&node), recording) => match never {},
    }
    signals.exit_on_next_signal(&node);
    tracing::info!(grace_s = config.node.grace_period.as_secs(), "stopping");
    if !node.stop(config.node.grace_period).await {
        tracing::warn!("some connections did not end within the grace period");
    }
    hand_over(&config.node.data_dir);
    // Flush on another thread, because this one drives the connection to the trace collector.
    #[cfg(feature = "otlp")]
    tokio::task::spawn_blocking(rookery_engine::observe::otlp::shutdown).await.context("the last traces")?;
    Ok(())
}

/// Does nothing unless systemd has set `NOTIFY_SOCKET`.
fn notify_systemd(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd through NOTIFY_SOCKET");
    }
}

/// Gives new files to the owner of the data directory. If root starts the node by hand, the service user must still be
/// able to use them afterwards.
fn hand_over(data_dir: &Path) {
    let given = FileOwner::of_node(data_dir, data_dir).and_then(|owner| owner.take(data_dir));
    if let Err(error) = given {
        tracing::warn!(%error, "some files in the data directory belong to another user than the directory");
    }
}

/// Prints the next steps after the first start, if the node generated its own certificate and token.
fn guide(config: &Config, node: &app::RunningNode) {
    if config.security.tls.is_some() || config.security.admin_token_file.is_some() {
        return;
    }
    let (data_dir, is_alone) = (&config.node.data_dir, config.cluster.founds_alone());
    let next = next::after_first_start(data_dir, node.listeners(), is_alone);
    // Nothing depends on this output, so a stopped terminal does not block the node.
    let _ = say(io::stderr(), format!("{next}\n"), Duration::ZERO);
}

/// Prints each listener's name and bound address, then the line `ready`, which scripts wait for.
async fn announce(node: &app::RunningNode) -> anyhow::Result<()> {
    let mut lines: String =
        node.listeners().iter().map(|(name, address)| format!("{name} {address}\n")).collect();
    lines.push_str("ready\n");
    match tokio::task::spawn_blocking(|| say(io::stdout(), lines, WAIT_MAX)).await? {
        Err(error) if error.kind() == io::ErrorKind::TimedOut => {
            tracing::warn!("standard output is blocked; the listeners will be printed when it is read");
            Ok(())
        }
        said => Ok(said?),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    /// The compiler does not check the name or the type of a flag's setting.
    #[test]
    fn every_flag_of_serve_names_a_setting_of_its_type() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secret");
        std::fs::write(&file, "sixteen bytes ok").unwrap();
        let common = "rookery serve --data-dir data --node-name n1 --mqtts off --mqtt 127.0.0.1:1883 --api off \
                      --ops off --peer 127.0.0.1:1 --advertise-peer n1:1 --join n1:1,n2:1 --expect-voters 3 \
                      --join-secret-file FILE --admin-token-file FILE --anonymous-username lab \
                      --anonymous-password-file FILE --anonymous-addresses 127.0.0.1:1883 \
                      --anonymous-any-username --anonymous-origins http://lab.example";
        for certificate in ["--tls-names a.example,b.example", "--tls-cert FILE --tls-key FILE"] {
            let words = common.split(' ').chain(certificate.split(' '));
            let cli = Cli::parse_from(words.map(|it| if it == "FILE" { file.to_str().unwrap() } else { it }));
            let CliCommand::Serve(arguments) = cli.command else { panic!("the command is serve") };
            let config = config::load(&Sources { environment: false, ..sources(&arguments) }).unwrap();
            assert_eq!(config.node.name.as_deref(), Some("n1"));
            assert_eq!(config.cluster.join, ["n1:1", "n2:1"]);
            assert!(config.listen.api.is_none() && config.security.anonymous.is_some());
        }
    }
}
