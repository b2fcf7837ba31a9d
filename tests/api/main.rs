//! Black-box suite of the management API: the real binary, driven by the official Python SDK's own stubs over TLS.

mod access;
mod descriptors;
mod groups;
mod management;
mod messages;
mod queues;
mod rules;
