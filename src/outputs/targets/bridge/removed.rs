//! Unsubscribes the bridge's persistent session from the filters that were removed from `receive`.
//!
//! A clean start would also discard the messages that the remote broker has queued. The bridge unsubscribes only after
//! the SUBACK of its current filters, so that a topic which both cover always has a subscription.

use std::time::{Duration, Instant};

use rookery_engine::clock;
use smol_str::SmolStr;
use tokio::time::sleep_until;

use super::link::BridgeLink;
use crate::definition::target::is_shared;

/// A broker may respond to an UNSUBSCRIBE by disconnecting, which must not keep the bridge down.
const ATTEMPTS_MAX: u8 = 3;
/// The queue of a shared subscription ends with its last member. It counts as drained after this long without messages.
const DRAINED_AFTER: Duration = Duration::from_secs(2);
/// Steady traffic delays leaving a shared subscription by at most this long.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(300);

/// The filters that the remote session may still have. One UNSUBSCRIBE is in flight at a time.
pub(super) struct RemovedFilters {
    /// The next filter is the last.
    pending: Vec<SmolStr>,
    /// How often the next filter was sent.
    attempts: u8,
    /// When the last SUBACK or UNSUBACK arrived; `None` while the bridge waits for one.
    ready_since: Option<Instant>,
    last_message_at: Instant,
}

impl RemovedFilters {
    pub fn new(filters: &[SmolStr]) -> Self {
        let mut pending = filters.to_vec();
        pending.sort_by_key(|filter| !is_shared(filter));
        Self { pending, attempts: 0, ready_since: None, last_message_at: clock::monotonic() }
    }

    pub fn note_connected(&mut self) {
        if self.attempts >= ATTEMPTS_MAX {
            self.note_unsubscribed();
        }
        self.ready_since = None;
    }

    pub fn note_subscribed(&mut self) {
        self.ready_since = Some(clock::monotonic());
    }

    pub fn note_unsubscribed(&mut self) {
        self.pending.pop();
        (self.attempts, self.ready_since) = (0, Some(clock::monotonic()));
    }

    pub fn note_message(&mut self) {
        self.last_message_at = clock::monotonic();
    }

    /// Completes when the next UNSUBSCRIBE is due. `is_publishing` says that received messages are unacknowledged, so
    /// that the remote broker may be holding back others.
    pub async fn until_due(&self, is_publishing: bool) {
        let (Some(filter), Some(ready_since)) = (self.pending.last(), self.ready_since) else {
            return std::future::pending().await;
        };
        if is_shared(filter) {
            let latest = ready_since + DRAIN_TIME_MAX;
            let drained = self.last_message_at.max(ready_since) + DRAINED_AFTER;
            sleep_until(if is_publishing { latest } else { drained.min(latest) }.into()).await;
        }
    }

    pub fn unsubscribe_next(&mut self, link: &mut BridgeLink) {
        if let Some(filter) = self.pending.last() {
            link.unsubscribe(filter);
            (self.attempts, self.ready_since) = (self.attempts + 1, None);
        }
    }
}
