//! Graceful shutdown. Closes the MQTT listeners, the clients, the API and the storage, in that order. If the
//! log is long, a snapshot is written meanwhile.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rookery_engine::actors::close::CloseReason;
use rookery_engine::actors::environment::Environment;
use rookery_engine::actors::shard::Control;
use rookery_engine::clock;
use rookery_engine::store::Store;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::drain::drain_time;
use crate::app::RunningNode;
use crate::logging;

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::stop";

/// Exit code after a second stop signal.
const EXIT_INTERRUPTED: i32 = 130;

/// How often the number of open connections is polled while they end.
const POLL: Duration = Duration::from_millis(20);

/// How long shutdown waits beyond the grace period for connections that are being closed.
const LATE_CLOSE_MAX: Duration = Duration::from_secs(2);

/// How long shutdown waits for other nodes to take the messages in flight to them.
const SENT_MAX: Duration = Duration::from_secs(2);

/// The longest that a shutdown is extended for a snapshot. Kubernetes allows 30 s by default, and the chart leaves that
/// much after its drain.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(25);

/// How long the exit after a second signal waits for the removal of an unfinished snapshot. The next start removes the
/// file otherwise.
const ABANDON_MAX: Duration = Duration::from_millis(500);

/// SIGTERM and SIGINT. Registered before anything is bound, so that no signal is missed.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Registers for both signals.
    ///
    /// # Errors
    /// A signal handler cannot be installed.
    pub fn register() -> std::io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for either signal.
    pub async fn wait(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }

    /// Makes the next signal terminate the process immediately.
    pub fn exit_on_next_signal(mut self, node: &RunningNode) {
        let store = Arc::downgrade(&node.store);
        actix_rt::spawn(async move {
            self.wait().await;
            tracing::warn!(target: LOG_TARGET, "received a second stop signal; exiting immediately");
            if let Some(store) = store.upgrade() {
                let _ = tokio::time::timeout(ABANDON_MAX, store.abandon_snapshots()).await;
            }
            logging::finish();
            std::process::exit(EXIT_INTERRUPTED);
        });
    }
}

impl RunningNode {
    /// Stops the node. In a cluster it is drained first. Returns whether every client was disconnected within `grace`.
    pub async fn stop(mut self, grace: Duration) -> bool {
        let start = Instant::from(clock::monotonic());
        let (deadline, drained_by) = (start + grace, start + drain_time(grace));
        let connections = open_connections(&self.environment);
        self.environment.gate.stop();
        self.listeners.close_mqtt();
        // Take a last sample while clients are still connected. A panic only leaves a short gap in the charts.
        let history = Arc::clone(&self.history);
        let _ =
            timeout_at(drained_by, tokio::task::spawn_blocking(move || history.sample(Duration::ZERO))).await;
        // The snapshot runs alongside the drain, but does not compete with the transfer of leadership.
        let (handover, handed_over) = oneshot::channel();
        let store = Arc::clone(&self.store);
        let begin_snapshot = async move {
            let _ = handed_over.await;
            store.begin_shutdown_snapshot(start + snapshot_wait(grace)).await;
        };
        let snapshot_begun = self.service.spawn(begin_snapshot.boxed());
        let _ = timeout_at(drained_by, self.drain.finish(handover, drained_by)).await;
        for shard in self.environment.shards.iter() {
            shard.control(Control::CloseAll(CloseReason::ShuttingDown));
        }
        let clean = timeout_at(deadline, all_closed(&self.environment)).await.is_ok();
        // Even a node that is late tells its clients before their threads stop.
        let _ = tokio::time::timeout(LATE_CLOSE_MAX, all_closed(&self.environment)).await;
        // The last messages and wills of the clients must reach the other nodes before this one reports that it has
        // stopped, and the devices' last activity must reach the log. An unreachable node does not delay the shutdown.
        let activity = self.environment.space_actors.flush_activity(&self.environment.catalog);
        let sent = futures::future::join3(all_sent(&self.store), activity, self.time.save());
        let _ = tokio::time::timeout(SENT_MAX, sent).await;
        self.outputs.stop().await;
        self.store.queues().hand_over().await;
        tracing::info!(target: LOG_TARGET, clean, connections, "MQTT clients are disconnected");
        self.listeners.close_others().await;
        self.recent_file.save(&self.environment, &self.store, deadline.into_std()).await;
        let _ = snapshot_begun.await;
        let store = self.store;
        // The storage lives on its own runtime; a task that cannot be joined has already ended.
        let _ = self.service.spawn(async move { store.shutdown().await }.boxed()).await;
        tracing::info!(target: LOG_TARGET, "storage is closed");
        for arbiter in &self.arbiters {
            arbiter.stop();
        }
        // Join the threads on the blocking pool, so that a second signal is still handled if one is stuck. A thread
        // that panicked has also ended, so join errors are ignored.
        let (log, audit_log) = (self.environment.event_log.records.clone(), self.listeners.audit_log.clone());
        let join = move || {
            log.flush();
            audit_log.flush();
            self.history.save();
            self.arbiters.into_iter().for_each(|arbiter| drop(arbiter.join()));
        };
        let _ = tokio::task::spawn_blocking(join).await;
        drop((self.acceptor, self.streams, self.service));
        clean
    }
}

/// How long after the stop signal a shutdown may still wait for its snapshot. The default grace period equals Docker's
/// stop timeout, so a part of it is left for the exit.
fn snapshot_wait(grace: Duration) -> Duration {
    (grace / 5 * 4).min(SNAPSHOT_WAIT_MAX)
}

async fn all_sent(store: &Store) {
    loop {
        // Shards pass their buffers to the links only at the end of an event loop turn.
        tokio::time::sleep(POLL).await;
        if store.links().statistics().iter().all(|link| link.load.backlog_bytes == 0) {
            return;
        }
    }
}

fn open_connections(environment: &Environment) -> u64 {
    environment.shards.iter().map(|shard| shard.counters.connections_open.get()).sum()
}

async fn all_closed(environment: &Environment) {
    while open_connections(environment) > 0 {
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_snapshot_ends_before_the_grace_period() {
        let wait_ms = |grace_s| snapshot_wait(Duration::from_secs(grace_s)).as_millis();
        assert_eq!([0, 1, 10, 60, u64::MAX].map(wait_ms), [0, 800, 8000, 25_000, 25_000]);
    }
}
