//! Forwards messages to subscribers on other nodes. Messages are batched per node into *chunks*, which the receiving
//! node acknowledges.
//!
//! [`outgoing`] has each shard's send buffers, and [`wire`] defines the chunk format. This file has the state that all
//! threads share: the links, the backlog limit, and acknowledgements for threads other than shards.
//! [`crate::actors::peer`] is the receiving side, which reports the [`congestion`] of tenants.
//!
//! Invariants:
//!
//! - A message is sent to a node once, however many subscribers are there. That node forwards it again only to reassign
//!   it to another member of a shared subscription.
//! - A publisher's messages stay in order.
//! - A PUBACK waits until each destination node has acknowledged the message or that node's epoch has ended.

pub mod congestion;
#[cfg(test)]
pub mod fixture;
pub mod outgoing;
pub mod wire;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::congestion::{CongestedNodes, Congestion};
use self::wire::ChunkWriter;
use crate::actors::address::slot::OutboxSlot;
use crate::actors::message::route::Route;
use crate::actors::message::{AssignedMessage, OutgoingMessage};
use crate::actors::space::shared_subscriptions::ConnectedMember;
use crate::actors::space::traffic::TenantKey;
use crate::clock;
use crate::domain::principal::SpaceId;
use crate::mqtt::qos::QoS;
use crate::store::{LinkLoad, Links};

/// Default limit of bytes in flight to one node; above it, publishers to that node wait.
pub const BACKLOG_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The operations on peer links that forwarding needs.
pub trait PeerLinks: Send + Sync {
    /// See [`Links::send`].
    fn send(&self, node_id: u64, chunk: Bytes) -> Option<u64>;

    /// See [`Links::load`].
    fn load(&self, node_id: u64) -> LinkLoad;
}

impl PeerLinks for Links {
    fn send(&self, node_id: u64, chunk: Bytes) -> Option<u64> {
        Self::send(self, node_id, chunk)
    }

    fn load(&self, node_id: u64) -> LinkLoad {
        Self::load(self, node_id)
    }
}

/// Counters of threads that are not shards; the rest is in [`crate::actors::shard::counters`].
#[derive(Debug, Default)]
pub struct ForwardingCounters {
    /// Messages sent to other nodes, once for each node.
    pub messages_forwarded: AtomicU64,
    /// Messages not sent because too much was in flight to a node.
    pub messages_dropped_link_full: AtomicU64,
    /// Messages that came from other nodes.
    pub messages_from_nodes: AtomicU64,
    /// Chunks of other nodes that could not be read, and were dropped.
    pub chunks_malformed: AtomicU64,
}

/// Identifies a sent chunk, so that its acknowledgement can be awaited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    /// The Raft ID of the node.
    pub node_id: u64,
    /// The sequence that the link has assigned.
    pub sequence: u64,
}

#[derive(Default)]
struct LinkProgress {
    /// The last sequence that the link has assigned.
    last_sent: AtomicU64,
    /// Up to this sequence the node has acknowledged everything, or never will.
    settled: watch::Sender<u64>,
}

/// The forwarding state that all threads share.
pub struct Forwarding {
    links: OnceLock<Box<dyn PeerLinks>>,
    backlog_bytes_max: usize,
    /// The nodes that were sent a chunk and have not been removed since. Sending is done under a shared lock: see
    /// [`Self::last_sent`].
    progress: RwLock<HashMap<u64, LinkProgress>>,
    pub congestion: Arc<Congestion>,
    pub counters: ForwardingCounters,
}

impl Forwarding {
    /// Nothing can be sent until [`Self::connect`] is called.
    pub fn new(backlog_bytes_max: usize) -> Self {
        Self {
            links: OnceLock::new(),
            backlog_bytes_max,
            progress: RwLock::default(),
            congestion: Arc::default(),
            counters: ForwardingCounters::default(),
        }
    }

    /// From now on messages go out over `links`. Only the first call has an effect.
    pub fn connect(&self, links: impl PeerLinks + 'static) {
        let _ = self.links.set(Box::new(links));
    }

    /// Bytes in flight to a node above which its link is full.
    pub fn backlog_bytes_max(&self) -> usize {
        self.backlog_bytes_max
    }

    /// Queues a chunk for a node. `None` if the node has no sessions any more.
    fn send(&self, node_id: u64, chunk: Vec<u8>) -> Option<u64> {
        let links = self.links.get()?;
        let chunk = Bytes::from(chunk);
        if let Some(link) = self.progress.read().get(&node_id) {
            let sequence = links.send(node_id, chunk)?;
            link.last_sent.fetch_max(sequence, Ordering::Relaxed);
            return Some(sequence);
        }
        // The lock holds back the acknowledgement until the entry exists. A removed node gets no new entry.
        let mut progress = self.progress.write();
        let sequence = links.send(node_id, chunk)?;
        progress.entry(node_id).or_default().last_sent.fetch_max(sequence, Ordering::Relaxed);
        Some(sequence)
    }

    /// The last sequence number on the link to a node. Takes the write lock, so that no send is in progress.
    ///
    /// A link assigns no numbers while it closes. So within [`crate::store::PeerService::link_ended`], this is the last
    /// number of the ended epoch, and all later ones belong to the next epoch.
    pub fn last_sent(&self, node_id: u64) -> u64 {
        self.progress.write().get(&node_id).map_or(0, |link| link.last_sent.load(Ordering::Relaxed))
    }

    /// The backlog and connection state of the link to a node.
    fn load(&self, node_id: u64) -> LinkLoad {
        self.links.get().map(|links| links.load(node_id)).unwrap_or_default()
    }

    /// Whether the data in flight to a node of `route` exceeds the limit.
    pub fn is_congested(&self, route: &Route) -> bool {
        let is_full = |member: &ConnectedMember| member.node_id.is_some_and(|node_id| self.is_full(node_id));
        route.remotes().iter().any(|remote| self.is_full(remote.node_id))
            || route.groups.iter().any(|target| target.group.members.iter().all(is_full))
    }

    /// Where each congested tenant is congested. Nobody waits for a node that cannot be reached.
    pub fn congested_tenants(&self) -> HashMap<TenantKey, CongestedNodes> {
        self.congestion.by_tenant(clock::monotonic(), |node_id| self.load(node_id).is_connected)
    }

    /// Tells a node all spaces that are congested here.
    pub fn report_congestion(&self, node_id: u64, spaces: &[SpaceId]) {
        let mut chunk = ChunkWriter::default();
        chunk.congestion(spaces);
        self.send(node_id, chunk.finish());
    }

    fn is_full(&self, node_id: u64) -> bool {
        self.load(node_id).backlog_bytes > self.backlog_bytes_max
    }

    /// Immediately sends a message to the other nodes of its route, from a thread that is not a shard. Never waits: a
    /// QoS 0 message is dropped for a congested node. Callers that can wait check [`Self::is_congested`] first.
    pub fn send_message(&self, route: &Route, message: &OutgoingMessage<'_>) -> Vec<Ticket> {
        let mut tickets = Vec::new();
        for remote in route.remotes() {
            // QoS 1 callers have checked for congestion, so the number of concurrent calls bounds any overshoot.
            if message.qos == QoS::AtMostOnce && self.is_full(remote.node_id) {
                self.counters.messages_dropped_link_full.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            let mut chunk = ChunkWriter::default();
            let number = chunk.route(route);
            chunk.send_to(remote, number, message);
            self.counters.messages_forwarded.fetch_add(1, Ordering::Relaxed);
            let sequence = self.send(remote.node_id, chunk.finish());
            tickets.extend(sequence.map(|sequence| Ticket { node_id: remote.node_id, sequence }));
        }
        tickets
    }

    /// As [`Self::send_message`], to one member of a shared subscription.
    pub fn send_assigned(
        &self,
        node_id: u64,
        assigned: &AssignedMessage<'_>,
        member: OutboxSlot,
    ) -> Option<Ticket> {
        if assigned.message.qos == QoS::AtMostOnce && self.is_full(node_id) {
            self.counters.messages_dropped_link_full.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        let mut chunk = ChunkWriter::default();
        chunk.assign_to_member(assigned, member);
        self.counters.messages_forwarded.fetch_add(1, Ordering::Relaxed);
        self.send(node_id, chunk.finish()).map(|sequence| Ticket { node_id, sequence })
    }

    /// Whether the link to a node is connected and not congested.
    pub fn is_reached(&self, node_id: u64) -> bool {
        self.load(node_id).is_connected && !self.is_full(node_id)
    }

    /// Waits until each of the nodes has acknowledged its chunk, or its epoch has ended.
    pub async fn wait_for(&self, tickets: &[Ticket]) {
        for ticket in tickets {
            let settled = self.progress.read().get(&ticket.node_id).map(|link| link.settled.subscribe());
            let Some(mut settled) = settled else { continue };
            // An error means that the node was removed.
            let _ = settled.wait_for(|sequence| *sequence >= ticket.sequence).await;
        }
    }

    /// Whether [`Self::wait_for`] would not wait for this ticket.
    fn is_settled(&self, ticket: &Ticket) -> bool {
        self.progress.read().get(&ticket.node_id).is_none_or(|link| *link.settled.borrow() >= ticket.sequence)
    }

    /// Calls `done` when [`Self::wait_for`] would return; at once if there is nothing to wait for, or no runtime to
    /// wait on.
    pub fn when_acknowledged(self: &Arc<Self>, tickets: Vec<Ticket>, done: impl FnOnce() + Send + 'static) {
        match Handle::try_current() {
            Ok(runtime) if !tickets.is_empty() => {
                let this = Arc::clone(self);
                runtime.spawn(async move {
                    this.wait_for(&tickets).await;
                    done();
                });
            }
            _ => done(),
        }
    }

    /// Releases the waiters up to `sequence`, because the node has acknowledged those chunks or never will.
    pub fn settle(&self, node_id: u64, sequence: u64) {
        let progress = self.progress.read();
        let Some(link) = progress.get(&node_id) else { return };
        link.settled.send_if_modified(|known| {
            let grows = *known < sequence;
            *known = sequence.max(*known);
            grows
        });
    }

    /// Forgets a removed node. All its tickets count as settled.
    pub fn forget(&self, node_id: u64) {
        self.progress.write().remove(&node_id);
    }
}

#[cfg(test)]
mod tests;
