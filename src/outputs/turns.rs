//! Outputs take turns at rendering, on threads that do no I/O.
//!
//! A turn lasts for [`TURN`], plus the rest of the message that is being rendered. Batches that have used up a turn
//! queue behind each other, so an output with little work waits for about one turn however many others have a backlog.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(crate) const TURN: Duration = Duration::from_millis(10);

/// The number of threads for sending, and likewise for rendering.
pub(crate) fn thread_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2)
}

/// Admits as many batches as there are rendering threads, in the order of their arrival.
pub(crate) struct TurnQueue(Arc<Semaphore>);

impl Default for TurnQueue {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(thread_count())))
    }
}

impl TurnQueue {
    pub async fn enter(&self) -> OwnedSemaphorePermit {
        Arc::clone(&self.0).acquire_owned().await.expect("the semaphore is never closed")
    }
}

/// The rendering threads of a node.
#[derive(Default)]
pub(crate) struct RenderThreads {
    running: TurnQueue,
    backlogged: TurnQueue,
}

impl RenderThreads {
    /// Runs one turn. `None` if the node is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        is_backlogged: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let _admitted = if is_backlogged { Some(self.backlogged.enter().await) } else { None };
        let permit = self.running.enter().await;
        let turn = tokio::task::spawn_blocking(move || {
            // The thread stays busy even if the caller is cancelled.
            let _permit = permit;
            work()
        });
        match turn.await {
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            result => result.ok(),
        }
    }
}
