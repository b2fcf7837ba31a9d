//! Runs tonic's server, for both the API and the peer protocol.
//!
//! The HTTP/2 stack is generic over streams and services. Both are trait objects here, so the stack is compiled only
//! once, in this speed-optimized crate.

use std::any::Any;
use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::Extensions;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::server::Connected;
use tonic::transport::{Error, Server};
use tower::util::BoxCloneService;

/// The type-erased service that handles all requests of a server.
pub type HttpService = BoxCloneService<Request<Body>, Response<Body>, Infallible>;

/// Serves connections until `incoming` ends or `shutdown` completes, and then until the calls in progress have ended.
pub fn serve(
    server: Server,
    service: HttpService,
    incoming: BoxStream<'static, Connection>,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(server.serve_with_incoming_shutdown(service, incoming.map(Ok::<_, Infallible>), shutdown))
}

/// The listener's metadata about a connection, available in the extensions of each request.
#[derive(Clone)]
pub struct ConnectionInfo(Arc<dyn Any + Send + Sync>);

impl ConnectionInfo {
    /// Wraps a value of any type.
    pub fn new(info: impl Any + Send + Sync) -> Self {
        Self(Arc::new(info))
    }

    /// The value in the extensions of a request, if it has this type.
    pub fn get<T: Any>(extensions: &Extensions) -> Option<&T> {
        extensions.get::<Self>()?.0.downcast_ref()
    }
}

trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// An accepted connection, after any TLS handshake.
pub struct Connection {
    stream: Box<dyn ByteStream>,
    info: ConnectionInfo,
}

impl Connection {
    /// Pairs a stream with the metadata about its peer.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, info: ConnectionInfo) -> Self {
        Self { stream: Box::new(stream), info }
    }
}

impl Connected for Connection {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        self.info.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
