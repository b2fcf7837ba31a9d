//! Compares the replicas of a partition, and rebuilds a replica that differs from the majority.
//!
//! The leader marks a log entry. Each voter that applies the entry computes a [`digest`] of its state at that point,
//! and publishes the result in its node's heartbeats. Each voter then makes the [`comparison`] for itself, so a leader
//! has no more say than a follower. The [`verifier`] of a replica schedules comparisons and answers requests for one.
//!
//! Invariant: a replica is deleted only while a majority of the current voters is reachable and reports one other
//! digest for the same entry.

mod comparison;
mod digest;
mod verifier;

pub(super) use digest::DigestThrottle;
pub(super) use verifier::{Verifier, VerifyBudget};
