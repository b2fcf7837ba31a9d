//! [`CatalogHandle`] methods for rollouts.

use std::sync::Arc;

use rookery_cluster::Urgency;
use tokio::sync::watch;

use super::catalog::{CatalogHandle, unexpected};
use crate::domain::catalog::{Command, Outcome};
use crate::domain::rollout::change::RolloutChange;
use crate::domain::rollout::progress::Rollout;
use crate::store::error::StoreError;
use crate::store::rollout_inbox::RolloutInbox;

impl CatalogHandle {
    /// Makes an operator's change to a rollout. Returns the rollout's new state, or its rollback.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn change_rollout(&self, change: RolloutChange) -> Result<Arc<Rollout>, StoreError> {
        match self.propose_user_change(&Command::ChangeRollout(change)).await? {
            Outcome::Rollout(rollout) => Ok(rollout),
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// Proposes the leader's steps, without waiting. See [`Self::set_permanent_async`] for `on_done`. Steps that start
    /// no device may use the disk reserve, so that results are still recorded on a nearly full disk.
    pub fn submit_rollout_steps(
        &self,
        change: RolloutChange,
        on_done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        if change.grows_catalog() {
            self.submit(&Command::ChangeRollout(change), Urgency::Immediate, on_done);
        } else {
            self.submit_essential(&Command::ChangeRollout(change), Urgency::Immediate, |result| {
                on_done(result.map(drop))
            });
        }
    }

    /// Notifies the receiver whenever a rollout may have changed.
    pub fn watch_rollouts(&self) -> watch::Receiver<()> {
        self.waits().rollouts.subscribe()
    }

    /// The signals for the task that runs rollouts.
    pub fn rollout_inbox(&self) -> &RolloutInbox {
        &self.waits().rollout_inbox
    }
}
