//! Limits the load that addresses with recent failures put on an authentication service.
//!
//! Their requests wait in a separate queue for a slot, and a request that fails keeps its slot for three times as long
//! again. Wrong passwords therefore get about a quarter of the concurrent requests. Correct passwords from such an
//! address, which may be a load balancer, can still use all of them.

use std::sync::Arc;
use std::time::Duration;

use rookery_engine::clock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::http::{PENDING_MAX, ProviderError, RUNNING_MAX};

const PENALTY_FACTOR: u32 = 3;
/// Bounds how long these addresses wait after an outage.
const PENALTY_MAX: Duration = Duration::from_secs(10);

/// The queue of one authenticator.
pub(crate) struct SuspectQueue {
    waiting: Semaphore,
    slots: Arc<Semaphore>,
}

impl SuspectQueue {
    pub fn new() -> Self {
        Self { waiting: Semaphore::new(PENDING_MAX), slots: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }

    /// Waits at most `limit` for a slot. Fails immediately if the queue is full.
    pub async fn enter(&self, limit: Duration) -> Result<SuspectSlot, ProviderError> {
        let overloaded = || ProviderError::new("too many requests from addresses with recent failures");
        let _place = self.waiting.try_acquire().map_err(|_| overloaded())?;
        let permit =
            timeout(limit, Arc::clone(&self.slots).acquire_owned()).await.map_err(|_| overloaded())?;
        permit.map(SuspectSlot).map_err(|_| ProviderError::stopping())
    }
}

/// The permission to make one request.
pub(crate) struct SuspectSlot(OwnedSemaphorePermit);

impl SuspectSlot {
    /// Runs a request. The penalty also applies if the request times out and is dropped.
    pub async fn run<T>(self, request: impl Future<Output = T>, is_allowed: fn(&T) -> bool) -> T {
        let (allowed, outcome) = tokio::sync::oneshot::channel();
        let (permit, started_at) = (self.0, clock::monotonic());
        tokio::spawn(async move {
            if outcome.await != Ok(true) {
                sleep(((clock::monotonic() - started_at) * PENALTY_FACTOR).min(PENALTY_MAX)).await;
            }
            drop(permit);
        });
        let result = request.await;
        // The receiver is gone only if the runtime is stopping.
        let _ = allowed.send(is_allowed(&result));
        result
    }
}
