//! The network address of an API caller.

use std::net::SocketAddr;

use rookery_proto::transport::ConnectionInfo;
use tonic::Extensions;

/// The caller's address, which the listener attaches to each connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer(pub SocketAddr);

impl Peer {
    /// Reads the address from a request's extensions.
    pub fn of(extensions: &Extensions) -> Option<Self> {
        ConnectionInfo::get(extensions).copied()
    }
}
