//! Each device's last messages in both directions, as evidence for support. See "Recent messages" in
//! `src/engine/DESIGN.md`.
//!
//! Reading order:
//!
//! - An [`entry`] is a message or a gap, and a [`ring`] holds those of one direction.
//! - A [`list`] has a device's two rings, and charges them to the [`account`] of its registry.
//! - The node's [`table`] holds the lists, and lends each to the [`recorder`] of the device's connection.
//! - [`upkeep`] divides the memory, and erases what must not be kept.
//! - [`timeline`] merges the answers of all nodes.
//!
//! Invariants: a message that may be among a device's last ones, and is not kept, lies in a gap. A connection that has
//! its list takes no lock, and allocates only to enlarge a ring.

pub mod account;
pub mod entry;
pub mod list;
pub mod recorder;
pub mod ring;
pub mod table;
pub mod timeline;
pub mod upkeep;

#[cfg(test)]
mod tests;
