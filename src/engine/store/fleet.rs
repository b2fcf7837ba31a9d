//! Proposes the catalog commands that apply a fleet file.

use super::catalog::CatalogHandle;
use super::error::StoreError;
use crate::domain::catalog::{Command, Outcome, PutEntity};
use crate::domain::queue::WEEK_S;

impl CatalogHandle {
    /// Proposes a command and waits for its outcome. Skips a [`Command::Put`] that would change nothing.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn make(&self, command: &Command) -> Result<Outcome, StoreError> {
        if let Command::Put(put) = command
            && let Ok(plan) = self.read(|catalog| catalog.plan_put(put))
            && plan.is_unchanged()
        {
            return Ok(Outcome::Put(plan.into_result()));
        }
        match command {
            Command::Put(put) if !matches!(put.entity, PutEntity::Device { .. }) => {
                let mut put = put.clone();
                put.attributes.new_session_expiry_s = WEEK_S;
                self.propose_user_change(&Command::Put(put)).await
            }
            _ => self.propose_user_change(command).await,
        }
    }
}
