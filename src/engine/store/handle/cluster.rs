//! Cluster operations of the store: membership, node health and disaster recovery.

use std::fmt::Display;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rookery_cluster::recovery::recover::{is_unfinished, salvage_new_cluster, unsafe_new_cluster};
use rookery_cluster::{
    AskError, ChangeReport, ClusterEvents, ClusterMember, ClusterStartError, FileOwner, Liveness,
    MembershipError, Recovered,
};
use tokio::sync::watch;
use zeroize::Zeroizing;

use super::evacuation::Evacuation;
use crate::domain::catalog::Command;
use crate::store::STORAGE_DIRECTORY;
use crate::store::directory::markers;
use crate::store::error::OpenError;
use crate::store::leader::planner::replica_hosts;
use crate::store::leader::recovery::{self, PartitionRecovery};
use crate::store::open::Store;

impl Store {
    /// The members, now and whenever they change.
    pub fn members(&self) -> watch::Receiver<Arc<Vec<ClusterMember>>> {
        self.node.members()
    }

    /// Completes if another process turns out to run as this node.
    pub async fn until_duplicate(&self) -> OpenError {
        OpenError::Start(self.node.until_duplicate().await.into())
    }

    /// The liveness of this node and, on the leader, of the others.
    pub fn liveness(&self) -> Liveness {
        self.node.liveness()
    }

    /// How this node's disk is responding. Never waits for the disk.
    pub fn disk_health(&self) -> rookery_cluster::DiskHealth {
        self.node.disk_health()
    }

    /// Recent cluster events, as this node saw them.
    pub fn events(&self) -> ClusterEvents {
        self.node.events()
    }

    /// A secret key for one purpose that only members of this cluster can compute; `None` on a node that runs alone.
    pub fn derived_key(&self, purpose: &str) -> Option<Zeroizing<[u8; 32]>> {
        self.node.derived_key(purpose)
    }

    /// Sends a request to the [`rookery_cluster::PeerService`] of a node, which may be this node.
    ///
    /// # Errors
    /// [`AskError`].
    pub async fn ask(&self, node_id: u64, question: Bytes) -> Result<Bytes, AskError> {
        self.node.ask(node_id, question).await
    }

    /// Permanently removes a node, after waiting a limited time for its replicas to move.
    ///
    /// # Errors
    /// If the change is not allowed, or cannot be committed.
    pub async fn remove_node(&self, node_id: u64) -> Result<ChangeReport, MembershipError> {
        let has_begun_evacuation = self.evacuate_for_removal(node_id).await?;
        let removed = self.node.remove(node_id).await;
        if has_begun_evacuation && matches!(removed, Err(MembershipError::Refused { .. })) {
            // If this fails, the evacuation expires on its own.
            let _ = self.evacuate(node_id, Evacuation::Cancelled).await;
        }
        removed
    }

    /// Recovers partitions that have lost their majority, by abandoning the replicas on nodes that are down. With
    /// `is_dry`, only reports the plan.
    ///
    /// # Errors
    /// [`MembershipError::Unavailable`] if the plan cannot be computed or committed.
    pub async fn recover_partitions(&self, is_dry: bool) -> Result<Vec<PartitionRecovery>, MembershipError> {
        let unavailable = |reason: &dyn Display| MembershipError::Unavailable { reason: reason.to_string() };
        self.catalog().catch_up(None).await.map_err(|error| unavailable(&error))?;
        let before = self.catalog().view();
        let hosts = replica_hosts(&before, &self.members().borrow());
        let status = self.queues().status();
        let changes = recovery::of_stuck(&before, &hosts, &status)
            .ok_or_else(|| unavailable(&"some serving nodes have not reported their replicas yet"))?;
        let mut recoveries: Vec<_> =
            changes.iter().filter_map(|change| recovery::describe(&before, change)).collect();
        recovery::mark_damaged(&mut recoveries, &status);
        if !is_dry && !changes.is_empty() {
            let command = Command::Place(changes);
            self.catalog().propose_essential(&command).await.map_err(|error| unavailable(&error))?;
            let after = self.catalog().view();
            let mut numbers = recoveries.iter().map(|it| usize::from(it.partition));
            if numbers.any(|it| before.placements()[it].voters == after.placements()[it].voters) {
                return Err(unavailable(&"the placement was changed concurrently"));
            }
            recovery::log(&before, &command);
        }
        Ok(recoveries)
    }

    /// Makes a learner a voter.
    ///
    /// # Errors
    /// If the change is not allowed, or cannot be committed.
    pub async fn promote_node(&self, node_id: u64) -> Result<ChangeReport, MembershipError> {
        self.node.promote(node_id).await
    }

    /// Makes a voter the leader.
    ///
    /// # Errors
    /// If the transfer is not allowed, or fails.
    pub async fn transfer_leader(&self, node_id: u64) -> Result<ChangeReport, MembershipError> {
        self.node.transfer_leader(node_id).await
    }

    /// Sets the lease duration: how long a node may serve without contact with a quorum.
    ///
    /// # Errors
    /// If the change is not allowed, or cannot be committed.
    pub async fn set_lease(&self, lease_ms: u32) -> Result<ChangeReport, MembershipError> {
        self.node.set_lease(lease_ms).await
    }
}

/// Turns a stopped node into a new single-node cluster. `directory` is the node's data directory, or the storage
/// directory inside it. All files keep the directory's owner. A damaged catalog needs `accepts_data_loss`.
///
/// # Errors
/// [`OpenError`]. The call can safely be repeated.
pub fn recover(directory: &Path, accepts_data_loss: bool) -> Result<Recovered, OpenError> {
    let using = |source| ClusterStartError::Io { action: "use", path: directory.to_owned(), source };
    let directory = fs::canonicalize(directory).map_err(using)?;
    let storage = Some(directory.join(STORAGE_DIRECTORY)).filter(|storage| storage.is_dir());
    let data_dir = match directory.parent() {
        Some(parent) if storage.is_none() && directory.ends_with(STORAGE_DIRECTORY) => parent,
        _ => &directory,
    };
    let storage = storage.as_ref().unwrap_or(&directory);
    let owner = FileOwner::of_node(data_dir, storage).map_err(using)?;
    // Remove the markers first. Otherwise a start after an interruption would discard the storage.
    let mark = markers::lift(data_dir).map_err(using)?;
    let recovered = match accepts_data_loss {
        true => salvage_new_cluster(storage, owner),
        false => unsafe_new_cluster(storage, owner),
    };
    if recovered.is_err() && !is_unfinished(storage) {
        mark.put_back().map_err(using)?;
    }
    recovered.map_err(|error| OpenError::with_remedy(error, storage))
}
