//! Runs tonic's server, for both the API and the peer protocol.
//!
//! The HTTP/2 stack is generic over streams and services. Both are trait objects here, so the stack is compiled only
//! once, in this speed-optimized crate.

use std::any::Any;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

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

use crate::http2::{self, GoAwayScanner};

const LOG_TARGET: &str = "rookery::http2";

/// Anyone who reaches a port can cause connection errors, so at most one is logged as a warning in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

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
    remote: SocketAddr,
    info: ConnectionInfo,
    errors: GoAwayScanner,
}

impl Connection {
    /// Pairs a stream with the metadata about its peer.
    pub fn new(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        remote: SocketAddr,
        info: ConnectionInfo,
    ) -> Self {
        Self { stream: Box::new(stream), remote, info, errors: GoAwayScanner::default() }
    }

    /// Logs it if the HTTP/2 library ends the connection. The library itself tells only the client.
    fn note_written(&mut self, written: &[u8]) {
        static WARNED_AT: Mutex<Option<Instant>> = Mutex::new(None);
        const MESSAGE: &str = "closed an HTTP/2 connection with an error";
        let Some((code, reason)) = self.errors.scan(written) else { return };
        let (remote, error) = (self.remote, http2::error_name(code));
        let mut warned_at = WARNED_AT.lock().unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(target: LOG_TARGET, %remote, error, reason, "{MESSAGE}");
        } else {
            tracing::debug!(target: LOG_TARGET, %remote, error, reason, "{MESSAGE}");
        }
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
        let count = ready!(Pin::new(&mut self.stream).poll_write(context, data))?;
        self.note_written(&data[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, data))?;
        let mut left = count;
        for slice in data {
            let written = &slice[..slice.len().min(left)];
            self.note_written(written);
            left -= written.len();
        }
        Poll::Ready(Ok(count))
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
