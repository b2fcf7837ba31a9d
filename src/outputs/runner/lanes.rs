//! What a runner has read of each partition, and how far the target has taken it.
//!
//! A lane gives messages to one batch at a time and gets them back in their order. So each publisher's messages stay in
//! order, and what is done is always one range.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use rookery_engine::domain::queue::feed::QueuePage;
use rookery_engine::domain::queue::{QueuePosition, QueuedMessage};
use rookery_engine::domain::timestamp::Timestamp;
use tokio::time::Instant;

use crate::definition::BatchLimits;

/// What a message in memory costs beside its bytes.
pub(super) const MESSAGE_OVERHEAD_BYTES: usize = 320;

/// A partition, while this node reads it. It has another `generation` each time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LaneId {
    pub partition: u16,
    generation: u64,
}

/// A message that is out of its queue, and not acknowledged.
#[derive(Debug, Clone)]
pub(super) struct LaneMessage {
    pub lane: LaneId,
    pub place: Range<QueuePosition>,
    pub message: Arc<QueuedMessage>,
    read_at: Instant,
}

impl LaneMessage {
    fn weight(&self) -> usize {
        self.message.bytes() + MESSAGE_OVERHEAD_BYTES
    }
}

#[derive(Default)]
struct Lane {
    generation: u64,
    waiting: VecDeque<LaneMessage>,
    /// How many are in a batch.
    lent: usize,
    /// Of both.
    weight: usize,
    /// Where the next page begins.
    next: Option<QueuePosition>,
    is_reading: bool,
    /// What is done and not acknowledged, and when the last of it was accepted.
    done: Range<QueuePosition>,
    done_at: Timestamp,
}

/// What a runner may do next about batches.
#[derive(Debug)]
pub(super) enum Gathered {
    Batch(Vec<LaneMessage>),
    /// A batch will be due then.
    Until(Instant),
    Nothing,
}

/// The lanes of one output.
#[derive(Default)]
pub(super) struct Lanes {
    lanes: BTreeMap<u16, Lane>,
    generations: u64,
}

impl Lanes {
    /// From now on these partitions are read, one bit each.
    pub fn set_partitions(&mut self, partitions: u64) {
        self.lanes.retain(|partition, _| partitions >> partition & 1 == 1);
        for partition in rookery_engine::domain::queue::copies::each_partition(partitions) {
            if !self.lanes.contains_key(&partition) {
                self.begin(partition);
            }
        }
    }

    fn begin(&mut self, partition: u16) {
        self.generations += 1;
        self.lanes.insert(partition, Lane { generation: self.generations, ..Lane::default() });
    }

    fn lane(&mut self, id: LaneId) -> Option<&mut Lane> {
        self.lanes.get_mut(&id.partition).filter(|lane| lane.generation == id.generation)
    }

    /// Whether this node still reads it.
    pub fn has(&mut self, id: LaneId) -> bool {
        self.lane(id).is_some()
    }

    pub fn len(&self) -> usize {
        self.lanes.len()
    }

    /// The lanes that weigh less than this and have not asked for a page, with where it begins. They are to ask now.
    pub fn begin_reading(&mut self, weight_max: usize) -> Vec<(LaneId, Option<QueuePosition>)> {
        let hungry = self.lanes.iter_mut().filter(|(_, lane)| !lane.is_reading && lane.weight < weight_max);
        let ask = |(partition, lane): (&u16, &mut Lane)| {
            lane.is_reading = true;
            (LaneId { partition: *partition, generation: lane.generation }, lane.next)
        };
        hungry.map(ask).collect()
    }

    /// The answer has come; `None` if it could not be read.
    pub fn add_page(&mut self, id: LaneId, page: Option<QueuePage>, read_at: Instant) {
        let Some(lane) = self.lane(id) else { return };
        lane.is_reading = false;
        let Some(page) = page.filter(|page| !page.messages.is_empty()) else { return };
        match lane.next {
            None => lane.done = page.first..page.first,
            // The partition was lost, and has begun anew.
            Some(next) if page.first < next => return self.begin(id.partition),
            Some(_) => {}
        }
        let (end, before) = (page.end(), lane.waiting.len());
        lane.next = Some(end);
        lane.waiting.extend(page.into_unacknowledged().map(|(place, message)| LaneMessage {
            lane: id,
            place,
            message,
            read_at,
        }));
        lane.weight += lane.waiting.range(before..).map(LaneMessage::weight).sum::<usize>();
    }

    /// The next batch, of the lanes that are in none and have waited longest. With `is_one_by_one` there is nothing to
    /// wait for, and each lane is a batch of its own, so that many requests are under way.
    pub fn gather(&mut self, limits: BatchLimits, is_one_by_one: bool, now: Instant) -> Gathered {
        let mut free: Vec<_> =
            self.lanes.values_mut().filter(|lane| lane.lent == 0 && !lane.waiting.is_empty()).collect();
        free.sort_by_key(|lane| lane.waiting[0].read_at);
        let Some(due) = free.first().map(|lane| lane.waiting[0].read_at + limits.wait) else {
            return Gathered::Nothing;
        };
        if is_one_by_one {
            free.truncate(1);
        } else if now < due {
            let messages: usize = free.iter().map(|lane| lane.waiting.len()).sum();
            let bytes =
                free.iter().map(|lane| lane.weight).sum::<usize>() - messages * MESSAGE_OVERHEAD_BYTES;
            // A lane that does not read has no room for more, so waiting would only hold it up.
            if messages < limits.messages && bytes < limits.bytes && free.iter().all(|lane| lane.is_reading) {
                return Gathered::Until(due);
            }
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for lane in free {
            let fits = |it: &LaneMessage, batch: &[LaneMessage], bytes: usize| {
                batch.is_empty()
                    || batch.len() < limits.messages && bytes + it.message.bytes() <= limits.bytes
            };
            while let Some(next) = lane.waiting.pop_front_if(|next| fits(next, &batch, bytes)) {
                bytes += next.message.bytes();
                lane.lent += 1;
                batch.push(next);
            }
        }
        Gathered::Batch(batch)
    }

    /// The first message that its lane has lent is done. Returns whether the lane has lent no more.
    pub fn settle(&mut self, done: &LaneMessage) -> bool {
        self.lane(done.lane).is_some_and(|lane| {
            (lane.lent, lane.weight) = (lane.lent - 1, lane.weight - done.weight());
            (lane.done.end, lane.done_at) = (done.place.end, done.message.at);
            lane.lent == 0
        })
    }

    /// The last message that its lane has lent goes into another batch.
    pub fn give_back(&mut self, message: LaneMessage) {
        if let Some(lane) = self.lane(message.lane) {
            lane.lent -= 1;
            lane.waiting.push_front(message);
        }
    }

    pub fn has_done(&self) -> bool {
        self.lanes.values().any(|lane| !lane.done.is_empty())
    }

    /// By partition, what is to be acknowledged now.
    pub fn take_done(&mut self) -> Vec<(u16, Range<QueuePosition>, Timestamp)> {
        let done = self.lanes.iter_mut().filter(|(_, lane)| !lane.done.is_empty());
        let take = |(partition, lane): (&u16, &mut Lane)| {
            let end = lane.done.end;
            (*partition, std::mem::replace(&mut lane.done, end..end), lane.done_at)
        };
        done.map(take).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use rookery_engine::mqtt::qos::QoS;

    use super::*;

    const LIMITS: BatchLimits = BatchLimits { messages: 3, bytes: 1000, wait: Duration::from_secs(1) };

    fn at(number: u64) -> QueuePosition {
        QueuePosition { number, offset: number }
    }

    /// Gives each lane that asks these messages, and lets it ask again.
    fn feed(lanes: &mut Lanes, asked: &[(LaneId, Option<QueuePosition>)], numbers: Range<u64>, now: Instant) {
        let message = Arc::new(QueuedMessage::new(
            Timestamp::default(),
            "t".into(),
            QoS::AtLeastOnce,
            Bytes::new(),
            Bytes::new(),
        ));
        let messages: Vec<_> = numbers.clone().map(|_| Arc::clone(&message)).collect();
        for (id, _) in asked {
            lanes.add_page(
                *id,
                Some(QueuePage {
                    first: at(numbers.start),
                    messages: messages.clone(),
                    ..QueuePage::default()
                }),
                now,
            );
        }
        lanes.begin_reading(usize::MAX);
    }

    fn batch(lanes: &mut Lanes, now: Instant) -> Vec<LaneMessage> {
        if let Gathered::Batch(batch) = lanes.gather(LIMITS, false, now) { batch } else { Vec::new() }
    }

    fn places(batch: &[LaneMessage]) -> Vec<(u16, u64)> {
        batch.iter().map(|it| (it.lane.partition, it.place.start.number)).collect()
    }

    #[test]
    fn a_lane_is_in_one_batch_at_a_time_and_acknowledges_only_what_is_done() {
        let (mut lanes, now) = (Lanes::default(), Instant::now());
        lanes.set_partitions(0b11);
        let asked = lanes.begin_reading(1);
        feed(&mut lanes, &asked, 5..7, now);
        let mut first = batch(&mut lanes, now);
        assert_eq!(places(&first), [(0, 5), (0, 6), (1, 5)]);
        assert!(batch(&mut lanes, now + LIMITS.wait).is_empty() && !lanes.has_done());
        lanes.give_back(first.pop().unwrap());
        assert!(!lanes.settle(&first[0]));
        assert_eq!(lanes.take_done(), [(0, at(5)..at(6), Timestamp::default())]);
        assert!(matches!(lanes.gather(LIMITS, false, now), Gathered::Until(due) if due == now + LIMITS.wait));
        assert_eq!(places(&batch(&mut lanes, now + LIMITS.wait)), [(1, 5), (1, 6)]);
    }

    #[test]
    fn what_was_read_before_a_partition_moved_or_began_anew_is_never_acknowledged() {
        for begins_anew in [false, true] {
            let (mut lanes, now) = (Lanes::default(), Instant::now());
            lanes.set_partitions(1);
            let asked = lanes.begin_reading(1);
            feed(&mut lanes, &asked, 5..8, now);
            let old = batch(&mut lanes, now);
            if begins_anew {
                feed(&mut lanes, &asked, 0..9, now);
            } else {
                lanes.set_partitions(0);
                lanes.set_partitions(1);
            }
            old.iter().for_each(|it| assert!(!lanes.settle(it)));
            assert!(!lanes.has_done() && !lanes.has(old[0].lane));
        }
    }
}
