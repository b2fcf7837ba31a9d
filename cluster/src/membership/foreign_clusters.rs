//! Detects that this node's `join` addresses belong to a different cluster.
//!
//! A node joins only once. Its data directory then stays in that cluster regardless of `join`, so a member can restart
//! with the same settings while others are down or have moved. But an operator who first ran each machine standalone
//! ends up with one serving cluster per machine. A node that is the only member, or has no leader, therefore checks
//! which nodes are at its `join` addresses.
//!
//! The presented certificates are not verified, because the result is only a hint for operators.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use openraft::async_runtime::WatchReceiver as _;
use rookery_background::Backoff;
use tokio::sync::watch;
use tokio::time::sleep;

use super::dial::Dialer;
use crate::consensus::leader_contact::LeaderContact;
use crate::entries::raft::Raft;
use crate::interface::error::ClusterStartError;
use crate::pki::PeerIdentity;
use crate::storage::identity;
use crate::transport::Channels;
use crate::transport::dial::unverified_identity_at;

/// The time between two checks.
const POLL_INTERVALS: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

/// Maps each `join` address that belongs to another cluster to that cluster's ID.
pub type ForeignClusters = BTreeMap<String, String>;

/// Runs the checks for one Raft core.
pub(crate) struct ForeignClusterWatch {
    pub(crate) raft: Raft,
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) channels: Channels,
    /// This node's identity.
    pub(crate) identity: PeerIdentity,
    /// The configured `join` addresses.
    pub(crate) join: Vec<String>,
    pub(crate) found: watch::Sender<Arc<ForeignClusters>>,
}

impl ForeignClusterWatch {
    /// Runs as long as the Raft core.
    pub(crate) async fn run(self) {
        if self.join.is_empty() {
            return;
        }
        let mut intervals = POLL_INTERVALS;
        loop {
            let foreign_clusters = if self.may_be_in_wrong_cluster() {
                self.find_foreign_clusters().await
            } else {
                ForeignClusters::new()
            };
            self.found.send_if_modified(|known| {
                let is_new = **known != foreign_clusters;
                *known = Arc::new(foreign_clusters);
                is_new
            });
            sleep(intervals.next_delay()).await;
        }
    }

    fn may_be_in_wrong_cluster(&self) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        metrics.membership_config.membership().nodes().nth(1).is_none()
            || self.leader_contact.needs_leader(&self.raft)
    }

    async fn find_foreign_clusters(&self) -> ForeignClusters {
        find_foreign_clusters(&self.identity, &self.join, &self.channels).await
    }
}

async fn find_foreign_clusters(own: &PeerIdentity, join: &[String], channels: &Channels) -> ForeignClusters {
    let asked = join.iter().map(async |address| {
        let found = who_is_at(address, channels).await;
        found.into_iter().map(|who| (address.clone(), who)).collect::<Vec<_>>()
    });
    let answers: Vec<(String, PeerIdentity)> = join_all(asked).await.into_iter().flatten().collect();
    // Another member of this node's cluster answers, so this node is in the right cluster.
    if answers.iter().any(|(_, who)| who.cluster_id == own.cluster_id && who.node_id != own.node_id) {
        return ForeignClusters::new();
    }
    let others = answers.into_iter().filter(|(_, who)| who.cluster_id != own.cluster_id);
    others.map(|(address, who)| (address, who.cluster_id)).collect()
}

/// Identifies the nodes at an address. A DNS name may resolve to several nodes.
async fn who_is_at(address: &str, channels: &Channels) -> Vec<PeerIdentity> {
    let resolved = Dialer::resolve(address).await.unwrap_or_default();
    let asked = resolved.into_iter().map(|address| unverified_identity_at(address, channels.source()));
    join_all(asked).await.into_iter().flatten().collect()
}

/// Returns the cluster ID in `data_dir`, and the `join` addresses that belong to other clusters. Returns `None` if the
/// node has no cluster yet. Works whether or not the node is running.
///
/// # Errors
/// When the directory cannot be read.
pub fn foreign_clusters_of<'a>(
    data_dir: &'a Path,
    join: &'a [String],
) -> BoxFuture<'a, Result<Option<(String, ForeignClusters)>, ClusterStartError>> {
    Box::pin(async move {
        let Some(own) = identity::membership_of(data_dir)? else { return Ok(None) };
        let foreign_clusters = find_foreign_clusters(&own, join, &Channels::new(None)).await;
        Ok(Some((own.cluster_id, foreign_clusters)))
    })
}
