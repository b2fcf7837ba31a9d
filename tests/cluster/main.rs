//! Fault injection tests on clusters of real processes. [`workload`] drives clients, [`nemesis`] injects faults,
//! [`history`] records client events, [`checker`] verifies the guarantees, and [`scenarios`] holds the tests.
//! `ROOKERY_CLUSTER_NETWORK` is `netns` or `proxy`. The random run reads `ROOKERY_CLUSTER_SEED`,
//! `ROOKERY_CLUSTER_SECONDS` and `ROOKERY_CLUSTER_NODES`; the loops of subscriptions and of last wills read
//! `ROOKERY_CLUSTER_ITERATIONS`.
//!
//! `tests/guarantees.toml` maps the guarantees to tests.

mod checker;
mod history;
mod nemesis;
mod scenarios;
mod workload;

use rookery_harness::paths::binary;
