//! Remembers which reads were audited in the last minute, so that polling writes one record a minute.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::time::{Duration, Instant};

/// An equal read within this time of a recorded one gets no record.
const PERIOD: Duration = Duration::from_mins(1);

/// The number of reads in one generation. Both generations take about 2 MiB together.
const GENERATION_MAX: usize = 28_000;

/// When a read was recorded, and how often it has been repeated since.
struct RecordedRead {
    at: Instant,
    repeats: u64,
}

/// The recently recorded reads, by a keyed hash. When the current generation is full, the previous one is forgotten.
/// That causes more records, never fewer.
#[derive(Default)]
pub struct RecentReads {
    hasher: RandomState,
    current: HashMap<u64, RecordedRead>,
    previous: HashMap<u64, RecordedRead>,
}

impl RecentReads {
    /// `None` if the read is merged into a recent record. Otherwise the number of reads merged into the previous one.
    pub fn note(&mut self, now: Instant, read: impl Hash) -> Option<u64> {
        let key = self.hasher.hash_one(read);
        let known = self.current.remove(&key).or_else(|| self.previous.remove(&key));
        let (recorded, merged) = match known {
            Some(RecordedRead { at, repeats }) if now.saturating_duration_since(at) < PERIOD => {
                (RecordedRead { at, repeats: repeats + 1 }, None)
            }
            known => (RecordedRead { at: now, repeats: 0 }, Some(known.map_or(0, |it| it.repeats))),
        };
        if self.current.len() >= GENERATION_MAX {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(key, recorded);
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_read_is_recorded_once_a_minute_and_counted() {
        let (mut reads, start) = (RecentReads::default(), Instant::now());
        let noted =
            [0, 1, 59, 60, 119, 500].map(|second| reads.note(start + Duration::from_secs(second), "a"));
        assert_eq!(noted, [Some(0), None, None, Some(2), None, Some(1)]);
    }

    #[test]
    fn every_distinct_read_is_recorded_with_bounded_memory() {
        let (mut reads, now) = (RecentReads::default(), Instant::now());
        reads.note(now, usize::MAX);
        for number in 0..3 * GENERATION_MAX {
            assert_eq!(reads.note(now, number), Some(0));
            assert_eq!(reads.note(now, usize::MAX), None, "polling stays merged");
        }
        assert!(reads.current.len() + reads.previous.len() <= 2 * GENERATION_MAX);
    }
}
