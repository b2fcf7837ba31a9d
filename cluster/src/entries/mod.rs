//! The entries of the log, and their encoding.
//!
//! [`command`] is what entries carry. [`raft`] names the types that the Raft library works with. [`record`] turns them
//! into the bytes on disk, [`convert`] into the messages between nodes. [`nodes`] is the replicated table of nodes,
//! which entries of the log change.

pub(crate) mod command;
pub(crate) mod convert;
pub(crate) mod nodes;
pub(crate) mod raft;
pub(crate) mod record;
