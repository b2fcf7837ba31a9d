//! Connections between nodes: authentication, admission and dialling.
//!
//! [`server`] accepts TLS connections and identifies the caller by its certificate ([`authenticated`]). [`admission`]
//! decides which nodes may call, and [`refusal`] encodes the rejections that a caller must act on. [`dial`] opens
//! connections, falling back to a member's last source address ([`origins`]), and [`channels`] caches them. [`ask`]
//! carries the application's requests between nodes.

pub(crate) mod admission;
pub(crate) mod ask;
pub(crate) mod channels;
pub(crate) mod dial;
pub(crate) mod origins;
pub(crate) mod refusal;
pub(crate) mod server;
#[cfg(test)]
pub(crate) mod test_ports;

pub(crate) use admission::{PeerAdmission, authenticated};
pub(crate) use channels::{ChannelError, Channels, Purpose};
pub(crate) use refusal::PeerRefusal;

use std::time::Duration;

/// Largest message that a node accepts from another one.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// An idle or stuck connection is probed this often, from both ends.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is closed if a probe gets no response in this time. Interval plus timeout is well below a lease.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The HTTP/2 stream window. It fits a full replication message, and usually all of a link's in-flight data.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// The largest HTTP/2 frame that the listener accepts. Each frame is written in one piece, so large frames produce full
/// TLS records.
const FRAME_BYTES_MAX: u32 = 1024 * 1024;
/// The HTTP/2 connection window, shared by all calls on a connection.
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
