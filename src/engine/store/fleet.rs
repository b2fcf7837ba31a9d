//! Proposes the catalog commands that apply a fleet file.

use std::time::Duration;

use super::catalog::CatalogHandle;
use super::error::StoreError;
use super::features::Feature;
use crate::domain::catalog::{Command, Outcome, PutEntity};

/// How long to wait for that format. A new or just upgraded cluster switches to its newest format within two seconds.
const FORMAT_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl CatalogHandle {
    /// Waits briefly until the cluster's format supports [`Command::Put`].
    ///
    /// # Errors
    /// The format that the cluster still writes.
    pub async fn until_fleet_format(&self) -> Result<(), u32> {
        let reached = async {
            while !self.supports(Feature::FLEET_FILES) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(FORMAT_WAIT, reached).await.map_err(|_elapsed| self.proposer().format())
    }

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
                self.until_writable(command).await?;
                let mut put = put.clone();
                put.attributes.new_session_expiry_s = self.new_session_expiry_s();
                self.propose_user_change(&Command::Put(put)).await
            }
            _ => self.propose_user_change(command).await,
        }
    }
}
