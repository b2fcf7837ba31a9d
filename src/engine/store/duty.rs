//! Retries the catalog changes that a node makes at startup, such as storing its limits and the admin token.

use std::future::Future;
use std::time::Duration;

use rookery_background::Backoff;
use rookery_cluster::{Lease, LeaseState};
use tokio::task::JoinHandle;

use super::error::StoreError;

const LOG_TARGET: &str = "rookery::store::duty";

/// The pauses between attempts.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(15));

/// A task that is aborted when this handle is dropped.
pub(super) struct Background(pub(super) JoinHandle<()>);

impl Drop for Background {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs `attempt` whenever the node is serving, and retries after transient errors. `what` names the change in log
/// messages.
///
/// # Errors
/// Only permanent errors: the change is invalid, or the node is shutting down.
pub(super) async fn until_stored<T, Attempt>(
    lease: Lease,
    what: &str,
    mut attempt: impl FnMut() -> Attempt,
) -> Result<T, StoreError>
where
    Attempt: Future<Output = Result<T, StoreError>>,
{
    let mut state = lease.state();
    let mut backoff = RETRY;
    let mut is_repeated = false;
    loop {
        // A serving node has caught up to its own registration, so `attempt` does not compare against stale state.
        let is_gone = state.wait_for(|state| matches!(state, LeaseState::Serving { .. })).await.is_err();
        if is_gone {
            return Err(StoreError::Closing);
        }
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(error @ (StoreError::Rejected(_) | StoreError::TooLarge { .. } | StoreError::Closing)) => {
                return Err(error);
            }
            Err(error) if is_repeated => tracing::debug!(target: LOG_TARGET, %error, what, "not stored yet"),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, what, "not stored yet; will retry")
            }
        }
        is_repeated = true;
        tokio::time::sleep(backoff.next_delay()).await;
    }
}
