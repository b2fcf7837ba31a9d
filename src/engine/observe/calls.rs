//! The outcomes of the calls to devices through this node, and the tokens that call without an idempotency key.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::domain::device_call::CallOutcome;
use crate::domain::id::TokenId;
use crate::domain::timestamp::Timestamp;

/// At this many tokens, the one that called longest ago makes room.
const TOKENS_MAX: usize = 1000;

/// The calls through one node.
#[derive(Debug, Default)]
pub struct CallStatistics {
    outcomes: [AtomicU64; CallOutcome::NAMES.len()],
    without_key: Mutex<BTreeMap<TokenId, Timestamp>>,
}

impl CallStatistics {
    /// Begins a call. It counts as unknown if its caller stops waiting.
    pub fn begin(&self) -> CountedCall<'_> {
        CountedCall { statistics: self, outcome: Some(CallOutcome::Unknown) }
    }

    /// Each outcome with its count.
    pub fn totals(&self) -> impl Iterator<Item = (&'static str, u64)> {
        CallOutcome::NAMES.into_iter().zip(self.outcomes.iter().map(|count| count.load(Ordering::Relaxed)))
    }

    pub fn note_missing_key(&self, token: &TokenId, now: Timestamp) {
        let mut tokens = self.without_key.lock();
        tokens.insert(token.clone(), now);
        if tokens.len() > TOKENS_MAX
            && let Some(oldest) = tokens.iter().min_by_key(|(_, at)| **at).map(|(id, _)| id.clone())
        {
            tokens.remove(&oldest);
        }
    }

    /// Each token with the time of its last call without a key.
    pub fn tokens_without_key(&self) -> BTreeMap<TokenId, Timestamp> {
        self.without_key.lock().clone()
    }
}

/// Counts a call when it is dropped.
#[derive(Debug)]
pub struct CountedCall<'a> {
    statistics: &'a CallStatistics,
    outcome: Option<CallOutcome>,
}

impl CountedCall<'_> {
    /// `None` counts nothing.
    pub fn end(mut self, outcome: Option<CallOutcome>) {
        self.outcome = outcome;
    }
}

impl Drop for CountedCall<'_> {
    fn drop(&mut self) {
        if let Some(outcome) = self.outcome {
            self.statistics.outcomes[outcome.index()].fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abandoned_call_counts_as_unknown() {
        let statistics = CallStatistics::default();
        statistics.begin().end(Some(CallOutcome::Answered));
        statistics.begin().end(None);
        drop(statistics.begin());
        assert_eq!(
            statistics.totals().collect::<Vec<_>>(),
            [("answered", 1), ("not-sent", 0), ("unknown", 1)]
        );
    }
}
