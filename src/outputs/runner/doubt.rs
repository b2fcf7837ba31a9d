//! The state of retries, and the evidence that decides whether a record or the target causes an unclear failure.
//!
//! A record is blamed only if it keeps failing although the target has accepted a request that started after the first
//! failure. A request that was already in flight proves nothing: it may be the last success before an outage.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_background::Backoff;
use rookery_egress::failure::SendFailure;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::health::{OngoingFailure, OutputHealth};
use crate::pace::now;

/// The pauses between attempts.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// The same for a topic whose previous message was blamed. Otherwise a device that keeps publishing to a forbidden
/// topic would fill its lane faster than its messages become dead letters.
pub(super) const QUICK_RETRY: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_secs(60));
/// A record is blamed after this many failures with evidence. After as many without, the records behind it are probed.
pub(super) const UNCLEAR_FAILURES: u32 = 5;
/// Limits of one round of probes.
pub(super) const PROBES_MAX: usize = 64;
pub(super) const PROBING_MAX: Duration = Duration::from_secs(1);
/// An outage that ends in the middle of a round makes dead letters of good records. So a round without a success is
/// followed by a pause of this many times its duration, within the limits below.
const PROBE_PAUSE_FACTOR: u32 = 500;
const PROBE_PAUSE_MIN: Duration = Duration::from_secs(10);
const PROBE_PAUSE_MAX: Duration = Duration::from_mins(10);

/// Consecutive failures of the same records. The output is `retrying` until this is dropped.
pub(super) struct SendRetries {
    pub trouble: OngoingFailure,
    skips: watch::Receiver<()>,
    pub backoff: Backoff,
    pub failures: u32,
}

impl SendRetries {
    pub fn new(health: &Arc<OutputHealth>, backoff: Backoff) -> Self {
        Self { trouble: OngoingFailure::new(health), skips: health.skips.subscribe(), backoff, failures: 0 }
    }

    /// Whether an operator has run `output skip` since the first failure.
    pub fn is_skipped(&self) -> bool {
        self.skips.has_changed().unwrap_or_default()
    }

    pub async fn until_skipped(&self) {
        // Waiting on a clone leaves the change unseen for `is_skipped`.
        self.skips.clone().changed().await.expect("`trouble` keeps the sender alive");
    }
}

/// The unclear failures of one record.
pub(super) struct RecordDoubt {
    pub retries: SendRetries,
    pub failure: SendFailure,
    /// Requests with higher numbers count as evidence.
    pub since_request: u64,
    pub failures_with_evidence: u32,
}

/// What the requests of an output have shown about its target.
#[derive(Default)]
pub(super) struct TargetEvidence {
    started: AtomicU64,
    accepted: AtomicU64,
    probes_paused_until: Mutex<Option<Instant>>,
}

impl TargetEvidence {
    /// Returns the number of the request.
    pub fn start_request(&self) -> u64 {
        self.started.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn last_request(&self) -> u64 {
        self.started.load(Ordering::Relaxed)
    }

    pub fn note_accepted(&self, request: u64) {
        self.accepted.fetch_max(request, Ordering::Relaxed);
    }

    pub fn has_accepted_after(&self, request: u64) -> bool {
        self.accepted.load(Ordering::Relaxed) > request
    }

    /// Whether the caller may start a round of probes. It must then call [`Self::end_probes`].
    pub fn start_probes(&self) -> bool {
        let mut paused_until = self.probes_paused_until.lock();
        let is_allowed = paused_until.is_none_or(|until| until <= now());
        if is_allowed {
            *paused_until = Some(now() + PROBE_PAUSE_MAX);
        }
        is_allowed
    }

    pub fn end_probes(&self, duration: Duration, has_succeeded: bool) {
        let pause = (duration * PROBE_PAUSE_FACTOR).clamp(PROBE_PAUSE_MIN, PROBE_PAUSE_MAX);
        *self.probes_paused_until.lock() = (!has_succeeded).then(|| now() + pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_in_flight_at_the_start_of_an_outage_is_not_evidence() {
        let evidence = TargetEvidence::default();
        let in_flight = evidence.start_request();
        let first_failure = evidence.last_request();
        evidence.note_accepted(in_flight);
        assert!(!evidence.has_accepted_after(first_failure));
        evidence.note_accepted(evidence.start_request());
        assert!(evidence.has_accepted_after(first_failure));
    }

    #[test]
    fn probes_run_one_round_at_a_time_and_pause_after_a_failure() {
        let evidence = TargetEvidence::default();
        assert!(evidence.start_probes());
        assert!(!evidence.start_probes());
        evidence.end_probes(PROBING_MAX, true);
        assert!(evidence.start_probes());
        evidence.end_probes(PROBING_MAX, false);
        assert!(!evidence.start_probes());
    }
}
