//! The backlog statistics of one partition, for gauges and charts.
//!
//! Counting visits every queue and blocks the partitions' thread. The result is therefore cached until a queue changes,
//! so an idle fleet costs nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::domain::catalog::Catalog;
use crate::domain::queue::partition::Partition;
use crate::domain::queue::{QueueAddress, QueueId};
use crate::domain::timestamp::Timestamp;

/// A connected session is stalled if messages wait and it has acknowledged none for this long.
const STALLED_AFTER_S: u64 = 30;

/// The non-empty queues of sessions and shared subscriptions, with their message counts and stored bytes.
pub type WaitingQueues = Arc<[(QueueAddress, u64, u64)]>;

#[derive(Default)]
pub(super) struct BacklogStatistics {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) oldest_at: Option<Timestamp>,
    pub(super) waiting: WaitingQueues,
    /// For each connected session with waiting messages: its delivery count, and since when that has not changed.
    progress: BTreeMap<QueueId, (u64, Timestamp)>,
    /// Whether no queue has changed since the last count.
    pub(super) is_current: bool,
}

impl BacklogStatistics {
    /// Since when a session has been stalled.
    pub(super) fn stalled_since(&self, id: QueueId, now: Timestamp) -> Option<Timestamp> {
        self.progress
            .get(&id)
            .map(|(_, since)| *since)
            .filter(|since| since.plus_seconds(STALLED_AFTER_S) <= now)
    }

    /// The stalled sessions.
    pub(super) fn stalled(&self, now: Timestamp) -> impl Iterator<Item = QueueId> {
        self.progress.keys().copied().filter(move |id| self.stalled_since(*id, now).is_some())
    }

    /// Counts again if a queue has changed. Returns the number of queues visited.
    pub(super) fn renew(
        &mut self,
        partition: u16,
        machine: &Partition,
        catalog: &Catalog,
        now: Timestamp,
    ) -> usize {
        if self.is_current {
            return 0;
        }
        let earlier = std::mem::take(&mut self.progress);
        *self = Self { is_current: true, ..Self::default() };
        let mut waiting = Vec::new();
        let mut visited = 0;
        for (id, queue) in machine.queues() {
            visited += 1;
            // Outputs and their dead letters have separate gauges.
            if queue.state.messages() == 0 || catalog.output_of_queue(id).is_some() {
                continue;
            }
            // The queue may belong to an output that this node's catalog does not have yet.
            self.is_current &= queue.state.created <= catalog.stamp();
            self.messages += queue.state.messages();
            self.bytes += queue.state.bytes();
            self.oldest_at = self.oldest_at.into_iter().chain(queue.oldest_at()).min();
            if queue.state.node.is_some() {
                let delivered =
                    queue.state.ledger.as_ref().map_or(queue.state.head.number, |it| it.delivered);
                let unchanged = earlier.get(&id).copied().filter(|(before, _)| *before == delivered);
                self.progress.insert(id, unchanged.unwrap_or((delivered, now)));
            }
            let stored_bytes = queue.state.end.offset.saturating_sub(queue.state.head.offset);
            waiting.push((QueueAddress { partition, queue: id }, queue.state.messages(), stored_bytes));
        }
        self.waiting = waiting.into();
        visited
    }
}
