//! How an output takes turns at the node's [overdrafts](crate::overdraft).

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rookery_background::Backoff;
use tokio::time::Instant;

use super::doubt::RETRY;
use super::read_ahead::PageMemory;
use crate::health::{OngoingFailure, OutputHealth};
use crate::overdraft::OverdraftCharge;
use crate::pace::{Pace, now};

/// A lane's place in the queue for the overdraft of pages.
#[derive(Default)]
pub(super) struct OverdraftWait(Option<BoxFuture<'static, OverdraftCharge>>);

impl OverdraftWait {
    /// Begins or ends the wait. Call this after the lanes have tried to read.
    pub fn update(&mut self, memory: &mut PageMemory) {
        memory.granted = None;
        let waiting = self.0.take();
        let wait_for = |bytes| Arc::clone(&memory.account.pool.pages).take(bytes).boxed();
        self.0 = memory.wanted_bytes.take().map(|bytes| waiting.unwrap_or_else(|| wait_for(bytes)));
    }

    /// Never completes unless a lane waits. Keeps the place in the queue if it is cancelled.
    pub async fn until_granted(&mut self) -> OverdraftCharge {
        let Some(waiting) = &mut self.0 else { return std::future::pending().await };
        let charge = waiting.await;
        self.0 = None;
        charge
    }
}

/// The pause between the attempts of a stalled output that has given its overdraft to others.
pub(super) struct RetryPause {
    backoff: Backoff,
    /// The end of the pause, and the failure that the status shows until then.
    current: Option<(Instant, OngoingFailure)>,
    skip: Option<EarlySkip>,
}

/// An `output skip` during the pause, which has found no failing message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EarlySkip {
    Pending,
    Repeated,
}

impl RetryPause {
    pub fn new() -> Self {
        Self { backoff: RETRY, current: None, skip: None }
    }

    /// Call this while the output is still failing.
    pub fn begin(&mut self, health: &Arc<OutputHealth>, pace: &Pace) {
        let (trouble, (failure, messages)) = (OngoingFailure::new(health), health.failing());
        if let Some(failure) = failure {
            trouble.note(failure, messages);
        }
        self.current = Some((pace.paused_until().max(now() + self.backoff.next_delay()), trouble));
    }

    /// The end of the pause, if there is one.
    pub fn check_end(&mut self) -> Option<Instant> {
        self.current.take_if(|(end, _)| *end <= now());
        self.current.as_ref().map(|(end, _)| *end)
    }

    pub fn note_skip(&mut self) {
        if self.current.take().is_some() {
            self.skip = Some(EarlySkip::Pending);
        }
    }

    /// Repeats a skip once its message is failing again. Returns whether a skip has yet to take effect.
    pub fn check_skipping(&mut self, health: &OutputHealth) -> bool {
        if self.skip == Some(EarlySkip::Pending) && health.is_failing() {
            self.skip = Some(EarlySkip::Repeated);
            health.skips.send_replace(());
        }
        self.skip.is_some()
    }

    pub fn note_progress(&mut self) {
        self.backoff.reset();
        self.skip = None;
    }
}
