//! Forwards a shard's messages to other nodes. Messages are buffered and sent at the end of each turn of the event
//! loop. A congested link pauses its publishers, and so does a congested tenant.

use std::mem;

use super::pause::PauseReason;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot, PendingSlot};
use crate::actors::forward::Ticket;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::Route;
use crate::actors::space::traffic::TenantKey;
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

    /// Whether any node has too many undelivered messages of the tenant.
    #[inline]
    pub fn is_tenant_congested(&self, tenant: TenantKey) -> bool {
        self.paused_tenants.contains(tenant)
    }

    /// Whether a congested tenant's publisher may send `bytes` along `route`. If not, it must pause for
    /// [`PauseReason::Memory`]. A stored message passes through the inbox even on its publisher's shard.
    #[cold]
    pub fn admit_to_congested(
        &mut self,
        slot: OutboxSlot,
        route: &Route,
        is_stored: bool,
        bytes: usize,
    ) -> bool {
        let direct_shard = (!is_stored && self.is_direct(self.number)).then_some(self.number);
        let is_admitted = self.paused_tenants.admit(slot.into(), (route, direct_shard), bytes);
        self.handle().counters.memory_waits.add(u64::from(!is_admitted));
        is_admitted
    }

    /// Reads the load of the links and the congested tenants, and resumes the publishers of the other tenants.
    pub(super) fn refresh_nodes(&mut self) {
        self.nodes.refresh();
        let resumed = self.paused_tenants.update(self.nodes.shared().congested_tenants());
        self.resume_each(resumed, PauseReason::Memory);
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
