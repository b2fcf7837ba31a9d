//! Warns when a node is configured to join other nodes, but belongs to a different cluster.

use std::sync::Arc;

use rookery_engine::store::Store;

use crate::app::setup::first_start::NodeOrigin;
use crate::config::Config;

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::astray";

/// Checks at startup, and whenever the set of peers from other clusters changes.
pub async fn log_changes(store: Arc<Store>, config: Config, origin: NodeOrigin) {
    // A data directory that belongs to no cluster yet joins the configured one.
    if !origin.is_member {
        return;
    }
    let (cluster, listen) = (&config.cluster, &config.listen);
    let own = cluster.advertise.clone().or(listen.peer.map(|address| address.to_string()));
    let wants_others = cluster.join.iter().any(|address| Some(address) != own.as_ref())
        || cluster.expect_voters.is_some_and(|voters| voters > 1);
    // With `--expect-voters 1` a single-node cluster is intended, whatever `--join` lists.
    if wants_others && cluster.expect_voters != Some(1) && store.members().borrow().len() == 1 {
        tracing::warn!(
            target: LOG_TARGET,
            "this data directory has a cluster of its own from an earlier start, so --join and --expect-voters cannot move it to any \
             other one; nodes with empty directories can join it"
        );
    }
    let mut foreign_clusters = store.foreign_clusters();
    loop {
        foreign_clusters.borrow_and_update();
        if let Some(reason) = store.foreign_cluster_warning(&config.node.data_dir) {
            tracing::warn!(target: LOG_TARGET, "this node is {reason}");
        }
        if foreign_clusters.changed().await.is_err() {
            return;
        }
    }
}
