//! Handles the `departed` marker at startup, and deletes set-aside data once the cluster confirms the node's removal.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rookery_engine::store::directory::departure::{self, DepartureOutcome};
use rookery_engine::store::{OpenError, Store};

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::first_start";

/// Empties the storage if this node has left its cluster.
pub async fn settle(data_dir: &Path, will_join: bool) -> Result<(), OpenError> {
    match Box::pin(departure::settle(data_dir, will_join)).await? {
        None => {}
        Some(DepartureOutcome::Emptied) => tracing::info!(
            target: LOG_TARGET,
            "this node has left its cluster: its storage was emptied, and it joins as a new node"
        ),
        Some(DepartureOutcome::Ignored(reason)) => tracing::warn!(
            target: LOG_TARGET,
            "removed a stray `departed` marker and kept the data, because {reason}"
        ),
        Some(DepartureOutcome::SetAside(aside)) => tracing::warn!(
            target: LOG_TARGET,
            aside = %aside.display(),
            "this node is marked as departed and starts as a new node; its data is set aside until the cluster \
             confirms the removal. If the node never left, stop it and move that data back into raft/"
        ),
    }
    Ok(())
}

/// Runs until all set-aside data is deleted. Data of another cluster stays.
pub async fn delete_when_confirmed(store: Arc<Store>, data_dir: PathBuf) {
    let mut members = store.members();
    let listed = tokio::task::spawn_blocking(move || departure::list_set_aside(&data_dir)).await;
    let mut kept = listed.unwrap_or_default();
    loop {
        let confirmed: Vec<_> = kept.extract_if(.., |(_, member)| store.has_removed(member)).collect();
        for (aside, member) in confirmed {
            tokio::task::spawn_blocking(move || match departure::delete_set_aside(&aside) {
                Ok(()) => {
                    tracing::info!(target: LOG_TARGET, "deleted the data of {member}, which was removed")
                }
                Err(error) => tracing::warn!(target: LOG_TARGET, %error, "cannot delete {}", aside.display()),
            });
        }
        if kept.is_empty() || members.changed().await.is_err() {
            return;
        }
    }
}
