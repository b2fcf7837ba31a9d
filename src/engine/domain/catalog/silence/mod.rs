//! Silent devices: devices that have not published for as long as their registry's `silent_after` allows.
//!
//! Reading order: [`silence_table`] is the state, and [`silence_change`] has the commands. [`timers`] starts and
//! advances the devices' timers, and [`marks`] turns them into the events `silent` and `resumed`.
//!
//! Invariant: each `silent` event of a device is followed by one `resumed` or `deleted` event.

mod marks;
pub(super) mod silence_change;
pub(super) mod silence_table;
mod timers;
