//! Tests of the encoding of commands and snapshots, and of the whole store on a real directory.

mod alarms;
mod certificates;
mod commands;
mod devices;
mod external;
mod fleet_size;
mod format_switch;
mod identities;
mod memory;
mod oracle;
mod persistent;
mod restart;
mod rollouts;
mod sample;
mod sessions;
mod silence;
mod snapshots;
