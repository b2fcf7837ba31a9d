//! Visits all queues of a partition in slices, so that a large fleet does not block the partitions' thread.

use crate::domain::queue::QueueId;
use crate::domain::queue::partition::Partition;

/// The position of a scan. By default, no scan is running.
#[derive(Default, Clone, Copy)]
pub(super) struct QueueScan(Option<QueueId>);

impl QueueScan {
    /// A scan that begins with the first queue.
    pub(super) const ALL: Self = Self(Some(QueueId(0)));

    pub(super) fn is_running(self) -> bool {
        self.0.is_some()
    }

    /// The next queues, at most `max`.
    pub(super) fn advance(&mut self, machine: &Partition, max: usize) -> Vec<QueueId> {
        let Some(first) = self.0 else { return Vec::new() };
        let mut ids = machine.queues_from(first).map(|(id, _)| id);
        let slice = ids.by_ref().take(max).collect();
        self.0 = ids.next();
        slice
    }
}
