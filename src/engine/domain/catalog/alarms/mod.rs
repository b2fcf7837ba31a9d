//! The alarms of devices. Each rule is an output, whose target evaluates the messages and runs the timers.
//!
//! Reading order: [`alarm_change`] has the commands, and [`alarm_table`] the state. [`transitions`] applies the
//! commands and emits the events, and [`alarm_query`] reads the table.
//!
//! Invariants: each `raised` event is followed by at most one `acknowledged` event and exactly one `cleared` event.
//! Only an enabled device has alarms.

pub(super) mod alarm_change;
pub(super) mod alarm_query;
pub(super) mod alarm_table;
mod transitions;
