//! The management API: gRPC services over the catalog, REST transcoding, authorization, and the mapping from domain
//! errors to status codes.
//!
//! Reading order, following a call: [`server`] accepts the request from a [`peer`], [`rest`] transcodes REST to gRPC,
//! [`body`] buffers the request, [`iam`] identifies the caller, [`access`] checks the role, [`consistency`] decides
//! whether to catch up with the leader, [`validate`] checks the fields, and a handler in [`grpc`] responds. [`error`]
//! maps failures to status codes. [`audit`] and `tracing` record the call under its [`request_id`], which [`headers`]
//! adds to the response. Listings and large requests wait in [`admission`] while memory is short. These two
//! are [`middleware`]. Before all that, [`small_frames`] merges the frames of streamed requests.
//!
//! Handlers use these modules:
//! * [`convert`], [`credential`], [`update_mask`] and [`packed`] convert between API and domain types.
//! * [`publish`] and [`follow`] are the interfaces to the message path, and [`operators`] to the node and its cluster.
//! * [`queue_reports`], [`member_reports`] and [`output_reports`] fetch backlogs and counters from partitions and
//!   nodes.
//! * [`partitions`], [`problems`], [`warnings`] and [`usage`] compute health and resource usage.
//! * [`waiting`] shares the node between the requests that wait, and the layer [`slow_requests`] finds some of them.
//! * [`rebalance`] plans how to spread clients over the nodes.
//! * [`names`] resolves names in topics, and [`page_token`] encodes the cursors of searches.
//! * [`revivals`] describes the deleted devices and credentials that a file lists.
//! * [`remedies`] tries whether a change would let a client connect with its certificate.
//! * [`discarding`] rejects lower limits that would delete queued messages.
//! * [`crl`] verifies and stores certificate revocation lists, and [`namesakes`] relates CAs with one subject.
//! * [`call_audit`] adds to a call's audit records, and [`recent_reads`] merges those of equal reads.
//! * [`reflection`] describes the API to tools.
//! * [`sso`] implements single sign-on, and [`device_csv`] validates the files of the console's import.
//!
//! Invariants: this module handles neither sockets nor TLS; `net` passes it byte streams. API types stop here, and
//! lower modules see only domain types. Without a token, a caller can only check the node's health and obtain a token.

pub mod access;
mod admission;
pub mod audit;
mod body;
mod call_audit;
mod consistency;
pub mod convert;
pub mod credential;
mod crl;
mod device_csv;
mod discarding;
pub mod error;
pub mod follow;
pub mod grpc;
mod headers;
pub mod iam;
mod member_reports;
mod middleware;
mod names;
mod namesakes;
pub mod operators;
pub mod output_reports;
pub mod packed;
mod page_token;
pub mod partitions;
pub mod peer;
pub mod problems;
pub mod publish;
mod queue_reports;
pub mod rebalance;
mod recent_reads;
mod reflection;
mod remedies;
pub mod request_id;
mod rest;
mod revivals;
pub mod server;
mod slow_requests;
mod small_frames;
pub mod sso;
mod tracing;
pub mod update_mask;
pub mod usage;
pub mod validate;
pub mod waiting;
pub mod warnings;

pub use grpc::request::Backend;
pub use server::{ServerLimits, serve};
