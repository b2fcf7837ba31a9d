//! Commands for devices.
//!
//! Reading order: the [`mailbox`] applies a [`mailbox_change`] to the [`mailbox_table`], [`handover`] assigns commands
//! to connections, and [`mailbox_load`] applies backpressure. [`calls`] accepts calls and keeps their outcomes.

pub(super) mod calls;
pub(super) mod handover;
pub(super) mod mailbox;
pub(super) mod mailbox_change;
pub(super) mod mailbox_load;
pub(super) mod mailbox_table;
