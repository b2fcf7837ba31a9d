//! What the node says about itself and its clients: logs, metrics, health.
//!
//! Invariant: this module knows no other. Whatever has something to report registers a source.

pub mod audit_log;
pub mod connection_log;
pub mod health;
pub mod histogram;
pub mod logging;
pub mod metrics;
#[cfg(feature = "otlp")]
pub mod otlp;
pub mod output;
pub mod record_log;
pub mod refusals;
pub mod refused_clients;
pub mod traces;

/// The target of all spans, by which they are told from what is logged.
const SPANS: &str = "rookery::spans";
