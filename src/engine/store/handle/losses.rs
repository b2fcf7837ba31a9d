//! Recording and acknowledging the data losses of partitions.

use super::catalog::CatalogHandle;
use crate::clock;
use crate::domain::catalog::Command;
use crate::store::error::StoreError;

impl CatalogHandle {
    /// The planner's command, in the form that records data losses if it causes any.
    pub(in crate::store) fn recording_losses(&self, command: Command) -> Command {
        match command {
            Command::Place(changes)
                if self.read(|catalog| changes.iter().any(|change| catalog.loses_data(change))) =>
            {
                Command::PlaceAfterLoss(changes, clock::now())
            }
            command => command,
        }
    }

    /// Clears all recorded losses, and returns their partitions.
    ///
    /// # Errors
    /// [`StoreError`] if the catalog is unavailable.
    pub async fn acknowledge_losses(&self) -> Result<Vec<u16>, StoreError> {
        self.catch_up(None).await?;
        let seen: Vec<_> =
            self.read(|catalog| catalog.data_losses().map(|loss| (loss.partition, loss.stamp)).collect());
        let partitions = seen.iter().map(|(partition, _)| *partition).collect();
        if !seen.is_empty() {
            self.propose_essential(&Command::AcknowledgeLosses(seen)).await?;
        }
        Ok(partitions)
    }
}
