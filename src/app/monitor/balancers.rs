//! Closes the MQTT ports while the node is not serving, so that load balancers use other nodes.
//!
//! A TCP load balancer does not see CONNACK 3, and prefers such a node because it has the fewest connections. Every
//! load balancer understands a refused connection, even without a health check or access to the `ops` port.

use std::sync::Arc;
use std::time::Duration;

use rookery_engine::actors::session::gate::{ConnectGate, GateVerdict};
use rookery_engine::clock;
use rookery_engine::observe::health::Checks;
use tokio::sync::watch;

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::balancers";

/// How long the ports stay open while the node is not ready. This covers startup and leader elections; an election
/// affects all nodes at once.
const NOT_READY_MAX: Duration = Duration::from_secs(5);

/// How often readiness is checked.
const INTERVAL: Duration = Duration::from_millis(100);

/// Tells the listeners when to close and reopen. Runs until all listeners are gone.
pub async fn steer(ready: Checks, gate: Arc<ConnectGate>, is_closed: watch::Sender<bool>) {
    let (mut has_served, mut ready_at) = (false, clock::monotonic());
    while !is_closed.is_closed() {
        if ready.run().0 {
            (has_served, ready_at) = (true, clock::monotonic());
        }
        let refuses = gate.is_draining() || has_served && gate.admittance() == GateVerdict::Shut;
        let closes = refuses || ready_at.elapsed() >= NOT_READY_MAX;
        if closes != *is_closed.borrow() {
            is_closed.send_replace(closes);
            match closes {
                true => {
                    tracing::info!(target: LOG_TARGET, "the MQTT ports are closed, so that load balancers use other nodes")
                }
                false => tracing::info!(target: LOG_TARGET, "the MQTT ports are open again"),
            }
        }
        // Wake up as soon as a drain starts, because the disconnected clients reconnect immediately.
        let _ = tokio::time::timeout(INTERVAL, gate.until_changed()).await;
    }
}
