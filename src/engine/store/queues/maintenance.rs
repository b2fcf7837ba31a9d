//! The leader checks each queue when it changes or a timer fires. A queue whose owner no longer exists is deleted, and
//! any other queue goes through [`super::trimming`], [`super::requeue`] and [`super::refill`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use rookery_thresholds::Threshold;

use super::refill::Refiller;
use super::requeue::Requeuer;
use super::scan::QueueScan;
use super::trimming::Trimmer;
use super::turn::{BUDGET_BYTES, CATALOG_RETRY_S, CheckedQueue, LeaderTurn, MaintenanceStep, STEP_BYTES};
use super::waiting_queues::WaitingQueues;
use crate::domain::queue::command::{QueueChange, QueueCommand};
use crate::domain::queue::policy::QueuePolicy;
use crate::domain::queue::{QueueAddress, QueueId, QueueLimits, QueuePosition};
use crate::domain::timestamp::Timestamp;

/// The number of queues that a check of all queues adds per turn: half of what the budget of a turn covers.
const SCANNED_PER_TURN: Threshold = Threshold::new(BUDGET_BYTES.normal() / STEP_BYTES / 2, 4);

#[derive(Default)]
pub(super) struct Maintenance {
    /// The rest of a check of all queues.
    scan: QueueScan,
    /// The queues to check.
    ready: WaitingQueues,
    /// When to check a queue even if it has not changed, indexed by time and by queue.
    timers: BTreeSet<(Timestamp, QueueId)>,
    timer_of: BTreeMap<QueueId, Timestamp>,
    /// The last messages of each removal that is proposed but not applied.
    removing: BTreeMap<QueueId, Range<QueuePosition>>,
    trimmer: Trimmer,
    requeuer: Requeuer,
    refiller: Refiller,
}

impl Maintenance {
    pub(super) fn mark_ready(&mut self, id: QueueId) {
        self.ready.push(id);
    }

    /// Records that one of the leader's own commands is applied.
    pub(super) fn note_applied(&mut self) {
        self.refiller.note_applied();
    }

    fn has_due_queues(&self) -> bool {
        self.refiller.has_due_queues() || !self.ready.is_empty()
    }

    pub(super) fn mark_all_ready(&mut self) {
        self.scan = QueueScan::ALL;
    }

    fn set_timer(&mut self, id: QueueId, at: Timestamp) {
        if self.timer_of.get(&id).is_none_or(|known| at < *known) {
            self.clear_timer(id);
            self.timer_of.insert(id, at);
            self.timers.insert((at, id));
        }
    }

    fn clear_timer(&mut self, id: QueueId) {
        if let Some(at) = self.timer_of.remove(&id) {
            self.timers.remove(&(at, id));
        }
    }

    /// Checks the queues that are ready. Returns whether any are left.
    pub(super) fn run(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
        while let Some(&(_, id)) = self.timers.first().filter(|(at, _)| *at <= turn.now) {
            self.clear_timer(id);
            self.mark_ready(id);
        }
        for id in self.scan.advance(&turn.saved.machine, SCANNED_PER_TURN.get()) {
            self.mark_ready(id);
        }
        while self.has_due_queues()
            && turn.step()
            && let Some(id) = self.refiller.next_due().or_else(|| self.ready.pop())
        {
            let Some(queue) = turn.saved.machine.queue(id) else {
                self.clear_timer(id);
                self.removing.remove(&id);
                self.trimmer.forget(id);
                self.requeuer.forget(id);
                self.refiller.forget(id);
                continue;
            };
            let home = queue.state.exchanges.as_ref().and_then(|it| it.home).unwrap_or(turn.partition);
            let catalog = turn.catalog();
            let address = QueueAddress { partition: home, queue: id };
            let of_session = catalog.queue_policy(address.session());
            let session = of_session.is_some().then(|| address.session());
            match of_session.or_else(|| catalog.joint_queue_policy(id)) {
                Some((_, QueuePolicy { floor, ceiling })) => {
                    let in_force = turn.lowered_limits.get(&id).copied().unwrap_or(ceiling);
                    self.check(CheckedQueue { id, queue: &queue, limits: floor, session }, in_force, turn)?;
                }
                None if catalog.stamp() >= queue.state.created => {
                    turn.propose(catalog.stamp(), vec![QueueCommand::Change(id, QueueChange::Drop)]);
                }
                // This node's catalog does not have the queue's owner yet.
                None => self.set_timer(id, turn.now.plus_seconds(CATALOG_RETRY_S)),
            }
        }
        Ok(self.has_due_queues() || self.scan.is_running())
    }

    fn check(
        &mut self,
        checked: CheckedQueue<'_>,
        in_force: QueueLimits,
        turn: &mut LeaderTurn<'_>,
    ) -> io::Result<()> {
        let id = checked.id;
        if self.removing.get(&id).is_some_and(|last| checked.queue.state.waiting_in(last).next().is_some()) {
            return Ok(());
        }
        self.removing.remove(&id);
        // The timer for the age limit would otherwise stay for days, for each sleeping device that ever had a message.
        if checked.queue.state.node.is_none() && checked.queue.state.messages() == 0 {
            self.clear_timer(id);
        }
        let step = self.trimmer.check(CheckedQueue { limits: in_force, ..checked }, turn)?;
        if self.follow(id, step) {
            let step = self.requeuer.check(checked, turn)?;
            self.follow(id, step);
            let step = self.refiller.check(checked, turn);
            self.follow(id, step);
        } else {
            // The removal follows any proposed page and may restart its backfill, which would look pending forever.
            self.refiller.forget(id);
        }
        Ok(())
    }

    /// Records the outcome of a step. Returns false if the queue is about to change.
    fn follow(&mut self, id: QueueId, step: MaintenanceStep) -> bool {
        match step {
            MaintenanceStep::Idle => {}
            MaintenanceStep::CheckAt(at) => self.set_timer(id, at),
            MaintenanceStep::Removing(last) => {
                self.removing.insert(id, last);
                return false;
            }
        }
        true
    }
}
