//! The last [`super::wills`] that a shard waits for.

use std::collections::BTreeMap;

use crate::actors::address::slot::{LocalSlot, PendingSlot};

/// A will that the catalog is about to publish.
#[derive(Debug, Clone, Copy)]
pub struct SentWill {
    /// The will's position in the connection's sequence of pending PUBACKs.
    pub pending: PendingSlot,
    /// The number of destinations that have not confirmed the messages before the will. Each settles `pending`.
    pub missing: u16,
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
    /// Proposes the end of the session.
    pub(super) leave: Box<dyn FnOnce()>,
}
