//! External identities: the [`settings`] of JWT issuers and authentication services, and the requests to them.
//!
//! Reading order: `http` makes bounded requests; `discovery` fetches an issuer's keys; `issuer` keeps them current and
//! verifies tokens; `binding` turns a token into an MQTT identity; `authenticator` calls a service, and `cache` holds
//! its answers; `statistics` feeds metrics and warnings; `sources` holds one client per issuer and authenticator;
//! `id_token` checks the claims of a single sign-on; `checks` implements `issuer test` and `authenticator test`.
//! `suspects` keeps wrong passwords from crowding out other requests to a service. [`oauth`] parses login responses.
//! `ignored` finds the fields that were meant for another broker, and `list_checks` explains a topic list.
//! Each step of a test has a `check_result`.
//!
//! Invariants: each source has its own limits, so a slow one delays only its own clients. No error contains a token, a
//! password or the body of a response.

mod authenticator;
mod binding;
mod cache;
mod check_result;
mod checks;
mod discovery;
mod http;
mod id_token;
mod ignored;
mod issuer;
mod list_checks;
pub mod oauth;
pub mod settings;
mod sources;
mod statistics;
mod suspects;

pub use authenticator::parse_answer;
pub use check_result::IdentityCheck;
pub use discovery::parse_discovery;
pub use http::{ProviderAnswer, ProviderError};
pub use id_token::{check_id_token, describe_role_claims};
pub use issuer::{IssuerClient, TokenFailure};
pub use sources::Identities;
pub use statistics::SourceStatistics;
