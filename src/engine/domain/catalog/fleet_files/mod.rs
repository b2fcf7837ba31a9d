//! Tells the changes of a fleet file from the changes that were made outside one, so that `apply` undoes neither a
//! revocation nor a correction, and a revert takes back what the file had added.
//!
//! The state machine only records. The [`writer_table`] has the last writer of each part, and the [`pruned_table`] what
//! a revert needs. [`attribution`] applies a [`file_write`], and marks every other change as outside by
//! comparing the [`part_values`] before and after it. [`pruning`] fills and empties the pruned table.
//!
//! The proposing node decides, so these rules can change without a format gate. [`merge`] removes from a put what the
//! rule forbids, in [`merge_space`], [`merge_device`] and [`merge_credentials`], with the decisions of [`part_merge`]
//! and the values of [`merge_options`] and [`stated_settings`]. [`files`] gives a file its [`file_id`], and selects
//! what it prunes.

mod attribution;
pub(super) mod file_id;
pub(super) mod file_write;
pub(super) mod files;
pub(super) mod merge;
mod merge_credentials;
mod merge_device;
pub(super) mod merge_options;
mod merge_space;
mod part_merge;
mod part_values;
pub(super) mod pruned_table;
mod pruning;
pub(super) mod stated_settings;
pub(super) mod writer_table;
