//! Rollouts: one twin patch or one command for many devices, applied in waves.
//!
//! Reading order: [`spec`] is what the user asks for. [`record`] is the status of one device, [`record_set`] holds
//! those of all devices, and [`progress`] is the state of a whole rollout. [`overrides`] counts the devices that newer
//! changes have overridden. [`health`] judges the connections that [`judged`] selects, [`decision`] gives a device's
//! next status, and [`change`] has the log's commands. A rollback undoes a whole [`family`], and restores its
//! [`previous_values`].
//!
//! The catalog stores rollouts and enforces their limits, but evaluates no expression and parses no JSON. The catalog's
//! leader does both, and proposes conditional steps. A step that is repeated or outdated has no effect.

pub mod change;
pub mod decision;
pub mod family;
pub mod health;
pub mod judged;
pub mod overrides;
pub mod previous_values;
pub mod progress;
pub mod record;
pub mod record_set;
pub mod spec;

#[cfg(test)]
mod firmware_tests;
#[cfg(test)]
pub(crate) mod tests;
