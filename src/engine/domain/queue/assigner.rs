//! The leader's side of a shared subscription's queue: which consumer holds which messages.
//!
//! A *consumer* is one thread that serves members of the shared subscription. Only acknowledgements are logged, so a
//! new leader reassigns every unacknowledged message. Requests may be repeated and responses lost: each request names
//! the last page that the consumer received, and a page that the consumer did not receive is released.
//!
//! A consumer *declines* a message that is too large for its members, and is not offered that message again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use rangemap::RangeSet;

use super::state::QueueState;
use super::{QueueId, QueuePosition};
use crate::domain::session::SessionId;

/// A consumer that has declined this many separate runs of messages gets no more until others have taken some.
const DECLINED_RUNS_MAX: usize = 1024;

/// Messages that exceed the Maximum Packet Size of a consumer's members.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Declined {
    /// Increases when another member becomes available, which withdraws all earlier refusals.
    pub round: u64,
    /// The connections for which all messages of this round are too large. The node in each ID is 0.
    pub members: Vec<SessionId>,
    /// The newly declined messages, which are also in [`Take::returned`].
    pub ranges: Vec<Range<QueuePosition>>,
}

/// A consumer's request for messages from a shared subscription's queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Take {
    pub queue: QueueId,
    /// The consumer's ID, a random number.
    pub consumer: u64,
    /// The epoch of the consumer's node. The consumer's messages are released when that epoch ends.
    pub epoch: u64,
    /// The sequence number of the request. Each request replaces the previous one.
    pub sequence: u64,
    /// The sequence number of the last response that the consumer accepted, and the messages in that response.
    pub received: (u64, Range<QueuePosition>),
    /// Messages that the consumer returns for reassignment.
    pub returned: Vec<Range<QueuePosition>>,
    /// Messages that only other consumers can deliver.
    pub declined: Declined,
    /// The maximum number of messages. A request for 0 messages is answered immediately.
    pub messages_max: u32,
    /// The page ends with the message that reaches this size.
    pub bytes_max: u32,
}

#[derive(Debug)]
struct Consumer<A> {
    node: u32,
    held: RangeSet<QueuePosition>,
    declined: RangeSet<QueuePosition>,
    /// The consumer's latest request. `requester` is set until that request is answered.
    take: Take,
    requester: Option<A>,
    /// The messages assigned in response to the latest request.
    assigned: Option<Range<QueuePosition>>,
}

/// Assigns the messages of one queue to consumers. `A` identifies a request to the caller.
#[derive(Debug)]
pub struct Assigner<A> {
    /// Messages that consumers hold or have acknowledged.
    assigned: RangeSet<QueuePosition>,
    /// Boxed, because most queues have one consumer, and a tree allocates room for eleven.
    consumers: BTreeMap<u64, Box<Consumer<A>>>,
    /// Consumers that wait for a response, oldest request first.
    waiting: VecDeque<u64>,
}

/// A request that can be answered now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment<A> {
    consumer: u64,
    /// The recipient of the response.
    pub requester: A,
    /// The messages that the page may contain. The range may be empty.
    pub free: Range<QueuePosition>,
    /// [`Take::messages_max`] of the request.
    pub messages_max: u32,
    /// [`Take::bytes_max`] of the request.
    pub bytes_max: u32,
}

impl<A> Default for Assigner<A> {
    fn default() -> Self {
        Self { assigned: RangeSet::new(), consumers: BTreeMap::new(), waiting: VecDeque::new() }
    }
}

impl<A: Copy> Assigner<A> {
    /// Registers a request from a consumer on `node`.
    pub fn add_request(&mut self, requester: A, node: u32, mut take: Take) {
        let id = take.consumer;
        let returned = std::mem::take(&mut take.returned);
        let new = || Consumer {
            node,
            held: RangeSet::new(),
            declined: RangeSet::new(),
            take: take.clone(),
            requester: None,
            assigned: None,
        };
        let consumer = self.consumers.entry(id).or_insert_with(|| Box::new(new()));
        if take.sequence < consumer.take.sequence {
            return;
        }
        if take.sequence > consumer.take.sequence {
            let lost = consumer
                .assigned
                .take()
                .filter(|assigned| take.received != (consumer.take.sequence, assigned.clone()));
            for range in returned.into_iter().chain(lost).filter(|range| !range.is_empty()) {
                for held in consumer.held.overlapping(&range) {
                    self.assigned.remove(held.start.max(range.start)..held.end.min(range.end));
                }
                consumer.held.remove(range);
            }
            if take.declined.round != consumer.take.declined.round {
                consumer.declined.clear();
            }
            consumer.declined.extend(std::mem::take(&mut take.declined.ranges));
            consumer.take = take;
        }
        if consumer.requester.replace(requester).is_none() {
            self.waiting.push_back(id);
        }
    }

    /// The oldest request that can be answered now and whose node `has_room`. The caller sends the response and then
    /// calls [`Self::answered`].
    pub fn next(&self, queue: &QueueState, has_room: impl Fn(A) -> bool) -> Option<Assignment<A>> {
        let free = self.first_free(queue, &RangeSet::new());
        self.waiting.iter().find_map(|id| {
            let Consumer { take, requester, assigned, declined, .. } = &**self.consumers.get(id)?;
            let free = match assigned {
                // The request is a retry. Either response may be the one that arrives, so both must be equal.
                Some(assigned) => assigned.start.max(queue.head)..assigned.end.max(queue.head),
                None if take.messages_max == 0 => queue.head..queue.head,
                None if declined.is_empty() => free.clone()?,
                None if declined.len() >= DECLINED_RUNS_MAX => return None,
                None => self.first_free(queue, declined)?,
            };
            let messages_max = take.messages_max;
            let bytes_max = take.bytes_max;
            Some(Assignment {
                consumer: *id,
                requester: requester.filter(|it| has_room(*it))?,
                free,
                messages_max,
                bytes_max,
            })
        })
    }

    fn first_free(
        &self,
        queue: &QueueState,
        declined: &RangeSet<QueuePosition>,
    ) -> Option<Range<QueuePosition>> {
        let all = Some(queue.head..queue.end).filter(|all| !all.is_empty())?;
        self.assigned
            .gaps(&all)
            .flat_map(|gap| queue.waiting_in(&gap))
            .find_map(|run| declined.gaps(&run).next())
    }

    /// Whether any consumer has declined a message.
    pub fn has_declined(&self) -> bool {
        self.consumers.values().any(|consumer| !consumer.declined.is_empty())
    }

    /// The messages that are too large for all members. `connections` has an entry for each member, which is `None` if
    /// the member is offline. Messages wait for an offline member until there are too many to keep track of.
    pub fn undeliverable(&self, connections: &[Option<SessionId>]) -> RangeSet<QueuePosition> {
        let declined_by = |connection: &SessionId| {
            let member = SessionId { node: 0, ..*connection };
            let serves =
                |it: &&Consumer<A>| it.node == connection.node && it.take.declined.members.contains(&member);
            self.consumers.values().map(Box::as_ref).find(serves).map(|consumer| &consumer.declined)
        };
        let sets: Option<Vec<_>> = connections.iter().flatten().map(declined_by).collect();
        let mut sets = sets.into_iter().flatten();
        let first = sets.next().cloned().unwrap_or_default();
        let common = sets.fold(first, |common, set| common.intersection(set).collect());
        if connections.contains(&None) && common.len() < DECLINED_RUNS_MAX / 2 {
            RangeSet::new()
        } else {
            common
        }
    }

    /// Records that a request was answered with the messages up to `end`.
    pub fn answered(&mut self, assignment: &Assignment<A>, end: QueuePosition) {
        self.waiting.retain(|id| *id != assignment.consumer);
        let Some(consumer) = self.consumers.get_mut(&assignment.consumer) else { return };
        let range = assignment.free.start..end;
        if !range.is_empty() {
            self.assigned.insert(range.clone());
            consumer.held.insert(range.clone());
        }
        consumer.requester = None;
        consumer.assigned = consumer.assigned.take().or(Some(range));
    }

    /// Whether any request is waiting.
    pub fn has_requests(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Releases the messages of consumers whose epoch has ended, and forgets acknowledged messages. Returns whether any
    /// consumer is left.
    pub fn prune(&mut self, queue: &QueueState, has_ended: impl Fn(u32, u64) -> bool) -> bool {
        let before_head = Some(QueuePosition::default()..queue.head).filter(|range| !range.is_empty());
        let acknowledged = || queue.exchanges.iter().flat_map(|it| it.acknowledged.iter().cloned());
        self.consumers.retain(|_, consumer| {
            for range in before_head.clone().into_iter().chain(acknowledged()) {
                consumer.declined.remove(range.clone());
                consumer.held.remove(range);
            }
            let is_lost = has_ended(consumer.node, consumer.take.epoch);
            if is_lost {
                consumer.held.iter().for_each(|range| self.assigned.remove(range.clone()));
            }
            !is_lost
                && (consumer.requester.is_some()
                    || !consumer.held.is_empty()
                    || !consumer.declined.is_empty())
        });
        self.waiting.retain(|id| self.consumers.contains_key(id));
        self.assigned.extend(acknowledged());
        before_head.into_iter().for_each(|range| self.assigned.remove(range));
        !self.consumers.is_empty()
    }
}
