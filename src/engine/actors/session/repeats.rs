//! Keeps a client that repeats a mistake from filling the logs.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::time::{Duration, Instant};

/// The same mistake of a session is logged once in this time.
const PERIOD: Duration = Duration::from_secs(60);

/// Most mistakes of one session that are logged in a period.
const MISTAKES_MAX: usize = 10;

/// Most sessions whose mistakes are logged in a period. What is not logged is still counted in the metrics.
const SESSIONS_MAX: usize = 100_000;

/// What was logged in the current period.
#[derive(Debug, Default)]
pub struct Repeats {
    since: Option<Instant>,
    /// Hashes of the mistakes, by the hash of who made them.
    logged: HashMap<u64, Vec<u64>>,
}

impl Repeats {
    /// Whether this mistake of a session, or of a login in all its sessions, is to be logged.
    pub fn is_due(&mut self, now: Instant, who: impl Hash, mistake: impl Hash) -> bool {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let session = hasher.hash_one(who);
        if self.since.is_none_or(|since| now.saturating_duration_since(since) >= PERIOD) {
            *self = Self { since: Some(now), logged: HashMap::new() };
        }
        if self.logged.len() >= SESSIONS_MAX && !self.logged.contains_key(&session) {
            return false;
        }
        let (hash, logged) = (hasher.hash_one(mistake), self.logged.entry(session).or_default());
        let is_due = logged.len() < MISTAKES_MAX && !logged.contains(&hash);
        logged.extend(is_due.then_some(hash));
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::session::SessionId;

    #[test]
    fn a_session_is_logged_once_for_each_of_a_few_mistakes_in_a_period() {
        let (mut repeats, now) = (Repeats::default(), crate::clock::monotonic());
        let (one, other) = (SessionId::first_of(1), SessionId::first_of(2));
        let logged = (0..100).filter(|number| repeats.is_due(now, one, number / 2)).count();
        assert_eq!(logged, MISTAKES_MAX);
        assert!(repeats.is_due(now, other, 0) && !repeats.is_due(now, other, 0));
        assert!(repeats.is_due(now + PERIOD, one, 0));
    }
}
