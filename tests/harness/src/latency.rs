//! The time that real disks and networks take. Without it, a commit is faster than a client, which hides many races.

use std::{env, time::Duration};

/// Gives all nodes of a test run a latency, as `FSYNC,ROUND_TRIP` in milliseconds.
pub const VARIABLE: &str = "ROOKERY_TEST_LATENCY_MS";

/// What is added to each fsync of a node, and to each round trip between two nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    /// Added by the node's [`Machine`](crate::machine::Machine).
    pub fsync: Duration,
    /// Added by the [proxy](crate::cluster::proxy) between the nodes.
    pub round_trip: Duration,
}

impl Latency {
    /// Network volumes, and the zones of one region.
    pub const CLOUD: Self = Self::from_millis(2, 2);

    /// A latency in milliseconds.
    pub const fn from_millis(fsync: u64, round_trip: u64) -> Self {
        Self { fsync: Duration::from_millis(fsync), round_trip: Duration::from_millis(round_trip) }
    }

    /// The latency that [`VARIABLE`] asks for.
    pub fn asked() -> Option<Self> {
        let text = env::var(VARIABLE).ok()?;
        let parse = |(fsync, round_trip): (&str, &str)| {
            Some(Self::from_millis(fsync.parse().ok()?, round_trip.parse().ok()?))
        };
        let latency = text.split_once(',').and_then(parse);
        Some(latency.unwrap_or_else(|| panic!("{VARIABLE} must be two numbers, such as 2,2 (got {text})")))
    }

    /// The latency of nodes whose test sets none.
    pub fn of_run() -> Self {
        Self::asked().unwrap_or_default()
    }
}
