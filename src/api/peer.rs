//! Where a call comes from.

use std::net::SocketAddr;

use rookery_proto::transport::ConnectionInfo;
use tonic::Extensions;

/// The address of a caller: what the API knows about each connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer(pub SocketAddr);

impl Peer {
    /// From the extensions of a request.
    pub fn of(extensions: &Extensions) -> Option<Self> {
        ConnectionInfo::get(extensions).copied()
    }
}
