//! Conversions between API types, which are written `pb::…`, and domain types.
//!
//! Reading order: [`attributes`] and [`credential`] convert shared fields. [`registry`], [`device`], [`broker`],
//! [`settings`], [`rule`], [`authority`], [`token`], [`message`], [`session`] and [`shared_subscription`] convert one
//! resource each. [`operation`] wraps results, and [`fleet`] converts fleet file objects. [`output`] and [`identity`]
//! convert their settings to JSON with [`keys`]. [`trace`] converts client traces, and [`recent`] the last messages of
//! devices.

pub mod attributes;
pub mod authority;
pub mod broker;
pub mod credential;
pub mod device;
pub mod fleet;
pub mod identity;
mod keys;
pub mod message;
pub mod operation;
pub mod output;
pub mod recent;
pub mod registry;
pub mod rollout;
pub mod rule;
pub mod session;
pub mod settings;
pub mod shared_subscription;
pub mod token;
pub mod trace;

use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::timestamp::Timestamp;

/// Converts a timestamp to protobuf.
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

/// Returns the API's `entity_type` value for a principal.
pub fn entity_type(principal: &Principal) -> &'static str {
    match principal {
        Principal::Registry(_) => "registry",
        Principal::Device { .. } => "device",
        Principal::Broker(_) => "broker",
    }
}
