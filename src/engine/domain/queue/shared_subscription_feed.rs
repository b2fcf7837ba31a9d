//! Delivers the queues of a shared subscription to its members on one thread.
//!
//! A group feed is a pure state machine. It requests as many messages from each partition as the members have room for,
//! and buffers them until a member accepts them. Messages that no member accepts, or that a disconnected member held,
//! are returned, so that the [`super::assigner`] offers them to other consumers.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use rangemap::RangeSet;
use rookery_thresholds::Threshold;

use super::assigner::{Declined, Take};
use super::command::{Discard, QueueChange};
use super::feed::{PAGE_BYTES_MIN, QueuePage};
use super::ledger::DropReason;
use super::message::QueuedMessage;
use super::{QueueId, QueuePosition};
use crate::domain::session::SessionId;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// All partitions may answer at once, so each is asked for only this fraction of the members' capacity.
const ROOM_DIVISOR: usize = 4;
const PAGE_BYTES_MAX: Threshold<u32> = Threshold::new(64 * 1024, 1024);

/// The location of a message in a shared subscription's queues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedQueuePosition {
    partition: u16,
    range: Range<QueuePosition>,
    at: Timestamp,
    /// See [`QueuePage::has_ledger`].
    pub has_ledger: bool,
}

/// The feed's state for one partition.
#[derive(Debug, Default)]
struct Lane {
    sequence: u64,
    /// The number of messages in the outstanding request, if there is one.
    asked: Option<u32>,
    /// Whether a withdrawn request or returned messages must still be reported to the leader.
    has_unreported: bool,
    received: (u64, Range<QueuePosition>),
    returned: RangeSet<QueuePosition>,
    declined: RangeSet<QueuePosition>,
    /// Whether the leader may remember declined messages of the current round.
    has_declined: bool,
    /// The dropped messages among the acknowledged ones.
    discards: Vec<Discard>,
    acknowledged: RangeSet<QueuePosition>,
    oldest_at: Timestamp,
}

/// The queues of one shared subscription, for one consumer.
#[derive(Debug)]
pub struct SharedSubscriptionFeed {
    queue: QueueId,
    consumer: u64,
    epoch: u64,
    lanes: Vec<Lane>,
    waiting: VecDeque<(SharedQueuePosition, Arc<QueuedMessage>)>,
    waiting_bytes: usize,
    /// Messages sent to members and not yet acknowledged.
    in_flight: usize,
    /// The current round and its members. The ranges are in the lanes.
    declined: Declined,
}

impl Lane {
    /// Cancels the outstanding request. A response that is already in flight will be ignored.
    fn withdraw(&mut self) {
        self.asked = None;
        self.has_unreported = true;
    }
}

impl SharedSubscriptionFeed {
    /// A feed for a consumer with a random ID, on a node in this epoch.
    pub fn new(queue: QueueId, partitions: u16, consumer: u64, epoch: u64) -> Self {
        let lanes = (0..partitions).map(|_| Lane::default()).collect();
        Self {
            queue,
            consumer,
            epoch,
            lanes,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            in_flight: 0,
            declined: Declined::default(),
        }
    }

    /// The consumer's ID.
    pub fn consumer_id(&self) -> u64 {
        self.consumer
    }

    /// The epoch of the consumer's node.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The requests to send now, by partition; each replaces the previous one. `room` is the number of messages that
    /// the members can accept, or `None` if there are no members.
    pub fn requests(&mut self, room: Option<usize>, is_memory_low: bool) -> Vec<(u16, Take)> {
        if room.is_none() {
            self.return_waiting();
            self.lanes.iter_mut().filter(|lane| lane.asked > Some(0)).for_each(Lane::withdraw);
        }
        let wanted = room.filter(|_| self.waiting.is_empty()).unwrap_or(0).div_ceil(ROOM_DIVISOR);
        let messages_max = u32::try_from(wanted).unwrap_or(u32::MAX);
        let due = (0..)
            .zip(&mut self.lanes)
            .filter(|(_, lane)| lane.asked.is_none() && (lane.has_unreported || wanted > 0));
        let request = |(partition, lane): (u16, &mut Lane)| {
            lane.sequence += 1;
            lane.asked = Some(messages_max);
            lane.has_unreported = false;
            let take = Take {
                queue: self.queue,
                consumer: self.consumer,
                epoch: self.epoch,
                sequence: lane.sequence,
                received: lane.received.clone(),
                returned: lane.returned.iter().cloned().collect(),
                declined: Declined {
                    ranges: lane.declined.iter().cloned().collect(),
                    ..self.declined.clone()
                },
                messages_max,
                bytes_max: if is_memory_low { PAGE_BYTES_MIN.get() } else { PAGE_BYTES_MAX.get() },
            };
            (partition, take)
        };
        due.map(request).collect()
    }

    /// Accepts the response to a request, unless the request was replaced or withdrawn.
    pub fn take(&mut self, partition: u16, sequence: u64, page: QueuePage) {
        let lane = self.lanes.get_mut(usize::from(partition));
        let Some(lane) = lane.filter(|lane| lane.sequence == sequence && lane.asked.is_some()) else {
            return;
        };
        let mut start = page.first;
        for message in page.messages {
            let range = start..start.after(&message);
            start = range.end;
            self.waiting_bytes += message.bytes();
            self.waiting.push_back((
                SharedQueuePosition { partition, range, at: message.at, has_ledger: page.has_ledger },
                message,
            ));
        }
        lane.asked = None;
        lane.received = (sequence, page.first..start);
        lane.returned.clear();
        lane.declined.clear();
    }

    /// Declines the response to a request, so that the leader assigns its messages again.
    pub fn refuse(&mut self, partition: u16, sequence: u64) {
        let lane = self.lanes.get_mut(usize::from(partition));
        if let Some(lane) = lane.filter(|lane| lane.sequence == sequence && lane.asked.is_some()) {
            lane.withdraw();
        }
    }

    /// The message that has waited longest for a member.
    pub fn peek(&self) -> Option<&Arc<QueuedMessage>> {
        self.waiting.front().map(|(_, message)| message)
    }

    /// Removes the oldest waiting message. Its place must later be passed to [`Self::acknowledge`],
    /// [`Self::discard`], [`Self::decline`] or [`Self::give_back`].
    pub fn pop(&mut self) -> Option<(SharedQueuePosition, Arc<QueuedMessage>)> {
        let (place, message) = self.waiting.pop_front()?;
        self.waiting_bytes -= message.bytes();
        self.in_flight += 1;
        Some((place, message))
    }

    /// Marks a message as dropped.
    pub fn discard(&mut self, place: SharedQueuePosition, reason: DropReason, now: Timestamp) {
        if place.has_ledger {
            let discards = &mut self.lanes[usize::from(place.partition)].discards;
            Discard::find_or_add(discards, reason, now).add(place.range.clone(), QoS::AtLeastOnce);
        }
        self.acknowledge(place);
    }

    /// Returns a message that is too large for these members, so that other consumers get it.
    pub fn decline(&mut self, place: SharedQueuePosition, mut members: Vec<SessionId>) {
        members.retain(|member| self.declined.members.is_empty() || self.declined.members.contains(member));
        self.declined.members = members;
        let lane = &mut self.lanes[usize::from(place.partition)];
        lane.declined.insert(place.range.clone());
        lane.has_declined = true;
        self.give_back(place);
    }

    /// See [`Declined::members`].
    pub fn declining_members(&self) -> &[SessionId] {
        &self.declined.members
    }

    /// Asks for the declined messages again.
    pub fn withdraw_declined(&mut self) {
        self.declined = Declined { round: self.declined.round + 1, ..Declined::default() };
        for lane in self.lanes.iter_mut().filter(|lane| lane.has_declined) {
            lane.has_declined = false;
            lane.declined.clear();
            lane.withdraw();
        }
    }

    /// Marks a message as delivered.
    pub fn acknowledge(&mut self, place: SharedQueuePosition) {
        let lane = &mut self.lanes[usize::from(place.partition)];
        lane.oldest_at = if lane.acknowledged.is_empty() { place.at } else { lane.oldest_at.min(place.at) };
        lane.acknowledged.insert(place.range);
        self.in_flight -= 1;
    }

    /// Returns a message for reassignment, because the member that held it has disconnected.
    pub fn give_back(&mut self, place: SharedQueuePosition) {
        let lane = &mut self.lanes[usize::from(place.partition)];
        lane.returned.insert(place.range);
        lane.withdraw();
        self.in_flight -= 1;
    }

    /// Returns all messages that no member has accepted.
    pub fn return_waiting(&mut self) {
        while let Some((place, _)) = self.pop() {
            self.give_back(place);
        }
    }

    /// Takes the acknowledgements that have not been reported yet, by partition.
    pub fn report(&mut self) -> Vec<(u16, QueueChange)> {
        let due = (0..).zip(&mut self.lanes).filter(|(_, lane)| !lane.acknowledged.is_empty());
        let report = |(partition, lane): (u16, &mut Lane)| {
            let ranges = std::mem::take(&mut lane.acknowledged).into_iter().collect();
            // Drops go first, or the acknowledgement would count their messages as delivered.
            let discards = std::mem::take(&mut lane.discards).into_iter().map(QueueChange::from);
            discards
                .chain([QueueChange::Acknowledge(ranges, lane.oldest_at)])
                .map(move |change| (partition, change))
        };
        due.flat_map(report).collect()
    }

    /// The bytes of the messages that wait for a member.
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Whether more room at a member would change anything. An idle feed has already asked every partition.
    pub fn needs_room(&self) -> bool {
        !self.waiting.is_empty()
            || !self.declined.members.is_empty()
            || self.lanes.iter().any(|lane| lane.asked.is_none())
    }

    /// Whether the feed holds no message, has no outstanding request, and has nothing to report.
    pub fn is_settled(&self) -> bool {
        let is_quiet =
            |lane: &Lane| lane.asked.is_none() && !lane.has_unreported && lane.acknowledged.is_empty();
        self.waiting.is_empty() && self.in_flight == 0 && self.lanes.iter().all(is_quiet)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::domain::queue::assigner::Assigner;
    use crate::domain::queue::state::Queue;
    use crate::mqtt::qos::QoS;

    /// One partition with eight messages.
    struct Leader(Queue, Assigner<u64>);

    impl Leader {
        fn new() -> Self {
            let topic = Bytes::from("t");
            let at = Timestamp::default();
            let mut queue = Queue::default();
            let message =
                Arc::new(QueuedMessage::new(at, topic, QoS::AtLeastOnce, Bytes::new(), Bytes::new()));
            (0..8).for_each(|_| queue.append(&message));
            Self(queue, Assigner::default())
        }

        fn answer(&mut self, take: Take) -> Option<QueuePage> {
            self.1.add_request(take.sequence, take.consumer as u32, take);
            let assignment = self.1.next(&self.0.state, |_| true)?;
            let count = (assignment.free.end.number - assignment.free.start.number)
                .min(assignment.messages_max.into());
            let messages = self.0.unsaved.iter().take(count as usize).cloned().collect();
            let page = QueuePage { first: assignment.free.start, messages, ..QueuePage::default() };
            self.1.answered(&assignment, page.end());
            Some(page)
        }

        /// Answers the request of a feed whose members accept every message.
        fn serve(
            &mut self,
            feed: &mut SharedSubscriptionFeed,
            room: Option<usize>,
        ) -> Vec<SharedQueuePosition> {
            for (_, take) in feed.requests(room, false) {
                let sequence = take.sequence;
                self.answer(take).into_iter().for_each(|page| feed.take(0, sequence, page));
            }
            std::iter::from_fn(|| feed.pop()).map(|(place, _)| place).collect()
        }
    }

    const ROOM: Option<usize> = Some(2 * ROOM_DIVISOR);

    fn feed(consumer: u64) -> SharedSubscriptionFeed {
        SharedSubscriptionFeed::new(QueueId(1), 1, consumer, 1)
    }

    fn numbers(places: &[SharedQueuePosition]) -> Vec<u64> {
        places.iter().map(|place| place.range.start.number).collect()
    }

    #[test]
    fn returned_messages_and_those_of_a_failed_node_are_reassigned() {
        let mut leader = Leader::new();
        let mut first = feed(1);
        let mut second = feed(2);
        let held = leader.serve(&mut first, ROOM);
        assert_eq!((numbers(&held), numbers(&leader.serve(&mut second, ROOM))), (vec![0, 1], vec![2, 3]));
        first.give_back(held[0].clone());
        first.acknowledge(held[1].clone());
        assert!(leader.serve(&mut first, None).is_empty());
        first.report().into_iter().for_each(|(_, change)| leader.0.change(change, |_, _| {}));
        assert!(first.is_settled());
        assert_eq!((leader.0.state.head.number, leader.0.state.messages()), (0, 7));
        assert_eq!(numbers(&leader.serve(&mut second, ROOM)), [0]);

        assert!(!leader.1.prune(&leader.0.state, |node, _| node == 2));
        let again = [leader.serve(&mut first, ROOM), leader.serve(&mut first, ROOM)].concat();
        assert_eq!(numbers(&again), [0, 2, 3]);
        again.into_iter().for_each(|place| first.acknowledge(place));
        first.report().into_iter().for_each(|(_, change)| leader.0.change(change, |_, _| {}));
        assert_eq!((leader.0.state.head.number, leader.0.state.messages()), (4, 4));
    }

    #[test]
    fn a_declined_message_goes_to_other_consumers_and_is_undeliverable_once_all_members_decline_it() {
        let connection = |node| SessionId { node, shard: 0, index: 7, generation: 1 };
        let both = [Some(connection(1)), Some(connection(2))];
        let mut leader = Leader::new();
        let mut feeds = [feed(1), feed(2)];
        for feed in &mut feeds {
            assert!(leader.1.undeliverable(&both).is_empty());
            let place = leader.serve(feed, ROOM).remove(0);
            assert_eq!(place.range.start.number, 0);
            feed.decline(place, vec![connection(0)]);
            assert!(numbers(&leader.serve(feed, ROOM))[0] > 1);
        }
        assert_eq!(
            leader.1.undeliverable(&both).first().map(|it| it.start.number..it.end.number),
            Some(0..1)
        );
        assert!(
            leader.1.undeliverable(&[both[0], both[1], None]).is_empty(),
            "an offline member may take it"
        );
        feeds[0].withdraw_declined();
        assert_eq!(numbers(&leader.serve(&mut feeds[0], ROOM)), [0]);
        assert!(leader.1.undeliverable(&both).is_empty());
    }

    #[test]
    fn the_messages_of_a_refused_page_come_again() {
        let (mut leader, mut feed) = (Leader::new(), feed(1));
        let (_, take) = feed.requests(ROOM, true).remove(0);
        assert!(leader.answer(take.clone()).is_some());
        feed.refuse(0, take.sequence);
        assert_eq!(numbers(&leader.serve(&mut feed, ROOM)), [0, 1]);
    }

    #[test]
    fn a_repeated_request_gets_the_same_page_and_a_page_that_is_not_taken_is_free_again() {
        let mut leader = Leader::new();
        let mut first = feed(1);
        let (_, take) = first.requests(ROOM, false).remove(0);
        let page = leader.answer(take.clone()).unwrap();
        assert_eq!(leader.answer(take.clone()), Some(page.clone()));
        assert!(leader.serve(&mut first, None).is_empty());
        first.take(0, take.sequence, page);
        assert!(first.is_settled());
        assert_eq!(numbers(&leader.serve(&mut feed(2), ROOM)), [0, 1]);
    }
}
