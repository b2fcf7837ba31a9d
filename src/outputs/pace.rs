//! Adapts an output's request size and pauses to its target. All of the output's batches on a node share this state.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rookery_engine::clock;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The longest pause that a target may ask for.
const PAUSE_MAX: Duration = Duration::from_hours(1);
/// Each step down costs a whole timeout, so requests shrink faster than they grow.
const SHRINK_FACTOR: usize = 4;

pub(crate) fn now() -> Instant {
    clock::monotonic().into()
}

/// The pause that the target has asked for, and the request size that it handles within the timeout.
pub(crate) struct Pace {
    paused_until: watch::Sender<Instant>,
    request_bytes_max: AtomicUsize,
}

impl Default for Pace {
    fn default() -> Self {
        Self { paused_until: watch::Sender::new(now()), request_bytes_max: AtomicUsize::new(usize::MAX) }
    }
}

impl Pace {
    /// Delays all new requests by `duration`.
    pub fn pause(&self, duration: Duration) {
        let end = now() + duration.min(PAUSE_MAX);
        self.paused_until.send_modify(|until| *until = end.max(*until));
    }

    pub fn resume(&self) {
        self.paused_until.send_replace(now());
    }

    pub fn paused_until(&self) -> Instant {
        *self.paused_until.borrow()
    }

    pub async fn until_resumed(&self) {
        let mut changes = self.paused_until.subscribe();
        while now() < self.paused_until() {
            let _elapsed = timeout_at(self.paused_until(), changes.changed()).await;
        }
    }

    /// A request always has at least one record, however low this is.
    pub fn request_bytes_max(&self) -> usize {
        self.request_bytes_max.load(Ordering::Relaxed)
    }

    /// Lowers the size limit after a request of this size has timed out, or has exceeded a limit of the target.
    pub fn shrink(&self, bytes: usize) {
        self.request_bytes_max.fetch_min(bytes / SHRINK_FACTOR, Ordering::Relaxed);
    }

    /// Adjusts the size limit after a request of this size has succeeded within this fraction of the timeout.
    pub fn grow(&self, bytes: usize, share_of_timeout: f64) {
        let step = |limit: usize| match share_of_timeout {
            ..0.25 => limit,
            // The target may be slow whatever the size, and then needs large requests most.
            0.25..0.75 => limit.div_ceil(8),
            _ => 0,
        };
        self.request_bytes_max.update(Ordering::Relaxed, Ordering::Relaxed, |limit| {
            let proven = limit.max(bytes);
            // A request far below the limit says nothing about it.
            if bytes < limit / 2 { limit } else { proven.saturating_add(step(proven)) }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_grow_again_after_an_outage_unless_they_nearly_time_out() {
        const RECORD_BYTES: usize = 100;
        for (share_of_timeout, grows) in [(0.01, true), (0.6, true), (0.9, false)] {
            let pace = Pace::default();
            let records = || (pace.request_bytes_max() / RECORD_BYTES).clamp(1, 1000);
            (0..10).for_each(|_| pace.shrink(records() * RECORD_BYTES));
            assert_eq!(records(), 1);
            (0..100).for_each(|_| pace.grow(records() * RECORD_BYTES, share_of_timeout));
            assert_eq!(records(), if grows { 1000 } else { 1 });
        }
    }
}
