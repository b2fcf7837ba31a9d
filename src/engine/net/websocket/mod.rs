//! MQTT over WebSocket, on the ports of plain MQTT: browsers can speak nothing else.
//!
//! The first byte tells them apart: a WebSocket begins with `GET`, and no packet of MQTT with a `G`. From then on a
//! [`ClientStream`] is either the stream below it or the payload of binary frames. The boundaries of those that come
//! mean nothing (MQTT-6.0.0-2). Those that go carry one packet each: Paho C leaves the rest of a frame until more
//! arrives.
//!
//! Reading order: [`request`] opens a WebSocket, [`frames`] reads what comes, `carrier` writes and keeps both apart.
//!
//! The library reads requests and the frame headers. Its own type for connections is not used: it reserves as many
//! bytes as a frame announces, before any login, and keeps buffers for idle connections. Here payload is handed on as
//! it arrives, and all but 64 KiB of what is written stays in the outbox of the connection until the socket takes it.
//! So a WebSocket meets the same limits as plain MQTT, and an idle one costs 250 bytes more.

mod carrier;
pub mod frames;
pub mod request;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use carrier::Carrier;

use super::proxy_header;
use crate::domain::connection_event::Cause;

/// The first byte of an HTTP request that opens a WebSocket.
const GET: u8 = b'G';

/// What all WebSockets of a node share.
#[derive(Debug, Default)]
pub struct WebSockets {
    /// Web pages whose visitors may log in by nothing but the certificate that their browser presents, by origin; `*`:
    /// all.
    pub origins: Vec<String>,
    /// How many were opened.
    pub opened: AtomicU64,
}

/// The bytes of a client, whether it sends them as they are or in WebSocket frames.
#[derive(Debug)]
pub struct ClientStream<S> {
    stream: S,
    framing: Framing,
}

#[derive(Debug)]
enum Framing {
    /// Nothing was read yet.
    Undecided(Arc<WebSockets>),
    Plain,
    /// Boxed: other connections must not pay for it.
    WebSocket(Box<Carrier>),
    /// It began with a PROXY header, which would have been read before if it came from a load balancer.
    ProxyHeader,
}

impl WebSockets {
    /// None yet.
    pub fn new(origins: Vec<String>) -> Self {
        Self { origins, opened: AtomicU64::new(0) }
    }
}

impl<S> ClientStream<S> {
    /// A stream from which nothing was read yet.
    pub fn new(stream: S, websockets: Arc<WebSockets>) -> Self {
        Self { stream, framing: Framing::Undecided(websockets) }
    }

    /// The stream below.
    pub fn stream(&self) -> &S {
        &self.stream
    }

    /// Whether the client is a web page that is not trusted with the certificates of its visitors.
    pub fn is_of_foreign_page(&self) -> bool {
        matches!(&self.framing, Framing::WebSocket(carrier) if carrier.is_of_foreign_page())
    }

    /// After an error: why the client was refused, if that is the reason.
    pub fn refusal(&self) -> Option<Cause> {
        match &self.framing {
            Framing::WebSocket(carrier) => carrier.refusal(),
            Framing::ProxyHeader => Some(proxy_header::UNEXPECTED),
            Framing::Undecided(_) | Framing::Plain => None,
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for ClientStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, framing } = self.get_mut();
        match framing {
            Framing::Plain | Framing::ProxyHeader => Pin::new(stream).poll_read(task, buffer),
            Framing::WebSocket(carrier) => carrier.poll_read(stream, task, buffer),
            Framing::Undecided(websockets) => {
                let start = buffer.filled().len();
                ready!(Pin::new(&mut *stream).poll_read(task, buffer))?;
                match &buffer.filled()[start..] {
                    [] => Poll::Ready(Ok(())),
                    [GET, ..] => {
                        let mut carrier = Box::new(Carrier::new(Arc::clone(websockets)));
                        let read = carrier.received(stream, task, buffer, start);
                        *framing = Framing::WebSocket(carrier);
                        read
                    }
                    bytes if proxy_header::begins(bytes) => {
                        *framing = Framing::ProxyHeader;
                        Poll::Ready(Err(io::ErrorKind::InvalidData.into()))
                    }
                    _ => {
                        *framing = Framing::Plain;
                        Poll::Ready(Ok(()))
                    }
                }
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ClientStream<S> {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { stream, framing } = self.get_mut();
        match framing {
            Framing::WebSocket(carrier) => carrier.poll_write(stream, task, &[IoSlice::new(bytes)]),
            Framing::Undecided(_) | Framing::Plain | Framing::ProxyHeader => {
                Pin::new(stream).poll_write(task, bytes)
            }
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, framing } = self.get_mut();
        match framing {
            Framing::WebSocket(carrier) => carrier.poll_write(stream, task, pieces),
            Framing::Undecided(_) | Framing::Plain | Framing::ProxyHeader => {
                Pin::new(stream).poll_write_vectored(task, pieces)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, framing } = self.get_mut();
        if let Framing::WebSocket(carrier) = framing {
            ready!(carrier.poll_answers(stream, task))?;
        }
        Pin::new(stream).poll_flush(task)
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, framing } = self.get_mut();
        if let Framing::WebSocket(carrier) = framing {
            ready!(carrier.poll_close(stream, task))?;
        }
        Pin::new(stream).poll_shutdown(task)
    }
}

#[cfg(test)]
mod tests;
