//! The state that a node has once it belongs to a cluster: its ID, certificates and snapshots. A node that is still
//! looking for a cluster runs without this state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::entries::nodes::ProcessId;
use crate::interface::error::ClusterStartError;
use crate::pki::PeerCredentials;
use crate::storage::identity::IdentityFile;
use crate::storage::snapshot::store::SnapshotStore;

/// A node's identity in its cluster. It is set once and never changes.
pub(crate) struct LocalMember {
    pub(crate) cluster_id: String,
    /// Raft identifier.
    pub(crate) node_id: u64,
    /// Distinguishes successive processes of this node. 0 (invalid) until [`LocalMember::number`] is called.
    pub(crate) incarnation: AtomicU64,
    pub(crate) identity: IdentityFile,
    pub(crate) snapshots: Arc<SnapshotStore>,
    /// `None` on a node that runs alone.
    pub(crate) credentials: Option<PeerCredentials>,
}

impl LocalMember {
    /// The identity of this process.
    pub(crate) fn origin(&self) -> ProcessId {
        ProcessId { node_id: self.node_id, incarnation: self.incarnation.load(Ordering::Acquire) }
    }

    /// Assigns this process an incarnation above `recorded`, the highest that the cluster has seen from this node. A
    /// directory that was restored from a copy has a stale incarnation. With that value, the cluster would discard this
    /// process's commands as duplicates, and its registration as outdated.
    ///
    /// # Errors
    /// When the identity cannot be written.
    pub(crate) fn number(&self, recorded: u64) -> Result<(), ClusterStartError> {
        let identity = self.identity.change(|identity| {
            if identity.incarnation <= recorded {
                tracing::warn!(
                    known = identity.incarnation,
                    recorded,
                    "the data directory was restored from a copy: the cluster has recorded later starts of this node"
                );
                identity.incarnation = recorded + 1;
            }
        })?;
        self.incarnation.store(identity.incarnation, Ordering::Release);
        Ok(())
    }
}
