//! The timers that the runners of a node share, so that many outputs cause the wakeups and commits of one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_background::task;
use rookery_engine::clock;
use rookery_engine::domain::queue::QueueId;
use rookery_engine::domain::queue::command::{QueueChange, QueueCommand};
use tokio::time::{Instant, sleep_until};

use super::shared::RunnerState;
use super::ticks::Ticks;
use crate::pace::now;

/// Acknowledgements are committed at this interval, because each commit costs fsyncs. Messages delivered within this
/// window may be sent again after a node failure.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_millis(200);

/// One for each node.
pub(crate) struct RunnerSchedule {
    /// A full second of the system clock, so that the nodes of a cluster tick together and share fsyncs. A wrong clock
    /// only loses that gain.
    origin: Instant,
    /// The runners with finished messages, at most one for each output.
    finished: Mutex<BTreeMap<QueueId, Arc<RunnerState>>>,
}

impl Default for RunnerSchedule {
    fn default() -> Self {
        let elapsed = Duration::from_nanos(clock::system_ns().rem_euclid(1_000_000_000) as u64);
        Self { origin: now() + Duration::from_secs(1).saturating_sub(elapsed), finished: Mutex::default() }
    }
}

impl RunnerSchedule {
    pub(super) fn ticks(&self, interval: Duration) -> Ticks {
        Ticks::new(self.origin, interval)
    }

    /// Acknowledges the messages that a runner has finished by the next tick. Its lanes must not be locked.
    pub(super) fn acknowledge_later(self: &Arc<Self>, state: &Arc<RunnerState>) {
        let mut finished = self.finished.lock();
        if finished.is_empty() {
            let (schedule, due) = (Arc::clone(self), self.ticks(ACKNOWLEDGE_INTERVAL).after(now()));
            tokio::spawn(task::essential("acknowledgements", async move {
                sleep_until(due).await;
                let mut finished = schedule.finished.lock();
                submit_acknowledgements(std::mem::take(&mut *finished).values());
            }));
        }
        finished.insert(state.output.id, Arc::clone(state));
    }

    /// When this returns, all finished messages of the runner are submitted, even if a tick has just taken them.
    pub(super) fn acknowledge_now(&self, state: &Arc<RunnerState>) {
        let mut finished = self.finished.lock();
        finished.remove(&state.output.id);
        submit_acknowledgements([state]);
    }
}

/// Submits one batch of commands to each partition.
fn submit_acknowledgements<'a>(states: impl IntoIterator<Item = &'a Arc<RunnerState>>) {
    let mut batches = BTreeMap::new();
    for state in states {
        let done = state.lanes.lock().take_done();
        for (partition, ranges, at) in done {
            let (_, commands) =
                batches.entry((state.epoch, partition)).or_insert_with(|| (&state.host, Vec::new()));
            commands.push(QueueCommand::Change(state.output.id, QueueChange::Acknowledge(ranges, at)));
        }
    }
    for ((epoch, partition), (host, commands)) in batches {
        host.submit_in_background(partition, epoch, commands);
    }
}
