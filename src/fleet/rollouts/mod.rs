//! Runs rollouts on the catalog's leader.
//!
//! Reading order: a [`plan`] holds the compiled expressions of a rollout, and [`candidates`] finds the devices that may
//! start. A [`survey`] counts the pending devices, and [`overlap`] relates a new change to the unfinished ones. A
//! [`round`] decides about single devices, and [`ready`] orders those that wait for room. A [`run`] turns signals and
//! scans into steps for one rollout, after a [`bulk`] change has made its one pass. The [`schedule`] shares the CPU
//! among all runs, and the [`task`] proposes their steps. [`standing`] tells the API where one device is, and
//! [`rollback`] decides what undoing a rollout means for a device.
//!
//! Invariants: all work happens on views of the catalog, never under its lock, and on a thread with the stack that
//! expressions need. Nothing here must survive an election, because a scan finds everything again. Only the task reads
//! a clock.

mod bulk;
mod candidates;
pub mod overlap;
pub mod plan;
mod ready;
pub mod rollback;
mod round;
mod run;
mod schedule;
pub mod standing;
mod survey;
pub mod task;

#[cfg(test)]
pub mod tests;
