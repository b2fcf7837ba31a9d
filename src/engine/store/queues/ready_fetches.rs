//! Lists the fetches that wait for their turn, by requesting node.

use std::collections::VecDeque;

use crate::domain::queue::QueueId;

/// Queues whose fetches are ready. Nodes take turns, and a node whose stream has no room costs one check, however many
/// of its fetches wait.
#[derive(Default)]
pub(super) struct ReadyFetches {
    /// The next node to serve comes first.
    by_node: VecDeque<(u64, VecDeque<QueueId>)>,
}

impl ReadyFetches {
    pub(super) fn push(&mut self, node_id: u64, id: QueueId) {
        match self.by_node.iter_mut().find(|(node, _)| *node == node_id) {
            Some((_, queues)) => queues.push_back(id),
            None => self.by_node.push_back((node_id, VecDeque::from([id]))),
        }
    }

    /// The oldest entry of the next node that has room.
    pub(super) fn pop(&mut self, has_room: impl Fn(u64) -> bool) -> Option<(u64, QueueId)> {
        let index = self.by_node.iter().position(|(node, queues)| !queues.is_empty() && has_room(*node))?;
        let (node_id, queues) = &mut self.by_node[index];
        let next = (*node_id, queues.pop_front()?);
        self.by_node.rotate_left(index + 1);
        Some(next)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_node.iter().all(|(_, queues)| queues.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Every turn visited up to 1,024 fetches of a node without room, so a broadcast took quadratic time.
    #[test]
    fn a_node_without_room_costs_one_check_and_delays_no_other() {
        let mut ready = ReadyFetches::default();
        (0..1000).for_each(|id| ready.push(1, QueueId(id)));
        [(2, 1000), (2, 1001), (3, 1002)].into_iter().for_each(|(node, id)| ready.push(node, QueueId(id)));
        let checks = Cell::new(0);
        let has_room = |node| {
            checks.set(checks.get() + 1);
            node != 1
        };
        let served = Vec::from_iter(std::iter::from_fn(|| ready.pop(has_room)).map(|(_, id)| id.0));
        assert_eq!(served, [1000, 1002, 1001]);
        assert!(checks.get() <= 7 && !ready.is_empty());
        assert_eq!(ready.pop(|_| true), Some((1, QueueId(0))));
    }
}
