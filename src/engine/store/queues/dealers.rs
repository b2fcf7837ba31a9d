//! The leader deals the queues of groups to the threads that ask for their members.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use rookery_cluster::partitions::Asker;

use super::saved::SavedPartition;
use super::turn::LeaderTurn;
use crate::domain::catalog::Catalog;
use crate::domain::queue::QueueId;
use crate::domain::queue::dealer::{Dealer, Take};
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::state::Queue;
use crate::store::wire::queue_request::QueueAnswer;

#[derive(Default)]
pub(super) struct Dealers {
    by_queue: BTreeMap<QueueId, Dealer<Asker>>,
    due: BTreeSet<QueueId>,
}

impl Dealers {
    pub(super) fn ask(&mut self, asker: Asker, take: Take) {
        self.due.insert(take.queue);
        self.by_queue.entry(take.queue).or_default().ask(asker, asker.node_id as u32, take);
    }

    /// The queue has changed.
    pub(super) fn look_at(&mut self, id: QueueId) {
        if self.by_queue.get(&id).is_some_and(Dealer::is_asked) {
            self.due.insert(id);
        }
    }

    /// Frees what lost nodes held.
    pub(super) fn tidy(&mut self, saved: &SavedPartition, catalog: &Catalog) {
        // An epoch is the index of the entry that began it, which this node may not have applied yet.
        let has_ended =
            |node, epoch| catalog.applied_index() >= epoch && catalog.epoch_of_node(node) != Some(epoch);
        let unused = Queue::default();
        self.by_queue
            .retain(|id, dealer| dealer.tidy(&saved.machine.queue(*id).unwrap_or(&unused).state, has_ended));
        self.due.extend(self.by_queue.keys());
    }

    /// Returns whether some could not be served yet.
    pub(super) fn serve(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
        if self.due.is_empty() {
            return Ok(false);
        }
        let unused = Queue::default();
        for id in std::mem::take(&mut self.due) {
            let Some(dealer) = self.by_queue.get_mut(&id) else { continue };
            let queue = turn.saved.machine.queue(id).unwrap_or(&unused);
            while let Some(deal) = dealer.next(&queue.state, |asker| turn.actions.has_room(asker.node_id))
                && turn.step()
            {
                let count = (deal.free.end.number - deal.free.start.number).min(deal.messages_max.into());
                let messages = turn.read((id, queue), deal.free.start.number, count, deal.bytes_max)?;
                let page = QueuePage { first: deal.free.start, messages, ..QueuePage::default() };
                dealer.answered(&deal, page.end());
                turn.actions.answer(deal.asker, QueueAnswer { page, ..QueueAnswer::default() }.encode());
            }
            if dealer.next(&queue.state, |_| true).is_some() {
                self.due.insert(id);
            }
        }
        Ok(!self.due.is_empty())
    }
}
