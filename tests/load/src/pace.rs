//! The open loop: when each message of one publisher is due, whatever the broker does.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use crate::clock::SECOND_NS;

/// The schedule of one publisher.
#[derive(Debug, Clone)]
pub struct Pace {
    start_ns: u64,
    /// The mean time between two messages.
    interval_ns: f64,
    sent: u64,
    /// When the next message is due, in intervals since the start.
    position: f64,
    /// The seed of random gaps; `None` for an even schedule.
    seed: Option<usize>,
}

impl Pace {
    /// Evenly spaced messages at `per_second`, the first at `start_ns`.
    pub fn new(start_ns: u64, per_second: f64) -> Self {
        Self { start_ns, interval_ns: SECOND_NS as f64 / per_second, sent: 0, position: 0.0, seed: None }
    }

    /// When the next message is due. Computed from the start, so rounding does not add up.
    pub fn due_ns(&self) -> u64 {
        self.start_ns + (self.position * self.interval_ns) as u64
    }

    /// How many messages due before `end_ns` are not sent.
    pub fn pending(&self, end_ns: u64) -> u64 {
        if self.seed.is_none() {
            let due = (end_ns.saturating_sub(self.start_ns) as f64 / self.interval_ns).ceil() as u64;
            return due.saturating_sub(self.sent);
        }
        let mut ahead = self.clone();
        while ahead.due_ns() < end_ns {
            ahead.sent();
        }
        ahead.sent - self.sent
    }

    /// Notes that the message that was due is sent.
    pub fn sent(&mut self) {
        self.sent += 1;
        self.position += self.seed.map_or(1.0, |seed| exponential_gap(seed, self.sent));
    }
}

/// The gap before a publisher's message, with a mean of 1. It is the same in every run, and so for every broker.
fn exponential_gap(seed: usize, message: u64) -> f64 {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, message));
    let uniform = (hash as f64 + 1.0) / u64::MAX as f64;
    -uniform.ln()
}

/// Paces for `publishers` publishers that share `per_second`, their phases spread evenly over one interval so
/// that they do not fire together.
pub fn spread(start_ns: u64, per_second: f64, publishers: usize) -> Vec<Pace> {
    let each = per_second / publishers as f64;
    let phase_ns = SECOND_NS as f64 / per_second;
    (0..publishers).map(|index| Pace::new(start_ns + (index as f64 * phase_ns) as u64, each)).collect()
}

/// As [`spread`], for independent publishers: the messages form a Poisson process, and so arrive in clusters.
pub fn random(start_ns: u64, per_second: f64, publishers: usize) -> Vec<Pace> {
    let even = Pace::new(start_ns, per_second / publishers as f64);
    let pace = |seed| Pace { position: exponential_gap(seed, 0), seed: Some(seed), ..even };
    (0..publishers).map(pace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_due_at_even_distances_and_publishers_take_turns() {
        let mut paces = spread(1_000, 20_000.0, 50);
        assert_eq!(paces[0].due_ns(), 1_000);
        assert_eq!(paces[1].due_ns(), 51_000);
        paces[0].sent();
        assert_eq!(paces[0].due_ns(), 2_501_000);
        (0..399).for_each(|_| paces[0].sent());
        assert_eq!(paces[0].due_ns(), SECOND_NS + 1_000);
        assert_eq!(paces[0].pending(SECOND_NS + 1_000), 0);
        assert_eq!(paces[0].pending(SECOND_NS + 2_501_001), 2);
    }

    #[test]
    fn random_arrivals_keep_the_rate_and_have_exponential_gaps() {
        let end_ns = 100 * SECOND_NS;
        let mut paces = random(0, 100.0, 600);
        let pending: u64 = paces.iter().map(|pace| pace.pending(end_ns)).sum();
        let mut times = Vec::new();
        for pace in &mut paces {
            while pace.due_ns() < end_ns {
                times.push(pace.due_ns());
                pace.sent();
            }
            assert_eq!(pace.pending(end_ns), 0);
        }
        assert_eq!(times.len() as u64, pending);
        assert!((9_600..10_400).contains(&pending), "{pending} messages");
        times.sort_unstable();
        // With a mean of 10 ms, 1 - e^-0.5 = 39% of the gaps are shorter than 5 ms.
        let short = (1..times.len()).filter(|&at| times[at] - times[at - 1] < SECOND_NS / 200).count();
        assert!((3_600..4_300).contains(&short), "{short} short gaps");
    }
}
