//! Snapshots: the replica's state at one log position, in one file each.
//!
//! [`format`] defines the file layout, [`blocks`] compresses its body, [`store`] manages the directory, [`arriving`]
//! receives a snapshot from another node, [`progress`] logs a long load, and [`scrub`] verifies the newest snapshot
//! while the node runs.
//!
//! A file gets its final name only once it is complete. The newest snapshot determines how far the log may be purged.
//! If it is damaged, startup fails so that an operator can investigate; the node never falls back to older state.

pub(crate) mod arriving;
mod blocks;
pub(crate) mod format;
pub(crate) mod progress;
pub(crate) mod scrub;
#[cfg(test)]
pub(crate) mod steps;
pub(crate) mod store;
