//! Slots: the addresses of connections' outboxes (send buffers).

use crate::domain::session::SessionId;

/// The address of a connection's outbox on this node. A slot may outlive its connection; the generation identifies a
/// stale slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct OutboxSlot {
    /// The shard, that is the arbiter thread; an index into [`crate::actors::shard::Shards`].
    pub shard: u16,
    /// The position within the shard's slab.
    pub index: u32,
    /// Incremented each time the position is reused, so that a late delivery never reaches the wrong client.
    pub generation: u32,
}

impl OutboxSlot {
    /// The cluster-wide session ID of this connection, which is on `node`.
    pub fn session(self, node: u32) -> SessionId {
        let Self { shard, index, generation } = self;
        SessionId { node, shard, index, generation }
    }
}

impl From<SessionId> for OutboxSlot {
    fn from(id: SessionId) -> Self {
        Self { shard: id.shard, index: id.index, generation: id.generation }
    }
}

/// An [`OutboxSlot`] without the shard number, for use within one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LocalSlot {
    /// The position within the shard's slab.
    pub index: u32,
    /// As in [`OutboxSlot`].
    pub generation: u32,
}

impl From<OutboxSlot> for LocalSlot {
    #[inline]
    fn from(slot: OutboxSlot) -> Self {
        Self { index: slot.index, generation: slot.generation }
    }
}

/// Identifies a connection's pending PUBACK, or a last will whose delivery is awaited in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingSlot {
    pub target: LocalSlot,
    /// The PUBACK's sequence number within the connection.
    pub number: u32,
}
