//! The message path. Each connection and each topic space is an actor, and MQTT messages flow through *shards*: the
//! delivery state of each connection thread.
//!
//! For a publish, [`connection`] decodes and validates the packet, and [`routing`] finds the subscribers of the
//! [`message`]. [`shard`] delivers it on this node, and [`forward`] sends it to other nodes, where [`peer`] receives
//! it.
//!
//! [`session`] authenticates clients and records sessions in the Raft log. [`space_actor`] opens the sessions and
//! changes the subscriptions of one topic [`space`]. [`observer`] reacts to catalog changes, and [`queues`] gives the
//! partitions access to the catalog. [`environment`] assembles all components.
//!
//! [`publisher`] publishes on behalf of the API. [`refusal`] and [`close`] define why messages are rejected and
//! connections closed. [`mailbox_pacing`] slows publishers of commands down to the speed of the device, and
//! [`store_pacing`] slows publishers of stored messages down to that of the log and the partitions.
//! Meanwhile, they are [`read_ahead`], and [`remainders`] keeps the order for those that have left.
//! [`memory_control`] renews the memory budget. [`client_trace`] records the packets of selected clients.
//! [`revoking_issuer`] checks a certificate against the CRLs, for sessions and shards.
//!
//! Invariants:
//!
//! - No lock is held across an await.
//! - Nothing here depends on listeners, TLS or the public API.
//! - Actor mailboxes carry only control messages, sent through [`address::post`].
//! - A module imports only modules that are declared above it.

// Used by all other modules.
pub mod address;
pub mod close;
pub mod revoking_issuer;
pub mod store_pacing;

// Subscribers.
pub mod space;

// The path of a message.
pub mod message;

pub mod client_trace;
pub mod forward;
pub mod mailbox_pacing;
pub mod remainders;

pub mod read_ahead;

pub mod shard;

pub mod memory_control;

pub mod routing;

pub mod peer;

// Sessions and subscriptions.
pub mod session;

pub mod space_actor;

pub mod observer;
mod queues;

// The assembled message path and its users.
pub mod environment;

pub mod connection;
pub mod publisher;
pub mod refusal;
