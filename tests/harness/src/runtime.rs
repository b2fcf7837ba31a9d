//! One tokio runtime per test process, so that API channels and clients may be shared between tests.

use std::{
    future::Future,
    sync::OnceLock,
    time::{Duration, Instant},
};

use tokio::runtime::{Builder, Runtime};

/// The timeout of any single wait. It is generous, because it only detects hangs.
pub const WAIT: Duration = Duration::from_secs(60);

fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime can be made")
    })
}

/// Runs a test's future to its end on the calling thread.
pub fn run<T>(future: impl Future<Output = T>) -> T {
    runtime().block_on(Box::pin(future))
}

/// Waits at most [`WAIT`] for a future. `what` describes it in the panic message.
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(WAIT, future).await {
        Ok(value) => value,
        Err(_) => panic!("waited {} s in vain: {what}", WAIT.as_secs()),
    }
}

/// Polling interval.
const LOOK: Duration = Duration::from_millis(100);
const LOOK_MAX: Duration = Duration::from_secs(2);

/// Polls a condition until it is true. Returns `false` after `patience`.
///
/// An expensive condition, such as a check of a whole history, is polled less often, which leaves the CPU to the nodes.
pub async fn holds_within(patience: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let looking = async {
        let mut started = Instant::now();
        while !condition() {
            tokio::time::sleep((started.elapsed() * 3).clamp(LOOK, LOOK_MAX)).await;
            started = Instant::now();
        }
    };
    tokio::time::timeout(patience, looking).await.is_ok()
}

/// Waits for a condition; fails the test if it does not come true within [`WAIT`].
pub async fn until(what: &str, condition: impl FnMut() -> bool) {
    assert!(holds_within(WAIT, condition).await, "waited {} s in vain until {what}", WAIT.as_secs());
}

/// Like [`until`] for an async check. Returns the value found.
pub async fn eventually<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let looking = async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            tokio::time::sleep(LOOK).await;
        }
    };
    within(what, looking).await
}

/// Sleeps, for a test whose subject is the passing of time: an expiry, or a lasting fault. To wait until something
/// has happened, poll the condition instead.
pub async fn let_time_pass(duration: std::time::Duration) {
    tokio::time::sleep(duration).await;
}
