//! Keeps a client that repeats an error from flooding the logs.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::time::{Duration, Instant};

/// Each distinct error of a session is logged once per period.
const PERIOD: Duration = Duration::from_secs(60);

/// The maximum number of errors logged per session and period.
const ERRORS_MAX: usize = 10;

/// The maximum number of sessions logged per period. Metrics still count the errors that are not logged.
const SESSIONS_MAX: usize = 100_000;

/// The errors that were logged in the current period.
#[derive(Debug, Default)]
pub struct Repeats {
    since: Option<Instant>,
    /// Hashes of the errors, by the hash of the session or username.
    logged: HashMap<u64, Vec<u64>>,
}

impl Repeats {
    /// Whether to log this error. `who` is a session, or a username to cover all its sessions.
    pub fn is_due(&mut self, now: Instant, who: impl Hash, error: impl Hash) -> bool {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let session = hasher.hash_one(who);
        if self.since.is_none_or(|since| now.saturating_duration_since(since) >= PERIOD) {
            *self = Self { since: Some(now), logged: HashMap::new() };
        }
        if self.logged.len() >= SESSIONS_MAX && !self.logged.contains_key(&session) {
            return false;
        }
        let (hash, logged) = (hasher.hash_one(error), self.logged.entry(session).or_default());
        let is_due = logged.len() < ERRORS_MAX && !logged.contains(&hash);
        logged.extend(is_due.then_some(hash));
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::session::SessionId;

    #[test]
    fn errors_are_deduplicated_and_limited_per_session_and_period() {
        let (mut repeats, now) = (Repeats::default(), crate::clock::monotonic());
        let (one, other) = (SessionId::first_of(1), SessionId::first_of(2));
        let logged = (0..100).filter(|number| repeats.is_due(now, one, number / 2)).count();
        assert_eq!(logged, ERRORS_MAX);
        assert!(repeats.is_due(now, other, 0) && !repeats.is_due(now, other, 0));
        assert!(repeats.is_due(now + PERIOD, one, 0));
    }
}
