//! What the log does on this node.
//!
//! [`state_machine`] applies committed entries to the replica and answers the callers of this node. [`dedup`] ensures
//! that a command takes effect once. [`applied`] tracks the applied index, and notifies everything that follows the
//! log.

pub(crate) mod applied;
pub(crate) mod dedup;
pub(crate) mod state_machine;
