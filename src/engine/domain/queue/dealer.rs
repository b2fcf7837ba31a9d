//! The leader's side of a group's queue: which consumer holds which messages.
//!
//! A *consumer* is one thread with members of the group. Only acknowledgements are logged, so a new leader deals all
//! that is not acknowledged again. Requests may be repeated and answers lost: each request says what its consumer has
//! received last, and whatever else it was dealt last is free again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use rangemap::RangeSet;

use super::state::QueueState;
use super::{QueueId, QueuePosition};

/// A consumer asks for messages of a group's queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Take {
    /// The queue.
    pub queue: QueueId,
    /// Names the consumer; a random number.
    pub consumer: u64,
    /// The epoch of its node. What it holds is free when that ends.
    pub epoch: u64,
    /// Counts its requests. Each replaces the one before.
    pub sequence: u64,
    /// The last request whose answer it has taken, and what was in that.
    pub received: (u64, Range<QueuePosition>),
    /// Messages that it gives back.
    pub returned: Vec<Range<QueuePosition>>,
    /// How many it takes. With 0 it is answered at once.
    pub messages_max: u32,
    /// The page ends with the message that reaches this size.
    pub bytes_max: u32,
}

#[derive(Debug)]
struct Consumer<A> {
    node: u32,
    held: RangeSet<QueuePosition>,
    /// Its last request, and who waits for the answer.
    take: Take,
    asker: Option<A>,
    /// The answer to that request, once there is one.
    dealt: Option<Range<QueuePosition>>,
}

/// Deals one queue. `A` is what the caller answers a request by.
#[derive(Debug)]
pub struct Dealer<A> {
    /// What consumers hold, or have acknowledged.
    dealt: RangeSet<QueuePosition>,
    consumers: BTreeMap<u64, Consumer<A>>,
    /// Those that wait for an answer, the longest first.
    waiting: VecDeque<u64>,
}

/// A request that can be answered now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deal<A> {
    consumer: u64,
    /// Who waits.
    pub asker: A,
    /// The page begins with these messages; it may be empty.
    pub free: Range<QueuePosition>,
    /// As in the [`Take`].
    pub messages_max: u32,
    /// Likewise.
    pub bytes_max: u32,
}

impl<A> Default for Dealer<A> {
    fn default() -> Self {
        Self { dealt: RangeSet::new(), consumers: BTreeMap::new(), waiting: VecDeque::new() }
    }
}

impl<A: Copy> Dealer<A> {
    /// Takes a request of a consumer on `node`.
    pub fn ask(&mut self, asker: A, node: u32, mut take: Take) {
        let (id, returned) = (take.consumer, std::mem::take(&mut take.returned));
        let new = || Consumer { node, held: RangeSet::new(), take: take.clone(), asker: None, dealt: None };
        let consumer = self.consumers.entry(id).or_insert_with(new);
        if take.sequence < consumer.take.sequence {
            return;
        }
        if take.sequence > consumer.take.sequence {
            let lost = consumer
                .dealt
                .take()
                .filter(|dealt| take.received != (consumer.take.sequence, dealt.clone()));
            for range in returned.into_iter().chain(lost).filter(|range| !range.is_empty()) {
                for held in consumer.held.overlapping(&range) {
                    self.dealt.remove(held.start.max(range.start)..held.end.min(range.end));
                }
                consumer.held.remove(range);
            }
            consumer.take = take;
        }
        if consumer.asker.replace(asker).is_none() {
            self.waiting.push_back(id);
        }
    }

    /// The request that has waited longest, of those that can be answered now by a node that `has_room`. The caller
    /// answers it, and calls [`Self::answered`].
    pub fn next(&self, queue: &QueueState, has_room: impl Fn(A) -> bool) -> Option<Deal<A>> {
        let free = self.first_free(queue);
        self.waiting.iter().find_map(|id| {
            let Consumer { take, asker, dealt, .. } = self.consumers.get(id)?;
            let free = match dealt {
                // Either answer may be the one that arrives, so they must be equal.
                Some(dealt) => dealt.start.max(queue.head)..dealt.end.max(queue.head),
                None if take.messages_max == 0 => queue.head..queue.head,
                None => free.clone()?,
            };
            let (messages_max, bytes_max) = (take.messages_max, take.bytes_max);
            Some(Deal {
                consumer: *id,
                asker: asker.filter(|it| has_room(*it))?,
                free,
                messages_max,
                bytes_max,
            })
        })
    }

    fn first_free(&self, queue: &QueueState) -> Option<Range<QueuePosition>> {
        let all = Some(queue.head..queue.end).filter(|all| !all.is_empty())?;
        self.dealt.gaps(&all).find_map(|gap| match &queue.exchanges {
            Some(exchanges) => exchanges.acknowledged.gaps(&gap).next(),
            None => Some(gap),
        })
    }

    /// A request was answered with the messages up to `end`.
    pub fn answered(&mut self, deal: &Deal<A>, end: QueuePosition) {
        self.waiting.retain(|id| *id != deal.consumer);
        let Some(consumer) = self.consumers.get_mut(&deal.consumer) else { return };
        let range = deal.free.start..end;
        if !range.is_empty() {
            self.dealt.insert(range.clone());
            consumer.held.insert(range.clone());
        }
        (consumer.asker, consumer.dealt) = (None, consumer.dealt.take().or(Some(range)));
    }

    /// Whether a request waits.
    pub fn is_asked(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Frees what the consumers of ended epochs hold, and forgets what is acknowledged. Returns whether any consumer is
    /// left.
    pub fn tidy(&mut self, queue: &QueueState, has_ended: impl Fn(u32, u64) -> bool) -> bool {
        let before_head = Some(QueuePosition::default()..queue.head).filter(|range| !range.is_empty());
        let acknowledged = || queue.exchanges.iter().flat_map(|it| it.acknowledged.iter().cloned());
        self.consumers.retain(|_, consumer| {
            before_head
                .clone()
                .into_iter()
                .chain(acknowledged())
                .for_each(|range| consumer.held.remove(range));
            let is_lost = has_ended(consumer.node, consumer.take.epoch);
            if is_lost {
                consumer.held.iter().for_each(|range| self.dealt.remove(range.clone()));
            }
            !is_lost && (consumer.asker.is_some() || !consumer.held.is_empty())
        });
        self.waiting.retain(|id| self.consumers.contains_key(id));
        self.dealt.extend(acknowledged());
        before_head.into_iter().for_each(|range| self.dealt.remove(range));
        !self.consumers.is_empty()
    }
}
