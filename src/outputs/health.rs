//! An output's counters and current failures on this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rookery_egress::failure::SendFailure;
use rookery_engine::domain::output::Output;
use tokio::sync::watch;

use crate::LOG_TARGET;
use crate::alarm_findings::AlarmFindings;
use crate::recent::RecentNames;

/// The counters run from the start of the node, and survive changes to the output.
#[derive(Debug, Default)]
pub struct OutputHealth {
    space: String,
    name: String,
    /// Messages that the target has stored.
    pub sent: AtomicU64,
    /// Messages that the target has accepted without storing any of their records.
    pub ignored: AtomicU64,
    /// Records that the target has ignored, including those of partly stored messages.
    pub ignored_rows: AtomicU64,
    pub(crate) ignored_names: RecentNames,
    pub(crate) alarms: AlarmFindings,
    /// Records whose topic could not be computed.
    pub unroutable: AtomicU64,
    /// Messages that a bridge discarded because they match no `receive` filter, or have looped back to it.
    pub discarded: AtomicU64,
    /// Messages that gave no record.
    pub skipped: AtomicU64,
    /// Messages that became dead letters.
    pub dead: AtomicU64,
    /// Messages that a bridge has published here.
    pub received: AtomicU64,
    /// The current failures by [`OngoingFailure`] number, each with the number of messages that it blocks.
    failing: Mutex<BTreeMap<u64, (SendFailure, usize)>>,
    troubles: AtomicU64,
    /// Notified when an operator runs `output skip`.
    pub(crate) skips: watch::Sender<()>,
}

impl OutputHealth {
    pub(crate) fn new(output: &Output) -> Self {
        Self { space: output.space.as_str().to_owned(), name: output.name.to_string(), ..Self::default() }
    }

    /// The oldest current failure, and the total number of blocked messages.
    pub(crate) fn failing(&self) -> (Option<SendFailure>, usize) {
        let failing = self.failing.lock();
        (
            failing.values().next().map(|(failure, _)| failure.clone()),
            failing.values().map(|(_, count)| count).sum(),
        )
    }

    pub(crate) fn is_failing(&self) -> bool {
        !self.failing.lock().is_empty()
    }

    /// Counts dead letters, and logs when the total reaches 1, 10, 100 and so on.
    pub(crate) fn note_dead(&self, messages: u64) {
        if messages > 0 {
            self.alarms.note_dead_letter();
        }
        let before = self.dead.fetch_add(messages, Ordering::Relaxed);
        if before.checked_ilog10() != (before + messages).checked_ilog10() {
            tracing::warn!(target: LOG_TARGET, space = self.space, output = self.name, since_start = before + messages,
                "messages have become dead letters; see `rookery output dead list`");
        }
    }
}

/// A guard for an ongoing failure. Dropping it clears the failure.
pub(crate) struct OngoingFailure {
    health: Arc<OutputHealth>,
    number: u64,
}

impl OngoingFailure {
    pub fn new(health: &Arc<OutputHealth>) -> Self {
        Self { health: Arc::clone(health), number: health.troubles.fetch_add(1, Ordering::Relaxed) }
    }

    /// Records the latest failure. An outage is logged once, however many batches it blocks.
    pub fn note(&self, failure: SendFailure, messages: usize) {
        let OutputHealth { space, name, failing, .. } = &*self.health;
        let mut failing = failing.lock();
        if failing.is_empty() {
            tracing::warn!(target: LOG_TARGET, space, output = name, problem = failure.problem, "an output is retrying");
        }
        failing.insert(self.number, (failure, messages));
    }
}

impl Drop for OngoingFailure {
    fn drop(&mut self) {
        let OutputHealth { space, name, failing, .. } = &*self.health;
        let mut failing = failing.lock();
        if failing.remove(&self.number).is_some() && failing.is_empty() {
            tracing::info!(target: LOG_TARGET, space, output = name, "an output has stopped retrying");
        }
    }
}
