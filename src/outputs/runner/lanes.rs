//! Lanes: a runner's read-ahead buffers, one per partition, with their delivery progress.
//!
//! A lane lends messages to one batch at a time, so each publisher's messages stay in order. A message is *in doubt* if
//! it is unclear whether the message or the target caused its failure. Its publisher is then held back in the lane
//! without occupying a batch, and other publishers overtake it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_engine::domain::queue::{QueuePosition, QueuedMessage};
use rookery_engine::domain::timestamp::Timestamp;
use tokio::time::Instant;

use super::doubt::{PROBES_MAX, RecordDoubt};
use super::read_ahead::{ArrivingPage, LaneReads, MESSAGE_OVERHEAD_BYTES, PageLimits, PageMemory};
use super::suspects::{Suspects, Suspicion};
use super::ticks::Ticks;
use crate::definition::BatchLimits;
use crate::record::device_of;
use crate::targets::contract::RecordOutcome;

/// With this many publishers held back the whole lane waits, so that an outage does not cause a request per publisher.
const HOLDS_MAX: usize = 4;
/// How many topics of blamed messages a lane remembers. At the limit, one is evicted.
const BLAMED_TOPICS_MAX: usize = 256;
/// How many lanes may hold a page for which the pool has no room. With two, a large message in doubt can be compared
/// with another.
const OVERDRAWN_LANES_MAX: usize = 2;
/// An empty lane keeps space for this many messages, so that light traffic needs no allocation.
const SPARE_MESSAGES_MAX: usize = 4;
/// Aligned lanes read this long before a batch, which leaves time for the pages to arrive.
const READ_LEAD: Duration = Duration::from_millis(10);

/// Identifies a lane. `generation` changes each time this node starts reading the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LaneId {
    pub partition: u16,
    generation: u64,
}

/// A message that has been read from its queue, but not acknowledged.
#[derive(Debug)]
pub(super) struct LaneMessage {
    pub lane: LaneId,
    pub place: Range<QueuePosition>,
    pub message: Arc<QueuedMessage>,
    /// The IDs of the records that are still to be sent, if an earlier batch has dealt with the others.
    pub unsent: Option<BTreeSet<String>>,
    /// `Stored` if any record was stored.
    pub outcome: Option<RecordOutcome>,
    /// If set, the message becomes a dead letter with this error.
    pub error: Option<String>,
    /// How many of its records had no topic. They are counted when the message is finished, because it can be rendered
    /// several times.
    pub unroutable: u32,
    read_at: Instant,
}

impl LaneMessage {
    /// The clients of a lane that are not devices count as one publisher.
    pub fn publisher(&self) -> &str {
        device_of(&self.message)
    }

    fn weight(&self) -> usize {
        self.message.bytes() + MESSAGE_OVERHEAD_BYTES
    }
}

/// A message in doubt, and the messages that must not overtake it.
struct Hold {
    /// `None` holds back all publishers.
    publisher: Option<String>,
    messages: VecDeque<LaneMessage>,
    doubt: Box<RecordDoubt>,
    due: Instant,
}

impl Hold {
    fn covers(&self, message: &LaneMessage) -> bool {
        self.publisher.as_ref().is_none_or(|publisher| publisher == message.publisher())
    }
}

/// Consecutive finished messages, and when the last of them was published.
type DoneRange = (Range<QueuePosition>, Timestamp);

#[derive(Default)]
struct Lane {
    generation: u64,
    waiting: VecDeque<LaneMessage>,
    holds: Vec<Hold>,
    /// The topics whose latest message was blamed for an unclear failure.
    blamed_topics: BTreeSet<Bytes>,
    suspects: Suspects,
    /// How many messages are in a batch.
    lent: usize,
    /// The memory used by all waiting, held and lent messages.
    weight: usize,
    /// Where the next page begins.
    next: Option<QueuePosition>,
    reads: LaneReads,
    /// A busy aligned lane reads once per batch, and not before this time.
    read_due: Option<Instant>,
    /// Finished and not yet acknowledged.
    done: Vec<DoneRange>,
}

impl Lane {
    fn can_lend(&self) -> bool {
        self.lent == 0 && !self.waiting.is_empty() && self.holds.len() < HOLDS_MAX
    }

    /// The pool does not count unused capacity, so a lane must not keep the capacity of its largest backlog.
    fn release_spare_capacity(&mut self) {
        if self.waiting.capacity() > SPARE_MESSAGES_MAX + 2 * self.waiting.len() {
            self.waiting.shrink_to_fit();
        }
    }

    fn queue_for(&mut self, message: &LaneMessage) -> &mut VecDeque<LaneMessage> {
        let hold = self.holds.iter_mut().find(|hold| hold.covers(message));
        hold.map_or(&mut self.waiting, |hold| &mut hold.messages)
    }

    /// Ends the hold that is most overdue. The batch has the message in doubt, followed by messages to probe with.
    fn release_due(&mut self, now: Instant) -> Option<LaneBatch> {
        let (index, next) = self.holds.iter().enumerate().min_by_key(|(_, hold)| hold.due)?;
        if self.lent > 0 || now < next.due {
            return None;
        }
        let hold = self.holds.swap_remove(index);
        let mut held = hold.messages.into_iter();
        let mut messages = Vec::from_iter(held.next());
        // Other publishers come first, because they may overtake the message in doubt.
        messages.extend(self.waiting.drain(..self.waiting.len().min(PROBES_MAX / 2)));
        messages.extend(held.by_ref().take(1 + PROBES_MAX - messages.len()));
        self.waiting.extend(held);
        self.waiting.make_contiguous().sort_by_key(|message| message.place.start);
        self.lent = messages.len();
        Some(LaneBatch { messages, doubt: Some(hold.doubt) })
    }
}

fn push_merged(done: &mut Vec<DoneRange>, (range, at): DoneRange) {
    match done.last_mut() {
        Some(last) if last.0.end == range.start => *last = (last.0.start..range.end, at),
        _ => done.push((range, at)),
    }
}

/// The next page of a lane.
pub(super) struct LaneRead {
    pub lane: LaneId,
    pub from: Option<QueuePosition>,
    pub limits: PageLimits,
}

/// The messages of one batch; never empty.
pub(super) struct LaneBatch {
    pub messages: Vec<LaneMessage>,
    /// The earlier unclear failures of the first message.
    pub doubt: Option<Box<RecordDoubt>>,
}

/// The result of trying to form a batch.
pub(super) enum Gathered {
    Batch(LaneBatch),
    /// No batch is due before this time.
    Until(Instant),
    Nothing,
}

/// The lanes of one output.
#[derive(Default)]
pub(super) struct Lanes {
    lanes: BTreeMap<u16, Lane>,
    generations: u64,
    /// Whether a message in doubt holds back its whole lane.
    is_strictly_ordered: bool,
    /// The partitions whose last page did not fit into the pool. The first [`OVERDRAWN_LANES_MAX`] may keep that page
    /// with an overdraft. The others have dropped it, and read it again in this order.
    overdrawn: VecDeque<u16>,
    /// If set, a batch is due at the next tick.
    ticks: Option<Ticks>,
    /// See [`Self::take_progress`].
    has_progress: bool,
}

impl Lanes {
    pub fn new(is_strictly_ordered: bool) -> Self {
        Self { is_strictly_ordered, ..Self::default() }
    }

    /// Starts batches on the ticks that `ticks` returns for an interval. No message waits longer than `wait`, which
    /// includes the time between a read and its batch.
    #[must_use]
    pub fn aligned_to(self, wait: Duration, ticks: impl FnOnce(Duration) -> Ticks) -> Self {
        Self { ticks: Some(ticks(wait - READ_LEAD)), ..self }
    }

    /// From when the pages of the next batch are needed. `None` unless batches are aligned.
    pub fn pages_needed_at(&self, now: Instant) -> Option<Instant> {
        self.ticks.map(|ticks| ticks.after(now) - READ_LEAD)
    }

    /// When [`Self::begin_reading`] starts the next deferred read.
    pub fn next_read_due(&self) -> Option<Instant> {
        self.lanes.values().filter_map(|lane| lane.read_due).min()
    }

    /// Whether a message was finished since the last call.
    pub fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progress)
    }

    /// Changes whenever a lane may have ended.
    pub fn version(&self) -> u64 {
        self.generations
    }

    /// Sets the partitions to read, as a bit mask.
    pub fn set_partitions(&mut self, partitions: u64) {
        self.generations += 1;
        self.lanes.retain(|partition, _| partitions >> partition & 1 == 1);
        self.overdrawn.retain(|partition| partitions >> partition & 1 == 1);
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

    /// Whether the lane still exists in this generation.
    pub fn has(&self, id: LaneId) -> bool {
        self.lanes.get(&id.partition).is_some_and(|lane| lane.generation == id.generation)
    }

    pub fn len(&self) -> usize {
        self.lanes.len()
    }

    pub fn is_overdrawn(&self) -> bool {
        self.lanes.values().any(|lane| lane.reads.is_overdrawn())
    }

    /// Returns the memory of finished messages and reads to the pool.
    pub fn release_memory(&mut self, memory: &mut PageMemory) {
        memory.release(self.lanes.values_mut().map(|lane| (&mut lane.reads, lane.weight)));
    }

    /// Reserves a page for each lane that has room and no read in flight, and returns those lanes with their next
    /// positions. The caller must start the reads.
    pub fn begin_reading(&mut self, memory: &mut PageMemory, now: Instant) -> Vec<LaneRead> {
        let begin = |(partition, lane): (&u16, &mut Lane)| {
            lane.read_due.take_if(|due| *due <= now);
            if lane.read_due.is_some() {
                return None;
            }
            let turn = self.overdrawn.iter().position(|it| it == partition);
            if turn.is_some_and(|turn| turn >= OVERDRAWN_LANES_MAX || !lane.reads.covers(lane.weight)) {
                return None;
            }
            if turn.is_some() && !lane.reads.is_reading() && !memory.overdraw(&mut lane.reads) {
                return None;
            }
            let mut limits = memory.begin(&mut lane.reads, lane.weight)?;
            limits.is_overdrawn = turn.is_some();
            // If the queue has been purged, a long poll would keep the turn.
            limits.waits &= turn.is_none();
            Some(LaneRead {
                lane: LaneId { partition: *partition, generation: lane.generation },
                from: lane.next,
                limits,
            })
        };
        let reads = self.lanes.iter_mut().filter_map(begin).collect();
        if !self.overdrawn.is_empty() {
            // Returns the overdraft of a lane that was too full to read.
            self.release_memory(memory);
        }
        reads
    }

    /// Ends a lane's read, and returns whether the lane may keep the page.
    fn admit(&mut self, id: LaneId, arrived: &ArrivingPage, memory: &mut PageMemory) -> bool {
        let Some(lane) = self.lane(id) else { return false };
        lane.reads.finish(arrived);
        let is_dropped = arrived.page.is_none() && arrived.weight > 0;
        if !is_dropped && memory.cover(&mut lane.reads, lane.weight + arrived.weight) {
            self.overdrawn.retain(|partition| *partition != id.partition);
            return true;
        }
        if !self.overdrawn.contains(&id.partition) {
            self.overdrawn.push_back(id.partition);
        }
        let has_turn = self.overdrawn.iter().take(OVERDRAWN_LANES_MAX).any(|it| *it == id.partition);
        has_turn && self.lane(id).is_some_and(|lane| memory.overdraw(&mut lane.reads))
    }

    /// Completes a read.
    pub fn add_page(&mut self, id: LaneId, arrived: ArrivingPage, read_at: Instant, memory: &mut PageMemory) {
        let is_admitted = self.admit(id, &arrived, memory);
        let Some(page) = arrived.page.filter(|page| is_admitted && !page.messages.is_empty()) else { return };
        let ticks = self.ticks.filter(|_| !self.overdrawn.contains(&id.partition));
        let Some(lane) = self.lane(id) else { return };
        // The position went backwards, so the partition was lost and recreated.
        if lane.next.is_some_and(|next| page.first < next) {
            return self.begin(id.partition);
        }
        lane.next = Some(page.end());
        lane.read_due = ticks
            .filter(|_| !lane.reads.has_backlog())
            .map(|ticks| ticks.after(read_at + READ_LEAD) - READ_LEAD);
        // A message that holds back the whole lane can be judged as soon as there is another to compare it with.
        for hold in lane.holds.iter_mut().filter(|hold| hold.publisher.is_none() && hold.messages.len() == 1)
        {
            hold.due = read_at;
        }
        for (place, message) in page.into_unacknowledged() {
            let message = LaneMessage {
                lane: id,
                place,
                message,
                unsent: None,
                outcome: None,
                error: None,
                unroutable: 0,
                read_at,
            };
            lane.weight += message.weight();
            lane.queue_for(&message).push_back(message);
        }
    }

    /// Forms the next batch from the idle lanes, oldest first. With `is_one_by_one`, each lane immediately becomes its
    /// own batch, so that requests run concurrently.
    pub fn gather(&mut self, limits: BatchLimits, is_one_by_one: bool, now: Instant) -> Gathered {
        if let Some(batch) = self.lanes.values_mut().find_map(|lane| lane.release_due(now)) {
            return Gathered::Batch(batch);
        }
        let idle = self.lanes.values().filter(|lane| lane.lent == 0);
        let hold_due = idle.flat_map(|lane| &lane.holds).map(|hold| hold.due).min();
        let mut free: Vec<_> = self.lanes.values_mut().filter(|lane| lane.can_lend()).collect();
        free.sort_by_key(|lane| lane.waiting[0].read_at);
        let Some(oldest) = free.first().map(|lane| lane.waiting[0].read_at) else {
            return hold_due.map_or(Gathered::Nothing, Gathered::Until);
        };
        let latest = oldest + limits.wait;
        let due = self.ticks.map_or(latest, |ticks| ticks.after(oldest).min(latest));
        if is_one_by_one {
            free.truncate(1);
        } else if now < due {
            let messages: usize = free.iter().map(|lane| lane.waiting.len()).sum();
            let bytes =
                free.iter().map(|lane| lane.weight).sum::<usize>() - messages * MESSAGE_OVERHEAD_BYTES;
            // A lane that is not about to read is full, so waiting for more messages would only delay it.
            if messages < limits.messages
                && bytes < limits.bytes
                && free.iter().all(|lane| lane.reads.is_reading() || lane.read_due.is_some())
            {
                return Gathered::Until(hold_due.map_or(due, |other| other.min(due)));
            }
        }
        let waiting: usize = free.iter().map(|lane| lane.waiting.len()).sum();
        let (mut batch, mut bytes) = (Vec::with_capacity(waiting.min(limits.messages)), 0);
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
            lane.release_spare_capacity();
        }
        Gathered::Batch(LaneBatch { messages: batch, doubt: None })
    }

    /// Marks a lent message as finished. Returns whether its lane has no other lent messages.
    pub fn settle(&mut self, done: &LaneMessage) -> bool {
        let Some(lane) = self.lane(done.lane) else { return false };
        let was_overdrawn = !lane.reads.covers(lane.weight);
        lane.lent -= 1;
        lane.weight -= done.weight();
        if done.error.is_none() {
            lane.blamed_topics.remove(&done.message.topic);
            lane.suspects.note_accepted(&done.message);
        } else {
            lane.suspects.note_dead_letter(&done.message);
        }
        push_merged(&mut lane.done, (done.place.clone(), done.message.at));
        let is_idle = lane.lent == 0;
        if was_overdrawn && lane.reads.covers(lane.weight) {
            self.overdrawn.retain(|partition| *partition != done.lane.partition);
        }
        self.has_progress = true;
        is_idle
    }

    /// Returns a lent message to the front of its lane. A batch returns its messages last to first.
    pub fn give_back(&mut self, message: LaneMessage) {
        if let Some(lane) = self.lane(message.lane) {
            lane.lent -= 1;
            lane.queue_for(&message).push_front(message);
        }
    }

    /// Holds back the publisher of a lent message until `due`. The caller then gives the message back.
    pub fn hold(&mut self, message: &LaneMessage, doubt: RecordDoubt, due: Instant) {
        let publisher = (!self.is_strictly_ordered).then(|| message.publisher().to_owned());
        let Some(lane) = self.lane(message.lane) else { return };
        let hold = Hold { publisher, messages: VecDeque::new(), doubt: Box::new(doubt), due };
        let (messages, others) = lane.waiting.drain(..).partition(|message| hold.covers(message));
        lane.waiting = others;
        lane.holds.push(Hold { messages, ..hold });
    }

    pub fn make_holds_due(&mut self, now: Instant) {
        self.lanes.values_mut().flat_map(|lane| &mut lane.holds).for_each(|hold| hold.due = now);
    }

    pub fn note_blamed(&mut self, message: &LaneMessage) {
        let Some(lane) = self.lane(message.lane) else { return };
        if lane.blamed_topics.len() >= BLAMED_TOPICS_MAX {
            lane.blamed_topics.pop_first();
        }
        // A copy, because the topic shares its memory with a whole page.
        lane.blamed_topics.insert(Bytes::copy_from_slice(&message.message.topic));
    }

    /// Whether the previous message with the same topic was blamed for an unclear failure.
    pub fn was_blamed(&mut self, message: &LaneMessage) -> bool {
        self.lane(message.lane).is_some_and(|lane| lane.blamed_topics.contains(&message.message.topic))
    }

    pub fn suspicion(&self, message: &LaneMessage) -> Suspicion {
        let lane = self.lanes.get(&message.lane.partition);
        lane.map_or(Suspicion::None, |lane| lane.suspects.suspicion(&message.message))
    }

    pub fn has_done(&self) -> bool {
        self.lanes.values().any(|lane| !lane.done.is_empty())
    }

    /// By partition, the ranges to acknowledge, and when the last message of the first range was published.
    pub fn take_done(&mut self) -> Vec<(u16, Vec<Range<QueuePosition>>, Timestamp)> {
        let take = |(partition, lane): (&u16, &mut Lane)| {
            let mut merged = Vec::new();
            lane.done.sort_by_key(|(range, _)| range.start);
            lane.done.drain(..).for_each(|done| push_merged(&mut merged, done));
            let at = merged.first()?.1;
            Some((*partition, merged.into_iter().map(|(range, _)| range).collect(), at))
        };
        self.lanes.iter_mut().filter_map(take).collect()
    }
}

#[cfg(test)]
#[path = "lanes_tests.rs"]
mod tests;
