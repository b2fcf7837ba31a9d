//! Stores the activity of devices, and tells whether all of it has been stored.
//!
//! A batch that fails is not kept for a retry. The next flush fails instead, which the listening clock counts as a
//! fault. So a node needs no memory for failed batches, and cannot deliver stale reports when it returns after hours.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rookery_thresholds::Threshold;

use super::catalog::CatalogHandle;
use crate::domain::catalog::{Command, LastSeen};

const LOG_TARGET: &str = "rookery::store::handle::catalog";

/// Maximum number of devices in one last-seen command, which keeps it far below the size limit. Longer lists are split.
const LAST_SEEN_PER_COMMAND_MAX: Threshold = Threshold::new(1_000, 2);

impl CatalogHandle {
    /// Records when devices were last seen, without waiting.
    pub fn last_seen(&self, batch: Vec<LastSeen>) {
        let mut rest = batch;
        while !rest.is_empty() {
            let later = rest.split_off(rest.len().min(LAST_SEEN_PER_COMMAND_MAX.get()));
            let command = self.encode(&Command::LastSeen(rest));
            let writes = Arc::clone(&self.waits().activity);
            let pending = writes.pending.lock().subscribe();
            self.proposer().try_submit(command, move |response| {
                if let Err(error) = response {
                    tracing::debug!(target: LOG_TARGET, %error, "monitoring data is not stored");
                    writes.has_failed.store(true, Ordering::Release);
                }
                drop(pending);
            });
            rest = later;
        }
    }

    /// Waits for the batches that [`Self::last_seen`] has proposed. Returns whether no report can have been lost since
    /// the previous call. After a failed batch, this keeps returning false until this node can store a batch again.
    pub async fn is_activity_stored(&self) -> bool {
        let writes = &self.waits().activity;
        let pending = std::mem::take(&mut *writes.pending.lock());
        pending.closed().await;
        if !writes.has_failed.load(Ordering::Acquire) {
            // A node that is low on memory rejects connections, and their devices cannot report.
            let refusals = self.memory().refusals();
            return writes.memory_refusals.swap(refusals, Ordering::Relaxed) == refusals;
        }
        if self.propose(Command::LastSeen(Vec::new())).await.is_ok() {
            writes.has_failed.store(false, Ordering::Release);
        }
        false
    }
}
