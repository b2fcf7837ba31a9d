//! Runs the file operations of a serving node outside its runtimes' worker threads, and tracks those that hang.
//!
//! Any configured path may be on a network share that stops answering. Only the task that needs the file then waits,
//! and the node keeps what it has already loaded.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rookery_engine::clock;
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// An operation that takes this long is reported.
const STALLED_AFTER: Duration = Duration::from_secs(5);

const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Further operations on a path wait without a thread, so that repeated requests cannot use up the blocking pool.
const THREADS_PER_PATH_MAX: usize = 4;

/// Paths come from the configuration, so the map is bounded.
static THREADS: Mutex<BTreeMap<PathBuf, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

/// The operations in progress, oldest first.
static RUNNING: Mutex<Vec<FileOperation>> = Mutex::new(Vec::new());

#[derive(Clone)]
struct FileOperation {
    thread: ThreadId,
    path: PathBuf,
    since: Instant,
}

/// Removes the innermost operation of this thread when dropped.
struct OperationGuard;

impl Drop for OperationGuard {
    fn drop(&mut self) {
        let (mut running, thread) = (RUNNING.lock(), thread::current().id());
        if let Some(index) = running.iter().rposition(|it| it.thread == thread) {
            running.remove(index);
        }
    }
}

/// Runs `work`, which uses the file or directory `path`, on the blocking pool. A panic continues in the caller.
pub async fn run<T: Send + 'static>(path: &Path, work: impl FnOnce() -> T + Send + 'static) -> T {
    let new_limit = || Arc::new(Semaphore::new(THREADS_PER_PATH_MAX));
    let threads = Arc::clone(THREADS.lock().entry(path.to_owned()).or_insert_with(new_limit));
    let (permit, tracked_path) = (threads.acquire_owned().await, path.to_owned());
    let mut running = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        track(&tracked_path, work)
    });
    let ended = tokio::select! {
        ended = &mut running => ended,
        () = log_when_stalled(path) => running.await,
    };
    match ended.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and will drop the caller.
        Err(Err(_cancelled)) => std::future::pending().await,
    }
}

/// Completes once an operation on `path` hangs and has been logged.
async fn log_when_stalled(path: &Path) {
    loop {
        sleep(STALL_CHECK_INTERVAL).await;
        let mut running = RUNNING.lock().clone();
        let threads: Vec<_> = running.iter().filter(|it| it.path == path).map(|it| it.thread).collect();
        running.retain(|it| threads.contains(&it.thread));
        if let Some(stalled) = describe(&running, clock::monotonic()) {
            return tracing::warn!("{stalled}");
        }
    }
}

/// Runs `work` on this thread. Within [`run`], this names the exact file of a step.
pub fn track<T>(path: &Path, work: impl FnOnce() -> T) -> T {
    let (thread, path) = (thread::current().id(), path.to_owned());
    RUNNING.lock().push(FileOperation { thread, path, since: clock::monotonic() });
    let _guard = OperationGuard;
    work()
}

/// Describes the operations that hang, if there are any.
pub fn stalled() -> Option<String> {
    describe(&RUNNING.lock(), clock::monotonic())
}

fn describe(running: &[FileOperation], now: Instant) -> Option<String> {
    let mut stalled = BTreeMap::new();
    for (index, operation) in running.iter().enumerate() {
        let is_innermost = running[index + 1..].iter().all(|it| it.thread != operation.thread);
        let waited = now.saturating_duration_since(operation.since);
        if is_innermost && waited >= STALLED_AFTER {
            stalled.entry(&operation.path).or_insert(waited.as_secs());
        }
    }
    let paths: Vec<_> =
        stalled.iter().map(|(path, seconds)| format!("{} for {seconds} s", path.display())).collect();
    (!paths.is_empty()).then(|| {
        format!("file access has been hanging: {}; the node keeps what it has loaded", paths.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_innermost_slow_operation_of_a_thread_is_named() {
        let since = clock::monotonic();
        let operation = |thread, path: &str| FileOperation { thread, path: path.into(), since };
        let (own, other) = (thread::current().id(), thread::spawn(|| {}).thread().id());
        let running = [operation(own, "/tls.crt"), operation(other, "/token"), operation(own, "/tls.key")];
        assert_eq!(describe(&running, since + STALLED_AFTER / 2), None);
        let text = describe(&running, since + STALLED_AFTER).unwrap();
        assert!(text.contains(": /tls.key for 5 s, /token for 5 s;"), "{text}");
    }

    #[tokio::test]
    async fn abandoned_requests_for_a_hanging_path_occupy_few_threads() {
        let (path, disk) = (Path::new("/hanging"), Arc::new(tokio::sync::Mutex::new(())));
        let _hangs = disk.lock().await;
        for _ in 0..3 * THREADS_PER_PATH_MAX {
            let disk = Arc::clone(&disk);
            let reading = run(path, move || drop(disk.blocking_lock()));
            assert!(tokio::time::timeout(Duration::from_millis(1), reading).await.is_err());
        }
        assert_eq!(Arc::strong_count(&disk), 1 + THREADS_PER_PATH_MAX);
        assert_eq!(run(Path::new("/healthy"), || 7).await, 7);
    }
}
