//! One turn of the leaders on a node: what they work with, and how much they may do.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::partitions::PartitionActions;

use super::directory::QueueDirectory;
use super::saved::SavedPartition;
use crate::domain::catalog::Catalog;
use crate::domain::queue::command::{QueueBatch, QueueCommand, appended_bytes};
use crate::domain::queue::state::Queue;
use crate::domain::queue::{QueueId, QueueLimits, QueuedMessage};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::wire::queue::encode_batch;

/// What one leader may do in a turn, in bytes that it reads or writes; each step counts at least [`STEP_BYTES`]. Reads
/// block the thread, which also serves Raft, so a backlog is taken in slices.
pub(super) const BUDGET_BYTES: usize = 512 * 1024;
/// The same for the backlogs of all leaders together. A commit passes through several turns, and waits for it in each.
pub(super) const BACKLOG_BYTES: usize = 128 * 1024;
pub(super) const STEP_BYTES: usize = 512;
/// What a step counts for that reads the tree.
pub(super) const READ_BYTES: usize = 32 * 1024;

pub(super) struct LeaderTurn<'a> {
    pub(super) partition: u16,
    pub(super) saved: &'a SavedPartition,
    pub(super) directory: &'a dyn QueueDirectory,
    pub(super) actions: &'a mut dyn PartitionActions,
    /// Shared by all leaders, and taken when the first needs it.
    pub(super) catalog: &'a OnceCell<Catalog>,
    /// What each queue of a group or output may hold, where its queues on this node are above their limits together.
    pub(super) group_limits: &'a BTreeMap<QueueId, QueueLimits>,
    pub(super) elapsed: Duration,
    pub(super) now: Timestamp,
    pub(super) spent_bytes: usize,
}

impl<'a> LeaderTurn<'a> {
    pub(super) fn catalog(&self) -> &'a Catalog {
        self.catalog.get_or_init(|| self.directory.view())
    }

    /// Whether there is budget for one more step, which is then paid for.
    pub(super) fn step(&mut self) -> bool {
        self.spent_bytes += STEP_BYTES;
        !self.is_spent()
    }

    pub(super) fn is_spent(&self) -> bool {
        self.spent_bytes > BUDGET_BYTES
    }

    /// Reads up to `count` messages from number `from` on. The last is the one that reaches `bytes_max`.
    pub(super) fn read(
        &mut self,
        (id, queue): (QueueId, &Queue),
        from: u64,
        count: u64,
        bytes_max: u32,
    ) -> io::Result<Vec<Arc<QueuedMessage>>> {
        let (mut messages, mut bytes) = (Vec::new(), 0);
        if count > 0 {
            self.saved.read((id, queue), from, |message| {
                bytes += message.bytes();
                messages.push(message);
                (messages.len() as u64) < count && bytes < bytes_max as usize
            })?;
            self.spent_bytes += if from < queue.first_unsaved() { bytes.max(READ_BYTES) } else { bytes };
        }
        Ok(messages)
    }

    /// Proposes commands that take effect together. The budget of a turn bounds their size.
    pub(super) fn propose(&mut self, stamp: Stamp, commands: Vec<QueueCommand>) {
        self.spent_bytes += appended_bytes(&commands);
        self.actions.propose(self.partition, encode_batch(&QueueBatch { stamp, commands }));
    }
}

/// One budget for all leaders of a node to send backlogs, until the node next sends its frames. When a fleet wakes
/// every leader has thousands, and a budget for each would hold up all commits for most of a second.
#[derive(Default)]
pub(super) struct BacklogBudget {
    renewed_at: Duration,
    spent_bytes: usize,
    /// Leaders take turns: those before this one have had theirs.
    next_partition: u16,
}

impl BacklogBudget {
    /// Called before the first leader.
    pub(super) fn renew(&mut self, elapsed: Duration) {
        if self.spent_bytes <= BACKLOG_BYTES {
            self.next_partition = 0;
        }
        if std::mem::replace(&mut self.renewed_at, elapsed) != elapsed {
            self.spent_bytes = 0;
        }
    }

    /// How much is spent, if this leader may go on from there.
    pub(super) fn offer(&self, partition: u16) -> Option<usize> {
        (partition >= self.next_partition && self.spent_bytes <= BACKLOG_BYTES).then_some(self.spent_bytes)
    }

    /// The leader is done. One that found less than half left begins the next time.
    pub(super) fn settle(&mut self, partition: u16, spent_bytes: usize) {
        self.next_partition = partition + u16::from(self.spent_bytes < BACKLOG_BYTES / 2);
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
        let endless = [2, 2, 3, 4, 5, 5].map(|elapsed_ms| served(elapsed_ms, BACKLOG_BYTES + 1));
        assert_eq!(endless, [vec![0], vec![], vec![1], vec![2], vec![], vec![0]]);
    }
}
