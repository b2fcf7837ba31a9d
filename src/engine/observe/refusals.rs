//! Logs why clients are rejected, at a level that is visible by default, to help users who are setting up a client.
//!
//! Rejected clients retry forever, so each address is logged once a minute per cause.

use std::collections::HashSet;
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::refused_clients::{self, Attempt};
use crate::domain::connection_event::Cause;

/// The log target of all lines about connections.
pub const TARGET: &str = "rookery::connections";

/// Refusals of one address for one cause are logged once in this time.
const PERIOD: Duration = Duration::from_secs(60);

/// At most this many lines in a period; further refusals are only counted.
const LINES_MAX: usize = 100;

/// Limits logging to one line per distinct `Line` key and period.
pub struct LogThrottle<Line> {
    since: Option<Instant>,
    lines: HashSet<Line>,
    /// Refusals that were not logged since the last line.
    left_out: u64,
}

impl<Line> Default for LogThrottle<Line> {
    fn default() -> Self {
        Self { since: None, lines: HashSet::new(), left_out: 0 }
    }
}

impl<Line: Eq + Hash> LogThrottle<Line> {
    /// Whether the next refusal begins a new period.
    pub fn is_over(&self, now: Instant) -> bool {
        self.since.is_none_or(|since| now.saturating_duration_since(since) >= PERIOD)
    }

    /// `None` if the line must be suppressed; otherwise the number of lines suppressed since the last logged one.
    pub fn note(&mut self, now: Instant, line: Line) -> Option<u64> {
        if self.is_over(now) {
            (self.since, self.lines) = (Some(now), HashSet::new());
        }
        if self.lines.len() < LINES_MAX && self.lines.insert(line) {
            return Some(std::mem::take(&mut self.left_out));
        }
        self.left_out += 1;
        None
    }
}

/// Applies the process-wide [`LogThrottle`] to an address and cause. See [`LogThrottle::note`] for the result.
pub fn is_due(now: Instant, address: IpAddr, cause: Cause) -> Option<u64> {
    static THROTTLE: Mutex<Option<LogThrottle<(IpAddr, Cause)>>> = Mutex::new(None);
    THROTTLE.lock().get_or_insert_default().note(now, (address, cause))
}

/// Logs that the client at `peer` was refused, unless that was logged recently, and remembers the client.
pub fn log_for_address(now: Instant, peer: SocketAddr, cause: Cause) {
    log_for_client(now, peer, &Attempt::new(peer.ip(), cause));
}

/// As [`log_for_address`], with the credentials that the client presented.
pub fn log_for_client(now: Instant, peer: SocketAddr, attempt: &Attempt<'_>) {
    refused_clients::remember(now, attempt);
    let cause = attempt.cause;
    let left_out = is_due(now, peer.ip(), cause);
    let Cause { problem, remedy, .. } = cause;
    match left_out {
        Some(0) => tracing::warn!(target: TARGET, %peer, "client refused: {problem}; {remedy}"),
        Some(left_out) => {
            tracing::warn!(target: TARGET, %peer, left_out, "client refused: {problem}; {remedy}")
        }
        None => tracing::debug!(target: TARGET, %peer, "client refused: {problem}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_and_cause_is_logged_once_a_minute_with_bounded_memory() {
        let (mut told, start) = (LogThrottle::default(), Instant::now());
        let cause = |problem| Cause { problem, remedy: "", code: "" };
        let address = |number: u32| IpAddr::from(number.to_be_bytes());
        assert_eq!(told.note(start, (address(1), cause("a"))), Some(0));
        assert_eq!(told.note(start, (address(1), cause("a"))), None);
        assert_eq!(told.note(start, (address(1), cause("b"))), Some(1));
        assert_eq!(told.note(start, (address(2), cause("a"))), Some(0));
        let flood = (3..10_000).filter(|number| told.note(start, (address(*number), cause("a"))).is_some());
        assert_eq!((flood.count(), told.lines.len()), (LINES_MAX - 3, LINES_MAX));
        let left_out = told.left_out;
        assert_eq!(told.note(start + PERIOD, (address(1), cause("a"))), Some(left_out));
    }
}
