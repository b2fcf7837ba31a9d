//! Coalesces concurrent requests into one call, whose result all callers share.

use futures::FutureExt as _;
use rookery_background::task;
use tokio::sync::{mpsc, oneshot};

use crate::interface::peer::BoxFuture;

/// Maximum number of callers queued for the next call; further callers wait to enter the queue.
const WAITING_MAX: usize = 1024;

/// Repeats the same call while callers are waiting. Clones share it.
///
/// A caller that arrives while a call is in flight waits for the next one, because the result of the current call may
/// be stale.
#[derive(Debug)]
pub(crate) struct SharedCall<T> {
    waiting: mpsc::Sender<oneshot::Sender<T>>,
}

impl<T> Clone for SharedCall<T> {
    fn clone(&self) -> SharedCall<T> {
        SharedCall { waiting: self.waiting.clone() }
    }
}

impl<T: Clone + Send + 'static> SharedCall<T> {
    /// Spawns the task that makes the calls on the current runtime.
    pub(crate) fn new(call: impl FnMut() -> BoxFuture<T> + Send + 'static) -> SharedCall<T> {
        let (waiting, asked) = mpsc::channel(WAITING_MAX);
        tokio::spawn(task::essential("consistent reads", serve(asked, call)).boxed());
        SharedCall { waiting }
    }

    /// Returns the result of a call that starts after this request; `None` if the background task has ended.
    pub(crate) async fn ask(&self) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.waiting.send(answer).await.ok()?;
        answered.await.ok()
    }
}

/// Runs until the last handle is dropped.
async fn serve<T: Clone>(
    mut asked: mpsc::Receiver<oneshot::Sender<T>>,
    mut call: impl FnMut() -> BoxFuture<T>,
) {
    let mut waiting = Vec::new();
    while asked.recv_many(&mut waiting, WAITING_MAX).await > 0 {
        waiting.retain(|answer| !answer.is_closed());
        if waiting.is_empty() {
            continue;
        }
        let result = call().await;
        for answer in waiting.drain(..) {
            // The caller may have stopped waiting.
            let _gone = answer.send(result.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn callers_that_arrive_during_a_call_share_the_next_one() {
        let (calls, permits) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
        let (calling, permitting) = (Arc::clone(&calls), Arc::clone(&permits));
        let shared_call = SharedCall::new(move || {
            let (number, permits) = (calling.fetch_add(1, Ordering::SeqCst) + 1, Arc::clone(&permitting));
            Box::pin(async move {
                permits.acquire().await.unwrap().forget();
                number
            })
        });
        let ask = || {
            let shared_call = shared_call.clone();
            tokio::spawn(async move { shared_call.ask().await })
        };
        let first = ask();
        while calls.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let later: Vec<_> = (0..100).map(|_| ask()).collect();
        // One caller cancels its request.
        ask().abort();
        while shared_call.waiting.capacity() > WAITING_MAX - later.len() {
            tokio::task::yield_now().await;
        }
        permits.add_permits(2);
        assert_eq!(first.await.unwrap(), Some(1));
        for answer in join_all(later).await {
            assert_eq!(answer.unwrap(), Some(2));
        }
        assert_eq!(calls.load(Ordering::SeqCst), 2);
    }
}
