//! A multi-threaded tokio runtime that can safely be dropped in async code.

use std::cell::Cell;
use std::ops::Deref;
use std::time::{Duration, Instant};

use rookery_engine::clock;
use tokio::runtime::{Builder, Runtime};

use crate::app::NodeStartError;

/// Half the CPU share of a normal thread, so that a saturated node still admits clients.
const LOW_PRIORITY_NICENESS: i32 = 3;

/// A multi-thread runtime of the node. tokio panics when a runtime is dropped where blocking is not allowed, and a
/// start that fails half-way drops its runtimes in exactly such a place; this one never blocks when it is dropped.
pub struct Threads(Option<Runtime>);

impl Threads {
    /// Starts a runtime of `count` threads, at least one, named `name`.
    pub fn start(name: &'static str, count: usize) -> Result<Self, NodeStartError> {
        Self::build(&mut Builder::new_multi_thread(), name, count)
    }

    /// Starts `count` runtimes of one thread each.
    pub fn start_separate(name: &'static str, count: usize) -> Result<Vec<Self>, NodeStartError> {
        (0..count).map(|_| Self::start(name, 1)).collect()
    }

    /// As [`start`](Self::start), for work that should yield the CPU to established connections and replication.
    pub fn start_with_low_priority(name: &'static str, count: usize) -> Result<Self, NodeStartError> {
        let lower_priority = || {
            // Other systems have one priority for the whole process.
            if cfg!(target_os = "linux") {
                let _refused = rustix::process::nice(LOW_PRIORITY_NICENESS);
            }
        };
        Self::build(Builder::new_multi_thread().on_thread_start(lower_priority), name, count)
    }

    fn build(builder: &mut Builder, name: &'static str, count: usize) -> Result<Self, NodeStartError> {
        builder
            .worker_threads(count.max(1))
            .thread_name(name)
            .on_thread_park(return_free_memory)
            .enable_all()
            .build()
            .map(|runtime| Self(Some(runtime)))
            .map_err(NodeStartError::system(format!("runtime {name}")))
    }
}

impl Deref for Threads {
    type Target = Runtime;

    fn deref(&self) -> &Runtime {
        self.0.as_ref().expect("the runtime is taken out by drop only")
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::{LOW_PRIORITY_NICENESS, Threads};

    #[tokio::test]
    async fn low_priority_applies_only_to_the_threads_of_the_runtime() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let own = niceness();
        let threads = Threads::start_with_low_priority("test", 1).unwrap();
        let lowered = threads.spawn(async move { niceness() }).await.unwrap();
        assert_eq!(lowered, (own + LOW_PRIORITY_NICENESS).min(19));
        assert_eq!(niceness(), own);
    }
}

/// Returns this thread's empty pages to the system, at most every few seconds. The allocator does that only while a
/// thread allocates, so a quiet node would keep the memory of deleted devices and count it against its limit.
fn return_free_memory() {
    const INTERVAL: Duration = Duration::from_secs(5);
    thread_local! {
        static RETURNED_AT: Cell<Instant> = Cell::new(clock::monotonic());
    }
    if RETURNED_AT.get().elapsed() >= INTERVAL {
        mimalloc::collect(false);
        RETURNED_AT.set(clock::monotonic());
    }
}
