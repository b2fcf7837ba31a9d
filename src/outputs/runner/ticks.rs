//! Evenly spaced points in time.

use std::time::Duration;

use tokio::time::Instant;

#[derive(Debug, Clone, Copy)]
pub(super) struct Ticks {
    first: Instant,
    interval: Duration,
}

impl Ticks {
    /// `interval` must not be zero.
    pub fn new(first: Instant, interval: Duration) -> Self {
        Self { first, interval }
    }

    /// The first tick that is later than `time`.
    pub fn after(self, time: Instant) -> Instant {
        let interval_ns = self.interval.as_nanos();
        let wait_ns = match time.checked_duration_since(self.first) {
            Some(elapsed) => interval_ns - elapsed.as_nanos() % interval_ns,
            None => ((self.first - time).as_nanos() - 1) % interval_ns + 1,
        };
        time + Duration::from_nanos(wait_ns as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_tick_is_the_same_for_all_times_in_an_interval() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        let ticks = Ticks::new(start + ms(330), ms(100));
        for time_ms in 0..1000 {
            let expected_ms = (30..).step_by(100).find(|tick_ms| *tick_ms > time_ms).unwrap();
            assert_eq!(ticks.after(start + ms(time_ms)), start + ms(expected_ms), "at {time_ms} ms");
        }
    }
}
