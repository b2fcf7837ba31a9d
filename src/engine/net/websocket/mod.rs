//! MQTT over WebSocket, which browsers need. It shares its ports with plain MQTT.
//!
//! The first byte identifies the protocol: a WebSocket starts with `GET`, and no MQTT packet starts with `G`. A
//! [`ClientStream`] then either passes bytes through or carries them in binary frames. Incoming frame boundaries are
//! ignored (MQTT-6.0.0-2). Each outgoing frame has at most one packet, because Paho C leaves the rest of a frame unread
//! until more data arrives.
//!
//! Reading order: [`request`] handles the HTTP upgrade, [`frames`] decodes incoming frames, and `state` drives both
//! and writes outgoing frames.
//!
//! tungstenite parses requests and frame headers. Its connection type is not used, because it allocates a frame's
//! announced size before authentication and keeps buffers for idle connections. This module passes payload on as it
//! arrives, and buffers only 64 KiB of output; the rest stays in the connection's outbox. So a WebSocket has the same
//! limits as plain MQTT, and an idle one costs 250 bytes more.

pub mod frames;
pub mod request;
mod state;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use state::WebSocketState;

use super::proxy_header;
use crate::actors::shard::buffer::AnonymousEligibility;
use crate::domain::connection_event::Cause;

/// The first byte of an HTTP request that opens a WebSocket.
const GET: u8 = b'G';

/// The settings and counters that all WebSockets of a node share.
#[derive(Debug, Default)]
pub struct WebSockets {
    /// The origins whose pages may authenticate with only the browser's client certificate. `*` allows all origins.
    pub origins: Vec<String>,
    /// The origins whose pages may log in anonymously. If empty, no WebSocket client may.
    pub anonymous_origins: Vec<String>,
    /// The total number of WebSockets opened.
    pub opened: AtomicU64,
}

/// A client's MQTT byte stream, with or without WebSocket framing.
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
    /// Boxed, so that plain connections stay small.
    WebSocket(Box<WebSocketState>),
    /// The stream began with an unexpected PROXY header. The listener consumes the headers of configured load
    /// balancers.
    ProxyHeader,
}

impl WebSockets {
    pub fn new(origins: Vec<String>, anonymous_origins: Vec<String>) -> Self {
        Self { origins, anonymous_origins, opened: AtomicU64::new(0) }
    }
}

impl<S> ClientStream<S> {
    /// A stream from which nothing was read yet.
    pub fn new(stream: S, websockets: Arc<WebSockets>) -> Self {
        Self { stream, framing: Framing::Undecided(websockets) }
    }

    /// The underlying stream.
    pub fn stream(&self) -> &S {
        &self.stream
    }

    /// The underlying stream, for changing its options.
    pub fn stream_mut(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Whether the client's framing and origin allow an anonymous login.
    pub fn anonymous_eligibility(&self) -> AnonymousEligibility {
        match &self.framing {
            Framing::Plain => AnonymousEligibility::Eligible,
            Framing::WebSocket(carrier) => carrier.anonymous_eligibility(),
            Framing::Undecided(_) | Framing::ProxyHeader => AnonymousEligibility::Ineligible,
        }
    }

    /// Whether the client is a web page whose origin is not in [`WebSockets::origins`].
    pub fn has_untrusted_origin(&self) -> bool {
        matches!(&self.framing, Framing::WebSocket(carrier) if carrier.has_untrusted_origin())
    }

    /// After a read error, the client's protocol violation that caused it, if any.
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
                        let mut carrier = Box::new(WebSocketState::new(Arc::clone(websockets)));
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
