//! Outputs deliver queued messages to their targets, and acknowledge them only after the target has accepted them.
//!
//! Reading order:
//! * Settings: [`definition`] validates them, and [`plan`] prepares a change.
//! * Rendering: [`decode`] parses a payload into a [`datum`], within a [`budget`]. [`expression`]s turn a message into
//!   a [`record`], which for InfluxDB uses the [`line_protocol`].
//! * Sending: a [`runner`] sends batches to one of the [`targets`], which connect through [`rookery_egress`].
//!   A failure leads to a retry or to [`dead_letters`], and is reported in [`health`].
//!   Bridges detect [`loops`], [`gateways`] decides who may report for a child, and [`republishing`] has the rules of
//!   the target `republish`. [`recent`] lists the last records that these two targets have left out.
//!   [`alarm_findings`] notes what alarm rules skip, and [`alarm_problems`] says why a rule may miss alarms.
//! * Scheduling: [`pace`] adapts to the target's speed. [`turns`] shares the rendering threads between runners, and
//!   [`memory_pool`] the memory. The [`alarm_window`] paces the events of all alarm rules.
//! * Management: [`service`] is the interface for the rest of the node, and [`error`] has its errors. [`supervisor`]
//!   starts runners, [`host`] gives them access to the node, [`backlog`] sums their queues, and [`preview`] renders a
//!   sample message, or a sequence in [`alarm_preview`]. [`advice`] recommends settings.
//!
//! Invariants: a message is acknowledged only when the target has accepted it, when it produces no record, or
//! atomically with becoming a dead letter. At most one batch in flight has messages from a given partition. Secrets
//! never appear in errors, logs or definitions.

pub mod advice;
mod alarm_findings;
mod alarm_preview;
pub mod alarm_problems;
mod alarm_window;
pub mod backlog;
pub mod budget;
pub mod datum;
pub mod dead_letters;
pub mod decode;
pub mod definition;
pub mod error;
pub mod expression;
pub mod gateways;
pub mod health;
mod host;
mod line_protocol;
mod loops;
mod memory_pool;
mod overdraft;
mod pace;
pub mod plan;
pub mod preview;
pub mod recent;
mod record;
mod republishing;
mod runner;
pub mod service;
mod supervisor;
mod targets;
#[cfg(test)]
mod testing;
mod turns;

pub use error::OutputError;
pub use service::Outputs;

// The parsers of responses are public for the fuzz targets.
#[cfg(feature = "kafka")]
pub use targets::kafka::wire as kafka_wire;
pub use targets::oauth::parse_token_response;

const LOG_TARGET: &str = "rookery::outputs";
