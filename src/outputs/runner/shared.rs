//! The state that a runner shares with its batches.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_egress::failure::SendFailure;
use rookery_egress::secrets::Secrets;
use rookery_engine::domain::output::Output;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};

use super::doubt::TargetEvidence;
use super::lanes::Lanes;
use super::memory::RecordMemory;
use crate::health::{OngoingFailure, OutputHealth};
use crate::host::OutputHost;
use crate::pace::{Pace, now};
use crate::record::Renderer;
use crate::targets::contract::OutputTarget;
use crate::turns::{ShortTurns, TurnQueue, ValueMemory};

/// A longer pause shows in the status even if no message is failing. Shorter pauses are ordinary throttling.
const UNREPORTED_PAUSE_MAX: Duration = Duration::from_secs(60);

/// One revision of an output, in one epoch of this node.
pub(super) struct RunnerState {
    pub host: Arc<OutputHost>,
    pub output: Arc<Output>,
    pub epoch: u64,
    pub health: Arc<OutputHealth>,
    pub renderer: Renderer,
    pub target: Box<dyn OutputTarget>,
    /// Used only to redact the target's responses.
    pub secrets: Secrets,
    pub lanes: Mutex<Lanes>,
    pub memory: RecordMemory,
    /// The maximum number of batches, and of requests in flight.
    pub parallel: usize,
    /// Has a permit for each request in flight. A batch that is searched for rejected records can take several.
    pub requests: Arc<Semaphore>,
    /// The batches that are being rendered.
    pub rendering: TurnQueue,
    pub values: ValueMemory,
    pub short_turns: ShortTurns,
    pub pace: Arc<Pace>,
    pub evidence: TargetEvidence,
    /// Tells the runner that its lanes have changed, or that a page cannot wait.
    pub changed: Arc<Notify>,
    /// Becomes true when no further attempt may begin.
    pub is_stopping: watch::Sender<bool>,
}

/// A batch cannot continue: the runner is stopping, or the epoch of this node is over.
pub(super) struct RunnerStopped;

impl RunnerState {
    pub async fn unless_stopping<T>(&self, work: impl Future<Output = T>) -> Result<T, RunnerStopped> {
        let mut is_stopping = self.is_stopping.subscribe();
        tokio::select! {
            biased;
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => Err(RunnerStopped),
            done = work => Ok(done),
        }
    }

    /// Waits until another request may be in flight, the node has a lease, and any pause that the target has asked for
    /// is over. The caller keeps the permit until its request has ended.
    pub async fn until_allowed_to_send(&self) -> Result<OwnedSemaphorePermit, RunnerStopped> {
        let permit = Arc::clone(&self.requests).acquire_owned().await.expect("the semaphore is never closed");
        let lease = &self.host.environment.lease;
        if *self.is_stopping.borrow() || !lease.is_valid() || now() < self.pace.paused_until() {
            let trouble = OngoingFailure::new(&self.health);
            if now() + UNREPORTED_PAUSE_MAX < self.pace.paused_until() {
                trouble.note(SendFailure::not_ready("send", "the target has asked for a pause"), 0);
            }
            self.unless_stopping(self.pace.until_resumed()).await?;
            self.unless_stopping(lease.until_valid()).await?;
        }
        Ok(permit)
    }
}
