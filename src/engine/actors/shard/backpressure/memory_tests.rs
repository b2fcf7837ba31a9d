//! Tests how shards spend the memory budget, and whom they shed.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use futures::FutureExt as _;
use tokio::io::AsyncReadExt as _;

use super::buffer_scan::{BACKLOG_TICKS_MAX, PACKET_TICKS_MAX, SETTLING_TICKS};
use super::waiters::{ConnectionWork, CreditQueue, CreditWaiter};
use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::actors::forward::fixture::FakeLinks;
use crate::actors::memory_control::{NodeScan, StorageWork};
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::PacketOptions;
use crate::actors::shard::delivery::Room;
use crate::actors::shard::flusher::turn;
use crate::actors::shard::frame::{AcknowledgedFrame, encode_acknowledged};
use crate::actors::shard::link::{BacklogState, ConnectionState, LargePacket};
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::{OutboxLimits, ShardState, shards};
use crate::actors::space::traffic::{Presence, TenantKey, Traffic};
use crate::budget::MemoryAllowance;
use crate::domain::memory::{LARGE_PACKET_BYTES, MemoryUse};
use crate::domain::shedding::BacklogLimit;
use crate::domain::window::WindowLimits;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

const LIMITS: OutboxLimits = OutboxLimits {
    plain_bytes_max: 8 << 20,
    window: WindowLimits { in_flight_messages_max: 1000, messages_max: 1000, bytes_max: 16 << 20 },
    redelivery_ticks: 0,
    qos2_in_flight_messages_max: 20,
};

/// The fixed header of a PUBLISH of [`PACKET_BYTES`].
const HEADER: [u8; 4] = [0x32, 0x80, 0x80, 0x08];
const PACKET_BYTES: usize = HEADER.len() + 128 * 1024;

/// A node of 100 MB, whose sockets take 64 bytes. From 75 MB on, its credit is at most 750 kB.
pub(in crate::actors::shard) struct SmallNode {
    pub shard: ShardState,
    pub outboxes_bytes_max: u64,
    pub spill_bytes: u64,
    /// The work that waited at the last measurement.
    pub waiters: HashMap<TenantKey, u64>,
    storage: StorageWork,
    peers: Vec<tokio::io::DuplexStream>,
}

pub(in crate::actors::shard) type TestClient = (LocalSlot, Rc<ConnectionState>);

fn frame(bytes: usize) -> AcknowledgedFrame {
    let payload = vec![7; bytes];
    let message = OutgoingMessage::new(&payload, Properties::EMPTY, QoS::AtLeastOnce);
    encode_acknowledged(&mut Vec::new(), "a", &message, &PacketOptions::default(), false)
}

fn count_closed(clients: &[TestClient], reason: &CloseReason) -> usize {
    clients.iter().filter(|(_, link)| link.take_close().as_ref() == Some(reason)).count()
}

impl SmallNode {
    pub fn new() -> Self {
        let shard = ShardState::new(0, shards(1), LIMITS, FakeLinks::default().forwarding(1 << 20));
        Self {
            shard,
            outboxes_bytes_max: 1 << 30,
            spill_bytes: 0,
            waiters: HashMap::new(),
            storage: StorageWork::default(),
            peers: Vec::new(),
        }
    }

    /// Takes a buffer scan, renews the budget, and lets the shard use it.
    pub async fn measure(&mut self, used_percent: u64) {
        let memory = MemoryUse { used_bytes: used_percent * 1_000_000, limit_bytes: 100_000_000 };
        let shards = self.shard.shards().clone();
        let (scan, _) = tokio::join!(biased; NodeScan::take(&shards), async { self.turn() });
        self.waiters =
            scan.renew_budget(&shards, memory, self.storage, self.outboxes_bytes_max, || self.spill_bytes);
        self.turn();
    }

    /// As in the flusher, Tokio's cooperative budget does not apply.
    pub fn turn(&mut self) -> bool {
        tokio::task::unconstrained(async { turn(&mut self.shard) }).now_or_never().unwrap()
    }

    pub fn pass_ticks(&mut self, ticks: u32) {
        (0..ticks).for_each(|_| drop(self.shard.wheel.advance()));
    }

    pub fn exhaust_credit(&mut self) {
        let borrowed = usize::try_from(self.shard.credit.borrowed).unwrap_or(0);
        self.shard.charge(self.shard.handle().budget.credit() + borrowed + 1);
    }

    /// Ends an overdraft, and leaves the shard's other limits as they are.
    pub fn renew_without_credit(&mut self) {
        self.shard.handle().budget.renew(MemoryAllowance {
            credit_bytes: 0,
            measure_after_bytes: 1,
            reserved_bytes_max: 0,
            overdraft_bytes_max: 1_500_000,
        });
    }

    pub fn clients(&mut self, count: usize) -> Vec<TestClient> {
        let mut connect = || {
            let (near, far) = tokio::io::duplex(64);
            self.peers.push(far);
            let link = Rc::new(ConnectionState::new(Box::new(near)));
            link.is_live.set(true);
            (self.shard.insert(Rc::clone(&link)).into(), link)
        };
        (0..count).map(|_| connect()).collect()
    }

    /// Clients whose first `bytes` of a large packet have been read.
    fn senders(&mut self, count: usize, bytes: usize) -> Vec<TestClient> {
        let clients = self.clients(count);
        self.begin_packets(&clients, bytes);
        clients
    }

    pub fn begin_packets(&mut self, clients: &[TestClient], bytes: usize) {
        for (target, link) in clients {
            *link.tail.borrow_mut() = [&HEADER[..], &vec![0; bytes - HEADER.len()]].concat();
            self.shard.note_unhandled(*target, link);
        }
    }

    fn readable(&mut self, (target, link): &TestClient) -> Option<usize> {
        self.shard.readable_bytes(*target, link)
    }

    pub fn count_reading(&mut self, clients: &[TestClient]) -> usize {
        clients.iter().filter(|client| self.readable(client).is_some()).count()
    }

    pub fn broadcast(&mut self, clients: &[TestClient], bytes: usize) {
        let frame = frame(bytes);
        clients.iter().for_each(|(target, _)| self.shard.deliver_acknowledged(*target, &frame));
    }

    pub fn sent_messages(&self) -> u64 {
        self.shard.handle().counters.messages_sent.get()
    }
}

/// A payload counted once for each subscriber, so healthy ones were closed for memory that was not in use.
#[tokio::test]
async fn a_shared_payload_is_weighed_once_and_idle_connections_are_not_visited() {
    let mut node = SmallNode::new();
    let clients = node.clients(1000);
    node.broadcast(&clients[..200], 200_000);
    node.turn();
    node.measure(80).await;
    assert!((200_000..600_000).contains(&node.shard.handle().buffered_bytes.get()));
    assert_eq!(node.shard.buffered.len(), 200);
    node.pass_ticks(PACKET_TICKS_MAX);
    node.measure(80).await;
    assert!(clients.iter().all(|(_, link)| !link.is_closing()));
}

/// Slow partitions copied their commands only after a measurement had given the same room to new work.
#[tokio::test]
async fn pending_queue_commands_reduce_the_credit_but_a_stopped_partition_leaves_the_minimum() {
    let (mut node, mut credits) = (SmallNode::new(), Vec::new());
    for megabytes in [0, 4, 64] {
        node.storage.queue_command_bytes = megabytes * 1_000_000;
        node.measure(51).await;
        credits.push(node.shard.handle().budget.credit());
    }
    assert_eq!(credits, [6_000_000, 3_000_000, 750_000]);
}

/// The kernel's copies of a broadcast could exceed a container's limit.
#[tokio::test]
async fn a_broadcast_is_written_only_with_credit() {
    let mut node = SmallNode::new();
    let clients = node.clients(100);
    let written = || clients.iter().filter(|(_, link)| link.write_blocked.get()).count();
    node.measure(80).await;
    node.broadcast(&clients, 200_000);
    while node.turn() {}
    assert_eq!(written(), 12);
    // The sockets of the first clients count until they drain, or have stalled.
    for _ in 0..30 {
        node.measure(80).await;
    }
    assert!((55..70).contains(&written()), "{}", written());
    node.pass_ticks(PACKET_TICKS_MAX);
    for _ in 0..30 {
        node.measure(80).await;
    }
    assert_eq!(written(), 100);
}

/// A burst was read at any pace, and its publishers were then closed as slow subscribers.
#[tokio::test]
async fn large_packets_are_read_in_order_within_the_credit_while_small_ones_pass() {
    let mut node = SmallNode::new();
    node.measure(91).await;
    let (senders, small) = (node.senders(40, 8192), node.clients(1));
    node.exhaust_credit();
    assert_eq!(node.count_reading(&senders), 0);
    assert!(senders[0].1.is_held_up(), "the keep-alive is suspended");
    assert_eq!(node.readable(&small[0]), Some(LARGE_PACKET_BYTES));
    // No admitted sender ever continues, and each measurement admits the next ones instead.
    let admitted =
        || (0..40).filter(|it| matches!(senders[*it].1.large_packet.get(), LargePacket::Admitted { .. }));
    for expected in [0..7, 7..13, 13..19] {
        node.measure(91).await;
        assert_eq!(admitted().collect::<Vec<_>>(), expected.collect::<Vec<_>>());
    }
    assert_eq!(node.readable(&senders[18]), Some(PACKET_BYTES - 8192));
    node.shard.serve_next();
    assert_eq!(admitted().count(), 7, "a tick admits one without credit");
}

#[tokio::test]
async fn unfinished_publishes_and_promises_count_against_the_credit() {
    let mut node = SmallNode::new();
    let (publisher, budget) = (node.clients(1), Arc::clone(&node.shard.handle().budget));
    let promise = budget.promise(2_000_000);
    node.measure(80).await;
    assert_eq!(budget.credit(), 250_000);
    drop(promise);
    node.shard.get(publisher[0].0).unwrap().acknowledgements().unfinished_bytes = 750_000;
    node.shard.list_for_scan(publisher[0].0.index);
    node.measure(80).await;
    assert_eq!((budget.credit(), node.readable(&publisher[0])), (0, None));
}

/// Publishes that waited for a hanging partition withheld the credit from all tenants.
#[tokio::test]
async fn stuck_publishes_stop_only_their_own_connection() {
    for (is_stuck, credit) in [(true, 750_000), (false, 0)] {
        let mut node = SmallNode::new();
        let publisher = node.clients(1).remove(0);
        node.shard.get(publisher.0).unwrap().acknowledgements().unfinished_bytes = 750_000;
        node.shard.list_for_scan(publisher.0.index);
        node.measure(80).await;
        node.pass_ticks(BACKLOG_TICKS_MAX);
        node.shard.get(publisher.0).unwrap().acknowledgements().first_pending += u32::from(!is_stuck);
        node.measure(80).await;
        assert_eq!((node.shard.handle().budget.credit(), publisher.1.is_held_up()), (credit, is_stuck));
    }
}

/// Small messages refilled one slow subscriber's backlog, which withheld the credit from all tenants permanently.
#[tokio::test]
async fn a_slow_subscriber_is_shed_only_if_its_backlog_does_not_shrink_without_credit() {
    let mut node = SmallNode::new();
    let subscribers = node.clients(2);
    subscribers.chunks(1).for_each(|subscriber| node.broadcast(subscriber, 4_000_000));
    for _ in 0..SETTLING_TICKS + BACKLOG_TICKS_MAX {
        assert!(subscribers.iter().all(|(_, link)| !link.is_closing()));
        node.broadcast(&subscribers[..1], 1000);
        node.turn();
        for (peer, (target, _)) in node.peers.iter_mut().zip(&subscribers) {
            peer.read_exact(&mut [0; 64]).await.unwrap();
            node.shard.mark_dirty(target.index);
        }
        node.measure(86).await;
        node.pass_ticks(1);
    }
    let closed = subscribers.iter().map(|(_, link)| link.take_close()).collect::<Vec<_>>();
    assert_eq!(closed, [Some(CloseReason::SlowSubscriber(BacklogLimit::Memory)), None]);
}

/// A large machine ran one password check, listing and expression at a time, although gigabytes were free.
/// The messages that each tick lets through made steady readers count as stalled.
#[tokio::test]
async fn the_backlogs_of_a_lagging_tenant_need_not_shrink_while_there_is_room() {
    for (used_percent, is_any_shed) in [(79, false), (80, true)] {
        let mut node = SmallNode::new();
        let subscribers = node.clients(4);
        subscribers.chunks(1).for_each(|subscriber| node.broadcast(subscriber, 2_000_000));
        for _ in 0..SETTLING_TICKS + BACKLOG_TICKS_MAX {
            node.broadcast(&subscribers, 1000);
            node.turn();
            for (peer, (target, _)) in node.peers.iter_mut().zip(&subscribers) {
                peer.read_exact(&mut [0; 64]).await.unwrap();
                node.shard.mark_dirty(target.index);
            }
            node.measure(used_percent).await;
            node.pass_ticks(1);
        }
        assert_eq!(subscribers.iter().any(|(_, link)| link.is_closing()), is_any_shed);
    }
}

#[test]
fn holds_keep_a_minimum_on_a_node_that_its_catalog_has_filled() {
    let held_max =
        |percent: u64| MemoryUse { used_bytes: percent * 1000, limit_bytes: 100_000 }.reserved_bytes_max();
    assert_eq!([50, 91, 96, 100].map(held_max), [10_000, 750, 500, 0]);
}

#[tokio::test]
async fn tenants_take_turns_and_a_closed_waiter_is_skipped() {
    let mut node = SmallNode::new();
    let (clients, tenants) = (node.clients(5), [(); 2].map(|()| Arc::new(Traffic::default())));
    node.measure(80).await;
    node.exhaust_credit();
    for ((target, link), tenant) in clients.iter().zip([0, 0, 0, 0, 1]) {
        node.shard.get(*target).unwrap().presence = Some(Presence::new(&tenants[tenant]));
        assert!(!node.shard.may_spend(*target, ConnectionWork::Publish, 500_000));
        link.pause(PauseReason::Memory);
    }
    node.shard.remove(node.shard.slot(clients[1].0));
    let paused = || clients.iter().map(|(_, link)| link.is_paused()).collect::<Vec<_>>();
    node.measure(80).await;
    assert_eq!(paused(), [false, true, true, true, false]);
    assert!(node.shard.may_spend(clients[0].0, ConnectionWork::Publish, 500_000));
    node.shard.spend(clients[0].0, ConnectionWork::Publish, 500_000);
    assert!(!node.shard.may_spend(clients[0].0, ConnectionWork::Publish, 500_000), "a grant is used once");
    node.measure(80).await;
    assert_eq!(paused(), [false, true, false, false, false]);
}

/// Small messages filled the outboxes of healthy subscribers, which were then shed.
#[tokio::test]
async fn small_messages_need_credit_only_in_a_tenant_whose_subscribers_lag() {
    for (slow_subscribers, is_limited) in [(3, false), (4, true)] {
        let mut node = SmallNode::new();
        let (clients, tenants) = (node.clients(6), [(); 2].map(|()| Arc::new(Traffic::default())));
        for ((target, _), tenant) in clients.iter().zip([1, 0, 0, 0, 0, 0]) {
            node.shard.get(*target).unwrap().presence = Some(Presence::new(&tenants[tenant]));
        }
        clients[2..][..slow_subscribers].chunks(1).for_each(|it| node.broadcast(it, 2_000_000));
        node.turn();
        let (neighbor, publisher) = (clients[0].0, clients[1].0);
        node.measure(40).await;
        assert!(node.shard.admit_small_message(publisher, 100), "memory is free");
        node.measure(80).await;
        assert_eq!(
            [neighbor, publisher].map(|it| node.shard.admit_small_message(it, 100)),
            [true, !is_limited]
        );
    }
}

/// Small messages took 60 MiB before a measurement could find that their subscribers lag.
#[tokio::test]
async fn small_messages_wait_for_a_measurement_once_the_credit_is_overdrawn() {
    for (used_percent, overdraft_bytes) in [(35, 10_000_000), (80, 1_500_000)] {
        let mut node = SmallNode::new();
        let (publisher, link) = node.clients(1).remove(0);
        node.measure(used_percent).await;
        node.exhaust_credit();
        node.shard.charge(overdraft_bytes - 1);
        assert!(node.shard.admit_small_message(publisher, 100));
        node.shard.charge(1);
        assert!(!node.shard.admit_small_message(publisher, 100));
        link.pause(PauseReason::Memory);
        node.measure(used_percent).await;
        assert!(!link.is_paused() && node.shard.admit_small_message(publisher, 100));
    }
}

/// A stalled subscriber with a backlog kept its thread at full load.
#[tokio::test]
async fn a_write_without_progress_does_not_wake_the_backlog() {
    let mut node = SmallNode::new();
    let clients = node.clients(1);
    let (target, link) = &clients[0];
    node.broadcast(&clients, 1000);
    node.turn();
    link.backlog.set(BacklogState::Waits);
    node.shard.mark_dirty(target.index);
    node.turn();
    assert_eq!(link.backlog.get(), BacklogState::Waits);
    node.peers[0].read_exact(&mut [0; 64]).await.unwrap();
    node.shard.mark_dirty(target.index);
    node.turn();
    assert_eq!(link.backlog.get(), BacklogState::Due);
}

#[test]
fn new_readers_give_way_to_started_ones_but_do_not_starve() {
    let (mut queue, target) = (CreditQueue::default(), LocalSlot { index: 0, generation: 0 });
    (0..2).for_each(|_| queue.push(TenantKey::default(), CreditWaiter::NewReader(target), 0));
    (0..20).for_each(|_| queue.push(TenantKey::default(), CreditWaiter::Reader(target), 0));
    let served = std::iter::from_fn(|| queue.pop(None)).enumerate();
    let new = served.filter(|(_, (waiter, _))| matches!(waiter, CreditWaiter::NewReader(_)));
    assert_eq!(new.map(|(position, _)| position).collect::<Vec<_>>(), [15, 21]);
}

/// Each connection could buffer 64 KiB of retained messages, whatever the total.
#[tokio::test]
async fn without_credit_a_connection_gets_only_one_small_retained_message() {
    let mut node = SmallNode::new();
    let target = node.clients(1)[0].0;
    node.measure(80).await;
    node.exhaust_credit();
    assert_eq!(node.shard.room_for_retained(target, QoS::AtLeastOnce, 1000), Room::Now);
    node.shard.deliver_acknowledged(target, &frame(1000));
    assert_eq!(node.shard.room_for_retained(target, QoS::AtLeastOnce, 1000), Room::Later);
    node.measure(80).await;
    assert_eq!(node.shard.room_for_retained(target, QoS::AtLeastOnce, 1000), Room::Now);
}

#[tokio::test]
async fn only_overdue_clients_are_shed_while_memory_is_low() {
    let mut node = SmallNode::new();
    let (subscribers, senders) = (node.clients(4), node.senders(40, 100_000));
    subscribers.chunks(1).for_each(|subscriber| node.broadcast(subscriber, 1_000_000));
    let shed = CloseReason::SlowSubscriber(BacklogLimit::Memory);
    node.turn();
    node.measure(80).await;
    assert_eq!(count_closed(&subscribers, &shed), 0);
    node.pass_ticks(BACKLOG_TICKS_MAX);
    node.measure(80).await;
    assert_eq!(count_closed(&subscribers, &shed), 0);
    node.measure(88).await;
    assert_eq!(count_closed(&subscribers, &shed), 3);
    subscribers.iter().for_each(|(target, _)| node.shard.remove(node.shard.slot(*target)));

    senders[..20].iter().for_each(|(_, link)| link.pause(PauseReason::Partition));
    node.pass_ticks(PACKET_TICKS_MAX);
    node.measure(96).await;
    let closed = |senders| count_closed(senders, &CloseReason::NoMemoryForPacket);
    assert_eq!((closed(&senders[..20]), closed(&senders[20..])), (0, 5));
}

#[tokio::test]
async fn above_the_total_limit_only_a_client_without_a_backlog_gets_a_large_message() {
    let mut node = SmallNode::new();
    node.outboxes_bytes_max = 500_000;
    let clients = node.clients(2);
    node.broadcast(&clients[..1], 1_000_000);
    node.turn();
    node.measure(10).await;
    node.broadcast(&clients, 100_000);
    let closed = clients.iter().map(|(_, link)| link.take_close()).collect::<Vec<_>>();
    assert_eq!(closed, [Some(CloseReason::SlowSubscriber(BacklogLimit::OutboxesBytes)), None]);
    assert_eq!(node.sent_messages(), 2);
}
