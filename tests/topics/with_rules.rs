//! The numbered topic cases once more, in registries with a topic rule and a service. Neither changes any result.

mod aliases;
mod choices;
mod delivery;
mod permanent;
mod publish;
mod setup;
mod subscribe;

use setup::{binary, connect_new, fixture, fixture_on, is_permanent, is_refused, reader};

/// Patterns that every device may publish to and read.
const RULES: &[&str] = &["plant/#"];

/// Whether clients speak MQTT 5 instead of 3.1.1.
const SPEAKS_5: bool = false;
