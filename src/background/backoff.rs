//! Exponential backoff for retries.

use std::time::Duration;

use rand::RngExt as _;

/// The maximum relative deviation from the nominal delay, so that callers that fail together do not retry together. The
/// jitter is symmetric, so the average delay stays nominal.
const JITTER: f64 = 0.2;

/// Delays that double up to a limit, with jitter. The caller decides when to give up.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    nominal: Duration,
}

impl Backoff {
    /// Delays that begin at about `first` and never exceed `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, nominal: first }
    }

    /// How long to wait after the attempt that has just failed.
    pub fn next_delay(&mut self) -> Duration {
        let nominal = self.nominal.min(self.max);
        self.nominal = nominal.saturating_mul(2);
        let (shortest, longest) =
            (nominal.mul_f64(1.0 - JITTER), nominal.mul_f64(1.0 + JITTER).min(self.max));
        rand::rng().random_range(shortest..=longest)
    }

    /// Restarts from the first delay. Call this after a success.
    pub fn reset(&mut self) {
        self.nominal = self.first;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(50));

    #[test]
    fn delays_double_up_to_the_limit_and_reset_after_a_success() {
        let mut backoff = BACKOFF;
        for _ in 0..100 {
            for expected in [8.0..=12.0, 16.0..=24.0, 32.0..=48.0, 40.0..=50.0, 40.0..=50.0] {
                let delay = backoff.next_delay().as_secs_f64();
                assert!(expected.contains(&delay), "{delay} is not in {expected:?}");
            }
            backoff.reset();
        }
    }

    #[test]
    fn delays_have_jitter_even_at_the_limit() {
        let mut backoff = BACKOFF;
        let delays: BTreeSet<_> = (0..1000).map(|_| backoff.next_delay()).collect();
        assert!(delays.len() > 900, "{} different delays", delays.len());
    }

    #[test]
    fn a_first_delay_above_the_limit_is_cut_to_it() {
        let mut backoff = Backoff::new(Duration::from_secs(9), Duration::from_secs(1));
        assert!(backoff.next_delay() <= Duration::from_secs(1));
    }
}
