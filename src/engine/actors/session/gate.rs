//! Decides whether a CONNECT proceeds, waits, or is rejected so that the client tries another node.
//!
//! A node without a lease is usually waiting for a leader election, and will serve again shortly. CONNECTs wait for
//! that, because embedded clients back off for a long time after a rejection. A waiting client needs no thread, and the
//! total memory of waiting clients is bounded.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::actors::address::own_node::OwnNode;
use crate::store::Lease;

/// Maximum number of bytes held for all waiting clients; beyond it CONNECT is rejected with return code 3.
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Bytes that a waiting client uses in addition to its CONNECT packet.
const WAITING_BYTES_MIN: usize = 1024;

/// What to do with a CONNECT now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GateVerdict {
    /// Process the CONNECT now.
    Open {
        /// This node's identifier.
        node: u32,
        /// The node's current epoch.
        epoch: u64,
    },
    /// Wait, because the node has no lease at the moment.
    Later,
    /// The client has to try another node.
    Shut,
}

/// The memory reserved for a waiting client, released when this is dropped.
pub type WaitingPermit = OwnedSemaphorePermit;

/// Decides whether the node admits clients.
pub struct ConnectGate {
    own_node: OwnNode,
    lease: Lease,
    closed: watch::Sender<Closed>,
    permits: Arc<Semaphore>,
}

/// The reasons to reject clients instead of letting them wait for a lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Closed {
    is_draining: bool,
    is_stopping: bool,
    is_cut_off: bool,
}

impl ConnectGate {
    pub fn new(own_node: OwnNode, lease: Lease) -> Self {
        let permits = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
        Self { own_node, lease, closed: watch::channel(Closed::default()).0, permits }
    }

    /// What to do with a CONNECT now.
    pub fn admittance(&self) -> GateVerdict {
        let closed = *self.closed.borrow();
        // A node serves no clients until it has joined a cluster.
        let Some(node) = self.own_node.get().filter(|_| !closed.is_draining) else {
            return GateVerdict::Shut;
        };
        match self.lease.epoch() {
            Some(epoch) => GateVerdict::Open { node, epoch },
            None if closed.is_cut_off || self.lease.is_over() => GateVerdict::Shut,
            None => GateVerdict::Later,
        }
    }

    /// Reserves memory for a client that waits with a CONNECT of `bytes`, if there is enough.
    pub fn permit(&self, bytes: usize) -> Option<WaitingPermit> {
        let bytes = u32::try_from(bytes + WAITING_BYTES_MIN).ok()?;
        Arc::clone(&self.permits).try_acquire_many_owned(bytes).ok()
    }

    /// Waits until the verdict is no longer [`GateVerdict::Later`].
    pub async fn until_decided(&self) {
        let mut closed = self.closed.subscribe();
        while self.admittance() == GateVerdict::Later {
            tokio::select! {
                () = self.lease.until_valid() => {}
                // The sender lives as long as `self`.
                _ = closed.changed() => {}
            }
        }
    }

    /// Whether the node is draining and accepts no new sessions.
    pub fn is_draining(&self) -> bool {
        self.closed.borrow().is_draining
    }

    /// Waits until the draining, stopping or cut-off state changes.
    pub async fn until_changed(&self) {
        // The sender lives as long as `self`.
        let _ = self.closed.subscribe().changed().await;
    }

    /// Starts or stops draining.
    pub fn set_draining(&self, is_draining: bool) {
        self.change(|closed| closed.is_draining = is_draining);
    }

    /// Whether the process is ending.
    pub fn is_stopping(&self) -> bool {
        self.closed.borrow().is_stopping
    }

    /// Marks the node as shutting down, which also starts draining.
    pub fn stop(&self) {
        self.change(|closed| (closed.is_draining, closed.is_stopping) = (true, true));
    }

    /// Sets whether the node has been without its cluster for so long that no client should wait for it.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.change(|closed| closed.is_cut_off = is_cut_off);
    }

    fn change(&self, change: impl FnOnce(&mut Closed)) {
        self.closed.send_if_modified(|closed| {
            let before = *closed;
            change(closed);
            *closed != before
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn gate() -> ConnectGate {
        let own_node = OwnNode::default();
        own_node.set(1);
        ConnectGate::new(own_node, Lease::default())
    }

    #[tokio::test]
    async fn waiting_clients_are_rejected_when_the_node_drains_or_is_cut_off() {
        for close in [ConnectGate::set_draining, ConnectGate::set_cut_off] {
            let gate = gate();
            let mut waiting = std::pin::pin!(gate.until_decided());
            assert!(futures::poll!(waiting.as_mut()).is_pending());
            close(&gate, true);
            assert_eq!(waiting.now_or_never(), Some(()));
            assert_eq!(gate.admittance(), GateVerdict::Shut);
            close(&gate, false);
            assert_eq!(gate.admittance(), GateVerdict::Later);
        }
    }

    #[test]
    fn a_node_that_has_not_joined_rejects_clients_immediately() {
        let gate = ConnectGate::new(OwnNode::default(), Lease::default());
        assert_eq!(gate.admittance(), GateVerdict::Shut);
    }

    #[test]
    fn the_memory_of_waiting_clients_is_limited() {
        let gate = gate();
        let permit = gate.permit(WAITING_BYTES_MAX - WAITING_BYTES_MIN);
        assert!(permit.is_some() && gate.permit(0).is_none());
        drop(permit);
        assert!(gate.permit(0).is_some());
    }
}
