//! Ends many sessions in bounded pieces, so that other clients' commands pass between the pieces.
//!
//! An entry that would end more than [`ENDED_AT_ONCE`] sessions only marks them as *ending*, and each tick removes a
//! piece. The marks are replicated, so any leader continues. An ending session gets no messages or commands, and a
//! client that returns ends its own sessions first, so that its last will and its disconnect precede its connect.
//!
//! Reading order: the [`ending_table`] holds the marks; [`sweeps`] mark all sessions of a scope in constant time;
//! [`closes`] marks connections that their nodes report in bulk; [`pieces`] removes the marked sessions.

pub(super) mod closes;
pub(super) mod ending_table;
pub(super) mod pieces;
pub(super) mod sweeps;

use rookery_thresholds::Threshold;

/// The number of sessions that one command ends, and of overdue last wills that one tick publishes.
pub(super) const ENDED_AT_ONCE: Threshold = Threshold::new(500, 2);
