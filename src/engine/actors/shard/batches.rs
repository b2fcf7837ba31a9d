//! What a shard keeps for the partitions; [`super::queueing`] works with it.

use std::collections::BTreeMap;

use crate::actors::address::slot::{LocalSlot, PendingSlot};
use crate::domain::queue::QueueAddress;
use crate::domain::queue::command::{NewHead, QueueBatch};
use crate::store::queues::Queues;

#[derive(Default)]
pub(super) struct Queueing {
    /// `None` before the first connection.
    pub(super) queues: Option<Queues>,
    /// The epoch of this node in which the batches were begun.
    pub(super) epoch: u64,
    pub(super) batches: BTreeMap<u16, PartitionBatch>,
    /// How far clients have acknowledged, with the epochs of their connections.
    pub(super) progress: BTreeMap<QueueAddress, (u64, NewHead)>,
    pub(super) is_progress_timed: bool,
    /// Connections that are not read until a batch is applied.
    pub(super) paused: Vec<LocalSlot>,
    /// Connections whose messages are not answered, with the partition whose disk is full.
    pub(super) withheld: BTreeMap<LocalSlot, u16>,
}

#[derive(Default)]
pub(super) struct PartitionBatch {
    pub(super) batch: QueueBatch,
    pub(super) bytes: usize,
    /// What waits until it is applied.
    pub(super) pending: Vec<PendingSlot>,
}
