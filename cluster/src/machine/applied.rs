//! What this node has applied: readable without a lock on the machine, and passed on to what follows the log.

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
use crate::interface::replica::NodeChange;
use crate::link::Links;
use crate::storage::local_member::LocalMember;
use crate::transport::PeerAdmission;

/// Everything outside the machine that tracks the log. Called without the machine's lock, because it runs callbacks.
pub(crate) struct Applied {
    /// The identity of this process; empty until the node belongs to a cluster, and until then nothing is applied.
    local_member: Arc<OnceLock<LocalMember>>,
    last: watch::Sender<Option<LogId>>,
    nodes: watch::Sender<Arc<Nodes>>,
    /// Index of the entry that produced `nodes`. Locked while the table changes, so that it never goes back.
    changed_at: Mutex<u64>,
    pub(crate) effects: Arc<Effects>,
    pub(crate) barrier: Barrier,
    pub(crate) lease: Lease,
    pub(crate) events: ClusterEvents,
    /// What this release writes.
    pub(crate) formats: Formats,
    pub(crate) format: WrittenFormat,
    /// Whether another member said that this node was removed: one that was away is not sent the entry that says so.
    reported_removed: watch::Sender<bool>,
    admission: Arc<PeerAdmission>,
    links: Links,
}

impl Applied {
    /// Nothing is applied. From now on this node's effects reach the barrier.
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

    /// Position of the last entry applied. What it changed in the table of nodes is already in [`Self::nodes`].
    pub(crate) fn last(&self) -> Option<LogId> {
        *self.last.borrow()
    }

    /// [`Self::last`], now and whenever it changes.
    pub(crate) fn watch_last(&self) -> watch::Receiver<Option<LogId>> {
        self.last.subscribe()
    }

    /// The table of nodes.
    pub(crate) fn nodes(&self) -> Arc<Nodes> {
        Arc::clone(&self.nodes.borrow())
    }

    /// The table of nodes, now and whenever it changes.
    pub(crate) fn watch_nodes(&self) -> watch::Receiver<Arc<Nodes>> {
        self.nodes.subscribe()
    }

    /// The epoch of this process, if it has one.
    pub(crate) fn own_epoch(&self) -> Option<u64> {
        self.origin().and_then(|origin| self.nodes.borrow().epoch_of(origin.node_id, origin.incarnation))
    }

    /// Whether this node was removed from its cluster, which is for good.
    pub(crate) fn is_removed(&self) -> bool {
        let by_log = |origin: ProcessId| self.nodes.borrow().is_removed(origin.node_id);
        *self.reported_removed.borrow() || self.origin().is_some_and(by_log)
    }

    /// Whether another member said that this node was removed, now and when it does.
    pub(crate) fn watch_reported_removed(&self) -> watch::Receiver<bool> {
        self.reported_removed.subscribe()
    }

    /// Another member says that this node was removed.
    pub(crate) fn report_removed(&self) {
        self.lease.end_for_good(REMOVED);
        self.reported_removed.send_if_modified(|known| !std::mem::replace(known, true));
    }

    /// The entry at `index` has changed the table; `change` says what this means, unless a whole snapshot was
    /// installed.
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
        // The lease ends first: the waiters that the barrier releases below check it.
        let own = origin.and_then(|origin| nodes.epoch_of(origin.node_id, origin.incarnation));
        let reason = match own {
            Some(_) => "registered; no lease was granted yet".to_owned(),
            None => format!("evicted by the cluster at index {index}"),
        };
        self.lease.set_epoch(own, &reason);
        self.nodes.send_replace(Arc::new(nodes.clone()));
        self.admission.set_removed(nodes.removed());
        if let Some(origin) = origin {
            self.links.nodes_changed(&nodes.epochs(origin));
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
            NodeChange::Registered { node_id, epoch } => {
                (ClusterEventKind::NodeRegistered, node_id, format!("node {node_id} serves in epoch {epoch}"))
            }
            NodeChange::Evicted { node_id, epoch } => (
                ClusterEventKind::NodeEvicted,
                node_id,
                format!("node {node_id} was evicted, which ends epoch {epoch}: {reason}"),
            ),
        };
        self.events.push(kind, node_id, Some(index), text);
    }

    /// Everything up to this entry is applied.
    pub(crate) fn advance(&self, last: Option<LogId>) {
        self.last.send_if_modified(|known| {
            let is_newer = last > *known;
            *known = last.max(*known);
            is_newer
        });
        self.effects.applied(last.map_or(0, |id| id.index));
    }
}
