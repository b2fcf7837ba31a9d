//! Publishes the applied index and the node table, so that other modules can read them without locking the state
//! machine.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::entries::command::EvictionReason;
use crate::entries::nodes::Nodes;
use crate::entries::nodes::ProcessId;
use crate::entries::raft::LogId;
use crate::interface::barrier::Barrier;
use crate::interface::effects::Effects;
use crate::interface::events::{ClusterEventKind, ClusterEvents};
use crate::interface::formats::{Formats, WrittenFormat};
use crate::interface::lease::{Lease, REMOVED};
use crate::interface::node_names::{self, node_label};
use crate::interface::replica::NodeChange;
use crate::link::Links;
use crate::storage::local_member::LocalMember;
use crate::transport::PeerAdmission;

/// The published state, and the components to notify when it changes. Updates run callbacks, so the state machine's
/// lock must not be held.
pub(crate) struct Applied {
    /// The identity of this process; empty until the node belongs to a cluster, and until then nothing is applied.
    local_member: Arc<OnceLock<LocalMember>>,
    last: watch::Sender<Option<LogId>>,
    nodes: watch::Sender<Arc<Nodes>>,
    /// The index of the entry that produced `nodes`. Locked during updates, so that an older table cannot replace a
    /// newer one.
    changed_at: Mutex<u64>,
    pub(crate) effects: Arc<Effects>,
    pub(crate) barrier: Barrier,
    pub(crate) lease: Lease,
    pub(crate) events: ClusterEvents,
    /// The data formats that this release can write.
    pub(crate) formats: Formats,
    pub(crate) format: WrittenFormat,
    /// Set when a peer reports that this node was removed. A node that was offline never receives its removal entry.
    reported_removed: watch::Sender<bool>,
    admission: Arc<PeerAdmission>,
    links: Links,
}

impl Applied {
    /// Creates the empty state, and forwards this node's effective index to the barrier.
    pub(crate) fn new(
        local_member: Arc<OnceLock<LocalMember>>,
        formats: Formats,
        effects: Arc<Effects>,
        admission: Arc<PeerAdmission>,
        links: Links,
    ) -> Arc<Applied> {
        let barrier = Barrier::default();
        let (reached, of_member) = (barrier.clone(), Arc::clone(&local_member));
        effects.notify(move |index| {
            if let Some(local_member) = of_member.get() {
                reached.report(local_member.node_id, index);
            }
        });
        Arc::new(Applied {
            local_member,
            last: watch::channel(None).0,
            nodes: watch::channel(Arc::default()).0,
            changed_at: Mutex::new(0),
            effects,
            barrier,
            lease: Lease::default(),
            events: ClusterEvents::default(),
            formats,
            format: WrittenFormat::new(formats),
            reported_removed: watch::channel(false).0,
            admission,
            links,
        })
    }

    /// The identity of this process.
    pub(crate) fn origin(&self) -> Option<ProcessId> {
        self.local_member.get().map(LocalMember::origin)
    }

    /// Position of the last entry applied. What it changed in the node table is already in [`Self::nodes`].
    pub(crate) fn last(&self) -> Option<LogId> {
        *self.last.borrow()
    }

    /// Watches [`Self::last`].
    pub(crate) fn watch_last(&self) -> watch::Receiver<Option<LogId>> {
        self.last.subscribe()
    }

    pub(crate) fn nodes(&self) -> Arc<Nodes> {
        Arc::clone(&self.nodes.borrow())
    }

    /// Watches [`Self::nodes`].
    pub(crate) fn watch_nodes(&self) -> watch::Receiver<Arc<Nodes>> {
        self.nodes.subscribe()
    }

    /// The epoch of this process, if it has one.
    pub(crate) fn own_epoch(&self) -> Option<u64> {
        self.origin().and_then(|origin| self.nodes.borrow().epoch_of(origin.node_id, origin.incarnation))
    }

    /// Whether this node was permanently removed from its cluster.
    pub(crate) fn is_removed(&self) -> bool {
        let by_log = |origin: ProcessId| self.nodes.borrow().is_removed(origin.node_id);
        *self.reported_removed.borrow() || self.origin().is_some_and(by_log)
    }

    /// Watches whether a peer has reported this node's removal.
    pub(crate) fn watch_reported_removed(&self) -> watch::Receiver<bool> {
        self.reported_removed.subscribe()
    }

    /// Records that a peer has reported this node's removal, and fences the node permanently.
    pub(crate) fn report_removed(&self) {
        self.lease.end_permanently(REMOVED);
        self.reported_removed.send_if_modified(|known| !std::mem::replace(known, true));
    }

    /// Publishes the node table as of the entry at `index`. `change` is `None` if the entry changed no epoch, or the
    /// table comes from a snapshot.
    pub(crate) fn nodes_changed(
        &self,
        index: u64,
        nodes: &Nodes,
        change: Option<(NodeChange, EvictionReason)>,
    ) {
        let mut changed_at = self.changed_at.lock();
        if index < *changed_at {
            return;
        }
        *changed_at = index;
        self.format.record(nodes.format());
        let origin = self.origin();
        // Revoke the lease first, because the waiters that the barrier releases below check it.
        let own = origin.and_then(|origin| nodes.epoch_of(origin.node_id, origin.incarnation));
        let reason = match own {
            Some(_) => "registered; no lease was granted yet".to_owned(),
            None if origin.is_some_and(|origin| nodes.is_removed(origin.node_id)) => REMOVED.to_owned(),
            None => format!("evicted by the cluster at index {index}"),
        };
        self.lease.set_epoch(own, &reason);
        self.nodes.send_replace(Arc::new(nodes.clone()));
        let removed = nodes.removed();
        self.admission.set_removed(removed.clone());
        node_names::forget_removed(&removed);
        if let Some(origin) = origin {
            self.links.nodes_changed(&nodes.epochs(origin));
            self.links.forget_removed(&removed);
        }
        drop(changed_at);
        if let Some((change, reason)) = change {
            self.note(index, change, reason);
        }
        let is_own_registered = own.is_some();
        self.barrier.set_registered(index, nodes.registered(), is_own_registered);
    }

    fn note(&self, index: u64, change: NodeChange, reason: EvictionReason) {
        let (kind, node_id, text) = match change {
            NodeChange::Registered { node_id, epoch } => (
                ClusterEventKind::NodeRegistered,
                node_id,
                format!("{} serves in epoch {epoch}", node_label(node_id)),
            ),
            NodeChange::Evicted { node_id, epoch } => (
                ClusterEventKind::NodeEvicted,
                node_id,
                format!("{} was evicted, which ends epoch {epoch}: {reason}", node_label(node_id)),
            ),
        };
        self.events.push(kind, node_id, Some(index), text);
    }

    /// Records that all entries up to `last` are applied.
    pub(crate) fn advance(&self, last: Option<LogId>) {
        self.last.send_if_modified(|known| {
            let is_newer = last > *known;
            *known = last.max(*known);
            is_newer
        });
        self.effects.applied(last.map_or(0, |id| id.index));
    }
}
