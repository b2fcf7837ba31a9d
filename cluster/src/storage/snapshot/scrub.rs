//! Verifies the newest snapshot in the background. The node needs that file for its next start. While the node runs, it
//! can replace a damaged snapshot from the state in memory.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::store::SnapshotStore;
use crate::entries::raft::Raft;
use crate::storage::files::evict_from_page_cache;

const PAUSE_MIN: Duration = Duration::from_secs(60);
/// The pause after a verification, as a multiple of the time that the verification took.
const PAUSE_FACTOR: u32 = 1000;
const PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Runs as long as the Raft core.
pub(crate) async fn run(snapshots: Arc<SnapshotStore>, raft: Raft) {
    let mut pause = PAUSE_MIN;
    loop {
        tokio::time::sleep(pause).await;
        let started_at = Instant::now();
        let snapshots = Arc::clone(&snapshots);
        if let Ok(true) = tokio::task::spawn_blocking(move || is_newest_damaged(&snapshots)).await {
            let _stopped = raft.trigger().snapshot().await;
        }
        pause = (started_at.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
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
