//! A partition: queues, as one deterministic machine.
//!
//! It never reads the disk. New messages stay in memory until its owner saves them, so one that is acknowledged soon is
//! never saved at all. Of the saved ones it knows only their places.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::command::{QueueBatch, QueueChange, QueueCommand, Transfer, TrimReason};
use super::once::PublishTag;
use super::state::{Queue, QueueState, SavedMessages};
use super::{IDENTIFIERS, QueueId, QueuePosition, QueuedMessage};
use crate::domain::stamp::Stamp;

/// What a message in memory costs beside its bytes, and each queue that has it.
const MESSAGE_OVERHEAD_BYTES: usize = 256;
const REFERENCE_BYTES: usize = 48;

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
    /// By how much all numbers were raised when it was continued from a survivor. Saved pages keep their keys.
    pub shift: u64,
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
        let mut commands = commands.into_iter();
        while let Some(command) = commands.next() {
            match command {
                QueueCommand::Append(..) | QueueCommand::Once(..) if is_late => {}
                QueueCommand::Once(tag, appends) => {
                    if !self.is_new(&tag, stamp, &mut effect) {
                        commands.by_ref().take(appends as usize).for_each(drop);
                    }
                }
                QueueCommand::Append(queues, message) => self.append(&queues, &message, stamp, &mut effect),
                QueueCommand::Transfer(Transfer { from, place, to, message }) => {
                    if self.queue(from).is_some_and(|queue| queue.state.has(place.start)) {
                        self.change(
                            from,
                            QueueChange::Acknowledge(vec![place], message.at),
                            stamp,
                            &mut effect,
                        );
                        self.append(&[to], &message, stamp, &mut effect);
                    }
                }
                QueueCommand::Change(id, change) => self.change(id, change, stamp, &mut effect),
                QueueCommand::Fence(node, stamp) => self.fence(node, stamp, &mut effect),
                QueueCommand::Taken(stamp) => self.state.taken = self.state.taken.max(stamp),
            }
        }
    }

    fn append(
        &mut self,
        queues: &[QueueId],
        message: &Arc<QueuedMessage>,
        stamp: Stamp,
        effect: &mut impl FnMut(QueueId, QueueEffect),
    ) {
        // Each output has an envelope of its own.
        let each_bytes = if message.envelope.is_some() { MESSAGE_OVERHEAD_BYTES } else { REFERENCE_BYTES };
        self.unsaved_bytes += message.bytes() + MESSAGE_OVERHEAD_BYTES + queues.len() * each_bytes;
        for id in queues {
            self.changing(*id, stamp).append(message);
            effect(*id, QueueEffect::Changed);
        }
    }

    /// Notes a message with QoS 2 under the id of its publisher's queue, so that the note ends with that session.
    fn is_new(
        &mut self,
        tag: &PublishTag,
        stamp: Stamp,
        effect: &mut impl FnMut(QueueId, QueueEffect),
    ) -> bool {
        let id = tag.publisher.queue;
        let exchanges = self.changing(id, stamp).state.exchanges.get_or_insert_default();
        let is_new = exchanges.seen.insert(tag);
        if exchanges.home.replace(tag.publisher.partition).is_none() {
            effect(id, QueueEffect::Changed);
        }
        is_new
    }

    fn changing(&mut self, id: QueueId, created: Stamp) -> &mut Queue {
        // So that the first packet identifier is 1, as clients are used to.
        let first =
            QueuePosition { number: self.state.first_number.next_multiple_of(IDENTIFIERS), offset: 0 };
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
