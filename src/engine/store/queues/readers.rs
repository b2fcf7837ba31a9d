//! The leader's side of outputs: a node long-polls for the messages from a position on.
//!
//! The partition does not record its readers. A reader starts at the head and sends in order, so two readers that
//! briefly overlap cause at worst duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use rookery_cluster::partitions::RequestOrigin;

use super::turn::LeaderTurn;
use crate::domain::catalog::Catalog;
use crate::domain::queue::QueueId;
use crate::domain::queue::feed::QueuePage;
use crate::store::wire::queue_request::QueueRead;

/// The maximum number of waiting requests per queue. Beyond this limit, the oldest request gets an empty page, and its
/// reader may retry.
const WAITING_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Readers {
    waiting: BTreeMap<QueueId, Vec<(RequestOrigin, QueueRead)>>,
    ready: BTreeSet<QueueId>,
}

impl Readers {
    pub(super) fn add_request(&mut self, requester: RequestOrigin, read: QueueRead) {
        self.ready.insert(read.queue);
        self.waiting.entry(read.queue).or_default().push((requester, read));
    }

    /// Schedules the reads that wait for a queue that has changed.
    pub(super) fn mark_ready(&mut self, id: QueueId) {
        if self.waiting.contains_key(&id) {
            self.ready.insert(id);
        }
    }

    /// Ends the long polls of outputs that this node does not know. If such an output exists, its reader retries.
    pub(super) fn prune(&mut self, catalog: &Catalog) {
        for (id, waiting) in self.waiting.iter_mut().filter(|(id, _)| catalog.output_of_queue(**id).is_none())
        {
            waiting.iter_mut().for_each(|(_, read)| read.waits = false);
            self.ready.insert(*id);
        }
    }

    /// Answers the reads that are ready. Returns whether any must wait for the next turn.
    pub(super) fn serve(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
        for id in std::mem::take(&mut self.ready) {
            let queue = &*turn.saved.machine.queue(id).unwrap_or_default();
            let state = &queue.state;
            let mut left = Vec::new();
            let waiting = self.waiting.remove(&id).unwrap_or_default();
            let surplus = waiting.len().saturating_sub(WAITING_MAX);
            for (age, (requester, read)) in waiting.into_iter().enumerate() {
                // A position beyond the end belongs to a queue that was lost and has been recreated.
                let first =
                    read.from.filter(|from| (state.head..=state.end).contains(from)).unwrap_or(state.head);
                let count = (state.end.number - first.number).min(read.messages_max.into());
                if count == 0 && read.waits && age >= surplus {
                    left.push((requester, read));
                } else if turn.actions.has_room(requester.node_id) && turn.step() {
                    let messages = turn.read(id, queue, first.number, count, read.bytes_max)?;
                    let page = QueuePage {
                        first,
                        messages,
                        exchanges: state.exchanges.clone(),
                        ..QueuePage::default()
                    };
                    // A message from the disk is part of a stored page, which a slow reader must not keep in memory.
                    let is_in_memory = first.number >= queue.first_unsaved();
                    turn.send_page(requester, page, is_in_memory);
                } else {
                    left.push((requester, read));
                    self.ready.insert(id);
                }
            }
            if !left.is_empty() {
                self.waiting.insert(id, left);
            }
        }
        Ok(!self.ready.is_empty())
    }
}
