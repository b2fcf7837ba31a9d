//! Applies the log on this node.
//!
//! [`state_machine`] applies committed entries to the replica and returns the results to local callers. [`dedup`]
//! ensures that a command is applied only once. [`applied`] publishes the applied index and the node table to other
//! modules.

pub(crate) mod applied;
pub(crate) mod dedup;
pub(crate) mod state_machine;
