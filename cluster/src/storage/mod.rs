//! The data directory of a node. `DESIGN.md` lists its files.
//!
//! [`identity`] locks the directory and identifies its node. [`credentials`] stores the certificates, and
//! [`join_request`] the ID of a pending join request. [`local_member`] bundles the state of a node that has joined.
//! [`log_store`] is the Raft log, [`segments`] the file format of all logs, and [`snapshot`] stores snapshots. [`disk`]
//! keeps a reserve of free space, [`files`] has crash-safe writes, [`ownership`] gives files to the service's user, and
//! [`lsm_files`] verifies the files of LSM trees, and [`foreign_files`] moves what does not belong there.
//! [`paced_writer`] syncs large files in pieces.

pub(crate) mod credentials;
pub(crate) mod disk;
pub(crate) mod files;
pub(crate) mod foreign_files;
pub(crate) mod identity;
pub(crate) mod join_request;
pub(crate) mod local_member;
pub(crate) mod log_store;
pub(crate) mod lsm_files;
pub mod ownership;
pub(crate) mod paced_writer;
pub(crate) mod segments;
pub(crate) mod snapshot;
#[cfg(test)]
pub(crate) mod test_damage;
