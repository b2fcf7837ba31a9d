//! What a handler knows about its caller's connection.

use std::net::SocketAddr;
use std::sync::Arc;

use rookery_proto::transport::{Connection, ConnectionInfo};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Extensions;

use super::small_frames::{MergingStream, StreamBacklog};
use super::waiting::ConnectionPlace;

struct ApiConnection {
    peer: Peer,
    backlog: Arc<StreamBacklog>,
    place: Arc<ConnectionPlace>,
}

/// Prepares an accepted stream for the server.
pub fn connection(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    peer: SocketAddr,
) -> Connection {
    let backlog = Arc::default();
    let stream = MergingStream::new(stream, Arc::clone(&backlog));
    Connection::new(
        stream,
        peer,
        ConnectionInfo::new(ApiConnection { peer: Peer(peer), backlog, place: Arc::default() }),
    )
}

/// The backlog of the connection that a request came on.
pub(super) fn stream_backlog(extensions: &Extensions) -> Arc<StreamBacklog> {
    ConnectionInfo::get::<ApiConnection>(extensions).map(|it| Arc::clone(&it.backlog)).unwrap_or_default()
}

/// The place of a request's connection among those that wait.
pub(super) fn connection_place(extensions: &Extensions) -> Arc<ConnectionPlace> {
    ConnectionInfo::get::<ApiConnection>(extensions).map(|it| Arc::clone(&it.place)).unwrap_or_default()
}

/// The caller's address, which the listener attaches to each connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer(pub SocketAddr);

impl Peer {
    /// Reads the address from a request's extensions.
    pub fn of(extensions: &Extensions) -> Option<Self> {
        ConnectionInfo::get::<ApiConnection>(extensions).map(|it| it.peer)
    }
}
