//! The leader's side of outputs: a node asks for the messages from a place on, and is answered when there are any.
//!
//! Nothing is on record of who reads. A reader begins at the head and sends in order, so two that overlap for a moment
//! cause repetitions at worst.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use rookery_cluster::partitions::Asker;

use super::turn::LeaderTurn;
use crate::domain::catalog::Catalog;
use crate::domain::queue::QueueId;
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::state::Queue;
use crate::store::wire::queue_request::{QueueAnswer, QueueRead};

/// Requests that may wait for one queue. Beyond it the oldest is answered without messages, and asks again if it still
/// wants to.
const WAITING_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Readers {
    waiting: BTreeMap<QueueId, Vec<(Asker, QueueRead)>>,
    due: BTreeSet<QueueId>,
}

impl Readers {
    pub(super) fn ask(&mut self, asker: Asker, read: QueueRead) {
        self.due.insert(read.queue);
        self.waiting.entry(read.queue).or_default().push((asker, read));
    }

    /// The queue has changed.
    pub(super) fn look_at(&mut self, id: QueueId) {
        if self.waiting.contains_key(&id) {
            self.due.insert(id);
        }
    }

    /// Ends the waiting for outputs that this node does not know: they are deleted, or their reader asks again.
    pub(super) fn tidy(&mut self, catalog: &Catalog) {
        for (id, waiting) in self.waiting.iter_mut().filter(|(id, _)| catalog.output_of_queue(**id).is_none())
        {
            waiting.iter_mut().for_each(|(_, read)| read.waits = false);
            self.due.insert(*id);
        }
    }

    /// Returns whether some could not be served yet.
    pub(super) fn serve(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
        let unused = Queue::default();
        for id in std::mem::take(&mut self.due) {
            let queue = turn.saved.machine.queue(id).unwrap_or(&unused);
            let (state, mut left) = (&queue.state, Vec::new());
            let waiting = self.waiting.remove(&id).unwrap_or_default();
            let surplus = waiting.len().saturating_sub(WAITING_MAX);
            for (age, (asker, read)) in waiting.into_iter().enumerate() {
                // A place beyond the end is of a queue that was lost, and has begun anew.
                let first =
                    read.from.filter(|from| (state.head..=state.end).contains(from)).unwrap_or(state.head);
                let count = (state.end.number - first.number).min(read.messages_max.into());
                if count == 0 && read.waits && age >= surplus {
                    left.push((asker, read));
                } else if turn.actions.has_room(asker.node_id) && turn.step() {
                    let messages = turn.read((id, queue), first.number, count, read.bytes_max)?;
                    let page = QueuePage { first, messages, sent: 0, exchanges: state.exchanges.clone() };
                    turn.actions.answer(asker, QueueAnswer { page, ..QueueAnswer::default() }.encode());
                } else {
                    left.push((asker, read));
                    self.due.insert(id);
                }
            }
            if !left.is_empty() {
                self.waiting.insert(id, left);
            }
        }
        Ok(!self.due.is_empty())
    }
}
