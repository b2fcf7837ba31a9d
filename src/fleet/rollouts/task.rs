//! The background task that runs all rollouts. Its thread exists only on the leader, and only while there are
//! unfinished rollouts.

use std::io;
use std::sync::mpsc;
use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::catalog::Rejection;
use rookery_engine::domain::rollout::change::{RolloutAction, RolloutChange, RolloutStep};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::{CatalogHandle, Lease, NodeStatus, StoreError};
use rookery_outputs::expression::STACK_BYTES;
use tokio::sync::{oneshot, watch};

pub use super::round::RolloutSettings;
use super::round::Round;
use super::schedule::{BATCH_MAX, IDLE_WAIT, ROUND_GAP, RolloutSchedule};

/// How often a node checks whether it has become the leader.
const LEADER_POLL: Duration = Duration::from_secs(1);
/// After this time without an answer, the next round repeats the steps that are still needed.
const PROPOSAL_WAIT: Duration = Duration::from_secs(10);

/// Runs rollouts whenever this node is the catalog's leader.
#[derive(Clone)]
pub struct RolloutTask {
    pub catalog: CatalogHandle,
    pub lease: Lease,
    pub status: watch::Receiver<NodeStatus>,
    pub settings: RolloutSettings,
}

impl RolloutTask {
    /// Runs until the runtime stops.
    ///
    /// # Errors
    /// If the thread has panicked.
    pub async fn run(self) -> io::Result<()> {
        let mut changed = self.catalog.watch_rollouts();
        let mut elected: Option<((u32, u64), Timestamp)> = None;
        loop {
            changed.mark_unchanged();
            elected = self
                .term()
                .map(|term| elected.filter(|(known, _)| *known == term).unwrap_or((term, clock::now())));
            let has_work = || self.catalog.read(|catalog| catalog.unfinished_rollouts().next().is_some());
            if let Some((term, elected_at)) = elected.filter(|_| has_work()) {
                let (task, (alive, ended)) = (self.clone(), oneshot::channel());
                let thread = std::thread::Builder::new().name("rollouts".to_owned()).stack_size(STACK_BYTES);
                match thread.spawn(move || task.lead(term, elected_at, alive)) {
                    Ok(_) => ended.await.map_err(|_| io::Error::other("the thread has panicked"))?,
                    Err(error) => tracing::warn!(%error, "cannot start the thread for rollouts; will retry"),
                }
                // Deadlines must also wait after this node has lost its lease without losing the election.
                elected = elected.filter(|_| self.term() == Some(term));
            }
            let _timed_out = tokio::time::timeout(LEADER_POLL, changed.changed()).await;
        }
    }

    /// This node and the Raft term, if this node leads and serves.
    fn term(&self) -> Option<(u32, u64)> {
        let status = self.status.borrow();
        (status.is_leader() && self.lease.is_valid()).then_some((status.node_id as u32, status.term))
    }

    /// Makes rounds of decisions, until the term ends or no rollout is left.
    fn lead(&self, term: (u32, u64), elected_at: Timestamp, alive: oneshot::Sender<()>) {
        let inbox = self.catalog.rollout_inbox();
        inbox.set_open(true);
        let mut schedule = RolloutSchedule::new(clock::thread_cpu_time);
        let (mut signals, mut wait) = (Vec::new(), Duration::ZERO);
        loop {
            if signals.is_empty() {
                signals = inbox.take(wait);
            }
            // The view is taken after the signals, so that it contains their changes.
            let view = self.catalog.comparable_view();
            if alive.is_closed() || self.term() != Some(term) || view.unfinished_rollouts().next().is_none() {
                break;
            }
            let round = Round {
                view: &view,
                now: clock::now(),
                monotonic: clock::monotonic(),
                leader: (term.0, elected_at),
                settings: self.settings,
            };
            let batch = signals.split_off(signals.len().saturating_sub(BATCH_MAX.get()));
            let (changes, next_wait) = schedule.decide(&round, &batch);
            drop(view);
            wait = next_wait;
            if !self.propose(changes) {
                schedule.note_lost_steps();
                std::thread::sleep(IDLE_WAIT);
            } else if signals.is_empty() && !wait.is_zero() {
                std::thread::sleep(ROUND_GAP.min(wait));
                wait = wait.saturating_sub(ROUND_GAP);
            }
        }
        inbox.set_open(false);
        let _stopping = alive.send(());
    }

    /// Proposes the changes together, and returns whether all were applied. Pauses a rollout whose starts were refused
    /// for lack of memory or disk space.
    fn propose(&self, changes: Vec<RolloutChange>) -> bool {
        let (sender, answers) = mpsc::channel();
        let count = changes.len();
        for change in changes {
            let pause = match change.action {
                RolloutAction::Steps { id, .. } if change.grows_catalog() => Some(RolloutChange {
                    registry: change.registry.clone(),
                    name: change.name.clone(),
                    at: change.at,
                    action: RolloutAction::Steps { id, steps: vec![RolloutStep::PauseForQuota] },
                }),
                _ => None,
            };
            let sender = sender.clone();
            self.catalog.submit_rollout_steps(change, move |result| drop(sender.send((result, pause))));
        }
        let mut is_applied = true;
        for _ in 0..count {
            let Ok((result, pause)) = answers.recv_timeout(PROPOSAL_WAIT) else { return false };
            let Err(error) = result else { continue };
            is_applied = false;
            tracing::debug!(%error, "the steps of a rollout were not stored");
            let is_full = matches!(
                error,
                StoreError::StorageFull { .. } | StoreError::Rejected(Rejection::TooMany { .. })
            );
            if let Some(pause) = pause.filter(|_| is_full) {
                self.catalog.submit_rollout_steps(pause, drop);
            }
        }
        is_applied
    }
}
