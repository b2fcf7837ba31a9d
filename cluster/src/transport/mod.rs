//! Connections between nodes: authentication, admission and dialling.
//!
//! [`server`] accepts TLS connections and identifies the caller by its certificate ([`authenticated`]). [`admission`]
//! decides which nodes may call, and [`refusal`] encodes the rejections that a caller must act on. [`dial`] opens
//! connections, falling back to a member's last source address ([`origins`]), and [`channels`] caches them. [`ask`]
//! carries the application's requests between nodes. [`arrivals`] tells a slow sender from a silent one.
//! [`removal_probe`] asks whether this node is still admitted. [`resolver`] looks up names.

pub(crate) mod admission;
pub(crate) mod arrivals;
pub(crate) mod ask;
pub(crate) mod channels;
pub(crate) mod dial;
pub(crate) mod origins;
pub(crate) mod refusal;
pub(crate) mod removal_probe;
pub(crate) mod resolver;
pub(crate) mod server;
#[cfg(test)]
pub(crate) mod test_ports;

pub(crate) use admission::{PeerAdmission, authenticated, watch_arrivals};
pub(crate) use channels::{ChannelError, Channels, Purpose};
pub(crate) use refusal::PeerRefusal;

use std::io;
use std::time::Duration;

use tokio::net::TcpStream;

/// Largest message that a node accepts from another one.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// An idle or stuck connection is probed this often, from both ends.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is closed if a probe gets no response in this time. Interval plus timeout is well below a lease.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The HTTP/2 stream window. It fits a full replication message, and usually all of a link's in-flight data.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// The largest HTTP/2 frame that the listener accepts. Each frame is written in one piece: large frames produce full
/// TLS records, but a keep-alive probe has to wait for the current one.
const FRAME_BYTES_MAX: u32 = 64 * 1024;
/// The limit for unsent data in a socket. A keep-alive probe also waits behind that data, and the kernel's default of
/// several megabytes would make a busy connection on a slow link look dead.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 32 * 1024;
/// The HTTP/2 connection window. `h2` charges each unread DATA frame up to 256 bytes against half of this window, and
/// then closes the connection, so the window must cover a stream window full of the smallest messages. It allocates
/// nothing: the stream windows limit the unread data, and a peer keeps only a few streams open on a connection.
const CONNECTION_WINDOW_BYTES: u32 = 256 * STREAM_WINDOW_BYTES;
// The smallest gRPC message has five bytes.
const _: () = assert!(STREAM_WINDOW_BYTES / 5 * 256 <= CONNECTION_WINDOW_BYTES / 2);

/// Sets the socket options of a peer connection, at either end.
fn configure(stream: &TcpStream) -> io::Result<()> {
    // Sandboxed kernels may lack this option, and only slow links need it.
    #[cfg(target_os = "linux")]
    let _unsupported = socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    stream.set_nodelay(true)
}
