//! A test client's connection: writes bytes and reads packets. Callers apply the timeouts.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::atomic::{AtomicU32, Ordering},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};
use tokio_rustls::TlsConnector;

use crate::{
    packet::{self, Packet},
    packet_5,
    tls::{TlsOptions, client_config},
};

/// The spare capacity of the read buffer, in bytes.
const READ_BYTES: usize = 16 * 1024;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// An open connection and its read buffer. Dropping it closes the socket abruptly.
pub struct Wire {
    stream: Box<dyn Stream>,
    buffer: Vec<u8>,
    decode: fn(&[u8]) -> Option<(Packet, usize)>,
}

impl Wire {
    /// Opens a plain TCP connection from a unique source address.
    ///
    /// # Errors
    /// Any socket error.
    pub async fn tcp(address: SocketAddr) -> io::Result<Self> {
        Self::tcp_from(new_source(), address).await
    }

    /// Opens a plain TCP connection from the given loopback address.
    ///
    /// # Errors
    /// Any socket error.
    pub async fn tcp_from(source: Ipv4Addr, address: SocketAddr) -> io::Result<Self> {
        Ok(Self::over(Box::new(open(source, address).await?)))
    }

    /// Opens a TLS connection from a unique source address.
    ///
    /// # Errors
    /// Any socket error, or a failed handshake.
    pub async fn tls(address: SocketAddr, ca_pem: &str, options: &TlsOptions) -> io::Result<Self> {
        Self::tls_behind(&[], new_source(), address, ca_pem, options).await
    }

    /// Opens a connection from the given loopback address, sends `header` as a load balancer does, and then speaks TLS.
    ///
    /// # Errors
    /// As [`Self::tls`].
    pub async fn tls_behind(
        header: &[u8],
        source: Ipv4Addr,
        address: SocketAddr,
        ca_pem: &str,
        options: &TlsOptions,
    ) -> io::Result<Self> {
        let mut stream = open(source, address).await?;
        stream.write_all(header).await?;
        let connector = TlsConnector::from(client_config(ca_pem, options));
        let name = "localhost".try_into().expect("localhost is a valid server name");
        Ok(Self::over(Box::new(connector.connect(name, stream).await?)))
    }

    fn over(stream: Box<dyn Stream>) -> Self {
        Self { stream, buffer: Vec::new(), decode: packet::decode }
    }

    /// Decodes all further packets as MQTT 5.
    pub fn expect_version_5(&mut self) {
        self.decode = packet_5::decode;
    }

    /// Sends bytes as they are.
    ///
    /// # Errors
    /// The connection has ended.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// The next packet, or `None` at the end of the connection. This is cancellation safe.
    pub async fn next(&mut self) -> Option<Packet> {
        loop {
            if let Some((packet, length)) = (self.decode)(&self.buffer) {
                self.buffer.drain(..length);
                return Some(packet);
            }
            self.buffer.reserve(READ_BYTES);
            // A reset and a TLS stream without close_notify count as closed, too.
            if self.stream.read_buf(&mut self.buffer).await.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    /// The next raw bytes; empty at EOF.
    pub async fn bytes(&mut self) -> Vec<u8> {
        if self.buffer.is_empty() {
            self.buffer.reserve(READ_BYTES);
            // As in `next`.
            let _ = self.stream.read_buf(&mut self.buffer).await;
        }
        std::mem::take(&mut self.buffer)
    }

    /// Half-closes the connection: the server reads EOF, and its responses can still be read.
    pub async fn end_of_input(&mut self) {
        // The peer may have closed already.
        let _ = self.stream.shutdown().await;
    }
}

/// A loopback address that no other connection of this process uses. The server throttles clients by address (U-A10),
/// and tests must not throttle each other.
pub fn new_source() -> Ipv4Addr {
    static NEXT: AtomicU32 = AtomicU32::new(0x7f01_0001);
    Ipv4Addr::from(NEXT.fetch_add(1, Ordering::Relaxed))
}

async fn open(source: Ipv4Addr, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    if address.ip() == IpAddr::from(Ipv4Addr::LOCALHOST) {
        // Only Linux routes all of 127.0.0.0/8 to loopback. On other systems, the kernel picks the address.
        let _ = socket.bind((source, 0).into());
    }
    let stream = socket.connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
