//! Keeps a shard within the node's memory budget. `DESIGN.md` in this folder has the rule and all mechanisms.
//!
//! - [`credit`] spends the budget, and serves the [`waiters`]. [`reading`] applies it to incoming packets.
//! - [`intake`] delivers the inbox, or keeps [`pending_deliveries`]. Too many of them make [`paused_tenants`].
//!   [`deferred_lists`] limits what a closing connection leaves there.
//! - A [`buffer_scan`] finds the [`weight`] of the [`buffered_connections`] for each measurement.
//! - [`receive_buffers`] and [`send_limits`] account for the kernel's buffers.

pub(super) mod buffer_scan;
pub mod buffered_connections;
pub(super) mod credit;
pub mod deferred_lists;
pub(super) mod intake;
pub(super) mod paused_tenants;
pub(super) mod pending_deliveries;
pub mod reading;
pub(super) mod receive_buffers;
pub(super) mod send_limits;
pub mod waiters;
pub(super) mod weight;

#[cfg(test)]
pub(super) mod fairness_tests;
#[cfg(test)]
pub(super) mod memory_tests;
#[cfg(test)]
pub(super) mod pending_delivery_tests;
#[cfg(test)]
pub(super) mod socket_tests;
