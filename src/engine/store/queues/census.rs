//! What waits for clients in one partition, for gauges and charts.
//!
//! Counting visits every queue while the partitions' thread serves nobody. So a census is kept until a queue changes,
//! and a fleet that sleeps costs nothing.

use std::sync::Arc;

use crate::domain::catalog::Catalog;
use crate::domain::queue::QueueAddress;
use crate::domain::queue::partition::Partition;
use crate::domain::timestamp::Timestamp;

/// The queues of sessions and groups that are not empty, with their messages.
pub type WaitingQueues = Arc<[(QueueAddress, u64)]>;

#[derive(Default)]
pub(super) struct Census {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) oldest_at: Option<Timestamp>,
    pub(super) waiting: WaitingQueues,
    /// Whether no queue has changed since.
    pub(super) is_current: bool,
}

impl Census {
    /// Counts anew if need be. Returns how many queues it has visited.
    pub(super) fn renew(&mut self, partition: u16, machine: &Partition, catalog: &Catalog) -> usize {
        if self.is_current {
            return 0;
        }
        *self = Self { is_current: true, ..Self::default() };
        let (mut waiting, mut visited) = (Vec::new(), 0);
        for (id, queue) in machine.queues() {
            visited += 1;
            // Outputs have gauges of their own, and a dead letter waits for nobody.
            if queue.state.messages() == 0 || catalog.output_of_queue(id).is_some() {
                continue;
            }
            // It may be of an output that this node has yet to hear of.
            self.is_current &= queue.state.created <= catalog.stamp();
            self.messages += queue.state.messages();
            self.bytes += queue.state.bytes();
            self.oldest_at = self.oldest_at.into_iter().chain(queue.oldest_at()).min();
            waiting.push((QueueAddress { partition, queue: id }, queue.state.messages()));
        }
        self.waiting = waiting.into();
        visited
    }
}
