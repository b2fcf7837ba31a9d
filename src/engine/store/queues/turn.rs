//! The context and work budget of a node's partition leaders during one *turn* (a pass of the event loop).

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::partitions::{PartitionActions, RequestOrigin};
use rookery_thresholds::Threshold;

use super::directory::QueueDirectory;
use super::saved::SavedPartition;
use crate::domain::catalog::Catalog;
use crate::domain::queue::command::{QueueBatch, QueueCommand, appended_bytes};
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::state::{Queue, QueueState};
use crate::domain::queue::{QueueId, QueueLimits, QueuePosition, QueuedMessage};
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::wire::queue::encode_batch;
use crate::store::wire::queue_request::QueueAnswer;

/// The work budget of one leader per turn, in bytes read or written; each step costs at least [`STEP_BYTES`]. Reads
/// block the thread that also runs Raft, so a backlog is read in slices.
pub(super) const BUDGET_BYTES: Threshold = Threshold::new(512 * 1024, 8192);
/// The budget per turn for the backlogs of all leaders together. A commit takes several turns, and this work delays
/// each of them.
pub(super) const BACKLOG_BYTES: Threshold = Threshold::new(128 * 1024, 2048);
pub(super) const STEP_BYTES: usize = 512;
/// The minimum cost of a step that reads the tree.
pub(super) const READ_BYTES: Threshold = Threshold::new(32 * 1024, 1024);
/// The maximum bytes that [`LeaderTurn::visit_waiting`] reads at once.
pub(super) const SCANNED_BYTES_MAX: Threshold<u64> = Threshold::new(4 << 20, 8192);
/// How long to wait for this node's catalog to catch up before checking a queue again, in seconds.
pub(super) const CATALOG_RETRY_S: u64 = 1;

/// A queue whose owner exists.
#[derive(Clone, Copy)]
pub(super) struct CheckedQueue<'a> {
    pub(super) id: QueueId,
    pub(super) queue: &'a Queue,
    /// The floor of the queue's policy, or the limits in force when the queue is trimmed.
    pub(super) limits: QueueLimits,
    /// The owner, if that is a session rather than a shared subscription or an output.
    pub(super) session: Option<SessionId>,
}

/// Whether the session of a queue has a connection. Attachment alone does not tell, because a waking device is attached
/// only for its first delivery. The catalog alone does not either, because the last acknowledgements of a closed
/// connection arrive when it detaches.
pub(super) fn is_connected(state: &QueueState, session: Option<SessionId>, catalog: &Catalog) -> bool {
    state.node.is_some() || session.and_then(|id| catalog.connection_of(id)).is_some()
}

/// The outcome of one check of a queue.
pub(super) enum MaintenanceStep {
    /// Nothing is due until the queue changes.
    Idle,
    /// The queue must be checked again at this time.
    CheckAt(Timestamp),
    /// A command was proposed that removes messages, ending with these.
    Removing(Range<QueuePosition>),
}

pub(super) struct LeaderTurn<'a> {
    pub(super) partition: u16,
    pub(super) saved: &'a SavedPartition,
    pub(super) directory: &'a dyn QueueDirectory,
    pub(super) actions: &'a mut dyn PartitionActions,
    /// A catalog view shared by all leaders, created on first use.
    pub(super) catalog: &'a OnceCell<Catalog>,
    /// The limits that are below the ceiling of their queue's policy: because its space is short of disk, or because
    /// the queues of a shared subscription or an output on this node together exceed their limit.
    pub(super) lowered_limits: &'a BTreeMap<QueueId, QueueLimits>,
    /// The shared subscriptions and dead-letter queues that keep too many acknowledged messages on this node's disk.
    pub(super) pinned_groups: &'a BTreeSet<QueueId>,
    pub(super) elapsed: Duration,
    pub(super) now: Timestamp,
    /// See [`QueueDirectory::may_expire`]. All queues are checked again when this becomes true.
    pub(super) may_expire: bool,
    pub(super) spent_bytes: usize,
    /// The commands from [`Self::propose`], also in earlier turns, that are not applied yet.
    pub(super) unapplied_commands: usize,
}

impl<'a> LeaderTurn<'a> {
    pub(super) fn catalog(&self) -> &'a Catalog {
        self.catalog.get_or_init(|| self.directory.view())
    }

    /// Whether the partition accepts the commands of format 4.
    pub(super) fn has_ledgers(&self) -> bool {
        self.saved.machine.state.has_ledgers
    }

    /// A retry, if the queues may hold stored messages that this node's catalog does not have yet.
    pub(super) fn wait_for_catalog(&self) -> Option<MaintenanceStep> {
        let is_behind = self.catalog().stamp() < self.saved.machine.state.taken;
        is_behind.then(|| MaintenanceStep::CheckAt(self.now.plus_seconds(CATALOG_RETRY_S)))
    }

    /// The connection of each member of a shared subscription, or `None` for a member that is offline.
    pub(super) fn member_connections(
        &self,
        id: QueueId,
    ) -> impl Iterator<Item = Option<SessionId>> + use<'a> {
        let catalog = self.catalog();
        let members = catalog
            .shared_subscription(id.shared_subscription_id())
            .into_iter()
            .flat_map(|group| group.members.iter());
        members
            .map(move |member| if member.node == 0 { catalog.connection_of(*member) } else { Some(*member) })
    }

    /// Charges one step to the budget, and returns whether the budget covers the step.
    pub(super) fn step(&mut self) -> bool {
        self.spent_bytes += STEP_BYTES;
        !self.is_spent()
    }

    pub(super) fn is_spent(&self) -> bool {
        self.spent_bytes > BUDGET_BYTES.get()
    }

    /// Reads up to `count` messages starting at number `from`, and stops after the message that reaches `bytes_max`.
    pub(super) fn read(
        &mut self,
        id: QueueId,
        queue: &Queue,
        from: u64,
        count: u64,
        bytes_max: u32,
    ) -> io::Result<Vec<Arc<QueuedMessage>>> {
        let mut messages = Vec::new();
        let mut bytes = 0;
        if count > 0 {
            self.saved.read(id, queue, from, |message| {
                bytes += message.bytes();
                messages.push(message);
                (messages.len() as u64) < count && bytes < bytes_max as usize
            })?;
            self.spent_bytes +=
                if from < queue.first_unsaved() { bytes.max(READ_BYTES.get()) } else { bytes };
        }
        Ok(messages)
    }

    /// Passes the waiting messages from `from` on to `visit`, until `visit` returns false or [`SCANNED_BYTES_MAX`] is
    /// reached. In format 3, messages that were acknowledged out of order are included.
    pub(super) fn visit_waiting(
        &mut self,
        id: QueueId,
        queue: &Queue,
        from: QueuePosition,
        mut visit: impl FnMut(Range<QueuePosition>, Arc<QueuedMessage>) -> bool,
    ) -> io::Result<()> {
        let state = &queue.state;
        let skips = self.has_ledgers();
        let next_run = |from: QueuePosition| match skips {
            true => state.waiting_in(&(from..state.end)).next(),
            false => Some(from.max(state.head)..state.end).filter(|run| !run.is_empty()),
        };
        let mut run = next_run(from);
        let mut bytes = 0;
        // Compare message numbers, so that every pass makes progress even if a byte offset is wrong.
        while let Some(mut position) = run.as_ref().map(|run| run.start)
            && position.number < state.end.number
        {
            self.spent_bytes += if position.number < queue.first_unsaved() { READ_BYTES.get() } else { 0 };
            self.saved.read(id, queue, position.number, |message| {
                let place = position..position.after(&message);
                position = place.end;
                let Some(Range { start, end }) = run else { return false };
                if place.start.number < start.number {
                    return true;
                }
                bytes += message.bytes();
                if !visit(place, message) || bytes as u64 >= SCANNED_BYTES_MAX.get() {
                    run = None;
                } else if position.number >= end.number {
                    run = next_run(end);
                }
                // Reading through a short gap is cheaper than a new scan.
                run.as_ref().is_some_and(|run| run.start.offset <= position.offset + READ_BYTES.get() as u64)
            })?;
        }
        self.spent_bytes += bytes;
        Ok(())
    }

    /// Answers a request. With `may_share`, a requester on this node gets the leader's messages instead of copies.
    pub(super) fn send_page(&mut self, requester: RequestOrigin, page: QueuePage, may_share: bool) {
        if may_share && self.actions.is_local(requester) {
            self.actions.answer_locally(requester, Box::new(page));
        } else {
            self.actions.answer(requester, QueueAnswer { page, ..QueueAnswer::default() }.encode());
        }
    }

    /// Proposes commands that take effect together. The budget of a turn bounds their size.
    pub(super) fn propose(&mut self, stamp: Stamp, commands: Vec<QueueCommand>) {
        self.spent_bytes += appended_bytes(&commands);
        self.unapplied_commands += 1;
        self.actions.propose(self.partition, encode_batch(&QueueBatch { stamp, commands }));
    }
}

/// The budget that all leaders of a node share for sending backlogs, until the node next sends its frames. When a fleet
/// reconnects, every leader has thousands of backlogs, and separate budgets would delay all commits by most of a
/// second.
#[derive(Default)]
pub(super) struct BacklogBudget {
    renewed_at: Duration,
    spent_bytes: usize,
    /// Leaders are served round-robin, starting with this partition.
    next_partition: u16,
}

impl BacklogBudget {
    /// Starts a turn. Called before the first leader runs.
    pub(super) fn renew(&mut self, elapsed: Duration) {
        if self.spent_bytes <= BACKLOG_BYTES.get() {
            self.next_partition = 0;
        }
        if std::mem::replace(&mut self.renewed_at, elapsed) != elapsed {
            self.spent_bytes = 0;
        }
    }

    /// The bytes spent so far, if this partition's leader may use the rest of the budget.
    pub(super) fn offer(&self, partition: u16) -> Option<usize> {
        (partition >= self.next_partition && self.spent_bytes <= BACKLOG_BYTES.get())
            .then_some(self.spent_bytes)
    }

    /// Records what a leader has spent. A leader that found less than half of the budget goes first in the next turn.
    pub(super) fn settle(&mut self, partition: u16, spent_bytes: usize) {
        self.next_partition = partition + u16::from(self.spent_bytes < BACKLOG_BYTES.get() / 2);
        self.spent_bytes = spent_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaders_share_one_budget_for_backlogs_and_take_turns() {
        let mut budget = BacklogBudget::default();
        let mut served = |elapsed_ms, each_bytes| {
            budget.renew(Duration::from_millis(elapsed_ms));
            let mut serve = |it| budget.offer(it).map(|spent| budget.settle(it, spent + each_bytes));
            (0..3).filter(|partition| serve(*partition).is_some()).collect::<Vec<u16>>()
        };
        assert_eq!(served(1, STEP_BYTES), [0, 1, 2]);
        let endless = [2, 2, 3, 4, 5, 5].map(|elapsed_ms| served(elapsed_ms, BACKLOG_BYTES.get() + 1));
        assert_eq!(endless, [vec![0], vec![], vec![1], vec![2], vec![], vec![0]]);
    }
}
