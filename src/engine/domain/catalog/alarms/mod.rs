//! The alarms of devices. Each rule is an output, whose target evaluates the messages and runs the timers and reviews.
//!
//! Reading order: [`alarm_change`] has the commands. [`alarm_table`] is the state, with the [`rule_alarms`] of each
//! rule. [`transitions`] applies observations and emits the events, [`manual_changes`] applies what people do, and
//! [`mutes`] has the table of mutes. [`reviews`] notes what rules must evaluate again. [`alarm_query`] and
//! [`mute_query`] read the tables.
//!
//! Invariants: each `raised` event is followed by at most one `acknowledged` event and exactly one `cleared` event.
//! Only an enabled device has alarms. No alarm is active while a mute holds for it.

pub(super) mod alarm_change;
pub(super) mod alarm_query;
pub(super) mod alarm_table;
mod manual_changes;
pub(super) mod mute_query;
pub(super) mod mutes;
mod reviews;
pub(super) mod rule_alarms;
mod transitions;
