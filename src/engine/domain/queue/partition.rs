//! A partition: a set of queues as one deterministic state machine.
//!
//! The state machine never reads the disk. New messages stay in memory until the next checkpoint, so a message that is
//! acknowledged quickly is never saved. For saved messages, the state machine knows only the positions.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_thresholds::Threshold;

use super::command::{Discard, NewHead, QueueBatch, QueueChange, QueueCommand, Transfer};
use super::envelope::AppendPosition;
use super::invariants::Watermarks;
use super::ledger::DropReason;
use super::once::PublishTag;
use super::state::{Queue, QueueState, SavedMessages};
use super::table::QueueTable;
use super::{QueueId, QueuePosition, QueuedMessage, SESSION_IDENTIFIERS};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;

/// The memory overhead of one message, and of each queue's reference to the message.
const MESSAGE_OVERHEAD_BYTES: usize = 256;
const REFERENCE_BYTES: usize = 48;
/// What an envelope adds to a saved copy of its message.
const ENVELOPE_BYTES: usize = 64;
/// A message is saved once for several queues if that saves at least this many bytes.
const SHARED_FROM_BYTES: Threshold = Threshold::new(4096, 64);

/// The effect of a command on a queue, which the leader reacts to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueEffect {
    /// The queue has changed.
    Changed,
    /// This many messages were dropped. With [`DropReason::SessionEnded`], the whole queue was deleted.
    Dropped(u64, DropReason),
}

/// The replicated state of a partition, apart from its queues.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PartitionState {
    /// The spool has been consumed up to this stamp.
    pub taken: Stamp,
    /// When the last epoch of each node ended.
    pub fences: BTreeMap<u32, Stamp>,
    /// The lowest message number of a new queue. It follows all deleted queues, so a recreated queue reuses no
    /// position.
    pub first_number: u64,
    /// The total by which recoveries have raised all message numbers. Saved pages keep their keys.
    pub shift: u64,
    /// The term of new messages for outputs. While it is 0, each queue has a term of its own.
    pub term: u64,
    /// Whether [`QueueCommand::BeginLedgers`] was applied, so that all nodes understand format 4.
    pub has_ledgers: bool,
    /// Whether [`QueueCommand::BeginOutputSharing`] was applied.
    pub has_output_sharing: bool,
}

impl PartitionState {
    /// Whether a checkpoint writes a message only once if it is in this many queues.
    pub fn saves_once(&self, message: &QueuedMessage, queues: usize) -> bool {
        (self.has_output_sharing || message.envelope.is_none())
            && queues.saturating_sub(1) * message.bytes() >= SHARED_FROM_BYTES.get()
    }
}

/// The changes to the queues since the last checkpoint.
#[derive(Debug)]
pub struct UnsavedChanges {
    /// Deleted queues, with the range of their saved messages.
    pub dropped: Vec<(QueueId, SavedMessages)>,
    /// Modified queues.
    pub changed: Vec<(QueueId, Queue)>,
}

/// The queues of a partition.
#[derive(Debug, Clone, Default)]
pub struct Partition {
    /// Equal on all replicas.
    pub state: PartitionState,
    queues: QueueTable,
    /// The queues that have a connection.
    attached: BTreeSet<QueueId>,
    /// See [`Self::retained_bytes`].
    retained_bytes: u64,
    changed: Vec<QueueId>,
    dropped: Vec<(QueueId, SavedMessages)>,
    unsaved_bytes: usize,
}

impl Partition {
    /// Restores a saved partition. The flag of each queue is [`SavedMessages::has_shared`].
    ///
    /// # Errors
    /// The first error of `queues`.
    pub fn restored<E>(
        state: PartitionState,
        queues: impl Iterator<Item = Result<(QueueId, QueueState, bool), E>>,
    ) -> Result<Self, E> {
        let mut partition = Self { state, ..Self::default() };
        for found in queues {
            let (id, state, has_shared) = found?;
            let saved = SavedMessages { from: state.head.number, to: state.end.number, has_shared };
            let queue = Queue { state, saved, ..Queue::default() };
            partition.attached.extend(queue.state.node.map(|_| id));
            partition.retained_bytes += retained_bytes(&queue);
            partition.queues.insert(id, queue);
        }
        Ok(partition)
    }

    /// A queue, unless it has never had a message or a connection. An idle queue is returned as a copy.
    #[inline]
    pub fn queue(&self, id: QueueId) -> Option<Cow<'_, Queue>> {
        visits::note();
        self.queues.get(id)
    }

    /// All queues in order.
    pub fn queues(&self) -> impl Iterator<Item = (QueueId, Cow<'_, Queue>)> {
        self.queues_from(QueueId(0))
    }

    /// The queues from `first` on, in order.
    pub fn queues_from(&self, first: QueueId) -> impl Iterator<Item = (QueueId, Cow<'_, Queue>)> {
        self.queues.range(first).inspect(|_| visits::note())
    }

    /// The bytes from the head to the end of all queues. They include messages that were acknowledged out of order.
    pub fn retained_bytes(&self) -> u64 {
        self.retained_bytes
    }

    /// An upper estimate of the memory that a checkpoint frees, including the copies that it makes for outputs.
    /// Acknowledgements do not lower the estimate.
    pub fn unsaved_bytes(&self) -> usize {
        self.unsaved_bytes
    }

    /// Applies a batch. `origin` is the submitting node and a catalog entry within that node's epoch
    /// ([`Stamp::entry`]); it is `None` for the leader's own commands.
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
                QueueCommand::Append(queues, message) => self.append(&queues, message, stamp, &mut effect),
                QueueCommand::Transfer(transfer) => self.transfer(transfer, stamp, &mut effect),
                QueueCommand::BeginLedgers => self.state.has_ledgers = true,
                QueueCommand::BeginOutputSharing => self.state.has_output_sharing = true,
                QueueCommand::Change(id, change) => self.change(id, change, stamp, &mut effect),
                QueueCommand::BeginTerm(term) => self.state.term = term,
                QueueCommand::Fence(node, stamp) => self.fence(node, stamp, &mut effect),
                QueueCommand::Taken(stamp) => self.state.taken = self.state.taken.max(stamp),
            }
        }
    }

    fn transfer(&mut self, transfer: Transfer, stamp: Stamp, effect: &mut impl FnMut(QueueId, QueueEffect)) {
        let Transfer { from, place, to, message } = transfer;
        if !self.queue(from).is_some_and(|queue| queue.state.has(place.start)) {
            return;
        }
        if from != to || !self.state.has_ledgers {
            self.change(from, QueueChange::Acknowledge(vec![place], message.at), stamp, effect);
        } else if !self.modify(from, stamp, |queue| queue.take_for_requeue(place, &message)) {
            return effect(from, QueueEffect::Changed);
        }
        self.append(&[to], message, stamp, effect);
    }

    fn append(
        &mut self,
        queues: &[QueueId],
        mut message: Arc<QueuedMessage>,
        stamp: Stamp,
        effect: &mut impl FnMut(QueueId, QueueEffect),
    ) {
        self.unsaved_bytes += message.bytes() + MESSAGE_OVERHEAD_BYTES + queues.len() * REFERENCE_BYTES;
        let term = self.state.term;
        if message.envelope.is_some() {
            if !self.state.saves_once(&message, queues.len()) {
                self.unsaved_bytes += queues.len().saturating_sub(1) * (message.bytes() + ENVELOPE_BYTES);
            }
            let place = AppendPosition { term, number: 0 };
            Arc::make_mut(&mut message).envelope.iter_mut().for_each(|it| it.place = place);
        }
        for id in queues {
            let queue = self.queue_mut(*id, stamp);
            if term != 0 && message.envelope.is_some() {
                queue.state.term = term;
            }
            let before = retained_bytes(queue);
            queue.append(&message);
            let added = retained_bytes(queue) - before;
            self.retained_bytes += added;
            effect(*id, QueueEffect::Changed);
        }
    }

    /// Records a QoS 2 message and returns whether it is new. The record is kept under the publisher's queue ID, so
    /// that it is deleted with the publisher's session.
    fn is_new(
        &mut self,
        tag: &PublishTag,
        stamp: Stamp,
        effect: &mut impl FnMut(QueueId, QueueEffect),
    ) -> bool {
        let id = tag.publisher.queue;
        let exchanges = self.queue_mut(id, stamp).state.exchanges.get_or_insert_default();
        let is_new = exchanges.seen.insert(tag);
        if exchanges.home.replace(tag.publisher.partition).is_none() {
            effect(id, QueueEffect::Changed);
        }
        is_new
    }

    fn queue_mut(&mut self, id: QueueId, created: Stamp) -> &mut Queue {
        // Align the first number so that the first packet identifier is 1, as clients expect.
        let first = QueuePosition {
            number: self.state.first_number.next_multiple_of(SESSION_IDENTIFIERS),
            offset: 0,
        };
        let new = || QueueState { head: first, end: first, created, ..QueueState::default() };
        let queue = self.queues.get_or_insert_with(id, || Queue { state: new(), ..Queue::default() });
        if !std::mem::replace(&mut queue.is_changed, true) {
            self.changed.push(id);
        }
        if self.state.has_ledgers {
            queue.open_ledger();
        }
        queue
    }

    /// Changes a queue, and keeps the totals of the partition current.
    fn modify<T>(&mut self, id: QueueId, created: Stamp, change: impl FnOnce(&mut Queue) -> T) -> T {
        let queue = self.queue_mut(id, created);
        let (bytes_before, was_attached) = (retained_bytes(queue), queue.state.node.is_some());
        let result = change(queue);
        let (bytes, is_attached) = (retained_bytes(queue), queue.state.node.is_some());
        self.retained_bytes = self.retained_bytes + bytes - bytes_before;
        if is_attached && !was_attached {
            self.attached.insert(id);
        } else if was_attached && !is_attached {
            self.attached.remove(&id);
        }
        result
    }

    fn change(
        &mut self,
        id: QueueId,
        change: QueueChange,
        stamp: Stamp,
        effect: &mut impl FnMut(QueueId, QueueEffect),
    ) {
        let creates_queue = matches!(
            change,
            QueueChange::Attach { .. } | QueueChange::Backfill(_) | QueueChange::Overflow(_)
        );
        if change == QueueChange::Drop {
            if let Some(mut queue) = self.queues.remove(id) {
                self.state.first_number = self.state.first_number.max(queue.state.end.number);
                self.dropped.push((id, queue.saved));
                self.attached.remove(&id);
                self.retained_bytes -= retained_bytes(&queue);
                let end = NewHead { position: queue.state.end, oldest_at: Timestamp::default() };
                let all = Discard::before(end, DropReason::SessionEnded, Timestamp::default());
                effect(id, QueueEffect::Dropped(queue.drop_messages(&all), all.reason));
            }
        } else if creates_queue || self.queues.contains(id) {
            let dropped = |messages, reason| effect(id, QueueEffect::Dropped(messages, reason));
            self.modify(id, stamp, |queue| {
                let before = cfg!(debug_assertions).then(|| Watermarks::of(&queue.state));
                queue.change(change, dropped);
                debug_assert!(
                    before.is_none_or(|before| before.is_reached_by(&queue.state)),
                    "queue {id} moved backwards from {before:?}"
                );
            });
            effect(id, QueueEffect::Changed);
        }
    }

    fn fence(&mut self, node: u32, stamp: Stamp, effect: &mut impl FnMut(QueueId, QueueEffect)) {
        self.state.fences.entry(node).and_modify(|known| *known = stamp.max(*known)).or_insert(stamp);
        let is_lost = |queue: &Queue| queue.state.node == Some(node) && queue.state.connection < stamp;
        let lost: Vec<QueueId> = self
            .attached
            .iter()
            .copied()
            .filter(|id| self.queue(*id).as_deref().is_some_and(is_lost))
            .collect();
        for id in lost {
            self.modify(id, stamp, |queue| queue.state.lose_connection());
            effect(id, QueueEffect::Changed);
        }
    }

    /// Takes the changes that a checkpoint must write. From now on all messages count as saved.
    pub fn take_changes(&mut self) -> UnsavedChanges {
        // In the order of their keys, neighbouring queues share the blocks that the checkpoint reads.
        self.changed.sort_unstable();
        self.dropped.sort_by_key(|(id, _)| *id);
        let mut changed = Vec::with_capacity(self.changed.len());
        for id in std::mem::take(&mut self.changed) {
            let Some(queue) = self.queues.unpacked_mut(id).filter(|queue| queue.is_changed) else { continue };
            let state = queue.state.clone();
            let unsaved = std::mem::take(&mut queue.unsaved);
            changed.push((id, Queue { state, unsaved, saved: queue.saved, is_changed: true }));
            let has_shared = queue.saved.has_shared && queue.state.head.number < queue.saved.to;
            queue.saved =
                SavedMessages { from: queue.state.head.number, to: queue.state.end.number, has_shared };
            queue.is_changed = false;
        }
        self.unsaved_bytes = 0;
        UnsavedChanges { dropped: std::mem::take(&mut self.dropped), changed }
    }

    /// Ends the checkpoint of a queue from [`Self::take_changes`], and records whether shared messages were saved for
    /// the queue. Returns whether the queue now has any.
    pub fn finish_saving(&mut self, id: QueueId, has_shared: bool) -> bool {
        let Some(queue) = self.queues.unpacked_mut(id) else { return false };
        queue.saved.has_shared |= has_shared;
        let has_shared = queue.saved.has_shared;
        self.queues.pack(id);
        has_shared
    }
}

fn retained_bytes(queue: &Queue) -> u64 {
    queue.state.end.offset.saturating_sub(queue.state.head.offset)
}
