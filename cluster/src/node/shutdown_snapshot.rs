//! The snapshot that a graceful shutdown takes, so that the next start does not replay a long log.
//!
//! The snapshot begins while the application drains its clients. Its write needs no Raft core, so the node shuts down
//! as usual, and waits for the snapshot only just before it unlocks the data directory.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::storage::snapshot::store::{Attempts, SnapshotStore};

/// How often a waiting node checks whether the snapshot can still finish in time.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// A snapshot that the shutdown waits for.
pub(crate) struct AwaitedSnapshot {
    deadline: Instant,
    /// Changes when the snapshot is complete or has failed.
    attempts: watch::Receiver<Attempts>,
}

/// Waits for the awaited snapshot, if any, and then closes the store.
pub(super) async fn close_after(awaited: Option<AwaitedSnapshot>, snapshots: Arc<SnapshotStore>) {
    if let Some(awaited) = awaited
        && !awaited.ends_in_time(&snapshots).await
    {
        tracing::info!("abandoning the snapshot because it is too slow; the next start will replay the log");
    }
    if let Err(error) = tokio::task::spawn_blocking(move || snapshots.close()).await {
        tracing::error!(%error, "writing of snapshots did not stop cleanly");
    }
}

impl AwaitedSnapshot {
    /// Awaits the next snapshot that `snapshots` finishes.
    pub(super) fn new(snapshots: &SnapshotStore, deadline: Instant) -> Self {
        Self { deadline, attempts: snapshots.attempts() }
    }

    /// Waits while the snapshot is being written. Returns `false` as soon as it cannot end before the deadline.
    async fn ends_in_time(mut self, snapshots: &SnapshotStore) -> bool {
        let Some(initial_bytes) = snapshots.progress_bytes() else { return true };
        let start = Instant::now();
        loop {
            let next_check = self.deadline.min(Instant::now() + PROGRESS_INTERVAL);
            if timeout_at(next_check, self.attempts.changed()).await.is_ok() {
                return true;
            }
            let Some(bytes) = snapshots.progress_bytes() else { return true };
            let now = Instant::now();
            // The previous snapshot is the best estimate of the size.
            let remaining = (snapshots.current_size().file_bytes.saturating_sub(bytes), self.deadline - now);
            if !can_finish((bytes.saturating_sub(initial_bytes), now - start), remaining) {
                return false;
            }
        }
    }
}

/// Whether the remaining bytes fit into the remaining time, at one and a half times the rate so far.
fn can_finish(
    (written_bytes, elapsed): (u64, Duration),
    (remaining_bytes, remaining): (u64, Duration),
) -> bool {
    !remaining.is_zero()
        && 2 * u128::from(remaining_bytes) * elapsed.as_millis()
            <= 3 * u128::from(written_bytes) * remaining.as_millis()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shutdown_waits_only_for_a_snapshot_that_can_finish() {
        let seconds = Duration::from_secs;
        assert!(can_finish((100, seconds(2)), (300, seconds(6))));
        assert!(can_finish((100, seconds(2)), (400, seconds(6))), "the write may speed up");
        assert!(!can_finish((100, seconds(2)), (550, seconds(6))));
        assert!(!can_finish((0, seconds(2)), (1, seconds(6))), "a hanging disk");
        assert!(can_finish((0, seconds(2)), (0, seconds(6))), "the last fsync, or an unknown size");
        assert!(!can_finish((100, seconds(2)), (0, seconds(0))), "the deadline");
    }
}
