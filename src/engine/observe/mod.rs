//! Observability: health checks, metrics, logs and traces.
//!
//! Reading order: [`health`], then [`metrics`] with [`histogram`]. [`record_log`] stores the [`connection_log`] and the
//! [`audit_log`], which queries read in [`log_blocks`]. [`refusals`] logs rejected clients, and [`refused_clients`]
//! lists them. [`traces`] creates spans, and `otlp` exports them. [`incidents`] tracks the clients that have missed
//! messages. [`memory`] measures the process against its limit. [`calls`] counts calls to devices.
//! [`recent`] keeps the last messages of each device.
//!
//! Invariant: this module does not depend on the code that it measures, which registers callbacks instead.

pub mod audit_log;
pub mod calls;
pub mod connection_log;
pub mod health;
pub mod histogram;
pub mod incidents;
pub mod log_blocks;
pub mod memory;
pub mod metrics;
#[cfg(feature = "otlp")]
pub mod otlp;
pub mod recent;
pub mod record_log;
pub mod refusals;
pub mod refused_clients;
pub mod traces;

/// The target of all spans, which distinguishes them from log events.
pub const SPANS: &str = "rookery::spans";
