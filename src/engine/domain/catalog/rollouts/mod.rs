//! Rollouts and their devices' records.
//!
//! Reading order: the [`rollout_table`] stores rollouts, [`rollout_changes`] applies the operator's changes and
//! [`rollout_steps`] the leader's, and [`rollout_query`] reads them. [`rollout_history`] discards finished rollouts,
//! and [`bulk_commands`] has the rules for a command that enters all mailboxes at once.

pub(super) mod bulk_commands;
pub(super) mod rollout_changes;
pub(super) mod rollout_history;
pub(super) mod rollout_query;
pub(super) mod rollout_steps;
pub(super) mod rollout_table;
