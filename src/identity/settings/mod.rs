//! The settings of issuers and authenticators: validation, defaults, secrets, and the JSON that the API shows.
//!
//! Reading order: [`checks`] and [`endpoint`] are shared by [`issuer`] and [`authenticator`]; a [`resource`] is either
//! of the two; [`plan`] compares a request with the catalog and builds the command.
//!
//! Invariants: the JSON of a resource reads back as the same resource, and never contains a secret.

mod authenticator;
mod checks;
pub(crate) mod endpoint;
mod issuer;
pub mod plan;
pub mod resource;
