//! A shard's send buffers for other nodes, and the PUBACKs that wait for those nodes. Each buffer is sent as a *chunk*
//! once per turn of the event loop.
//!
//! A chunk gets its link sequence number only when it is sent. So a pending PUBACK is recorded under the chunk's
//! *serial*, a number that the shard assigns in advance, and sending records the (serial, sequence) pair. When the node
//! acknowledges a sequence, all PUBACKs up to the matching serial are settled. Both queues are ordered, so this needs
//! no search and no allocation per message.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use super::wire::{CHUNK_BYTES, ChunkWriter};
use super::{Forwarding, Ticket};
use crate::actors::address::slot::{LocalSlot, OutboxSlot, PendingSlot};
use crate::actors::message::route::{NumberedTopic, Remote, Route, SharedSubscriptionTarget};
use crate::actors::message::{AssignedMessage, OutgoingMessage};
use crate::clock;
use crate::mqtt::qos::QoS;
use crate::observe::histogram::Histogram;
use crate::store::LinkLoad;

/// The upper bits of a serial hold the shard number, so serials of different shards never collide.
const SHARD_SHIFT: u32 = 48;

/// The result of forwarding one message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Forwarded {
    /// The number of nodes that the message is sent to.
    pub nodes: u16,
    /// The number of nodes for which a QoS 0 message was dropped, because their link is down and its backlog is full.
    pub dropped: u16,
}

/// Everything in flight from this shard to other nodes.
pub struct Outgoing {
    shared: Arc<Forwarding>,
    /// The first serial of a new entry. Cached routes remember serials, so those of dropped entries are not reused.
    first_serial: u64,
    /// The nodes that this shard sends to; a handful.
    nodes: Vec<NodeOutgoing>,
    pause_limits: PauseLimits,
}

/// The bytes in flight to a node above which its publishers wait.
#[derive(Clone, Copy)]
struct PauseLimits {
    connected: usize,
    unreachable: usize,
}

impl PauseLimits {
    fn of(self, node: &NodeOutgoing) -> usize {
        if node.load.is_connected { self.connected } else { self.unreachable }
    }

    fn are_exceeded_by(self, node: &NodeOutgoing) -> bool {
        node.is_full(self.of(node))
    }
}

struct NodeOutgoing {
    node_id: u64,
    chunk: ChunkWriter,
    /// The serial of the chunk being written.
    serial: u64,
    /// Whether a PUBACK or last will waits for the chunk being written.
    is_awaited: bool,
    /// The serial and sequence of each sent chunk that has waiters. No sequence if the node no longer had sessions.
    shipped: VecDeque<(u64, Option<u64>)>,
    /// The sequence of the last chunk that was shipped.
    last_sequence: u64,
    /// Up to this sequence the node has acknowledged everything, or never will.
    settled: u64,
    /// The serial and send time of the chunk whose latency is being sampled.
    followed: Option<(u64, Instant)>,
    /// PUBACKs and wills that wait, each with the serial of its chunk.
    awaiting: VecDeque<(u64, PendingSlot)>,
    /// The link's load at the last send.
    load: LinkLoad,
    /// Connections that wait for the load to fall.
    paused: Vec<LocalSlot>,
}

impl Outgoing {
    pub fn new(shard: u16, shared: Arc<Forwarding>) -> Self {
        let limit = shared.backlog_bytes_max();
        let pause_limits = PauseLimits { connected: limit, unreachable: limit };
        Self { shared, first_serial: (u64::from(shard) << SHARD_SHIFT) + 1, nodes: Vec::new(), pause_limits }
    }

    /// Pauses publishers earlier than the backlog's limit demands. Nothing is dropped or rejected earlier.
    pub fn set_window(&mut self, bytes: usize) {
        self.pause_limits.connected = bytes.min(self.pause_limits.unreachable);
    }

    /// The forwarding state of all threads.
    pub fn shared(&self) -> &Forwarding {
        &self.shared
    }

    fn node(&mut self, node_id: u64) -> &mut NodeOutgoing {
        let at = self.nodes.iter().position(|node| node.node_id == node_id).unwrap_or_else(|| {
            self.nodes.push(NodeOutgoing::new(node_id, self.first_serial));
            self.nodes.len() - 1
        });
        &mut self.nodes[at]
    }

    /// The node for which a publisher has to wait before its message may take `route`, if any.
    ///
    /// A message with QoS 0 does not wait for a node that cannot be reached: it is dropped for that node. Any other
    /// message stays with its publisher until there is room, so the limit holds however many publishers there are.
    pub fn congested_node(&self, route: &Route, qos: QoS) -> Option<u64> {
        let limits = self.pause_limits;
        let waits = |node_id: &u64| {
            let node = self.nodes.iter().find(|node| node.node_id == *node_id);
            node.is_some_and(|node| {
                limits.are_exceeded_by(node) && (node.load.is_connected || qos != QoS::AtMostOnce)
            })
        };
        // A shared subscription pauses its publishers only if all members are on congested nodes.
        let of_group = |target: &SharedSubscriptionTarget| {
            target.group.members.iter().try_fold(None, |_, member| member.node_id.filter(waits).map(Some))?
        };
        let of_sessions = route.remotes().iter().map(|remote| remote.node_id).find(waits);
        of_sessions.or_else(|| route.groups.iter().find_map(of_group))
    }

    /// Whether publishers must wait for the link to a node.
    pub fn pauses_publishers(&self, node_id: u64) -> bool {
        self.nodes.iter().any(|node| node.node_id == node_id && self.pause_limits.are_exceeded_by(node))
    }

    /// Whether a node is connected, and whether it has room.
    pub fn state(&mut self, node_id: u64) -> (bool, bool) {
        let (limit, shared) = (self.shared.backlog_bytes_max(), &self.shared);
        if !self.nodes.iter().any(|node| node.node_id == node_id) {
            let load = shared.load(node_id);
            self.nodes.push(NodeOutgoing { load, ..NodeOutgoing::new(node_id, self.first_serial) });
        }
        let node = self.node(node_id);
        (node.load.is_connected, !node.is_full(limit))
    }

    /// Refreshes the load of all links. Sending also does this, but nothing is sent to a node that is being skipped.
    /// Drops the buffers for nodes without a link, because those nodes may never return.
    pub fn refresh(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.load = self.shared.load(node.node_id));
        for dropped in self.nodes.extract_if(.., |node| node.is_unused()) {
            self.first_serial = self.first_serial.max(dropped.serial + 1);
        }
    }

    /// As [`Self::append`], for one member of a shared subscription.
    pub fn assign_to_member(
        &mut self,
        node_id: u64,
        assigned: &AssignedMessage<'_>,
        member: OutboxSlot,
        pending: Option<PendingSlot>,
    ) {
        let node = self.node(node_id);
        node.chunk.assign_to_member(assigned, member);
        if let Some(pending) = pending {
            node.is_awaited = true;
            node.awaiting.push_back((node.serial, pending));
        }
        if node.chunk.len() >= CHUNK_BYTES.get() {
            let shared = Arc::clone(&self.shared);
            self.node(node_id).ship(&shared);
        }
    }

    /// Puts a message into the buffers of the other nodes of its route. `pending`, if any, waits for all of them.
    pub fn append(
        &mut self,
        route: &Route,
        message: &OutgoingMessage<'_>,
        pending: Option<PendingSlot>,
    ) -> Forwarded {
        let mut forwarded = Forwarded::default();
        let limit = self.shared.backlog_bytes_max();
        for remote in route.remotes() {
            let node = self.node(remote.node_id);
            if message.qos == QoS::AtMostOnce && node.is_full(limit) && !node.load.is_connected {
                forwarded.dropped += 1;
                continue;
            }
            forwarded.nodes += 1;
            node.append(route, remote, message);
            if let Some(pending) = pending {
                node.is_awaited = true;
                node.awaiting.push_back((node.serial, pending));
            }
            if node.chunk.len() >= CHUNK_BYTES.get() || !node.chunk.has_room_for_topic() {
                let shared = Arc::clone(&self.shared);
                self.node(remote.node_id).ship(&shared);
            }
        }
        forwarded
    }

    /// Sends all buffered chunks.
    pub fn ship(&mut self) {
        for node in &mut self.nodes {
            node.ship(&self.shared);
        }
    }

    /// A ticket for each node that has unacknowledged chunks. Unreachable nodes are omitted, because QoS 0 messages
    /// must not wait for them.
    pub fn in_flight(&self) -> Vec<Ticket> {
        let connected = self.nodes.iter().filter(|node| node.load.is_connected);
        let tickets = connected.map(|node| Ticket { node_id: node.node_id, sequence: node.last_sequence });
        tickets.filter(|ticket| !self.shared.is_settled(ticket)).collect()
    }

    /// Records that the node has acknowledged everything up to `sequence`, or never will because its epoch has ended.
    pub fn settle(&mut self, node_id: u64, sequence: u64) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.node_id == node_id) {
            node.settled = node.settled.max(sequence);
        }
    }

    /// Removes, in order, the waiters whose chunks were acknowledged, and records the latency of sampled chunks.
    pub fn take_settled(&mut self, settled: &mut Vec<PendingSlot>, times: &Histogram) {
        for node in &mut self.nodes {
            node.take_settled(settled, times);
        }
    }

    /// Remembers a connection that is not read until the load of the node has fallen.
    pub fn pause(&mut self, node_id: u64, target: LocalSlot) {
        self.node(node_id).paused.push(target);
    }

    /// Rechecks the load of full nodes and takes out the connections that may resume.
    ///
    /// They resume when half of the limit is free, so that they do not stop again at their first message.
    pub fn take_resumed(&mut self, resumed: &mut Vec<LocalSlot>) {
        let limits = self.pause_limits;
        for node in &mut self.nodes {
            if !limits.are_exceeded_by(node) && node.paused.is_empty() {
                continue;
            }
            node.load = self.shared.load(node.node_id);
            if node.load.backlog_bytes + node.chunk.len() <= limits.of(node) / 2 {
                resumed.append(&mut node.paused);
            }
        }
    }

    /// Whether the shard needs to know what other nodes have acknowledged.
    pub fn is_waiting(&self) -> bool {
        self.nodes.iter().any(|node| {
            node.is_awaited
                || !node.shipped.is_empty()
                || !node.paused.is_empty()
                || self.pause_limits.are_exceeded_by(node)
        })
    }
}

impl NodeOutgoing {
    fn new(node_id: u64, serial: u64) -> Self {
        Self {
            node_id,
            chunk: ChunkWriter::default(),
            serial,
            is_awaited: false,
            shipped: VecDeque::new(),
            last_sequence: 0,
            settled: 0,
            followed: None,
            awaiting: VecDeque::new(),
            load: LinkLoad::default(),
            paused: Vec::new(),
        }
    }

    fn is_unused(&self) -> bool {
        self.load == LinkLoad::default()
            && self.chunk.is_empty()
            && self.shipped.is_empty()
            && self.paused.is_empty()
    }

    fn is_full(&self, limit: usize) -> bool {
        self.load.backlog_bytes + self.chunk.len() > limit
    }

    fn append(&mut self, route: &Route, remote: &Remote, message: &OutgoingMessage<'_>) {
        let mut numbered = remote.numbered.get();
        if numbered.serial != self.serial {
            let number = self.chunk.route(route);
            numbered = NumberedTopic { serial: self.serial, number };
            remote.numbered.set(numbered);
        }
        self.chunk.send_to(remote, numbered.number, message);
    }

    fn ship(&mut self, shared: &Forwarding) {
        if self.chunk.is_empty() {
            return;
        }
        let sequence = shared.send(self.node_id, self.chunk.take());
        self.last_sequence = sequence.unwrap_or(self.last_sequence);
        if std::mem::take(&mut self.is_awaited) {
            self.shipped.push_back((self.serial, sequence));
            if self.followed.is_none() && sequence.is_some() {
                self.followed = Some((self.serial, clock::monotonic()));
            }
        }
        self.serial += 1;
        self.load = shared.load(self.node_id);
    }

    fn take_settled(&mut self, settled: &mut Vec<PendingSlot>, times: &Histogram) {
        let up_to = self.settled;
        let is_settled =
            |shipped: &mut (u64, Option<u64>)| shipped.1.is_none_or(|sequence| sequence <= up_to);
        while let Some((serial, _)) = self.shipped.pop_front_if(is_settled) {
            if let Some((_, since)) = self.followed.take_if(|(followed, _)| *followed == serial) {
                times.record(since.elapsed());
            }
            while let Some((_, pending)) = self.awaiting.pop_front_if(|(waits_for, _)| *waits_for <= serial) {
                settled.push(pending);
            }
        }
    }
}

#[cfg(test)]
#[path = "outgoing_tests.rs"]
mod tests;
