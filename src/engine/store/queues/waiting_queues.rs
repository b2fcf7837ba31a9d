//! A first-in, first-out list of queues, in which each queue appears once.

use std::collections::{BTreeSet, VecDeque};

use crate::domain::queue::QueueId;

#[derive(Default)]
pub(super) struct WaitingQueues {
    order: VecDeque<QueueId>,
    listed: BTreeSet<QueueId>,
}

impl WaitingQueues {
    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// A queue that is already listed keeps its place.
    pub(super) fn push(&mut self, id: QueueId) {
        if self.listed.insert(id) {
            self.order.push_back(id);
        }
    }

    pub(super) fn pop(&mut self) -> Option<QueueId> {
        let id = self.order.pop_front()?;
        self.listed.remove(&id);
        Some(id)
    }
}
