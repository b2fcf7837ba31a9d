//! Forwards a shard's messages to other nodes. Messages are buffered and sent at the end of each turn of the event
//! loop. A congested link pauses its publishers.

use std::mem;

use super::pause::PauseReason;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot, PendingSlot};
use crate::actors::forward::Ticket;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::Route;
use crate::mqtt::qos::QoS;

impl ShardState {
    /// Collects a message for the other nodes of its route; shipped at the end of the turn. Returns how many nodes have
    /// yet to acknowledge it; each settles `pending`.
    pub fn forward(
        &mut self,
        route: &Route,
        message: &OutgoingMessage<'_>,
        pending: Option<PendingSlot>,
    ) -> u16 {
        if route.remotes().is_empty() {
            return 0;
        }
        // Enable acknowledgement notifications before anything is sent, or the shard could miss one.
        self.handle().wait_for_nodes(true);
        let forwarded = self.nodes.append(route, message, pending);
        let counters = &self.handle().counters;
        counters.messages_forwarded.add(u64::from(forwarded.nodes));
        counters.messages_dropped_link_full.add(u64::from(forwarded.dropped));
        self.wake_flusher();
        forwarded.nodes
    }

    /// The node for which a publisher has to wait before its message may take `route`, if any.
    pub fn congested_node(&self, route: &Route, qos: QoS) -> Option<u64> {
        self.nodes.congested_node(route, qos)
    }

    /// Resumes a paused connection once the link to the node is no longer congested.
    pub fn wait_for_node(&mut self, slot: OutboxSlot, node_id: u64) {
        self.handle().wait_for_nodes(true);
        self.nodes.pause(node_id, LocalSlot::from(slot));
        // The congestion may already have cleared.
        self.wake_flusher();
    }

    /// Records what other nodes have acknowledged.
    pub(super) fn note_acknowledged(&mut self, settled: &[Ticket]) {
        for ticket in settled {
            self.nodes.settle(ticket.node_id, ticket.sequence);
        }
    }

    /// Sends the buffered messages, and the PUBACKs for messages that other nodes have acknowledged.
    pub(super) fn ship(&mut self) {
        self.nodes.ship();
        let mut pending = mem::take(&mut self.settled);
        self.nodes.take_settled(&mut pending, &self.shards[usize::from(self.number)].forward_times);
        self.settle_all(&pending);
        pending.clear();
        self.settled = pending;
        self.resume_publishers();
    }

    /// Resumes the publishers that waited for a node whose load has fallen.
    pub(super) fn resume_publishers(&mut self) {
        let mut resumed = Vec::new();
        self.nodes.take_resumed(&mut resumed);
        for target in resumed {
            if let Some(link) = self.get(target).and_then(|outbox| outbox.link.as_ref()) {
                link.resume(PauseReason::NodeLink);
            }
        }
        self.handle().wait_for_nodes(self.nodes.is_waiting());
    }
}
