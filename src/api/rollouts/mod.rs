//! Runs rollouts on the catalog's leader.
//!
//! Reading order: a [`plan`] holds the compiled expressions of a rollout, and [`candidates`] finds the devices that may
//! start. A [`survey`] counts the pending devices. A [`run`] turns signals and scans into steps for one rollout, and
//! the [`task`] proposes the steps of all rollouts.
//!
//! Invariants: all work happens on views of the catalog, never under its lock, and on a thread with the stack that
//! expressions need. Nothing here must survive an election, because a scan finds everything again.

mod candidates;
pub mod plan;
mod run;
pub mod survey;
pub mod task;
