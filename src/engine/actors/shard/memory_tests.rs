//! Tests how a shard reads large packets and sends retained messages while memory is short.

use std::rc::Rc;
use std::sync::Arc;

use futures::FutureExt as _;

use super::delivery::Room;
use super::frame::encode_acknowledged;
use super::link::{LargePacket, Link};
use super::read_budget::ReadBudget;
use super::shedding::PACKET_TICKS_MAX;
use super::{OutboxLimits, ShardState, shards};
use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::actors::forward::fixture::FakeLinks;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::PacketOptions;
use crate::actors::shard::pause::PauseReason;
use crate::domain::memory::{LARGE_PACKET_BYTES, MemoryUse};
use crate::domain::window::WindowLimits;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

const LIMITS: OutboxLimits = OutboxLimits {
    plain_bytes_max: 8 << 20,
    window: WindowLimits { in_flight_messages_max: 1000, messages_max: 1000, bytes_max: 16 << 20 },
    shard_bytes_max: 1 << 30,
    overloaded_bytes_max: 64 * 1024,
    redelivery_ticks: 0,
    qos2_in_flight_messages_max: 20,
};

/// The fixed header of a PUBLISH of [`PACKET_BYTES`].
const HEADER: [u8; 4] = [0x32, 0x80, 0x80, 0x08];
const PACKET_BYTES: usize = HEADER.len() + 128 * 1024;

/// A node of 100 MB. Its smallest read budget is 250 kB, or two packets.
struct SmallNode {
    shard: ShardState,
    budget: Arc<ReadBudget>,
}

type TestClient = (LocalSlot, Rc<Link>);

impl SmallNode {
    fn new(used_percent: u64) -> Self {
        let shard = ShardState::new(0, shards(1), LIMITS, FakeLinks::default().forwarding(1 << 20));
        let mut node = Self { shard, budget: Arc::default() };
        node.measure(used_percent, 0);
        node
    }

    fn measure(&mut self, used_percent: u64, snapshot_bytes: u64) {
        let memory = MemoryUse { used_bytes: used_percent * 1_000_000, limit_bytes: 100_000_000 };
        self.budget.renew(memory, snapshot_bytes);
        self.shard.fit_into_memory(memory);
        self.shard.spend_read_budget(memory, Arc::clone(&self.budget));
    }

    fn client(&mut self) -> TestClient {
        let link = Rc::new(Link::new(Box::new(tokio::io::duplex(64).1)));
        link.is_live.set(true);
        (self.shard.insert(Rc::clone(&link)).into(), link)
    }

    /// A client whose first `bytes` of a large packet have been read.
    fn sender(&mut self, bytes: usize) -> TestClient {
        let (target, link) = self.client();
        *link.tail.borrow_mut() = [&HEADER[..], &vec![0; bytes - HEADER.len()]].concat();
        self.shard.charge_incomplete_packet(&link, bytes);
        (target, link)
    }

    fn readable(&mut self, (target, link): &TestClient) -> Option<usize> {
        self.shard.readable_bytes(*target, link)
    }

    fn count_reading(&mut self, clients: &[TestClient]) -> usize {
        clients.iter().filter(|client| self.readable(client).is_some()).count()
    }

    /// Sends retained messages until the client has no room, and returns how many.
    fn send_retained(&mut self, target: LocalSlot) -> usize {
        let message = OutgoingMessage::new(&[7; 20_000], Properties::EMPTY, QoS::AtLeastOnce);
        let frame = encode_acknowledged(&mut Vec::new(), "a", &message, &PacketOptions::default(), true);
        for sent in 0..1000 {
            match self.shard.room_for_retained(target, QoS::AtLeastOnce, 100_000) {
                Room::Now => self.shard.deliver_acknowledged(target, &frame),
                Room::Later => return sent,
                Room::Never => panic!("a retained message is left out"),
            }
            // The socket takes everything.
            let output = std::mem::take(&mut self.shard.get(target).unwrap().output);
            self.shard.note_written(output.pending_bytes());
        }
        1000
    }
}

#[test]
fn a_healthy_node_reads_without_limit_and_measures_again_once_it_has_spent_its_budget() {
    let mut node = SmallNode::new(10);
    node.measure(10, u64::MAX);
    let senders: Vec<_> = (0..150).map(|_| node.sender(128 * 1024)).collect();
    assert!(senders.iter().all(|sender| node.readable(sender) == Some(usize::MAX)));
    assert!(node.budget.until_exhausted().now_or_never().is_none());
    node.shard.charge_large_packet(senders[0].0, 1 << 20);
    assert!(node.budget.until_exhausted().now_or_never().is_some());
}

/// A burst was read at any pace, and its publishers were then closed as slow subscribers.
#[test]
fn a_burst_is_read_in_order_within_the_budget_while_small_packets_pass() {
    let mut node = SmallNode::new(91);
    let (senders, small): (Vec<_>, _) = ((0..40).map(|_| node.sender(8192)).collect(), node.client());
    assert_eq!(node.count_reading(&senders), 0);
    assert!(senders[0].1.is_held_up(), "the keep-alive is suspended");
    small.1.tail.borrow_mut().extend([0x32, 100, 0]);
    assert_eq!(node.readable(&small), Some(LARGE_PACKET_BYTES));
    // No admitted sender ever continues, and each measurement admits the next ones.
    for admitted in [3, 6, 9] {
        node.measure(91, 0);
        assert_eq!(node.count_reading(&senders), admitted);
    }
    assert_eq!(node.readable(&senders[8]), Some(PACKET_BYTES - 8192));
    assert!(senders.iter().all(|(_, link)| !link.is_closing()));
}

#[test]
fn only_the_tick_admits_a_sender_while_a_snapshot_or_the_disk_holds_the_budget() {
    let mut node = SmallNode::new(91);
    node.measure(91, 250_000);
    let senders: Vec<_> = (0..9).map(|_| node.sender(8192)).collect();
    assert_eq!(node.count_reading(&senders), 0);
    node.measure(91, 250_000);
    assert_eq!(node.count_reading(&senders), 0);
    let unhandled = [(); 2].map(|()| node.sender(PACKET_BYTES).1);
    unhandled.iter().for_each(|link| link.pause(PauseReason::Subscriptions));
    node.measure(91, 0);
    assert_eq!(node.count_reading(&senders), 0);
    node.shard.admit_reader();
    assert_eq!(node.count_reading(&senders), 1);
}

#[test]
fn incomplete_packets_are_shed_only_if_they_are_overdue_or_memory_is_critical() {
    let closed = |senders: &[TestClient]| {
        senders.iter().filter(|(_, link)| link.take_close() == Some(CloseReason::NoMemoryForPacket)).count()
    };
    let mut node = SmallNode::new(91);
    let senders: Vec<_> = (0..40).map(|_| node.sender(100_000)).collect();
    assert_eq!(node.count_reading(&senders[..20]), 0);
    node.measure(91, u64::MAX);
    assert_eq!(closed(&senders), 0);
    (0..PACKET_TICKS_MAX).for_each(|_| drop(node.shard.wheel.advance()));
    node.measure(91, u64::MAX);
    assert_eq!(senders[0].1.large_packet.get(), LargePacket::Waiting);
    assert_eq!((closed(&senders[..20]), closed(&senders[20..])), (0, 5));
    node.measure(95, 0);
    assert_eq!(closed(&senders), 25);
}

/// Retained messages filled a buffer that the node then shed, so a subscriber was closed before it had all of them.
#[test]
fn retained_messages_stay_within_the_reduced_buffers() {
    let mut node = SmallNode::new(10);
    let (target, _link) = node.client();
    assert!(node.send_retained(target) > 400, "a healthy node uses half of the queue");

    let mut node = SmallNode::new(86);
    let [first, second, third] = [(); 3].map(|()| node.client());
    assert_eq!(node.send_retained(first.0), 65);
    // While the first subscriber does not acknowledge, the others get one message per tick.
    assert_eq!([second.0, third.0].map(|target| node.send_retained(target)), [1, 0]);
    drop(node.shard.wheel.advance());
    assert_eq!(node.send_retained(third.0), 1);
    node.measure(86, 0);
    assert!([first, second, third].iter().all(|(_, link)| !link.is_closing()));
}
