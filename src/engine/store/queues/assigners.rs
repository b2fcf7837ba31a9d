//! The leader assigns the messages of shared subscriptions to the consumers that request them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use rookery_cluster::partitions::RequestOrigin;

use super::saved::SavedPartition;
use super::turn::LeaderTurn;
use crate::domain::catalog::Catalog;
use crate::domain::queue::QueueId;
use crate::domain::queue::assigner::{Assigner, Take};
use crate::domain::queue::command::{Discard, QueueCommand};
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::state::Queue;

#[derive(Default)]
pub(super) struct Assigners {
    by_queue: BTreeMap<QueueId, Assigner<RequestOrigin>>,
    ready: BTreeSet<QueueId>,
    /// The queues that had declined messages at the last [`Self::prune`].
    with_declined: BTreeSet<QueueId>,
}

impl Assigners {
    pub(super) fn add_request(&mut self, requester: RequestOrigin, take: Take) {
        self.ready.insert(take.queue);
        self.by_queue.entry(take.queue).or_default().add_request(requester, requester.node_id as u32, take);
    }

    /// Schedules the requests that wait for a queue that has changed.
    pub(super) fn mark_ready(&mut self, id: QueueId) {
        if self.by_queue.get(&id).is_some_and(Assigner::has_requests) {
            self.ready.insert(id);
        }
    }

    /// Releases the messages that consumers on failed nodes held.
    pub(super) fn prune(&mut self, saved: &SavedPartition, catalog: &Catalog) {
        // An epoch is the index of the entry that began it, which this node may not have applied yet.
        let has_ended =
            |node, epoch| catalog.applied_index() >= epoch && catalog.epoch_of_node(node) != Some(epoch);
        self.by_queue.retain(|id, assigner| {
            assigner.prune(&saved.machine.queue(*id).unwrap_or_default().state, has_ended)
        });
        self.ready.extend(self.by_queue.keys());
        self.with_declined =
            self.by_queue.iter().filter(|(_, it)| it.has_declined()).map(|(id, _)| *id).collect();
    }

    /// Answers the requests that are ready. Returns whether any must wait for the next turn.
    pub(super) fn serve(&mut self, turn: &mut LeaderTurn<'_>) -> io::Result<bool> {
        if self.ready.is_empty() {
            return Ok(false);
        }
        for id in std::mem::take(&mut self.ready) {
            let Some(assigner) = self.by_queue.get_mut(&id) else { continue };
            let queue = &*turn.saved.machine.queue(id).unwrap_or_default();
            if self.with_declined.remove(&id) {
                drop_undeliverable(id, queue, assigner, turn);
            }
            while let Some(assignment) =
                assigner.next(&queue.state, |requester| turn.actions.has_room(requester.node_id))
                && turn.step()
            {
                let count = (assignment.free.end.number - assignment.free.start.number)
                    .min(assignment.messages_max.into());
                let messages =
                    turn.read(id, queue, assignment.free.start.number, count, assignment.bytes_max)?;
                let page = QueuePage {
                    first: assignment.free.start,
                    messages,
                    has_ledger: turn.has_ledgers(),
                    ..QueuePage::default()
                };
                assigner.answered(&assignment, page.end());
                turn.send_page(assignment.requester, page, false);
            }
            if assigner.next(&queue.state, |_| true).is_some() {
                self.ready.insert(id);
            }
        }
        Ok(!self.ready.is_empty())
    }
}

/// Proposes to drop the messages that are too large for every member.
fn drop_undeliverable(
    id: QueueId,
    queue: &Queue,
    assigner: &Assigner<RequestOrigin>,
    turn: &mut LeaderTurn<'_>,
) {
    let connections: Vec<_> = turn.member_connections(id).collect();
    let ranges: Vec<_> = assigner.undeliverable(&connections).into_iter().collect();
    if !ranges.is_empty() {
        let discard = Discard { ranges, ..Discard::new(DropReason::TooLarge, turn.now) };
        turn.propose(queue.state.created, vec![QueueCommand::Change(id, discard.into())]);
    }
}
