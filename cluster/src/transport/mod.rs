//! Connections between nodes: authentication, admission and dialling.
//!
//! [`server`] accepts TLS connections and knows from their certificate which node calls ([`authenticated`]);
//! [`admission`] decides which may, [`refusal`] encodes refusals that the caller acts on. [`dial`] connects,
//! also to the [`origins`] of members' calls; [`channels`] keeps the connections. [`ask`] carries questions of the
//! owners of the nodes.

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
/// A connection whose probe is not answered for this long is closed. Together with the interval well below a lease.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes of one call that may be in flight; enough for a full replication message, and usually for what a link has in
/// flight.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Largest frame that the listener accepts. A frame is written at once, and its payload not cut into pieces, so that
/// TLS gets full records.
const FRAME_BYTES_MAX: u32 = 1024 * 1024;
/// Bytes of all calls of one connection that may be in flight.
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
