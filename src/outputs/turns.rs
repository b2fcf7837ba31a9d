//! Outputs take turns at rendering, on threads that do no I/O.
//!
//! A turn lasts for [`TURN`], plus the rest of the message that is being rendered. Batches that have used up a turn
//! queue behind each other, so an output with little work waits for about one turn however many others have a backlog.
//! A turn also holds memory for its expressions, so that the number of threads does not decide the node's peak.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rookery_engine::budget::MemoryBudget;
use rookery_engine::budget::queue::ReservationQueue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::budget::{BYTES_MAX, with_peak_bytes};

pub(crate) const TURN: Duration = Duration::from_millis(10);

/// Decoding can turn a payload into values of this many times its size.
const VALUES_PER_PAYLOAD: usize = 32;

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

/// The memory that the values of one message took in an output's recent turns. Starts at the worst case.
pub(crate) struct ValueMemory(AtomicUsize);

impl Default for ValueMemory {
    fn default() -> Self {
        Self(AtomicUsize::new(BYTES_MAX))
    }
}

impl ValueMemory {
    /// The memory to hold for a turn whose largest message has `payload_bytes`.
    pub fn expected(&self, payload_bytes: usize) -> usize {
        (VALUES_PER_PAYLOAD * payload_bytes).clamp(self.0.load(Ordering::Relaxed), BYTES_MAX)
    }

    /// Runs a turn, and notes what its values took. The effect of earlier turns halves.
    pub fn measure<T>(&self, turn: impl FnOnce() -> T) -> T {
        let (result, bytes) = with_peak_bytes(turn);
        self.0.store(bytes.max(self.0.load(Ordering::Relaxed) / 2), Ordering::Relaxed);
        result
    }
}

/// The rendering threads of a node.
pub(crate) struct RenderThreads {
    running: TurnQueue,
    backlogged: TurnQueue,
    memory: ReservationQueue,
}

impl RenderThreads {
    pub fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self {
            running: TurnQueue::default(),
            backlogged: TurnQueue::default(),
            memory: ReservationQueue::new(budget),
        }
    }

    /// Runs one turn that needs `memory_bytes`. `None` if the node is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        is_backlogged: bool,
        memory_bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let _admitted = if is_backlogged { Some(self.backlogged.enter().await) } else { None };
        let permits = (self.running.enter().await, self.memory.admit(memory_bytes as u64).await);
        let turn = tokio::task::spawn_blocking(move || {
            // The thread stays busy even if the caller is cancelled.
            let _permits = permits;
            work()
        });
        match turn.await {
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            result => result.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Budget;

    #[tokio::test]
    async fn a_turn_holds_what_the_values_of_its_output_take() {
        // Every rendering thread could take 64 MiB, however little memory the node had.
        let (budget, values) = (Arc::new(MemoryBudget::default()), ValueMemory::default());
        assert_eq!(values.expected(10), BYTES_MAX);
        (0..20).for_each(|_| values.measure(|| Budget::default().allocate(5000).unwrap()));
        assert_eq!([10, 1000, 1 << 30].map(|it| values.expected(it)), [5000, 32_000, BYTES_MAX]);
        let (threads, shared) = (RenderThreads::new(&budget), Arc::clone(&budget));
        assert_eq!(threads.run(false, 5000, move || shared.reserved_bytes()).await, Some(5000));
        assert_eq!(budget.reserved_bytes(), 0);
    }
}
