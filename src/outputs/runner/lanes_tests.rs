//! Tests of lanes.

use std::time::Duration;

use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::queue::envelope::{MessageIdGenerator, MessageIdSource};
use rookery_engine::domain::queue::feed::QueuePage;
use rookery_engine::mqtt::qos::QoS;

use super::*;
use crate::memory_pool::MemoryPool;
use crate::overdraft::Overdraft;
use crate::runner::doubt::{RETRY, SendRetries};
use rookery_egress::failure::SendFailure;

const LIMITS: BatchLimits = BatchLimits { messages: 3, bytes: 1000, wait: Duration::from_secs(1) };

fn at(number: u64) -> QueuePosition {
    QueuePosition { number, offset: number }
}

fn ample_memory(lanes: &Lanes) -> PageMemory {
    let mut memory = PageMemory::new(&MemoryPool::new(64 << 20));
    memory.set_terms(32 << 20, true, lanes.len());
    memory
}

fn arriving(page: QueuePage) -> ArrivingPage {
    ArrivingPage::new(Some(page), PageLimits::new(0, true), &Overdraft::unlimited())
}

fn read(lanes: &mut Lanes) -> Vec<LaneId> {
    let mut memory = ample_memory(lanes);
    lanes.begin_reading(&mut memory, Instant::now()).iter().map(|read| read.lane).collect()
}

/// Completes each requested read with these messages, and starts the next reads.
fn feed(lanes: &mut Lanes, asked: &[LaneId], numbers: Range<u64>, now: Instant) {
    let message = Arc::new(QueuedMessage::new(
        Timestamp::default(),
        "t".into(),
        QoS::AtLeastOnce,
        Bytes::new(),
        Bytes::new(),
    ));
    let messages: Vec<_> = numbers.clone().map(|_| Arc::clone(&message)).collect();
    let mut memory = ample_memory(lanes);
    for id in asked {
        lanes.add_page(
            *id,
            arriving(QueuePage {
                first: at(numbers.start),
                messages: messages.clone(),
                ..QueuePage::default()
            }),
            now,
            &mut memory,
        );
    }
    read(lanes);
}

fn batch(lanes: &mut Lanes, now: Instant) -> Vec<LaneMessage> {
    if let Gathered::Batch(batch) = lanes.gather(LIMITS, false, now) { batch.messages } else { Vec::new() }
}

fn places(batch: &[LaneMessage]) -> Vec<(u16, u64)> {
    batch.iter().map(|it| (it.lane.partition, it.place.start.number)).collect()
}

#[test]
fn a_lane_is_in_one_batch_at_a_time_and_acknowledges_only_what_is_done() {
    let (mut lanes, now) = (Lanes::default(), Instant::now());
    lanes.set_partitions(0b11);
    let asked = read(&mut lanes);
    feed(&mut lanes, &asked, 5..7, now);
    let mut first = batch(&mut lanes, now);
    assert_eq!(places(&first), [(0, 5), (0, 6), (1, 5)]);
    assert!(batch(&mut lanes, now + LIMITS.wait).is_empty() && !lanes.has_done());
    lanes.give_back(first.pop().unwrap());
    assert!(!lanes.settle(&first[0]));
    assert_eq!(lanes.take_done(), [(0, vec![at(5)..at(6)], Timestamp::default())]);
    assert!(matches!(lanes.gather(LIMITS, false, now), Gathered::Until(due) if due == now + LIMITS.wait));
    assert_eq!(places(&batch(&mut lanes, now + LIMITS.wait)), [(1, 5), (1, 6)]);
}

#[test]
fn an_aligned_batch_is_due_at_the_next_tick_unless_it_is_full() {
    let now = Instant::now();
    let tick = now + LIMITS.wait / 4;
    let mut lanes = Lanes::default().aligned_to(LIMITS.wait, |interval| Ticks::new(tick, interval));
    lanes.set_partitions(0b11);
    let asked = read(&mut lanes);
    feed(&mut lanes, &asked[..1], 0..1, now);
    assert!(matches!(lanes.gather(LIMITS, false, now), Gathered::Until(due) if due == tick));
    assert_eq!(places(&batch(&mut lanes, tick)), [(0, 0)]);
    feed(&mut lanes, &asked[1..], 0..3, tick);
    assert_eq!(places(&batch(&mut lanes, tick)), [(1, 0), (1, 1), (1, 2)]);
}

/// Follows a runner for three seconds in steps of 1 ms, with a message every `gap_ms`. Returns the number of reads, and
/// the longest wait of a message for its batch.
fn follow_aligned_lane(gap_ms: u64, wait: Duration) -> (usize, Duration) {
    let (start, ms) = (Instant::now(), Duration::from_millis);
    let limits = BatchLimits { messages: 1000, bytes: 1 << 20, wait };
    let mut lanes = Lanes::default().aligned_to(wait, |interval| Ticks::new(start + ms(37), interval));
    lanes.set_partitions(1);
    let mut memory = ample_memory(&lanes);
    let message = Arc::new(QueuedMessage::new(
        Timestamp::default(),
        "t".into(),
        QoS::AtLeastOnce,
        Bytes::new(),
        Bytes::new(),
    ));
    let (mut in_flight, mut next, mut reads, mut longest) = (None, 0, 0, Duration::ZERO);
    for time_ms in 0..3000 {
        let (now, end) = (start + ms(time_ms), time_ms / gap_ms + 1);
        for read in lanes.begin_reading(&mut memory, now) {
            in_flight = Some(read.lane);
            reads += 1;
        }
        if let Some(lane) = in_flight.take_if(|_| next < end) {
            let messages = (next..end).map(|_| Arc::clone(&message)).collect();
            let page = QueuePage {
                first: QueuePosition { number: next, offset: next },
                messages,
                ..QueuePage::default()
            };
            lanes.add_page(lane, arriving(page), now, &mut memory);
            next = end;
        }
        if let Gathered::Batch(batch) = lanes.gather(limits, false, now) {
            longest = longest.max(ms(time_ms - batch.messages[0].place.start.number * gap_ms));
            batch.messages.iter().for_each(|it| _ = lanes.settle(it));
            lanes.release_memory(&mut memory);
        }
    }
    assert!((next + 1) * gap_ms + wait.as_millis() as u64 > 3000, "the lane keeps reading");
    (reads, longest)
}

#[test]
fn an_aligned_lane_reads_once_per_batch_and_delays_no_message_beyond_the_wait() {
    let wait = Duration::from_millis(100);
    for gap_ms in 1..300 {
        let (reads, longest) = follow_aligned_lane(gap_ms, wait);
        assert!(longest <= wait, "{longest:?} with a message every {gap_ms} ms");
        assert!(reads <= 36, "{reads} reads with a message every {gap_ms} ms");
    }
}

#[test]
fn a_message_in_doubt_holds_back_its_publisher_or_a_strictly_ordered_lane() {
    let message = |device| {
        let empty = Bytes::new;
        let plain = QueuedMessage::new(Timestamp::default(), "t".into(), QoS::AtLeastOnce, empty(), empty());
        Arc::new(plain.enveloped(
            &MessageIdGenerator::default(),
            MessageIdSource::Node(1),
            Some(&DeviceId::new(device)),
        ))
    };
    for (is_strict, overtaking, held) in [(false, vec![1, 3], vec![0, 2]), (true, vec![], vec![0, 1, 2, 3])] {
        let numbers =
            |batch: &[LaneMessage]| batch.iter().map(|it| it.place.start.number).collect::<Vec<_>>();
        let mut lanes = Lanes::new(is_strict);
        let now = Instant::now();
        lanes.set_partitions(1);
        let id = read(&mut lanes)[0];
        let page = QueuePage { messages: ["a", "b", "a", "b"].map(message).into(), ..QueuePage::default() };
        let mut memory = ample_memory(&lanes);
        lanes.add_page(id, arriving(page), now, &mut memory);
        let failed = batch(&mut lanes, now);
        let doubt = RecordDoubt {
            retries: SendRetries::new(&Arc::default(), RETRY),
            failure: SendFailure::not_ready("send", "500"),
            since_request: 0,
            failures_with_evidence: 0,
        };
        lanes.hold(&failed[0], doubt, now + LIMITS.wait);
        failed.into_iter().rev().for_each(|message| lanes.give_back(message));
        let others = batch(&mut lanes, now);
        assert_eq!(numbers(&others), overtaking);
        for message in &others {
            lanes.settle(message);
        }
        let acknowledged = lanes.take_done().into_iter().flat_map(|(_, ranges, _)| ranges);
        assert!(acknowledged.flat_map(|range| range.start.number..range.end.number).eq(overtaking));
        assert_eq!(numbers(&batch(&mut lanes, now + LIMITS.wait)), held);
    }
}

#[test]
fn reads_from_before_a_partition_moved_or_restarted_are_never_acknowledged() {
    for begins_anew in [false, true] {
        let (mut lanes, now) = (Lanes::default(), Instant::now());
        lanes.set_partitions(1);
        let asked = read(&mut lanes);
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

/// Every lane kept one message of any size, so 64 outputs held 1,536 large messages outside the pool.
#[test]
fn lanes_take_turns_with_messages_that_exceed_the_pool() {
    let (mut lanes, now) = (Lanes::default(), Instant::now());
    let mut memory = PageMemory::new(&MemoryPool::new(100_000));
    lanes.set_partitions(0b1111);
    memory.set_terms(50_000, true, lanes.len());
    let payload = Bytes::from(vec![0; 200_000]);
    let large = Arc::new(QueuedMessage::new(
        Timestamp::default(),
        "t".into(),
        QoS::AtLeastOnce,
        Bytes::new(),
        payload,
    ));
    let mut delivered = Vec::new();
    for _ in 0..8 {
        lanes.release_memory(&mut memory);
        for LaneRead { lane, from, .. } in lanes.begin_reading(&mut memory, Instant::now()) {
            let (first, messages) = (from.unwrap_or_default(), vec![Arc::clone(&large)]);
            lanes.add_page(
                lane,
                arriving(QueuePage { first, messages, ..QueuePage::default() }),
                now,
                &mut memory,
            );
        }
        assert_eq!(lanes.lanes.values().map(|lane| lane.waiting.len()).sum::<usize>(), OVERDRAWN_LANES_MAX);
        for _ in 0..OVERDRAWN_LANES_MAX {
            let sent = batch(&mut lanes, now);
            lanes.settle(&sent[0]);
            delivered.extend(places(&sent));
        }
    }
    for partition in 0..4 {
        let numbers: Vec<u64> = delivered.iter().filter(|it| it.0 == partition).map(|it| it.1).collect();
        assert_eq!(numbers, [0, 1, 2, 3]);
    }
}

/// Every output kept two large messages outside the pool, however many outputs there were.
#[test]
fn outputs_take_turns_with_messages_that_exceed_the_pool() {
    let (pool, now) = (MemoryPool::new(100_000), Instant::now());
    pool.pages.set_limit(300_000);
    pool.arriving_pages.set_limit(300_000);
    let payload = Bytes::from(vec![0; 200_000]);
    let large = QueuedMessage::new(Timestamp::default(), "t".into(), QoS::AtLeastOnce, Bytes::new(), payload);
    let page = QueuePage { messages: vec![Arc::new(large)], ..QueuePage::default() };
    let mut outputs = [(); 3].map(|()| (Lanes::default(), PageMemory::new(&pool)));
    for (lanes, memory) in &mut outputs {
        lanes.set_partitions(1);
        memory.set_terms(10_000, true, 1);
    }
    for finished in 0..outputs.len() {
        let mut arrived = Vec::new();
        for (lanes, memory) in &mut outputs[finished..] {
            let arrive = |read: LaneRead| {
                (read.lane, ArrivingPage::new(Some(page.clone()), read.limits, &pool.arriving_pages))
            };
            arrived.push(lanes.begin_reading(memory, Instant::now()).pop().map(arrive));
        }
        assert_eq!(arrived.iter().flatten().filter(|(_, it)| it.page.is_some()).count(), 1);
        for ((lanes, memory), arrived) in outputs[finished..].iter_mut().zip(arrived) {
            if let Some((lane, page)) = arrived {
                lanes.add_page(lane, page, now, memory);
            }
        }
        assert_eq!(outputs.iter().filter(|(lanes, _)| lanes.is_overdrawn()).count(), 1);
        let (lanes, memory) = &mut outputs[finished];
        let sent = batch(lanes, now);
        lanes.settle(&sent[0]);
        lanes.release_memory(memory);
    }
}

/// In a storm, each of 64 alarm rules kept the space of its backlog, and the node exceeded its limit.
#[test]
fn a_lane_keeps_no_space_for_a_backlog_that_it_has_delivered() {
    let (mut lanes, now) = (Lanes::new(false), Instant::now());
    lanes.set_partitions(1);
    let asked = read(&mut lanes);
    feed(&mut lanes, &asked, 0..1000, now);
    let mut left = 1000;
    while let Gathered::Batch(batch) = lanes.gather(LIMITS, false, now + LIMITS.wait) {
        left -= batch.messages.len();
        assert!(lanes.lanes[&0].waiting.capacity() <= SPARE_MESSAGES_MAX + 2 * left);
        for message in &batch.messages {
            lanes.settle(message);
        }
    }
    assert_eq!(left, 0);
}
