//! Proposes the catalog commands that apply a fleet file, and those that a fleet file must not undo.

use super::catalog::CatalogHandle;
use crate::clock;
use crate::domain::catalog::{AttributedChange, Command, Outcome};
use crate::store::error::StoreError;

impl CatalogHandle {
    /// Proposes a command and waits for its outcome. Skips a [`Command::Put`] that would change and record nothing.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn make(&self, command: &Command) -> Result<Outcome, StoreError> {
        if let Command::Put(put) = command.unattributed()
            && !command.records_writers()
            && let Ok(plan) = self.read(|catalog| catalog.plan_put(put))
            && plan.is_unchanged()
        {
            return Ok(Outcome::Put(plan.into_result()));
        }
        if self.read(|catalog| catalog.needs_time_of_change(command)) {
            let change = Box::new(AttributedChange::Outside(clock::now(), command.clone()));
            return self.propose_user_change(&Command::Attributed(change)).await;
        }
        self.propose_user_change(command).await
    }
}
