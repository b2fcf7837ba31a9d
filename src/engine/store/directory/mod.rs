//! The files of the data directory beside the log and the snapshots.
//!
//! [`backup`] creates and restores backups. [`departure`] and [`rejoin`] leave [`markers`] for a start,
//! [`foreign_cluster`] detects a directory of another cluster, and [`clock_file`] saves the cluster time. [`remedies`]
//! names the way back when the directory cannot be opened.

pub mod backup;
pub mod clock_file;
pub mod departure;
pub mod foreign_cluster;
pub(super) mod markers;
pub mod rejoin;
pub mod remedies;
