//! Outgoing connections, for outputs, issuers and authenticators.
//!
//! Reading order:
//! * Settings: [`url`] and [`settings`] parse them, [`error`] reports invalid ones, and [`secrets`] encrypts secrets.
//! * Connections: [`dial`] starts a [`race`] between the addresses that [`reach`] allows. A [`pool`] keeps idle
//!   connections. TLS trusts the [`system_roots`] by default.
//! * Requests: [`web`] is the HTTP client. A [`failure`] says whether a retry can succeed.
//! * `service` connects these to the node.
//!
//! Invariants: every address is checked after name resolution, for every connection. Secrets never appear in errors.

pub mod dial;
pub mod error;
pub mod failure;
pub mod pool;
pub mod race;
pub mod reach;
pub mod secrets;
mod service;
pub mod settings;
pub mod system_roots;
pub mod url;
pub mod web;

pub use service::Egress;
