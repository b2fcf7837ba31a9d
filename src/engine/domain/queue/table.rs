//! The queues of one partition. Most belong to sleeping devices, and are [packed](crate::domain::packed).
//!
//! A change unpacks a queue, and the next checkpoint packs it again. Whether a queue is packed is not observable.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use super::ledger::{DropHistory, DropReason, QueueLedger};
use super::state::{Queue, QueueState, SavedMessages};
use super::{QueueId, QueuePosition};
use crate::domain::packed::{Pack, PackKey, PackedMap, pack_fields};

#[derive(Debug, Clone, Default)]
pub(super) struct QueueTable {
    whole: BTreeMap<QueueId, Box<Queue>>,
    /// An unpacked queue keeps its outdated row, because replacing a row costs less than removing and adding it.
    packed: PackedMap<QueueId, IdleQueue>,
}

impl QueueTable {
    pub(super) fn contains(&self, id: QueueId) -> bool {
        self.whole.contains_key(&id) || self.packed.contains_key(&id)
    }

    #[inline]
    pub(super) fn get(&self, id: QueueId) -> Option<Cow<'_, Queue>> {
        match self.whole.get(&id) {
            Some(queue) => Some(Cow::Borrowed(queue)),
            None => self.packed.get(&id).map(|idle| Cow::Owned(idle.0)),
        }
    }

    /// The queues from `first` on, in order.
    pub(super) fn range(&self, first: QueueId) -> impl Iterator<Item = (QueueId, Cow<'_, Queue>)> {
        let (mut whole, mut packed) =
            (self.whole.range(first..).peekable(), self.packed.range(first..).peekable());
        std::iter::from_fn(move || {
            let next_packed = packed.peek().map(|(id, _)| *id);
            let Some((id, queue)) = whole.next_if(|(id, _)| next_packed.is_none_or(|next| **id <= next))
            else {
                return packed.next().map(|(id, idle)| (id, Cow::Owned(idle.0)));
            };
            packed.next_if(|(outdated, _)| outdated == id);
            Some((*id, Cow::Borrowed(&**queue)))
        })
    }

    /// Unpacks or creates a queue.
    #[inline]
    pub(super) fn get_or_insert_with(&mut self, id: QueueId, new: impl FnOnce() -> Queue) -> &mut Queue {
        self.whole.entry(id).or_insert_with(|| Box::new(self.packed.get(&id).map_or_else(new, |idle| idle.0)))
    }

    /// A queue that is not packed. That includes every queue that has changed since it was last packed.
    pub(super) fn unpacked_mut(&mut self, id: QueueId) -> Option<&mut Queue> {
        self.whole.get_mut(&id).map(|queue| &mut **queue)
    }

    /// Adds a queue with an unused ID.
    pub(super) fn insert(&mut self, id: QueueId, queue: Queue) {
        if IdleQueue::accepts(&queue) {
            self.packed.insert(&id, &IdleQueue(queue));
        } else {
            self.whole.insert(id, Box::new(queue));
        }
    }

    /// Packs a queue if it is idle.
    pub(super) fn pack(&mut self, id: QueueId) {
        if let Entry::Occupied(entry) = self.whole.entry(id)
            && IdleQueue::accepts(entry.get())
        {
            self.packed.insert(&id, &IdleQueue(*entry.remove()));
        }
    }

    pub(super) fn remove(&mut self, id: QueueId) -> Option<Queue> {
        let queue = self.whole.remove(&id).map(|queue| *queue).or_else(|| Some(self.packed.get(&id)?.0));
        self.packed.remove(&id);
        queue
    }
}

/// A queue that [`Self::accepts`].
#[derive(Debug, Clone)]
struct IdleQueue(Queue);

impl IdleQueue {
    /// Whether the queue is detached, is completely saved, and has none of the rare parts of variable size.
    fn accepts(Queue { state, unsaved, is_changed, .. }: &Queue) -> bool {
        !is_changed
            && unsaved.is_empty()
            && state.node.is_none()
            && state.backfills.is_empty()
            && state.exchanges.is_none()
            && state.drop_history().is_none_or(|drops| drops.missed.is_empty())
    }
}

/// The omitted fields have the values that [`IdleQueue::accepts`] requires.
impl Pack for IdleQueue {
    fn pack(&self, bytes: &mut Vec<u8>) {
        let Queue { state, unsaved: _, saved, is_changed: _ } = &self.0;
        let QueueState {
            head,
            end,
            oldest_at,
            created,
            connection,
            node: _,
            sent,
            dropped,
            last_dropped_at,
            backfills: _,
            term,
            exchanges: _,
            ledger,
        } = state;
        head.pack(bytes);
        end.pack(bytes);
        oldest_at.pack(bytes);
        created.pack(bytes);
        connection.pack(bytes);
        sent.pack(bytes);
        dropped.pack(bytes);
        last_dropped_at.pack(bytes);
        term.pack(bytes);
        ledger.pack(bytes);
        saved.pack(bytes);
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        let state = QueueState {
            head: Pack::unpack(bytes),
            end: Pack::unpack(bytes),
            oldest_at: Pack::unpack(bytes),
            created: Pack::unpack(bytes),
            connection: Pack::unpack(bytes),
            node: None,
            sent: Pack::unpack(bytes),
            dropped: Pack::unpack(bytes),
            last_dropped_at: Pack::unpack(bytes),
            backfills: Box::default(),
            term: Pack::unpack(bytes),
            exchanges: None,
            ledger: Pack::unpack(bytes),
        };
        Self(Queue { state, unsaved: VecDeque::new(), saved: Pack::unpack(bytes), is_changed: false })
    }
}

/// Only for a history without missed values.
impl Pack for Box<DropHistory> {
    fn pack(&self, bytes: &mut Vec<u8>) {
        let DropHistory { counts, last_reason, missed: _, resends } = &**self;
        counts.iter().for_each(|count| count.pack(bytes));
        last_reason.map(|reason| reason as u8).pack(bytes);
        resends.pack(bytes);
    }

    fn unpack(bytes: &mut &[u8]) -> Self {
        Self::new(DropHistory {
            counts: std::array::from_fn(|_| Pack::unpack(bytes)),
            last_reason: Option::<u8>::unpack(bytes).map(|reason| DropReason::ALL[usize::from(reason)]),
            missed: Vec::new(),
            resends: Pack::unpack(bytes),
        })
    }
}

pack_fields!(QueuePosition { number, offset });
pack_fields!(SavedMessages { from, to, has_shared });
pack_fields!(QueueLedger { accepted, delivered, has_expiring, drops });

impl PackKey for QueueId {
    fn pack_key(&self, bytes: &mut Vec<u8>) {
        self.0.pack_key(bytes);
    }

    fn unpack_key(bytes: &mut &[u8]) -> Self {
        Self(u64::unpack_key(bytes))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::domain::queue::QueuedMessage;
    use crate::domain::queue::command::Backfill;
    use crate::domain::stamp::Stamp;
    use crate::domain::timestamp::Timestamp;
    use crate::mqtt::qos::QoS;

    /// Every field has a value of its own.
    fn idle_queue() -> Queue {
        let drops = DropHistory {
            counts: std::array::from_fn(|reason| 100 * reason as u64),
            last_reason: Some(DropReason::Unrecorded),
            missed: Vec::new(),
            resends: 1,
        };
        let state = QueueState {
            head: QueuePosition { number: 2, offset: 3 },
            end: QueuePosition { number: 4, offset: u64::MAX },
            oldest_at: Timestamp::from_nanoseconds(5),
            created: Stamp { term: 6, index: 7, serial: 8 },
            connection: Stamp { term: 9, index: 10, serial: 11 },
            sent: 12,
            dropped: 13,
            last_dropped_at: Some(Timestamp::from_nanoseconds(14)),
            term: 15,
            ledger: Some(QueueLedger {
                accepted: 16,
                delivered: 17,
                has_expiring: true,
                drops: Some(drops.into()),
            }),
            ..QueueState::default()
        };
        Queue { state, saved: SavedMessages { from: 18, to: 19, has_shared: true }, ..Queue::default() }
    }

    #[test]
    fn only_idle_queues_are_packed_and_all_keep_their_content() {
        fn message() -> Arc<QueuedMessage> {
            Arc::new(QueuedMessage::new(
                Timestamp::default(),
                "t".into(),
                QoS::AtLeastOnce,
                Bytes::new(),
                "p".into(),
            ))
        }
        let changes: [fn(&mut Queue); 8] = [
            |_| (),
            |queue| *queue = Queue::default(),
            |queue| queue.is_changed = true,
            |queue| queue.unsaved.push_back(message()),
            |queue| queue.state.node = Some(1),
            |queue| queue.state.exchanges = Some(Box::default()),
            |queue| {
                queue.state.backfills =
                    [Backfill { filters: ["a".into()].into(), since: (1, 0), after: "".into() }].into()
            },
            |queue| queue.state.ledger.as_mut().unwrap().drops.as_mut().unwrap().missed.push(message()),
        ];
        for (position, change) in changes.into_iter().enumerate() {
            let (id, mut table, mut expected) = (QueueId(7), QueueTable::default(), idle_queue());
            table.insert(id, idle_queue());
            change(table.get_or_insert_with(id, Queue::default));
            change(&mut expected);
            table.pack(id);
            assert_eq!(table.whole.is_empty(), position < 2, "change {position}");
            assert_eq!(table.get(id).as_deref(), Some(&expected));
            assert_eq!(table.remove(id), Some(expected));
            assert!(!table.contains(id) && table.range(QueueId(0)).next().is_none());
        }
    }

    #[test]
    fn a_range_has_each_queue_once_in_its_newest_state() {
        let mut table = QueueTable::default();
        [1, 3, 4, 6].into_iter().for_each(|id| table.insert(QueueId(id), idle_queue()));
        [0, 3, 5, 6, 9]
            .into_iter()
            .for_each(|id| table.get_or_insert_with(QueueId(id), Queue::default).state.sent = 1);
        let from = |first| Vec::from_iter(table.range(QueueId(first)).map(|(id, it)| (id.0, it.state.sent)));
        assert_eq!(from(0), [(0, 1), (1, 12), (3, 1), (4, 12), (5, 1), (6, 1), (9, 1)]);
        assert_eq!(from(4), from(0)[3..]);
    }
}
