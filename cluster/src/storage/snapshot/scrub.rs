//! Verifies the newest snapshot in the background. The node needs that file for its next start. While the node runs, it
//! can replace a damaged snapshot from the state in memory.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use super::store::SnapshotStore;
use crate::entries::raft::Raft;
use crate::storage::files::evict_from_page_cache;

/// Runs as long as the Raft core. The start of the node has already verified the snapshot.
pub(crate) async fn run(snapshots: Arc<SnapshotStore>, raft: Raft, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let snapshots = Arc::clone(&snapshots);
        if let Ok(true) = tokio::task::spawn_blocking(move || is_newest_damaged(&snapshots)).await {
            let _stopped = raft.trigger().snapshot().await;
        }
    }
}

fn is_newest_damaged(snapshots: &SnapshotStore) -> bool {
    let Some(path) = snapshots.current_path() else { return false };
    if let Ok(file) = File::open(&path) {
        evict_from_page_cache(&file);
    }
    match snapshots.verify(&path) {
        Err(error) if snapshots.current_path().as_ref() == Some(&path) => {
            tracing::error!(path = %path.display(), %error, "the catalog's snapshot failed verification; writing a new one");
            true
        }
        _ => false,
    }
}
