//! Keeps downtime and clock steps from counting toward expiry, by recording them as pauses in the catalog
//! (`domain::running_time`).
//!
//! A pause is recorded before the node acts on the later time: before it serves again, or before it follows the step.
//! If the catalog cannot be written, the node still follows the step, and a single node keeps its lease. Such a node
//! expires nothing and opens no session until the pause is recorded.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rookery_engine::clock;
use rookery_engine::domain::cluster_time::{ClockPoll, OFFSET_MAX_MS};
use rookery_engine::domain::running_time::{ExpiryPause, PauseChange};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::Store;

/// If recording the downtime takes this long, as during an election, the wait is recorded as downtime too.
const SLOW_RECORDING: Duration = Duration::from_secs(1);
const CATCH_UP_WAIT: Duration = Duration::from_secs(2);
/// A node that has been without a quorum for this long checks for downtime before it serves again.
const OUTAGE_S: u64 = 60;
/// How long a pause must end in the future before it is shortened. By then, every node has seen the same clocks.
const STEP_BACK_WAIT: Duration = Duration::from_secs(30);

/// The state of one node. Expiry is held back from the start (`StoreOptions::waits_for_time`).
pub struct PauseRecorder {
    store: Arc<Store>,
    /// When this node last served, with all pauses before that time recorded.
    served_at: Timestamp,
    /// Whether the node has yet to check for downtime.
    is_resuming: bool,
    unrecorded: Option<ExpiryPause>,
    /// Since when the last pause has ended in the future.
    behind_since: Option<Instant>,
}

impl PauseRecorder {
    /// `served_at` is the time that the node's previous run has saved.
    pub fn new(store: Arc<Store>, served_at: Timestamp) -> Self {
        Self { store, served_at, is_resuming: true, unrecorded: None, behind_since: None }
    }

    /// When this node last served.
    pub fn served_at(&self) -> Timestamp {
        self.served_at
    }

    /// Whether the node's lease may still be held back.
    pub fn is_resuming(&self) -> bool {
        self.is_resuming
    }

    /// Call this before the cluster time steps forward over `skipped`.
    pub async fn before_step(&mut self, skipped: ExpiryPause) {
        self.add(skipped);
        self.record().await;
    }

    /// Call this after each poll, once the cluster time is known.
    pub async fn after_poll(&mut self, poll: &ClockPoll) {
        if self.is_resuming && !self.resume(poll).await {
            return;
        }
        let (catalog, lease) = (self.store.catalog(), self.store.lease());
        if !catalog.may_expire() {
            // Another node may have recorded a pause that the local catalog does not have yet.
            let is_current = self.record().await && catalog.catch_up(Some(CATCH_UP_WAIT)).await.is_ok();
            catalog.allow_expiry(is_current);
        }
        if lease.is_valid() && self.unrecorded.is_none() {
            self.served_at = clock::now();
            self.follow_step_back().await;
        } else if !lease.is_valid()
            && !poll.has_quorum
            && clock::now() > self.served_at.plus_seconds(OUTAGE_S)
        {
            lease.hold("the node has not learned how long the cluster was down yet");
            catalog.allow_expiry(false);
            self.set_resuming(true);
        }
    }

    /// Records the cluster's downtime, if any, and lets the node serve. Returns whether it has.
    async fn resume(&mut self, poll: &ClockPoll) -> bool {
        let mut now = clock::now();
        let downtime = poll.downtime(now);
        if downtime.is_some() && !poll.has_quorum {
            return false;
        }
        downtime.into_iter().for_each(|downtime| self.add(downtime));
        let begun = clock::monotonic();
        if !self.record().await {
            return false;
        }
        if let Some(downtime) = downtime.filter(|_| begun.elapsed() >= SLOW_RECORDING) {
            now = clock::now();
            self.add(ExpiryPause { to: now, ..downtime });
            if !self.record().await {
                return false;
            }
        }
        self.served_at = now;
        self.set_resuming(false);
        self.store.lease().release();
        true
    }

    fn set_resuming(&mut self, is_resuming: bool) {
        self.is_resuming = is_resuming;
        self.guard_sessions();
    }

    fn guard_sessions(&self) {
        self.store.catalog().set_unrecorded_pause(self.is_resuming || self.unrecorded.is_some());
    }

    fn add(&mut self, pause: ExpiryPause) {
        self.store.catalog().allow_expiry(false);
        self.unrecorded = Some(self.unrecorded.map_or(pause, |earlier| earlier.spanning(pause)));
    }

    /// Returns whether nothing is left to record.
    async fn record(&mut self) -> bool {
        if let Some(pause) = self.unrecorded
            && self.store.catalog().change_pauses(PauseChange::Add(pause)).await
        {
            self.unrecorded = None;
        }
        // Only now, so that a step that is recorded in time rejects no client.
        self.guard_sessions();
        self.unrecorded.is_none()
    }

    /// Ends a pause that the clock has stepped back into. Otherwise nothing would expire until the end of that pause.
    async fn follow_step_back(&mut self) {
        let (catalog, now) = (self.store.catalog(), clock::now());
        let end = catalog.read(|it| it.running_time().pauses().last().map(|pause| pause.to));
        let Some(end) = end.filter(|end| *end > now.plus_seconds(OFFSET_MAX_MS / 1000)) else {
            self.behind_since = None;
            return;
        };
        if self.behind_since.get_or_insert_with(clock::monotonic).elapsed() >= STEP_BACK_WAIT {
            self.behind_since = None;
            catalog.change_pauses(PauseChange::Remove(ExpiryPause { from: now, to: end })).await;
        }
    }
}
