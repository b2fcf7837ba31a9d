//! Black-box suite of the management API: the real binary, driven by the official Python SDK's own stubs over TLS.

mod access;
mod audit;
mod descriptors;
mod groups;
mod history;
mod management;
mod messages;
mod queues;
mod rules;
mod server_authority;
mod small_frames;
