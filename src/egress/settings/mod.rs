//! The settings that outputs, issuers and authenticators have in common.
//!
//! Reading order: [`resource`] checks names, sizes and durations, and lists changes; [`connection`] parses `tls`,
//! `proxy` and `headers`; [`secret_keys`] extracts the secrets and merges them with the stored ones, and
//! [`headers`] hides the values of all headers.

pub mod connection;
pub mod headers;
pub mod resource;
pub mod secret_keys;
