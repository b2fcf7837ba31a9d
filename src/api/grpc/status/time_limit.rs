//! Ends a scan early enough for its call to respond with a page token.

use std::time::{Duration, Instant};

use rookery_engine::clock;
use rookery_thresholds::Threshold;

/// Leaves time to sort a million devices before the server's call timeout of 30 s.
const TIME_MAX: Threshold<Duration> = Threshold::new(Duration::from_secs(24), Duration::ZERO);

/// The time that one call has for scanning, including its wait for other scans.
#[derive(Debug, Clone, Copy)]
pub struct ScanTimeLimit {
    arrived: Instant,
    time: Duration,
}

impl ScanTimeLimit {
    /// For a call that has just arrived, with the caller's timeout.
    pub fn of_call(timeout: Option<Duration>) -> Self {
        let time = timeout.map_or(Duration::MAX, |timeout| timeout.mul_f64(0.8)).min(TIME_MAX.get());
        Self { arrived: clock::monotonic(), time }
    }

    /// The deadline of an attempt to scan all devices, which leaves time for a page.
    pub fn for_all(self) -> Instant {
        self.deadline(self.time - self.time / 6)
    }

    /// The deadline of the call's last scan.
    pub fn for_page(self) -> Instant {
        self.deadline(self.time)
    }

    /// A call that has spent its time waiting still gets enough for a small fleet.
    fn deadline(self, after: Duration) -> Instant {
        (self.arrived + after).max(clock::monotonic() + self.time / 48)
    }
}

/// Yields items until a deadline. Always yields the first, so that every page makes progress.
pub struct UntilDeadline<I: Iterator> {
    items: I,
    deadline: Option<Instant>,
    last: Option<I::Item>,
    is_cut: bool,
}

impl<I: Iterator<Item: Copy>> UntilDeadline<I> {
    pub fn new(items: I, deadline: Option<Instant>) -> Self {
        Self { items, deadline, last: None, is_cut: false }
    }

    /// Yields no further item.
    pub fn stop(&mut self) {
        self.deadline = Some(clock::monotonic());
    }

    /// The last item that was yielded, if a further one was withheld.
    pub fn cut_after(&self) -> Option<I::Item> {
        self.last.filter(|_| self.is_cut)
    }
}

impl<I: Iterator<Item: Copy>> Iterator for UntilDeadline<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        let item = self.items.next()?;
        self.is_cut = self.last.is_some() && self.deadline.is_some_and(|it| clock::monotonic() >= it);
        if self.is_cut {
            return None;
        }
        self.last = Some(item);
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::server::ServerLimits;

    /// A million devices were allowed 40 s, but the call ended after 30 s.
    #[test]
    fn a_scan_ends_before_the_timeouts_of_server_and_caller() {
        let second = Duration::from_secs(1);
        assert!(
            ScanTimeLimit::of_call(None).time + 4 * second
                < ServerLimits::default().call_timeout.mul_f64(0.95)
        );
        assert_eq!(ScanTimeLimit::of_call(Some(3600 * second)).time, TIME_MAX.get());
        assert!(ScanTimeLimit::of_call(Some(5 * second)).time < 5 * second);
    }
}
