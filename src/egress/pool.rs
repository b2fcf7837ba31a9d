//! Idle connections to one address. There are never more than there were concurrent requests.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rookery_engine::clock;
use tokio::task::AbortHandle;

pub struct ConnectionPool<C>(Mutex<Vec<(C, Instant)>>);

impl<C> Default for ConnectionPool<C> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<C> ConnectionPool<C> {
    /// The most recently used connection that is still open, so that surplus connections expire.
    pub fn take(&self, mut is_open: impl FnMut(&mut C) -> bool) -> Option<C> {
        let mut idle = self.0.lock();
        std::iter::from_fn(|| idle.pop())
            .find_map(|(mut connection, _)| is_open(&mut connection).then_some(connection))
    }

    pub fn put(&self, connection: C) {
        self.0.lock().push((connection, clock::monotonic()));
    }

    pub fn close_idle(&self, idle: Duration) {
        self.0.lock().retain(|(_, since)| clock::monotonic() - *since < idle);
    }
}

/// The task that does the I/O of a connection. Dropping it closes the socket, even in the middle of a request.
pub struct ConnectionTask(AbortHandle);

impl ConnectionTask {
    pub fn spawn(driver: impl Future<Output: Send + 'static> + Send + 'static) -> Self {
        Self(tokio::spawn(driver).abort_handle())
    }
}

impl Drop for ConnectionTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_and_expired_connections_are_not_reused() {
        let pool = ConnectionPool::default();
        (1..=3).for_each(|number| pool.put(number));
        pool.close_idle(Duration::MAX);
        assert_eq!(pool.take(|number| *number != 3), Some(2));
        pool.close_idle(Duration::ZERO);
        assert_eq!(pool.take(|_| true), None);
    }
}
