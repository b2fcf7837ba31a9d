//! Fleet management that both the API and the leader's background task need.
//!
//! Reading order: [`twin`] reads device twins, [`device_variables`] supplies the values of search and rollout
//! expressions, and [`rollouts`] runs rollouts on the leader.
//!
//! Invariant: this module knows no API types, callers or status codes.

pub mod device_variables;
#[cfg(test)]
mod device_variables_tests;
pub mod rollouts;
pub mod twin;
