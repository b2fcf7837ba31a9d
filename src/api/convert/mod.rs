//! Between wire types and domain types. Wire types are written `pb::…`, domain types by name.
//!
//! Reading order: [`attributes`] and [`credential`] are what the resources share; [`registry`], [`device`], [`broker`],
//! [`settings`], [`rule`], [`authority`] and [`token`] convert one resource each; [`operation`] wraps results;
//! [`message`], [`session`], [`group`] and [`fleet`] convert what their names say.
//! [`output`] and [`identity`] pass their settings on as JSON [`keys`].

pub mod attributes;
pub mod authority;
pub mod broker;
pub mod credential;
pub mod device;
pub mod fleet;
pub mod group;
pub mod identity;
mod keys;
pub mod message;
pub mod operation;
pub mod output;
pub mod registry;
pub mod rule;
pub mod session;
pub mod settings;
pub mod token;

use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::timestamp::Timestamp;

/// A point in time as the API shows it.
pub fn timestamp(at: Timestamp) -> prost_types::Timestamp {
    prost_types::Timestamp {
        seconds: i64::try_from(at.seconds()).unwrap_or(i64::MAX),
        nanos: i32::try_from(at.subsecond_nanoseconds()).unwrap_or_default(),
    }
}

/// Nanoseconds since 1970.
pub fn nanoseconds(at: &prost_types::Timestamp) -> u64 {
    let seconds = u64::try_from(at.seconds).unwrap_or_default();
    seconds.saturating_mul(1_000_000_000).saturating_add(u64::try_from(at.nanos).unwrap_or_default())
}

/// The name of the kind of entity that logged in.
pub fn entity_type(principal: &Principal) -> &'static str {
    match principal {
        Principal::Registry(_) => "registry",
        Principal::Device { .. } => "device",
        Principal::Broker(_) => "broker",
    }
}
