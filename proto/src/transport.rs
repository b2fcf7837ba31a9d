//! Runs tonic's server, for the API and between nodes alike.
//!
//! HTTP/2 is generic over streams and services. Both are trait objects here, so it is compiled once, and for speed.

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

/// What answers all requests of a server.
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

/// What the listener knows about a connection. Each of its requests has it in its extensions.
#[derive(Clone)]
pub struct ConnectionInfo(Arc<dyn Any + Send + Sync>);

impl ConnectionInfo {
    /// Any value.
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

/// An accepted connection. TLS, if any, is already inside.
pub struct Connection {
    stream: Box<dyn ByteStream>,
    info: ConnectionInfo,
}

impl Connection {
    /// A stream, and what is known about its other end.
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
