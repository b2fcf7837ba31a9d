//! A connection's byte stream, and its move from the listener's runtime to the thread that serves it.
//!
//! A tokio socket is bound to the runtime that registered it, but handshakes and established connections run on
//! different runtimes. A stream therefore moves as a [`ParkedStream`], which holds the deregistered socket, and becomes
//! a [`Stream`] on the serving thread. The TLS state does not depend on a runtime, and moves along unchanged.

use std::io;
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::server::TlsStream;

use super::{records, socket};
use crate::actors::shard::buffer::UnsentData;
use crate::domain::principal::Principal;
use crate::observe::memory::CountedSocket;

static TLS_STREAMS: AtomicU64 = AtomicU64::new(0);

/// The number of open [`Stream`]s with TLS in this process.
pub fn open_tls_streams() -> u64 {
    TLS_STREAMS.load(Ordering::Relaxed)
}

/// A socket that can be taken off one runtime and put on another while a TLS layer owns it.
#[derive(Debug)]
pub struct Socket {
    state: State,
    _counted: CountedSocket,
}

#[derive(Debug)]
enum State {
    Attached(TcpStream),
    Detached(std::net::TcpStream),
    /// Only after a failed move; every use reports `NotConnected`.
    Lost,
}

impl Socket {
    /// Wraps a stream that is registered with the current runtime.
    pub fn new(stream: TcpStream) -> Self {
        Self { state: State::Attached(stream), _counted: CountedSocket::default() }
    }

    /// Takes the socket off its runtime.
    fn detach(&mut self) -> io::Result<()> {
        if let State::Attached(stream) = std::mem::replace(&mut self.state, State::Lost) {
            self.state = State::Detached(stream.into_std()?);
            return Ok(());
        }
        Err(io::ErrorKind::NotConnected.into())
    }

    /// Registers the socket with the current runtime.
    fn attach(&mut self) -> io::Result<()> {
        if let State::Detached(stream) = std::mem::replace(&mut self.state, State::Lost) {
            self.state = State::Attached(TcpStream::from_std(stream)?);
            return Ok(());
        }
        Err(io::ErrorKind::NotConnected.into())
    }

    fn attached(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        match &mut self.state {
            State::Attached(stream) => Ok(Pin::new(stream)),
            State::Detached(_) | State::Lost => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().attached()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().attached()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().attached()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().attached()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().attached()?.poll_shutdown(cx)
    }
}

/// A connection in transit between runtimes: may cross threads, cannot be read or written. [`ParkedStream::attach`]
/// makes it a [`Stream`]. Dropping it closes the connection.
#[derive(Debug)]
pub struct ParkedStream {
    inner: Inner,
    permit: Option<OwnedSemaphorePermit>,
}

#[derive(Debug)]
enum Inner {
    Plain(Socket),
    /// Boxed: the TLS state is about 1 kB, and a plain connection must not pay for it.
    Tls(Box<TlsStream<Socket>>),
}

impl Inner {
    fn socket(&mut self) -> &mut Socket {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_mut().0,
        }
    }
}

impl ParkedStream {
    /// Takes a plain TCP connection off the current runtime.
    pub fn plain(stream: TcpStream) -> io::Result<Self> {
        let mut socket = Socket::new(stream);
        socket.detach()?;
        Ok(Self { inner: Inner::Plain(socket), permit: None })
    }

    /// Takes a finished TLS connection off the current runtime.
    pub fn tls(mut stream: TlsStream<Socket>) -> io::Result<Self> {
        stream.get_mut().0.detach()?;
        Ok(Self { inner: Inner::Tls(Box::new(stream)), permit: None })
    }

    /// Ties the connection's slot in the limit of open connections to the life of the stream.
    pub(super) fn with_permit(mut self, permit: OwnedSemaphorePermit) -> Self {
        self.permit = Some(permit);
        self
    }

    /// Registers the connection with the current runtime and returns it as a stream.
    ///
    /// Must be called within the runtime (or `LocalSet`, or actix arbiter) that will read and write
    /// the stream. Fails when the reactor is out of file descriptors or the socket is already dead.
    pub fn attach(self) -> io::Result<Stream> {
        let Self { mut inner, permit } = self;
        inner.socket().attach()?;
        if matches!(inner, Inner::Tls(_)) {
            TLS_STREAMS.fetch_add(1, Ordering::Relaxed);
        }
        Ok(Stream {
            inner,
            record_bytes_max: records::RECORD_BYTES_MAX,
            has_long_timeout: false,
            usual_receive_bytes: None,
            _permit: permit,
        })
    }
}

/// A connection's byte stream, plain or TLS, bound to the runtime that called
/// [`ParkedStream::attach`].
///
/// Data written to a TLS stream may wait in the TLS layer: call `poll_flush` after the last write of
/// a turn, as with any `AsyncWrite`. The end of a TLS stream without `close_notify` is reported as an
/// ordinary end, because many small clients just close the socket and MQTT has its own framing.
#[derive(Debug)]
pub struct Stream {
    inner: Inner,
    /// Maximum bytes of application data in one TLS record.
    record_bytes_max: usize,
    /// Whether the TCP user timeout was raised for the client's keep-alive.
    has_long_timeout: bool,
    /// The earlier size of the receive buffer, while that buffer is limited.
    usual_receive_bytes: Option<NonZeroU32>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Stream {
    /// Adapts the TCP timeouts and the TLS record size to an authenticated client.
    pub fn adapt_to_client(&mut self, principal: &Principal, keep_alive_s: u16) {
        if let Inner::Tls(stream) = &self.inner {
            self.record_bytes_max = records::bytes_max_for(principal, stream.get_ref().1.protocol_version());
        }
        // Setting options fails only on a broken socket, which the next read reports.
        let stream = self.inner.socket().attached();
        self.has_long_timeout =
            stream.and_then(|stream| socket::defer_to_keep_alive(&stream, keep_alive_s)).unwrap_or(false);
    }

    /// Decides what the kernel does with unsent data when the connection closes.
    pub fn prepare_close(&mut self, unsent: UnsentData) {
        let Ok(stream) = self.inner.socket().attached() else { return };
        match unsent {
            UnsentData::Deliver => socket::set_unsent_limited(&stream, false),
            // Fails only on a broken socket, which holds no data.
            UnsentData::Discard => socket::reset_on_close(&stream).unwrap_or_default(),
        }
    }

    /// Decides whether the kernel takes only a little unsent data. Returns false if the socket is lost.
    pub fn set_unsent_limited(&mut self, is_limited: bool) -> bool {
        self.inner.socket().attached().map(|stream| socket::set_unsent_limited(&stream, is_limited)).is_ok()
    }

    /// How much the kernel would buffer for the client if unsent data were not limited.
    pub fn send_buffer_bytes(&mut self) -> usize {
        self.inner.socket().attached().and_then(|stream| socket::send_buffer_bytes(&stream)).unwrap_or(0)
    }

    /// Completes when the socket would accept more data.
    pub fn poll_writable(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        socket::poll_writable(&*self.inner.socket().attached()?, task)
    }

    /// The bytes that wait in the kernel's receive buffer.
    pub fn unread_bytes(&mut self) -> u64 {
        self.inner.socket().attached().and_then(|stream| socket::unread_bytes(&stream)).unwrap_or(0)
    }

    /// Shrinks the kernel's receive buffer, or undoes that.
    pub fn limit_receive_buffer(&mut self, bytes_max: Option<u32>) {
        let Ok(stream) = self.inner.socket().attached() else { return };
        // Setting options fails only on a broken socket, which receives no more data.
        if let Some(bytes_max) = bytes_max {
            let earlier_bytes = socket::shrink_receive_buffer(&stream, bytes_max).unwrap_or(0);
            self.usual_receive_bytes = self.usual_receive_bytes.or(NonZeroU32::new(earlier_bytes));
        } else if let Some(bytes) = self.usual_receive_bytes.take() {
            socket::restore_receive_buffer(&stream, bytes.get()).unwrap_or_default();
        }
    }

    /// The size of the TLS record that waits in the socket, if its header is the next unread data. On `None`, the
    /// caller must read, which registers its waker again.
    pub fn next_record_bytes(&mut self) -> Option<usize> {
        let Inner::Tls(stream) = &mut self.inner else { return None };
        let mut header = [0; records::HEADER_BYTES];
        let socket = stream.get_mut().0.attached().ok()?;
        let peeked =
            socket.poll_peek(&mut Context::from_waker(Waker::noop()), &mut ReadBuf::new(&mut header));
        let Poll::Ready(Ok(bytes)) = peeked else { return None };
        records::announced_bytes(&header[..bytes])
    }

    /// The certificate of the client in DER, if it has presented one.
    pub fn certificate(&self) -> Option<&[u8]> {
        match &self.inner {
            Inner::Plain(_) => None,
            Inner::Tls(stream) => Some(stream.get_ref().1.peer_certificates()?.first()?.as_ref()),
        }
    }

    /// Whether the bytes are encrypted.
    pub fn is_tls(&self) -> bool {
        matches!(self.inner, Inner::Tls(_))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if self.is_tls() {
            TLS_STREAMS.fetch_sub(1, Ordering::Relaxed);
        }
        if self.has_long_timeout
            && let Ok(stream) = self.inner.socket().attached()
        {
            // Fails only on a broken socket, which holds no data.
            let _ = socket::restore_user_timeout(&stream);
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().inner {
            Inner::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Inner::Tls(stream) => match Pin::new(stream.as_mut()).poll_read(cx, buf) {
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    Poll::Ready(Ok(()))
                }
                other => other,
            },
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let record_bytes_max = self.record_bytes_max;
        match &mut self.get_mut().inner {
            Inner::Plain(socket) => Pin::new(socket).poll_write(cx, buf),
            Inner::Tls(stream) => records::poll_write(stream, cx, &[io::IoSlice::new(buf)], record_bytes_max),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let record_bytes_max = self.record_bytes_max;
        match &mut self.get_mut().inner {
            Inner::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, bufs),
            Inner::Tls(stream) => records::poll_write(stream, cx, bufs, record_bytes_max),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().inner {
            Inner::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Inner::Tls(stream) => Pin::new(stream.as_mut()).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().inner {
            Inner::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Inner::Tls(stream) => Pin::new(stream.as_mut()).poll_shutdown(cx),
        }
    }
}
