//! The message path: every connection is an actor, every topic space is an actor, and messages flow between them
//! through shards.
//!
//! On the path of a publish: [`connection`] decodes and checks, [`routes`] finds the [`route`], [`fan_out`] sends the
//! message along it, [`shard`] carries it to the outboxes of this node and [`forward`] to other nodes, whose own
//! messages [`peer`] receives. What does not come from a connection, or has to be stored first, goes through the
//! [`dispatcher`].
//!
//! Beside it: [`authenticator`] and [`gate`] decide on a CONNECT, [`space_actor`] opens sessions and changes
//! subscriptions of one topic [`space`], [`session_lease`] opens and closes sessions in the log, [`observer`] follows
//! the catalog, and [`fence`] drops the clients of a node that has lost its cluster. [`environment`] puts all of it
//! together.
//!
//! Invariants: no lock is held across an await; nothing here knows listeners, TLS or the public API; mailboxes carry
//! control only, and through [`post`]; a module imports only modules that are declared above it.

// Basic types that all other modules use.
pub mod close;
pub mod own_node;
pub mod post;
pub mod slot;
pub mod traffic;

// Subscribers.
pub mod reindex;
pub mod space;
pub mod spaces;

// The path of a message.
pub mod message;
pub mod route;

pub mod forward;
pub mod shard;

pub mod fan_out;
pub mod routes;

pub mod dispatcher;
pub mod peer;

// Sessions and subscriptions.
pub mod authenticator;
pub mod gate;
pub mod takeovers;

pub mod event_log;
pub mod fence;
pub mod reply;
pub mod session_lease;

pub mod space_actor;

pub mod activity;
pub mod observer;

// The assembled message path and its users.
pub mod environment;

pub mod connection;
pub mod publisher;
