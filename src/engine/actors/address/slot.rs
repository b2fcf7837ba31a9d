//! Where the outbox of a connection is.

use crate::domain::session::SessionId;

/// The address of one connection's outbox: which shard, which position in it, and which of the connections that used
/// the position one after the other. A slot outlives its connection; a stale one is recognised by its generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct OutboxSlot {
    /// The shard, that is the arbiter thread; an index into [`crate::actors::shard::Shards`].
    pub shard: u16,
    /// The position within the shard's slab.
    pub index: u32,
    /// Counts the users of the position, so that a late delivery never reaches the wrong client.
    pub generation: u32,
}

impl OutboxSlot {
    /// What the session of this connection is called in the whole cluster, on node `node`.
    pub fn session(self, node: u32) -> SessionId {
        let Self { shard, index, generation } = self;
        SessionId { node, shard, index, generation }
    }
}

impl From<SessionId> for OutboxSlot {
    /// Where the session's connection is on its own node.
    fn from(id: SessionId) -> Self {
        Self { shard: id.shard, index: id.index, generation: id.generation }
    }
}

/// An [`OutboxSlot`] where the shard is known already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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

/// A PUBACK still to be sent to a connection, or a will that is waited for in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingSlot {
    /// The connection.
    pub target: LocalSlot,
    /// The number of the PUBACK among those of the connection.
    pub number: u32,
}
