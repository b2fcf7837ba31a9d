//! A dedicated thread pool for password hashing.
//!
//! There are three bounded queues. Checks from addresses with recent failures (see [`super::throttle`]) run only while
//! no other check waits, so guessing delays a legitimate client by at most one running hash. New passwords take turns
//! with checks. A full queue rejects jobs with [`PoolError::Busy`], and a cancelled job leaves its queue at once.
//!
//! A long queue of checks is served newest first. In order of arrival, every hash would be spent on a client that is
//! about to time out.
//!
//! A job holds its memory cost in the node's [`MemoryBudget`], so the number of threads does not decide the peak. One
//! job always runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use thiserror::Error;
use tokio::sync::oneshot;

use crate::budget::{MemoryBudget, MemoryReservation};

const LOG_TARGET: &str = "rookery::verify::pool";

/// A queue with more checks than this per busy thread is long. Hashing that many passwords takes a second or two.
const LONG_QUEUE_PER_THREAD: usize = 32;

/// A long queue counts as overload once a check has waited this long. Shorter waits are normal in a burst.
const OVERLOAD_WAIT: Duration = Duration::from_secs(2);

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
    /// Maximum number of waiting jobs in each queue. Default 10,000.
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

/// Password checks arrive faster than the pool computes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolOverload {
    /// The number of waiting checks.
    pub waiting: usize,
    /// How long the oldest of them has waited.
    pub longest_wait: Duration,
}

struct HashJob {
    /// When a check arrived; `None` for a new password.
    since: Option<Instant>,
    memory_bytes: u64,
    work: Box<dyn FnOnce() + Send>,
}

/// Jobs by their number, which is their order of arrival.
type JobQueue = BTreeMap<u64, HashJob>;

/// A fixed number of threads. Dropping the pool discards waiting jobs and waits for the running ones.
pub struct HashPool {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    queues: Mutex<Queues>,
    wake: Condvar,
    queue_max: usize,
    budget: Arc<MemoryBudget>,
}

#[derive(Default)]
struct Queues {
    good: JobQueue,
    suspect: JobQueue,
    new_passwords: JobQueue,
    last_number: u64,
    /// The number of jobs that threads have taken and not finished.
    running: usize,
    /// Whether a new password goes before a check next time.
    is_turn_of_new_passwords: bool,
    /// The number of checks that were cancelled while they waited.
    abandoned: u64,
    closing: bool,
}

/// Removes a job from its queue on drop, unless a thread has taken the job.
struct QueuedJob<'a> {
    shared: &'a Shared,
    requester: Option<Requester>,
    number: u64,
}

impl HashPool {
    /// Starts the threads. Fails if a thread cannot be spawned.
    pub fn start(settings: PoolSettings, budget: Arc<MemoryBudget>) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            queues: Mutex::default(),
            wake: Condvar::new(),
            queue_max: settings.queue_max,
            budget,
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
        queues.good.len() + queues.suspect.len() + queues.new_passwords.len()
    }

    /// The total number of checks that were cancelled before they began.
    pub fn abandoned(&self) -> u64 {
        self.shared.queues.lock().abandoned
    }

    /// The current overload, if any.
    pub fn overload(&self, now: Instant) -> Option<PoolOverload> {
        let queues = self.shared.queues.lock();
        let waiting = queues.good.len() + queues.suspect.len();
        let oldest =
            [&queues.good, &queues.suspect].into_iter().filter_map(|it| it.values().next()?.since).min()?;
        let longest_wait = now.saturating_duration_since(oldest);
        (waiting > LONG_QUEUE_PER_THREAD * queues.running.max(1) && longest_wait >= OVERLOAD_WAIT)
            .then_some(PoolOverload { waiting, longest_wait })
    }

    /// Computes a password check on one of the threads. Dropping the future before the job has begun cancels the job.
    pub async fn run<T: Send + 'static>(
        &self,
        requester: Requester,
        now: Instant,
        memory_bytes: u64,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PoolError> {
        self.submit(Some(requester), Some(now), memory_bytes, job).await
    }

    /// As [`Self::run`], for hashing a new password. These jobs run in order, and a flood of checks cannot starve them.
    pub async fn run_in_order<T: Send + 'static>(
        &self,
        memory_bytes: u64,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PoolError> {
        self.submit(None, None, memory_bytes, job).await
    }

    async fn submit<T: Send + 'static>(
        &self,
        requester: Option<Requester>,
        since: Option<Instant>,
        memory_bytes: u64,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PoolError> {
        let (answer, result) = oneshot::channel();
        let work = Box::new(move || {
            // The requester may go away while the job runs; the result is not needed then.
            let _ = answer.send(job());
        });
        let _queued = self.shared.enqueue(requester, HashJob { since, memory_bytes, work })?;
        result.await.map_err(|_| PoolError::Closing)
    }
}

impl Queues {
    /// The queue of a requester's checks, or of new passwords.
    fn of(&mut self, requester: Option<Requester>) -> &mut JobQueue {
        match requester {
            Some(Requester::Good) => &mut self.good,
            Some(Requester::Suspect) => &mut self.suspect,
            None => &mut self.new_passwords,
        }
    }

    /// Takes the job whose turn it is, unless that job must wait for the memory of a running one.
    fn take_next(&mut self, budget: &Arc<MemoryBudget>) -> Option<(HashJob, MemoryReservation)> {
        let checks = if self.good.is_empty() { &mut self.suspect } else { &mut self.good };
        let is_new_password =
            !self.new_passwords.is_empty() && (self.is_turn_of_new_passwords || checks.is_empty());
        let next = if is_new_password {
            self.new_passwords.first_entry()
        } else if checks.len() > LONG_QUEUE_PER_THREAD * (self.running + 1) {
            checks.last_entry()
        } else {
            checks.first_entry()
        }?;
        let bytes = next.get().memory_bytes;
        let hold = if self.running == 0 { budget.reserve(bytes) } else { budget.try_reserve(bytes)? };
        self.is_turn_of_new_passwords = !is_new_password;
        self.running += 1;
        Some((next.remove(), hold))
    }
}

impl Drop for QueuedJob<'_> {
    fn drop(&mut self) {
        let mut queues = self.shared.queues.lock();
        let cancelled = queues.of(self.requester).remove(&self.number);
        queues.abandoned += u64::from(cancelled.is_some() && self.requester.is_some());
    }
}

impl Shared {
    fn enqueue(&self, requester: Option<Requester>, job: HashJob) -> Result<QueuedJob<'_>, PoolError> {
        let mut queues = self.queues.lock();
        if queues.closing {
            return Err(PoolError::Closing);
        }
        if queues.of(requester).len() >= self.queue_max {
            return Err(PoolError::Busy { queue_max: self.queue_max });
        }
        queues.last_number += 1;
        let number = queues.last_number;
        queues.of(requester).insert(number, job);
        drop(queues);
        self.wake.notify_one();
        Ok(QueuedJob { shared: self, requester, number })
    }

    /// The loop of one thread.
    fn work(&self) {
        let mut queues = self.queues.lock();
        while !queues.closing {
            let Some((job, hold)) = queues.take_next(&self.budget) else {
                self.wake.wait(&mut queues);
                continue;
            };
            // Further jobs may have waited for memory that is free now.
            self.wake.notify_one();
            parking_lot::MutexGuard::unlocked(&mut queues, || {
                // A panic must not end the thread. The caller sees it as a closed result channel.
                if std::panic::catch_unwind(std::panic::AssertUnwindSafe(job.work)).is_err() {
                    tracing::error!(target: LOG_TARGET, "a password job panicked");
                }
                drop(hold);
            });
            queues.running -= 1;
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
            queues.new_passwords.clear();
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

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;
    use crate::budget::MemoryAllowance;

    /// A pool whose only thread is busy until the returned sender is dropped.
    fn blocked_pool(queue_max: usize) -> (HashPool, mpsc::Sender<()>) {
        let pool = HashPool::start(PoolSettings { threads: 1, queue_max }, Arc::default()).unwrap();
        let ((release, hold), (begun, running)) = (mpsc::channel(), mpsc::channel());
        let work = Box::new(move || {
            begun.send(()).unwrap();
            hold.recv().ok();
        });
        let queued = pool
            .shared
            .enqueue(Some(Requester::Good), HashJob { since: None, memory_bytes: 0, work })
            .unwrap();
        running.recv().unwrap();
        drop(queued);
        (pool, release)
    }

    #[tokio::test]
    async fn a_long_queue_is_served_newest_first_and_reported() {
        // Under overload, each hash was spent on the oldest client, which was about to give up. Nothing was reported.
        let (pool, release) = blocked_pool(100);
        let (now, order) = (Instant::now(), Arc::new(Mutex::new(Vec::new())));
        let note = |number| {
            let order = Arc::clone(&order);
            move || order.lock().push(number)
        };
        let count = LONG_QUEUE_PER_THREAD + 2;
        let mut checks: Vec<_> =
            (0..count).map(|it| pool.run(Requester::Good, now, 0, note(it)).boxed()).collect();
        checks.extend([100, 101].map(|it| pool.run_in_order(0, note(it)).boxed()));
        for (number, check) in checks.iter_mut().enumerate() {
            let is_long = number > LONG_QUEUE_PER_THREAD;
            assert_eq!(pool.overload(now + OVERLOAD_WAIT).is_some(), is_long, "{number}");
            assert_eq!(check.now_or_never(), None);
        }
        assert_eq!(pool.overload(now), None, "a burst is not overload");
        drop(release);
        assert!(join_all(checks).await.iter().all(Result::is_ok));
        assert_eq!(order.lock()[..6], [100, count - 1, 101, count - 2, 0, 1]);
        assert_eq!(pool.overload(now + OVERLOAD_WAIT), None);
    }

    #[test]
    fn as_many_jobs_run_as_fit_into_memory_and_at_least_one() {
        // Each of 32 threads took 19 MiB, which got a node of 512 MiB killed.
        for (reserved_bytes_max, admitted) in [(0, 1), (39, 3), (1000, 8)] {
            let (budget, mut queues) = (Arc::new(MemoryBudget::default()), Queues::default());
            budget.renew(MemoryAllowance {
                credit_bytes: 0,
                measure_after_bytes: 1,
                reserved_bytes_max,
                overdraft_bytes_max: usize::MAX,
            });
            let job = || HashJob { since: None, memory_bytes: 10, work: Box::new(|| ()) };
            queues.good.extend((0..8).map(|number| (number, job())));
            let running: Vec<_> = std::iter::from_fn(|| queues.take_next(&budget)).collect();
            assert_eq!((running.len(), queues.good.len()), (admitted, 8 - admitted));
        }
    }

    #[tokio::test]
    async fn all_threads_work_again_once_memory_is_free() {
        let budget = Arc::new(MemoryBudget::default());
        let allow = |reserved_bytes_max| {
            budget.renew(MemoryAllowance {
                credit_bytes: 0,
                measure_after_bytes: 1,
                reserved_bytes_max,
                overdraft_bytes_max: usize::MAX,
            });
        };
        allow(0);
        let pool = HashPool::start(PoolSettings { threads: 4, queue_max: 10 }, Arc::clone(&budget)).unwrap();
        let (release, hold) = mpsc::channel::<()>();
        let mut jobs = vec![pool.run_in_order(10, move || _ = hold.recv()).boxed()];
        let all_threads = Arc::new(std::sync::Barrier::new(4));
        for all_threads in vec![all_threads; 4] {
            jobs.push(pool.run_in_order(10, move || _ = all_threads.wait()).boxed());
        }
        jobs.iter_mut().for_each(|job| assert_eq!(job.now_or_never(), None));
        assert!(pool.waiting() >= 4);
        allow(40);
        drop(release);
        assert!(join_all(jobs).await.iter().all(Result::is_ok));
    }

    #[tokio::test]
    async fn a_cancelled_check_frees_its_place() {
        // Cancelled checks stayed in the queue, and filled it.
        let (pool, release) = blocked_pool(1);
        for _ in 0..3 {
            assert_eq!(pool.run(Requester::Good, Instant::now(), 0, || ()).now_or_never(), None);
        }
        assert_eq!((pool.waiting(), pool.abandoned()), (0, 3));
        drop(release);
        assert_eq!(pool.run(Requester::Good, Instant::now(), 0, || 7).await, Ok(7));
    }
}
