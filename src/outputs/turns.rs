//! Outputs take turns at rendering, on threads that do no I/O.
//!
//! A turn lasts for [`TURN`], plus the rest of the message that is being rendered. Batches that have used up a turn
//! queue behind each other, so an output with little work waits for about one turn however many others have a backlog.
//! A turn also holds memory for its expressions, so that the number of threads does not decide the node's peak.
//!
//! Handing a few messages to another thread costs more than evaluating them, so [`ShortTurns`] stay on their thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::budget::MemoryBudget;
use rookery_engine::budget::queue::ReservationQueue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::budget::{BYTES_MAX, with_peak_bytes};
use crate::pace::now;

pub(crate) const TURN: Duration = Duration::from_millis(10);
/// The length of a turn on a thread that does I/O.
pub(crate) const SHORT_TURN: Duration = Duration::from_millis(1);
/// The most payload in a batch that begins with a short turn.
const SHORT_TURN_BYTES_MAX: usize = 16 * 1024;
/// How many turns in a row must have been short before the next one is expected to be.
const SHORT_TURNS_NEEDED: usize = 16;
/// After a short turn has overrun, the node has none for this many times as long. That bounds the time for which
/// expensive messages can delay I/O, however many outputs get them.
const OVERRUN_PAUSE_FACTOR: u32 = 20;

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

/// Counts an output's latest turns that took less than [`SHORT_TURN`].
#[derive(Default)]
pub(crate) struct ShortTurns(AtomicUsize);

impl ShortTurns {
    pub fn is_expected(&self, payload_bytes: usize) -> bool {
        payload_bytes <= SHORT_TURN_BYTES_MAX && self.0.load(Ordering::Relaxed) >= SHORT_TURNS_NEEDED
    }

    pub fn note(&self, spent: Duration) {
        let count = if spent < SHORT_TURN { self.0.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        self.0.store(count, Ordering::Relaxed);
    }
}

/// The rendering threads of a node.
pub(crate) struct RenderThreads {
    running: TurnQueue,
    backlogged: TurnQueue,
    memory: ReservationQueue,
    short_turns_from: Mutex<Instant>,
}

impl RenderThreads {
    pub fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self {
            running: TurnQueue::default(),
            backlogged: TurnQueue::default(),
            memory: ReservationQueue::new(budget),
            short_turns_from: Mutex::new(now()),
        }
    }

    pub fn allows_short_turns(&self) -> bool {
        *self.short_turns_from.lock() <= now()
    }

    /// Runs a short turn that needs `memory_bytes` on the calling thread.
    pub async fn run_here<T>(&self, memory_bytes: usize, work: impl FnOnce() -> T) -> T {
        let _admitted = self.memory.admit(memory_bytes as u64).await;
        let started = now();
        let result = work();
        let spent = now() - started;
        if spent >= SHORT_TURN {
            let mut from = self.short_turns_from.lock();
            *from = (*from).max(now() + spent * OVERRUN_PAUSE_FACTOR);
        }
        result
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

    #[test]
    fn only_small_batches_of_a_consistently_fast_output_stay_on_their_thread() {
        let turns = ShortTurns::default();
        for _ in 0..2 {
            for _ in 0..SHORT_TURNS_NEEDED {
                assert!(!turns.is_expected(10));
                turns.note(SHORT_TURN / 2);
            }
            assert!(turns.is_expected(10) && !turns.is_expected(SHORT_TURN_BYTES_MAX + 1));
            turns.note(SHORT_TURN);
        }
    }

    #[tokio::test]
    async fn a_short_turn_that_overruns_pauses_those_of_all_outputs() {
        let (threads, started) = (RenderThreads::new(&Arc::default()), now());
        assert!(threads.allows_short_turns());
        let overrun = || {
            let until = now() + SHORT_TURN;
            while now() < until {}
        };
        threads.run_here(1, overrun).await;
        assert!(*threads.short_turns_from.lock() >= started + SHORT_TURN * OVERRUN_PAUSE_FACTOR);
    }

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
