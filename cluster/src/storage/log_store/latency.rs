//! The fsync latency of the catalog's log.

use std::time::Duration;

use tokio::time::Instant;

use super::LogStore;
use crate::interface::health::SyncLatency;

impl LogStore {
    /// Never waits for the disk. Zero if the log is closed.
    pub(crate) fn sync_latency(&self) -> SyncLatency {
        self.with_writer(|writer| writer.sync_timer.lock().latency(Instant::now())).unwrap_or_default()
    }

    /// Returns the latency for comparison with a peer's. If the figure is stale, rewrites the commit index to refresh
    /// it.
    pub(crate) fn probe_sync_latency(&self, peer: Duration) -> SyncLatency {
        let latency = self.sync_latency();
        if latency.needs_probe(peer) {
            // Read under the writer's lock, so that an older commit index cannot be queued after a newer one.
            let _closed = self.with_writer(|writer| {
                if let Some(committed) = self.committed() {
                    writer.probe(committed);
                }
            });
        }
        latency
    }
}
