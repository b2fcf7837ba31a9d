//! Ordered, exactly-once delivery of application data between nodes, outside the Raft log.
//!
//! Every node has one gRPC stream (`Link.Deliver`) to every other node, on a dedicated connection. It carries opaque
//! chunks and the sender's effective index ([`Effects`]). The receiver responds with the last accepted sequence number
//! and its own effective index. Both sides send a message at least every 500 ms to detect dead connections. After a
//! reconnect, the link resumes where the receiver stopped ([`queue`], [`intake`]). When either node's epoch ends, the
//! link is reset and its queued chunks are dropped.
//!
//! In reading order: [`queue`] and [`intake`] (pure), [`peer`] (one other node), [`table`] (epochs, and all nodes),
//! [`sender`], [`receiver`], [`responses`], [`codec`].
//!
//! # Bounds
//! Callers of [`Links::send`] bound the backlog ([`LinkLoad::backlog_bytes`]): they stop reading from their clients
//! above [`BACKLOG_LIMIT`]. At most 8 MiB or 256 chunks are in flight. A receiver processes one message of about 256
//! KiB at a time, and transport flow control holds back the rest.

mod codec;
mod intake;
mod peer;
mod queue;
mod receiver;
mod responses;
mod sender;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use parking_lot::Mutex;
use rookery_background::task;
use rookery_proto::rookery::cluster::v1::link_server::LinkServer;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::interface::barrier::Barrier;
use crate::interface::effects::Effects;
use crate::interface::formats::{Release, WrittenFormat};
use crate::interface::lease::now_ns;
use crate::interface::node_names::node_name;
use crate::interface::peer::PeerService;
use crate::interface::stream_threads::StreamThreads;
use crate::transport::Channels;
pub(crate) use receiver::LinkService;
use table::{EpochTable, PeerList};

/// The per-node backlog above which callers of [`Links::send`] must apply backpressure. [`PeerService::link_changed`]
/// is called when the backlog has fallen to half of this limit.
pub const BACKLOG_LIMIT: usize = 32 * 1024 * 1024;
/// Maximum size of a chunk. Chunks are meant to be a few tens of KiB.
pub const CHUNK_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Maximum size of a message: the largest chunk plus overhead.
const MESSAGE_BYTES_MAX: usize = CHUNK_BYTES_MAX + 64 * 1024;
/// Each side sends a message at least this often.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// A connection is closed after this long without a message, or a part of one.
const SILENCE_MAX: Duration = Duration::from_millis(1500);
/// A node without a link for longer than this is unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(1);

/// The links to all other registered nodes; clones share them.
#[derive(Clone)]
pub struct Links {
    inner: Arc<Inner>,
}

struct Inner {
    peers: PeerList,
    table: watch::Sender<EpochTable>,
    /// Set by [`Links::start`].
    context: OnceLock<Arc<LinkContext>>,
    changing: Mutex<Changing>,
}

/// The sender tasks. Its lock also serializes epoch changes.
#[derive(Default)]
struct Changing {
    tasks: BTreeMap<u64, AbortHandle>,
    is_closed: bool,
}

/// The dependencies shared by all sender and receiver tasks.
pub(crate) struct LinkContext {
    /// This node's Raft ID.
    own_id: u64,
    release: Release,
    format: WrittenFormat,
    channels: Channels,
    effects: Arc<Effects>,
    barrier: Barrier,
    service: Arc<dyn PeerService>,
    threads: StreamThreads,
    /// The node's runtime.
    runtime: Handle,
}

/// The arguments of [`Links::start`].
pub(crate) struct LinkDependencies {
    /// This node's Raft ID.
    pub(crate) own_id: u64,
    /// The release that this node runs.
    pub(crate) release: Release,
    /// The format that the cluster writes.
    pub(crate) format: WrittenFormat,
    /// Opens connections to other nodes.
    pub(crate) channels: Channels,
    /// This node's effective index.
    pub(crate) effects: Arc<Effects>,
    /// Receives the effective indices of other nodes.
    pub(crate) barrier: Barrier,
    /// The application's handler for chunks and acknowledgements.
    pub(crate) service: Arc<dyn PeerService>,
    /// Where the sender tasks run.
    pub(crate) threads: StreamThreads,
}

/// The backlog to one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LinkLoad {
    /// Bytes that are queued or not acknowledged yet.
    pub backlog_bytes: usize,
    /// Whether there is a connection at the moment.
    pub is_connected: bool,
}

/// A link's backlog, and its counters since the process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LinkStatistics {
    /// The Raft ID of the other node.
    pub node_id: u64,
    /// The current backlog.
    pub load: LinkLoad,
    /// Chunks that are queued or not acknowledged yet.
    pub backlog_chunks: usize,
    /// Chunks sent, including retransmissions.
    pub chunks_sent: u64,
    /// Bytes sent, including retransmissions.
    pub bytes_sent: u64,
    /// Chunks retransmitted after a reconnect.
    pub chunks_resent: u64,
    /// Chunks received, excluding duplicates.
    pub chunks_received: u64,
    /// Bytes received, excluding duplicates.
    pub bytes_received: u64,
    /// Connections opened to the node.
    pub connections: u64,
}

impl Default for Links {
    fn default() -> Links {
        let inner = Inner {
            peers: PeerList::default(),
            table: watch::channel(EpochTable::default()).0,
            context: OnceLock::new(),
            changing: Mutex::default(),
        };
        Links { inner: Arc::new(inner) }
    }
}

impl Links {
    /// Queues a chunk and returns its sequence number, which [`PeerService::acknowledged`] later confirms. Sequence
    /// numbers are consecutive per node. Returns `None` if either node is not registered, and therefore has no clients,
    /// or if the chunk exceeds [`CHUNK_BYTES_MAX`], which is logged.
    ///
    /// Never blocks and never refuses because the queue is full: the caller checks [`Self::load`] and stops reading its
    /// clients in time.
    ///
    /// When an epoch ends, this returns `None` until [`PeerService::link_ended`] has returned. A caller that serializes
    /// its calls with that callback therefore knows to which epoch each chunk belongs.
    #[must_use]
    pub fn send(&self, node_id: u64, chunk: Bytes) -> Option<u64> {
        if chunk.len() > CHUNK_BYTES_MAX {
            tracing::error!(
                node_id,
                node_name = node_name(node_id),
                bytes = chunk.len(),
                "a chunk is too long for the link and was dropped"
            );
            return None;
        }
        self.inner.peers.get(node_id)?.send(chunk)
    }

    /// The backlog to the node.
    #[must_use]
    pub fn load(&self, node_id: u64) -> LinkLoad {
        self.inner.peers.get(node_id).map(|peer| peer.load()).unwrap_or_default()
    }

    /// The statistics of every link, including links to nodes without an epoch.
    #[must_use]
    pub fn statistics(&self) -> Vec<LinkStatistics> {
        self.inner.peers.all().iter().map(|peer| peer.statistics()).collect()
    }

    /// The members to which this node has had no working link for more than a second. Covers all members that have ever
    /// registered. Links are probed even if either side has no epoch, because a node may register only when it has
    /// working links with all registered nodes.
    #[must_use]
    pub fn unreachable(&self) -> BTreeSet<u64> {
        let timeout_ns = u64::try_from(UNREACHABLE_AFTER.as_nanos()).unwrap_or(u64::MAX);
        let now_ns = now_ns();
        let is_unreachable = |peer: &&Arc<peer::LinkPeer>| peer.is_unreachable(now_ns, timeout_ns);
        self.inner.peers.all().iter().filter(is_unreachable).map(|peer| peer.node_id).collect()
    }

    /// Starts the sender tasks. Call once, when the node has its identity.
    pub(crate) fn start(&self, dependencies: LinkDependencies) {
        let LinkDependencies { own_id, release, format, channels, effects, barrier, service, threads } =
            dependencies;
        let runtime = Handle::current();
        let context =
            LinkContext { own_id, release, format, channels, effects, barrier, service, threads, runtime };
        let mut changing = self.inner.changing.lock();
        if self.inner.context.set(Arc::new(context)).is_err() {
            tracing::error!("the links of this node were started twice");
        }
        self.retarget(&mut changing);
    }

    /// The server side of all links.
    pub(crate) fn service(&self) -> LinkServer<LinkService> {
        LinkServer::new(LinkService::new(self.clone())).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Sets the current epoch (0 for none) of each member that has ever registered. Called while the log entry is
    /// applied, after the replica has seen it and before the next entry. Calls [`PeerService::link_ended`] for each
    /// link that ends.
    pub(crate) fn nodes_changed(&self, epochs: &BTreeMap<u64, u64>) {
        let mut changing = self.inner.changing.lock();
        self.inner.table.send_modify(|table| table.set_epochs(epochs));
        self.retarget(&mut changing);
    }

    /// Releases the sender task and the buffers of each removed node whose link [`Self::nodes_changed`] has ended.
    pub(crate) fn forget_removed(&self, removed: &BTreeSet<u64>) {
        let mut changing = self.inner.changing.lock();
        let Some(context) = self.inner.context.get() else { return };
        for node_id in self.inner.peers.all().iter().map(|peer| peer.node_id) {
            if removed.contains(&node_id) && !self.inner.table.borrow().contains(node_id) {
                if let Some(task) = changing.tasks.remove(&node_id) {
                    task.abort();
                }
                self.inner.peers.remove(node_id);
                context.service.node_removed(node_id);
            }
        }
    }

    /// Closes all connections permanently. Queued chunks are neither sent nor reported as ended, which could be
    /// mistaken for delivery.
    pub(crate) fn close(&self) {
        let mut changing = self.inner.changing.lock();
        changing.is_closed = true;
        std::mem::take(&mut changing.tasks).into_values().for_each(|task| task.abort());
        self.inner.peers.all().iter().for_each(|peer| peer.cut());
    }

    /// Starts missing sender tasks, and resets each link whose epochs differ from the table.
    fn retarget(&self, changing: &mut Changing) {
        let Some(context) = self.inner.context.get() else { return };
        let targets = self.inner.table.borrow().targets(context.own_id);
        for node_id in targets.keys().filter(|_| !changing.is_closed) {
            changing.tasks.entry(*node_id).or_insert_with(|| {
                let peer = self.inner.peers.get_or_add(*node_id);
                let sending = task::essential("link sender", sender::run(Arc::clone(context), peer));
                let runtime = context.threads.outgoing(*node_id).unwrap_or(&context.runtime);
                runtime.spawn(sending.boxed()).abort_handle()
            });
        }
        for peer in self.inner.peers.all() {
            let target = targets.get(&peer.node_id).copied();
            if let Some(ended) = peer.end_unless(target) {
                if ended.could_send {
                    context.service.link_ended(peer.node_id);
                }
                if ended.changed_load {
                    context.service.link_changed(peer.node_id);
                }
            }
            peer.begin(target, now_ns());
        }
    }
}

#[cfg(test)]
mod tests;
