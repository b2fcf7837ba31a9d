//! One turn of the leaders on a node: what they work with, and how much they may do.

use std::cell::OnceCell;
use std::time::Duration;

use rookery_cluster::partitions::PartitionActions;

use super::directory::QueueDirectory;
use super::saved::SavedPartition;
use crate::domain::catalog::Catalog;
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::wire::queue::encode_batch;

/// What one leader may do in a turn, in bytes that it reads or writes; each step counts at least [`STEP_BYTES`]. Reads
/// block the thread, which also serves Raft, so a backlog is taken in slices.
pub(super) const BUDGET_BYTES: usize = 512 * 1024;
pub(super) const STEP_BYTES: usize = 512;
/// What a step counts for that reads the tree.
pub(super) const READ_BYTES: usize = 32 * 1024;

/// A batch ends with the message that reaches this size.
const BATCH_BYTES_MAX: usize = 2 * BUDGET_BYTES;

pub(super) struct LeaderTurn<'a> {
    pub(super) partition: u16,
    pub(super) saved: &'a SavedPartition,
    pub(super) directory: &'a dyn QueueDirectory,
    pub(super) actions: &'a mut dyn PartitionActions,
    /// Shared by all leaders, and taken when the first needs it.
    pub(super) catalog: &'a OnceCell<Catalog>,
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

    /// Proposes commands that take effect together, unless they are too large for one entry. A new leader may then
    /// repeat the first of them, which QoS 1 permits. That needs a large message for queues that get it in many forms.
    pub(super) fn propose(&mut self, stamp: Stamp, commands: Vec<QueueCommand>) {
        let mut commands = commands.into_iter().peekable();
        while commands.peek().is_some() {
            let (mut batch, mut bytes) = (QueueBatch { stamp, commands: Vec::new() }, 0);
            while let Some(command) = commands.next_if(|next| bytes < BATCH_BYTES_MAX || next.bytes() == 0) {
                bytes += command.bytes();
                batch.commands.push(command);
            }
            self.spent_bytes += bytes;
            self.actions.propose(self.partition, encode_batch(&batch));
        }
    }
}
