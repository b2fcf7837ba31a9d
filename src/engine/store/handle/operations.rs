//! Discards operations from the history.

use rookery_thresholds::Threshold;

use super::catalog::CatalogHandle;
use crate::clock;
use crate::domain::catalog::Command;
use crate::domain::id::OperationId;
use crate::store::error::StoreError;

const DISCARDED_PER_ENTRY: Threshold = Threshold::new(500, 2);

impl CatalogHandle {
    /// Removes operations of updates on all nodes, in small log entries.
    ///
    /// # Errors
    /// [`StoreError`]. Some of the operations may be gone by then.
    pub async fn discard_operations(&self, ids: &[OperationId]) -> Result<(), StoreError> {
        for piece in ids.chunks(DISCARDED_PER_ENTRY.get()) {
            let begun = clock::monotonic();
            self.propose_essential(&Command::DiscardOperations(piece.to_vec())).await?;
            // Leave the catalog's lock to clients for at least half of the time.
            tokio::time::sleep(begun.elapsed()).await;
        }
        Ok(())
    }
}
