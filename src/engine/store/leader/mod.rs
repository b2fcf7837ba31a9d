//! The work of the catalog's leader.
//!
//! [`leading`] proposes timer ticks and the [`planner`]'s placement changes, including the [`recovery`] of lost
//! partitions. [`tick_pacing`] keeps a mass disconnect from filling the spool. [`pauses`] keeps downtime and clock
//! steps from expiring sessions and messages, and [`silence`] marks the devices that have stopped reporting.

pub(super) mod leading;
pub(super) mod pauses;
pub(super) mod planner;
pub(super) mod recovery;
pub(super) mod silence;
pub(super) mod tick_pacing;
