//! The management API: gRPC services over the catalog, REST as another form of the same calls, the access check in
//! front of both, and the one table from domain errors to status codes.
//!
//! Invariants: this module knows no socket and no TLS; `net` hands it byte streams. Wire types stop here: below this
//! module only domain types are seen. Without a token a caller learns the node's health and how to get one, and nothing
//! else.

pub mod access;
pub mod audit;
mod body;
mod consistency;
pub mod convert;
pub mod credential;
pub mod error;
pub mod follow;
pub mod grpc;
mod headers;
pub mod iam;
pub mod operators;
pub mod packed;
pub mod peer;
pub mod publish;
pub mod request_id;
mod rest;
pub mod server;
mod tracing;
pub mod update_mask;
pub mod validate;

pub use grpc::call::Backend;
pub use server::{ServerLimits, serve};
