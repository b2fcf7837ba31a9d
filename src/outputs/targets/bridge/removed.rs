//! Unsubscribes the bridge's persistent session from the filters that were removed from `receive`.
//!
//! A clean start would also discard the messages that the remote broker has queued. The bridge unsubscribes only after
//! the SUBACK of its current filters, so that a topic which both cover always has a subscription.
//! The catalog forgets a filter once the remote broker has acknowledged the UNSUBSCRIBE, or the bridge has given up.

use std::time::{Duration, Instant};

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Command, OutputChange};
use rookery_engine::domain::output::Output;
use rookery_engine::store::CatalogHandle;
use smol_str::SmolStr;
use tokio::sync::watch;
use tokio::time::{sleep, sleep_until};

use super::link::BridgeLink;
use crate::definition::target::is_shared;

/// A broker may respond to an UNSUBSCRIBE by disconnecting, which must not keep the bridge down.
const ATTEMPTS_MAX: u8 = 3;
/// The queue of a shared subscription ends with its last member. It counts as drained after this long without messages.
const DRAINED_AFTER: Duration = Duration::from_secs(2);
/// Steady traffic delays leaving a shared subscription by at most this long.
const DRAIN_TIME_MAX: Duration = Duration::from_mins(5);
/// The delay between attempts to store finished filters.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The filters that the remote session may still have. One UNSUBSCRIBE is in flight at a time.
pub(super) struct RemovedFilters {
    /// The next filter is the last.
    pending: Vec<SmolStr>,
    /// The filters that are acknowledged or given up.
    finished: watch::Sender<Vec<SmolStr>>,
    /// How often the next filter was sent.
    attempts: u8,
    /// When the last SUBACK or UNSUBACK arrived; `None` while the bridge waits for one.
    ready_since: Option<Instant>,
    last_message_at: Instant,
}

impl RemovedFilters {
    pub fn new(filters: &[SmolStr], finished: watch::Sender<Vec<SmolStr>>) -> Self {
        let mut pending = filters.to_vec();
        pending.sort_by_key(|filter| !is_shared(filter));
        Self { pending, finished, attempts: 0, ready_since: None, last_message_at: clock::monotonic() }
    }

    /// Gives up on all filters at once, because trying each one would multiply the downtime.
    pub fn note_connected(&mut self, output: &Output) {
        if self.attempts >= ATTEMPTS_MAX {
            tracing::warn!(
                output = %output.name,
                filters = ?self.pending,
                "the remote broker closes the connection at UNSUBSCRIBE, so the bridge's session keeps these removed \
                 filters; delete them on the remote broker if messages arrive twice"
            );
            self.finished.send_modify(|finished| finished.append(&mut self.pending));
            self.attempts = 0;
        }
        self.ready_since = None;
    }

    pub fn note_subscribed(&mut self) {
        self.ready_since = Some(clock::monotonic());
    }

    pub fn note_unsubscribed(&mut self) {
        if let Some(filter) = self.pending.pop() {
            self.finished.send_modify(|finished| finished.push(filter));
        }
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

/// Deletes finished filters from the stored output, so that a restart does not try them again.
pub(super) async fn store_finished(
    catalog: &CatalogHandle,
    output: &Output,
    mut finished: watch::Receiver<Vec<SmolStr>>,
) {
    while finished.changed().await.is_ok() {
        let filters = finished.borrow_and_update().clone();
        let change = OutputChange::ForgetFilters { id: output.id, revision: output.revision, filters };
        if catalog.propose(Command::ChangeOutput(change)).await.is_err() {
            sleep(STORE_RETRY_DELAY).await;
            finished.mark_changed();
        }
    }
}
