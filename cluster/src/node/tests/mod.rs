//! Tests of complete nodes in one process, with real disks and connections. [`testbed`] starts the nodes, and
//! [`proxies`] partition them.

use super::*;

mod address_tests;
mod cluster_tests;
mod disk_tests;
mod floor_tests;
mod group_commit_tests;
mod history_tests;
mod hostile_tests;
mod liveness_tests;
mod membership_tests;
mod overlap_tests;
mod proxies;
mod read_tests;
mod removal_tests;
mod snapshot_tests;
mod testbed;
mod upgrade_tests;
