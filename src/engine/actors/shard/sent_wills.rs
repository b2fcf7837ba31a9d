//! The last [`super::wills`] that a shard waits for.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::actors::address::slot::{LocalSlot, PendingSlot};
use crate::store::EffectGuard;

/// A will that was just published, or that the catalog is about to publish.
#[derive(Debug, Clone, Copy)]
pub struct SentWill {
    /// The will's position in the connection's sequence of pending PUBACKs.
    pub pending: PendingSlot,
    /// The number of destinations that have not confirmed the will, or the messages before it. Each settles `pending`.
    pub missing: u16,
    /// Whether the Raft entries that end the session wait for the will. False if the will may wait for a partition.
    pub holds_entries: bool,
}

/// A shard's last wills in flight.
#[derive(Default)]
pub(super) struct Wills {
    /// The wills, by closed connection.
    pub(super) waiting: BTreeMap<LocalSlot, WaitingWill>,
    /// Fully confirmed wills that only wait for the handover to this node's other shards.
    pub(super) taken: Vec<LocalSlot>,
}

pub(super) struct WaitingWill {
    pub(super) sent: SentWill,
    pub(super) since_tick: u32,
    /// Guards of the Raft entries that ended the session. Dropping them lets the entries take effect.
    pub(super) ended_by: Vec<Arc<EffectGuard>>,
    /// Proposes the end of the session.
    pub(super) leave: Box<dyn FnOnce()>,
}
