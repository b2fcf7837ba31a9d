//! The shared code of the black-box suites. They start the real binary and use only its sockets and gRPC API.
//!
//! Reading order: [`node`] (the process), [`api`] (its management) with [`rules`] and [`sessions`], [`fixture`]
//! (entities for one test), [`client`] with [`packet`], [`packet_5`] and [`tls`] (raw MQTT on [`wire`]), [`websocket`],
//! [`exchanges`] (QoS 2, interrupted), [`members`] (of shared subscriptions), [`certificates`] (made by `openssl`),
//! [`cluster`] (several nodes and faults between them), [`script`] (programs in other languages), [`skip`] (what a
//! machine cannot check), [`paths`], [`runtime`], [`log`] and [`janitor`]. [`machine`] breaks the disk or clock of a
//! node, and [`webhook`] is a target for outputs. Python tests start their nodes with `python/nodes.py`.
//! [`latency`] makes disks and networks as slow as real ones.
//!
//! Everything here panics with a message when an expectation fails: the callers are tests.

pub mod api;
pub mod certificates;
pub mod client;
pub mod cluster;
pub mod exchanges;
pub mod fixture;
pub mod janitor;
pub mod latency;
pub mod log;
pub mod machine;
pub mod members;
pub mod node;
pub mod ops;
pub mod paths;
pub mod rules;
pub mod runtime;
pub mod script;
pub mod sessions;
pub mod skip;
pub mod tls;
pub mod webhook;
pub mod websocket;
pub mod wire;

pub use rookery_test_packets::{packet, packet_5};
