//! Rollouts and their devices' records.
//!
//! Reading order: the [`rollout_table`] stores rollouts, [`rollout_changes`] applies the operator's changes and
//! [`rollout_steps`] the leader's, and [`rollout_query`] reads them. [`rollout_history`] discards finished rollouts.
//! [`bulk_commands`] puts one command into many mailboxes, and [`deferred_commands`] keeps its order where a mailbox
//! has no room. [`command_outcomes`] records how commands end, and [`config_overrides`] a newer change of one config.
//!
//! Steps change a copy of their rollout, which then replaces the stored one. Meanwhile, a change to a mailbox can
//! update the stored records of other rollouts.

pub(super) mod bulk_commands;
pub(super) mod command_outcomes;
pub(super) mod config_overrides;
pub(super) mod deferred_commands;
pub(super) mod rollout_changes;
pub(super) mod rollout_history;
pub(super) mod rollout_query;
pub(super) mod rollout_steps;
pub(super) mod rollout_table;
