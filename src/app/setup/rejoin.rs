//! Handles the `rejoin` marker at startup, and tells the operator when the old data is no longer needed.

use std::path::Path;
use std::sync::Arc;

use rookery_engine::store::directory::rejoin::{self, PendingRejoin};
use rookery_engine::store::{LeaseState, Store};

use super::first_start::data_dir_error;
use crate::app::NodeStartError;
use crate::config::Cluster;

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::first_start";

/// Moves the storage aside if the node is marked to rejoin. Also returns a rejoin that an earlier start began.
pub fn begin(data_dir: &Path, cluster: &Cluster) -> Result<Option<PendingRejoin>, NodeStartError> {
    let failed = |error| data_dir_error(data_dir, error);
    if rejoin::is_marked(data_dir).map_err(failed)? {
        if cluster.join.is_empty() {
            return Err(NodeStartError::RejoinNowhere);
        }
        rejoin::set_aside(data_dir).map_err(failed)?;
    }
    let pending = PendingRejoin::find(data_dir).map_err(failed)?;
    if let Some(pending) = pending.as_ref().filter(|it| it.is_waiting) {
        let way_back = pending.way_back();
        if cluster.join.is_empty() {
            return Err(NodeStartError::RejoinUnfinished { way_back });
        }
        tracing::warn!(
            target: LOG_TARGET,
            aside = %pending.aside.display(),
            "this node is rejoining its cluster as a new node; its old data was moved aside. {way_back}"
        );
    }
    Ok(pending)
}

/// Waits until the node serves and its old member is gone, and ends the rejoin.
pub async fn finish_when_joined(store: Arc<Store>, pending: PendingRejoin) {
    let (mut lease, mut members) = (store.lease().state(), store.members());
    if lease.wait_for(|state| matches!(state, LeaseState::Serving { .. })).await.is_err() {
        return;
    }
    let (cluster_id, aside) =
        (store.status().borrow().cluster_id.clone(), pending.aside.display().to_string());
    if let Some(former) = pending.former.as_ref().filter(|it| it.cluster_id == cluster_id) {
        if !store.has_removed(former) {
            tracing::warn!(
                target: LOG_TARGET,
                aside,
                former_id = former.node_id,
                "this node has rejoined under another name, so its old member remains; keep the old data until you \
                 have removed that member with `rookery cluster remove`"
            );
        }
        while !store.has_removed(former) {
            if members.changed().await.is_err() {
                return;
            }
        }
        tracing::warn!(target: LOG_TARGET, aside, "this node has rejoined its cluster; its old data can be deleted");
    } else {
        tracing::warn!(
            target: LOG_TARGET,
            aside,
            "this node has joined cluster {cluster_id}, and its old data was not merged; delete that data only if \
             the cluster has everything that you need"
        );
    }
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || pending.finish()).await {
        tracing::warn!(target: LOG_TARGET, %error, "cannot remove the `rejoining` marker");
    }
}
