//! A partition: queues, as one deterministic machine.
//!
//! It never reads the disk. New messages stay in memory until its owner saves them, so one that is acknowledged soon is
//! never saved at all. Of the saved ones it knows only their places.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::command::{Backfill, NewHead, QueueBatch, QueueChange, QueueCommand, TrimReason};
use super::message::QueuedMessage;
use super::{QueueId, QueuePosition, SPAN};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

/// What a message in memory costs beside its bytes, and each queue that has it.
const MESSAGE_OVERHEAD_BYTES: usize = 256;
const REFERENCE_BYTES: usize = 48;
/// Most SUBSCRIBE packets of a session that are still to get stored messages; beyond it the oldest gets no more.
const BACKFILLS_MAX: usize = 1024;

/// What is on record of a queue, beside its messages.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueState {
    /// The first message that is not acknowledged.
    pub head: QueuePosition,
    /// The place of the next message.
    pub end: QueuePosition,
    /// The head was published at this time or later.
    pub oldest_at: Timestamp,
    /// A catalog that is as far has its owner, or the session has ended.
    pub created: Stamp,
    /// The newest connection.
    pub connection: Stamp,
    /// Its node, while it lasts.
    pub node: Option<u32>,
    /// Messages with lower numbers may have been sent to an earlier connection.
    pub sent: u64,
    /// Messages that were dropped at its limits.
    pub dropped: u64,
    /// When that last happened.
    pub last_dropped_at: Option<Timestamp>,
    /// Subscriptions that are still to get stored messages.
    pub backfills: Vec<Backfill>,
}

/// A queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Queue {
    /// Equal on all replicas.
    pub state: QueueState,
    /// Its last messages, which this replica has not saved.
    pub unsaved: VecDeque<Arc<QueuedMessage>>,
    /// What this replica has saved.
    pub saved: SavedMessages,
    is_changed: bool,
}

/// The messages of a queue that a replica has saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SavedMessages {
    /// The number of the first.
    pub from: u64,
    /// The number after the last.
    pub to: u64,
    /// Whether some are saved once for several queues.
    pub has_shared: bool,
}

/// What a command has done, for the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueEffect {
    /// The queue has changed.
    Changed,
    /// So many of its messages are dropped; without a reason, because its session has ended.
    Dropped(u64, Option<TrimReason>),
}

/// What is on record of a partition, beside its queues.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PartitionState {
    /// Up to here the spool is in the queues.
    pub taken: Stamp,
    /// By node, when its last epoch ended.
    pub fences: BTreeMap<u32, Stamp>,
    /// Where a new queue begins: after all that were dropped, so that one that is made again takes no place twice.
    pub first_number: u64,
}

/// What has happened to the queues since the last save.
#[derive(Debug)]
pub struct UnsavedChanges {
    /// Those that are gone, with what was saved of them.
    pub dropped: Vec<(QueueId, SavedMessages)>,
    /// Those that have changed.
    pub changed: Vec<(QueueId, Queue)>,
}

/// The queues of a partition.
#[derive(Debug, Clone, Default)]
pub struct Partition {
    /// Equal on all replicas.
    pub state: PartitionState,
    queues: BTreeMap<QueueId, Box<Queue>>,
    changed: Vec<QueueId>,
    dropped: Vec<(QueueId, SavedMessages)>,
    unsaved_bytes: usize,
}

impl QueueState {
    /// Messages that are not acknowledged.
    pub fn messages(&self) -> u64 {
        self.end.number - self.head.number
    }

    /// Their bytes.
    pub fn bytes(&self) -> u64 {
        self.end.offset.saturating_sub(self.head.offset)
    }

    /// A connection is gone without saying how far it has come.
    fn lose_connection(&mut self) {
        if self.node.take().is_some() {
            self.sent = self.sent.max(self.end.number.min(self.head.number + SPAN));
        }
    }

    fn forget_backfills_of(&mut self, newer: &Backfill) {
        self.backfills.retain_mut(|known| {
            known.filters.retain(|filter| known.since > newer.since || !newer.filters.contains(filter));
            !known.filters.is_empty()
        });
    }
}

impl Queue {
    /// The number of the first message that is not saved.
    pub fn first_unsaved(&self) -> u64 {
        self.state.end.number - self.unsaved.len() as u64
    }

    /// Returns how many messages are gone.
    fn move_head(&mut self, NewHead { position, oldest_at }: NewHead) -> u64 {
        let before = self.state.head.number;
        if position.number < before || position.number > self.state.end.number {
            return 0;
        }
        self.unsaved.drain(..position.number.saturating_sub(self.first_unsaved()) as usize);
        self.state.head = position;
        self.state.oldest_at = self.state.oldest_at.max(oldest_at);
        position.number - before
    }

    /// When the head was published, or a time before that.
    pub fn oldest_at(&self) -> Option<Timestamp> {
        match self.first_unsaved() == self.state.head.number {
            true => self.unsaved.front().map(|head| head.at),
            false => Some(self.state.oldest_at),
        }
    }

    fn change(&mut self, change: QueueChange, mut dropped: impl FnMut(u64, TrimReason)) {
        let state = &mut self.state;
        match change {
            QueueChange::Attach { connection, node } if connection > state.connection => {
                state.lose_connection();
                (state.connection, state.node) = (connection, Some(node));
            }
            QueueChange::Detach { connection, sent } if connection >= state.connection => {
                if connection > state.connection {
                    state.lose_connection();
                }
                (state.connection, state.node) = (connection, None);
                state.sent = state.sent.max(sent.min(state.end.number));
            }
            QueueChange::Progress(head) => drop(self.move_head(head)),
            QueueChange::Trim(head, reason, at) => {
                let messages = self.move_head(head);
                if messages > 0 && reason != TrimReason::Purged {
                    (self.state.dropped, self.state.last_dropped_at) =
                        (self.state.dropped + messages, Some(at));
                }
                dropped(messages, reason);
            }
            QueueChange::Backfill(backfill) => {
                state.forget_backfills_of(&backfill);
                if state.backfills.len() == BACKFILLS_MAX {
                    state.backfills.remove(0);
                }
                state.backfills.push(backfill);
            }
            QueueChange::EndBackfill(backfill) => state.forget_backfills_of(&backfill),
            QueueChange::Attach { .. } | QueueChange::Detach { .. } | QueueChange::Drop => {}
        }
    }
}

impl Partition {
    /// As it was saved: each queue with whether it shares messages.
    pub fn restored(
        state: PartitionState,
        queues: impl Iterator<Item = (QueueId, QueueState, bool)>,
    ) -> Self {
        let queues = queues.map(|(id, state, has_shared)| {
            let saved = SavedMessages { from: state.head.number, to: state.end.number, has_shared };
            (id, Box::new(Queue { state, saved, ..Queue::default() }))
        });
        Self { state, queues: queues.collect(), ..Self::default() }
    }

    /// A queue, unless it has never had a message or a connection.
    pub fn queue(&self, id: QueueId) -> Option<&Queue> {
        self.queues.get(&id).map(|queue| &**queue)
    }

    /// All queues in order.
    pub fn queues(&self) -> impl Iterator<Item = (QueueId, &Queue)> {
        self.queues.iter().map(|(id, queue)| (*id, &**queue))
    }

    /// About how much memory a save frees, or would have if nothing had been acknowledged.
    pub fn unsaved_bytes(&self) -> usize {
        self.unsaved_bytes
    }

    /// Applies commands. `origin` is the node that has submitted them and an entry of the catalog within its epoch
    /// ([`Stamp::entry`]); the leader's own have none.
    pub fn apply(
        &mut self,
        origin: Option<(u32, u128)>,
        QueueBatch { stamp, commands }: QueueBatch,
        mut effect: impl FnMut(QueueId, QueueEffect),
    ) {
        let fence = |node| self.state.fences.get(&node).map_or(0, |fence| fence.entry());
        let is_late = origin.is_some_and(|(node, epoch)| epoch < fence(node));
        for command in commands {
            match command {
                QueueCommand::Append(..) if is_late => {}
                QueueCommand::Append(queues, message) => {
                    self.unsaved_bytes +=
                        message.bytes() + MESSAGE_OVERHEAD_BYTES + queues.len() * REFERENCE_BYTES;
                    for id in queues {
                        let Queue { state, unsaved, .. } = self.changing(id, stamp);
                        if state.messages() == 0 {
                            state.oldest_at = message.at;
                        }
                        state.end = state.end.after(&message);
                        unsaved.push_back(Arc::clone(&message));
                        effect(id, QueueEffect::Changed);
                    }
                }
                QueueCommand::Change(id, change) => self.change(id, change, stamp, &mut effect),
                QueueCommand::Fence(node, stamp) => self.fence(node, stamp, &mut effect),
                QueueCommand::Taken(stamp) => self.state.taken = self.state.taken.max(stamp),
            }
        }
    }

    fn changing(&mut self, id: QueueId, created: Stamp) -> &mut Queue {
        let first = QueuePosition { number: self.state.first_number, offset: 0 };
        let new = || QueueState { head: first, end: first, created, ..QueueState::default() };
        let queue =
            self.queues.entry(id).or_insert_with(|| Box::new(Queue { state: new(), ..Queue::default() }));
        if !std::mem::replace(&mut queue.is_changed, true) {
            self.changed.push(id);
        }
        queue
    }

    fn change(
        &mut self,
        id: QueueId,
        change: QueueChange,
        stamp: Stamp,
        effect: &mut impl FnMut(QueueId, QueueEffect),
    ) {
        let makes = matches!(change, QueueChange::Attach { .. } | QueueChange::Backfill(_));
        if change == QueueChange::Drop {
            if let Some(queue) = self.queues.remove(&id) {
                self.state.first_number = self.state.first_number.max(queue.state.end.number);
                self.dropped.push((id, queue.saved));
                effect(id, QueueEffect::Dropped(queue.state.messages(), None));
            }
        } else if makes || self.queues.contains_key(&id) {
            let dropped = |messages, reason| effect(id, QueueEffect::Dropped(messages, Some(reason)));
            self.changing(id, stamp).change(change, dropped);
            effect(id, QueueEffect::Changed);
        }
    }

    fn fence(&mut self, node: u32, stamp: Stamp, effect: &mut impl FnMut(QueueId, QueueEffect)) {
        self.state.fences.entry(node).and_modify(|known| *known = stamp.max(*known)).or_insert(stamp);
        let is_lost = |queue: &Queue| queue.state.node == Some(node) && queue.state.connection < stamp;
        let lost: Vec<QueueId> =
            self.queues().filter(|(_, queue)| is_lost(queue)).map(|(id, _)| id).collect();
        for id in lost {
            self.changing(id, stamp).state.lose_connection();
            effect(id, QueueEffect::Changed);
        }
    }

    /// What a save has to do. From now on all messages count as saved.
    pub fn take_changes(&mut self) -> UnsavedChanges {
        let mut changed = Vec::with_capacity(self.changed.len());
        for id in std::mem::take(&mut self.changed) {
            let Some(queue) = self.queues.get_mut(&id).filter(|queue| queue.is_changed) else { continue };
            let (state, unsaved) = (queue.state.clone(), std::mem::take(&mut queue.unsaved));
            changed.push((id, Queue { state, unsaved, saved: queue.saved, is_changed: true }));
            let has_shared = queue.saved.has_shared && queue.state.head.number < queue.saved.to;
            queue.saved =
                SavedMessages { from: queue.state.head.number, to: queue.state.end.number, has_shared };
            queue.is_changed = false;
        }
        self.unsaved_bytes = 0;
        UnsavedChanges { dropped: std::mem::take(&mut self.dropped), changed }
    }

    /// Some messages of a queue were saved once for several. Returns whether any that it has saved are.
    pub fn note_shared(&mut self, id: QueueId, has_shared: bool) -> bool {
        self.queues.get_mut(&id).is_some_and(|queue| {
            queue.saved.has_shared |= has_shared;
            queue.saved.has_shared
        })
    }
}
