//! A dedicated thread pool for password hashing.
//!
//! There are two bounded queues. Jobs from addresses with recent failures (see [`super::throttle`]) run only while the
//! other queue is empty, so guessing delays a legitimate client by at most one running hash. A full queue rejects jobs
//! with [`PoolError::Busy`]. Cancelled jobs are skipped.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};
use thiserror::Error;
use tokio::sync::oneshot;

const LOG_TARGET: &str = "rookery::verify::pool";

/// The reputation of a client's address, which selects the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// The address has no recent authentication failures.
    Good,
    /// The address has recent authentication failures.
    Suspect,
}

/// Bounds of the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolSettings {
    /// Threads, at least 1. Default: one per two cores.
    pub threads: usize,
    /// Maximum number of waiting jobs in each of the two queues. Default 10,000.
    pub queue_max: usize,
}

impl Default for PoolSettings {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { threads: (cores / 2).max(1), queue_max: 10_000 }
    }
}

/// Why a job was not computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PoolError {
    /// The queue is full; the client may try again.
    #[error("password verification is busy: {queue_max} requests are waiting")]
    Busy {
        /// The limit that was reached.
        queue_max: usize,
    },
    /// The pool is shutting down, or the job panicked.
    #[error("password verification is not available")]
    Closing,
}

type Work = Box<dyn FnOnce() + Send>;

/// A fixed number of threads. Dropping the pool discards waiting jobs and waits for the running ones.
pub struct HashPool {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    queues: Mutex<Queues>,
    wake: Condvar,
    queue_max: usize,
}

#[derive(Default)]
struct Queues {
    good: VecDeque<Work>,
    suspect: VecDeque<Work>,
    closing: bool,
}

impl HashPool {
    /// Starts the threads. Fails if a thread cannot be spawned.
    pub fn start(settings: PoolSettings) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            queues: Mutex::default(),
            wake: Condvar::new(),
            queue_max: settings.queue_max,
        });
        let mut pool = Self { shared, threads: Vec::new() };
        for number in 0..settings.threads.max(1) {
            let shared = Arc::clone(&pool.shared);
            let name = format!("password-{number}");
            pool.threads.push(std::thread::Builder::new().name(name).spawn(move || shared.work())?);
        }
        Ok(pool)
    }

    /// The number of queued jobs.
    pub fn waiting(&self) -> usize {
        let queues = self.shared.queues.lock();
        queues.good.len() + queues.suspect.len()
    }

    /// Computes `job` on one of the threads. Dropping the returned future before the job has begun cancels it.
    pub async fn run<T: Send + 'static>(
        &self,
        requester: Requester,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PoolError> {
        let (answer, result) = oneshot::channel();
        let work = Box::new(move || {
            if !answer.is_closed() {
                // The requester may go away while the job runs; the result is not needed then.
                let _ = answer.send(job());
            }
        });
        self.shared.enqueue(requester, work)?;
        result.await.map_err(|_| PoolError::Closing)
    }
}

impl Shared {
    fn enqueue(&self, requester: Requester, work: Work) -> Result<(), PoolError> {
        let mut queues = self.queues.lock();
        if queues.closing {
            return Err(PoolError::Closing);
        }
        let queue = match requester {
            Requester::Good => &mut queues.good,
            Requester::Suspect => &mut queues.suspect,
        };
        if queue.len() >= self.queue_max {
            return Err(PoolError::Busy { queue_max: self.queue_max });
        }
        queue.push_back(work);
        drop(queues);
        self.wake.notify_one();
        Ok(())
    }

    /// The loop of one thread.
    fn work(&self) {
        let mut queues = self.queues.lock();
        while !queues.closing {
            match queues.good.pop_front().or_else(|| queues.suspect.pop_front()) {
                Some(work) => parking_lot::MutexGuard::unlocked(&mut queues, || {
                    // A panic must not end the thread. The caller sees it as a closed result channel.
                    if std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).is_err() {
                        tracing::error!(target: LOG_TARGET, "a password job panicked");
                    }
                }),
                None => self.wake.wait(&mut queues),
            }
        }
    }
}

impl Drop for HashPool {
    fn drop(&mut self) {
        {
            let mut queues = self.shared.queues.lock();
            queues.closing = true;
            queues.good.clear();
            queues.suspect.clear();
        }
        self.shared.wake.notify_all();
        for thread in self.threads.drain(..) {
            // Threads survive panics of their jobs, so there is nothing to learn from the result.
            let _ = thread.join();
        }
    }
}

impl std::fmt::Debug for HashPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HashPool").field("threads", &self.threads.len()).finish_non_exhaustive()
    }
}
