//! SIGHUP: reloads or reopens files while the node keeps running.

use std::convert::Infallible;
use std::path::Path;

use rookery_egress::system_roots;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::app::{RunningNode, file_access};

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::renewal";

/// Stands in for a path, because the library that reads the CAs chooses the files.
const SYSTEM_ROOTS: &str = "the system's CAs";

/// SIGHUP, as sent by scripts that rotate logs or renew certificates.
pub struct HangUps(Signal);

impl HangUps {
    /// Installs the handler, so that SIGHUP no longer terminates the process.
    ///
    /// # Errors
    /// The signal handler cannot be installed.
    pub fn register() -> std::io::Result<Self> {
        signal(SignalKind::hangup()).map(Self)
    }

    /// Reloads the certificates and the system's CAs, and reopens the log files, on every SIGHUP. Never returns.
    pub async fn renew(&mut self, node: &RunningNode) -> Infallible {
        loop {
            self.0.recv().await;
            tracing::info!(
                target: LOG_TARGET,
                "SIGHUP: reloading the certificates, and reopening the connection log and the audit log"
            );
            node.listeners.reload_certificates();
            node.environment.event_log.records.reopen();
            node.listeners.audit_log.reopen();
            node.service.spawn(file_access::run(Path::new(SYSTEM_ROOTS), reload_system_roots));
        }
    }
}

fn reload_system_roots() {
    match system_roots::reload() {
        Ok(()) => tracing::info!(target: LOG_TARGET, "the system's CAs were reloaded"),
        Err(error) => {
            tracing::warn!(target: LOG_TARGET, %error, "cannot read the system's CAs; the previous ones stay trusted");
        }
    }
}
