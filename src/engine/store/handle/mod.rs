//! The [`catalog`]'s handle, and its methods by subject: [`sessions`], [`fleet`], [`devices`] and their [`activity`],
//! [`alarms`], [`rollouts`], old [`operations`], the [`cluster`], and the [`evacuation`], [`verification`] and
//! [`losses`] of partitions. [`waits`] notifies callers of applied changes.
//! The [`alarm_feed`] does that for watches of alarms.

pub(super) mod activity;
pub(super) mod alarm_feed;
pub(super) mod alarms;
pub mod catalog;
pub(super) mod cluster;
pub(super) mod devices;
pub(super) mod evacuation;
pub(super) mod fleet;
pub(super) mod losses;
pub(super) mod operations;
pub(super) mod rollouts;
pub mod sessions;
pub mod verification;
pub(super) mod waits;
