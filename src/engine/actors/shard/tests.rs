//! Tests a single shard in isolation.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use super::frame::{AcknowledgedFrame, encode_acknowledged};
use super::link::ConnectionState;
use super::sent_wills::SentWill;
use super::wheel::TICK_MS;
use super::{OutboxLimits, ShardState, shards};
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;
use crate::actors::forward::Ticket;
use crate::actors::forward::fixture::FakeLinks;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::{PacketOptions, Route};
use crate::actors::routing::fan_out;
use crate::actors::shard::outbox::PublishAnswer;
use crate::actors::shard::pause::PauseReason;
use crate::domain::id::BrokerId;
use crate::domain::principal::SpaceId;
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::{QueueAddress, QueueId, QueuedMessage};
use crate::domain::shedding::BacklogLimit;
use crate::domain::stamp::Stamp;
use crate::domain::window::WindowLimits;
use crate::mqtt::packet::burst::Burst;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::store::{Effects, Lease, Urgency};

pub(super) const LIMITS: OutboxLimits = OutboxLimits {
    plain_bytes_max: 1000,
    window: WindowLimits { in_flight_messages_max: 2, messages_max: 4, bytes_max: 1000 },
    redelivery_ticks: 0,
    qos2_in_flight_messages_max: 20,
};

const BACKLOG: usize = 1024 * 1024;

const NONE: [u8; 0] = [];

pub(super) fn shard_with_one() -> (ShardState, Rc<ConnectionState>, OutboxSlot) {
    let (shard, link, slot, _) = shard_with_links();
    (shard, link, slot)
}

fn shard_with_links() -> (ShardState, Rc<ConnectionState>, OutboxSlot, FakeLinks) {
    let links = FakeLinks::default();
    let mut shard = ShardState::new(0, shards(1), LIMITS, links.forwarding(BACKLOG));
    let (_, far) = tokio::io::duplex(64);
    let link = Rc::new(ConnectionState::new(Box::new(far)));
    let slot = shard.insert(Rc::clone(&link));
    (shard, link, slot, links)
}

pub(super) fn tick(shard: &mut ShardState, ticks: u64) {
    for _ in 0..ticks {
        for (index, generation) in shard.wheel.advance() {
            shard.check_deadlines(LocalSlot { index, generation });
        }
    }
}

/// A connection that was taken over waited for a lease, which its evicted node could not get until it had closed.
#[test]
fn no_close_waits_for_a_lease_after_its_epoch() {
    for reason in [CloseReason::TakenOver, CloseReason::Kicked, CloseReason::QueueLost, CloseReason::Behind] {
        let (mut shard, link, slot) = shard_with_one();
        link.epoch.set(7);
        link.is_live.set(true);
        shard.end_session(slot.into(), 7, reason.clone(), &Effects::new().hold(8).into());
        shard.end_epochs_before(7);
        assert_eq!(link.take_close(), Some(reason.clone()), "its epoch goes on");
        link.note_close(reason);
        shard.end_epochs_before(10);
        assert!(link.take_close().is_some_and(|it| !it.waits_for_lease()));
    }
}

/// A client must not time out while the server has paused reading to wait for its disk.
#[test]
fn keep_alive_does_not_expire_while_reading_is_paused() {
    let (mut shard, link, slot) = shard_with_one();
    shard.get(slot.into()).expect("it is there").deadlines.silence_ticks_max = 4;
    link.read_again_at.set(Some(1));
    tick(&mut shard, 60_000 / TICK_MS);
    assert_eq!(link.take_close(), None);
    link.read_again_at.set(None);
    tick(&mut shard, 60_000 / TICK_MS);
    assert_eq!(link.take_close(), Some(CloseReason::KeepAliveTimeout));
}

/// PUBACKs of ordinary publishes must not pile up without limit behind one stored message.
#[test]
fn acknowledgements_that_wait_behind_a_slow_disk_stop_the_reading() {
    let (mut shard, link, slot) = shard_with_one();
    let packet_identifier = PacketIdentifier::FIRST;
    let first = shard.next_pending(slot).expect("it is there");
    let puback = puback(packet_identifier);
    shard.answer_publish(slot, puback, 1, 4);
    for _ in 0..2 {
        shard.answer_publish(slot, puback, 0, 4);
    }
    assert!(!link.is_held_up());
    shard.answer_publish(slot, puback, 0, 4);
    assert!(link.is_held_up());
    shard.settle(first);
    assert!(!link.is_held_up());
    assert_eq!(shard.get(slot.into()).expect("it is there").output.pending_bytes(), 16, "four PUBACKs");
}

#[test]
fn a_burst_meets_the_limits_of_an_outbox_as_its_packets_would() {
    let pair = b"\x30\x03\0\x01a\x30\x06\0\x01axyz";
    // Input: packet pairs, Maximum Packet Size, whether messages are held. Expected: packets sent, packets held.
    let cases = [
        (10, 1000, false, (20, 0)),
        (100, 2000, false, (154, 0)),
        (10, 5, false, (10, 0)),
        (5, 1000, true, (0, 10)),
    ];
    for (pairs, packet_bytes_max, is_held, expected) in cases {
        let (mut shard, _link, slot) = shard_with_one();
        let outbox = shard.get(slot.into()).expect("it is there");
        outbox.packet_bytes_max = packet_bytes_max;
        outbox.held = is_held.then(Default::default);
        shard.deliver_burst(slot.into(), Burst { bytes: &pair.repeat(pairs as usize), count: 2 * pairs });
        let sent = shard.handle().counters.messages_sent.get();
        assert_eq!((sent, shard.get(slot.into()).expect("it is there").inspect(0).queued_messages), expected);
    }
}

/// A message with QoS 1 that expires after this many seconds.
fn expiring(seconds: u8) -> AcknowledgedFrame {
    let properties = [2, 0, 0, 0, seconds];
    let message = OutgoingMessage::new(&[7; 150], Properties::from_checked(&properties), QoS::AtLeastOnce);
    encode_acknowledged(&mut Vec::new(), "a/b", &message, &PacketOptions::new(Version::V5, []), false)
}

/// Expired messages must not cause a subscriber to be closed as slow.
#[test]
fn expired_messages_make_room_in_the_queue_and_among_the_held_ones() {
    for (is_held, expired) in [(false, 1), (true, 3)] {
        let (mut shard, link, slot) = shard_with_one();
        let target = slot.into();
        if is_held {
            shard.hold(target);
            shard.deliver_acknowledged(target, &expiring(9));
            assert_eq!(shard.held(target).map(|held| held.topic()).collect::<Vec<_>>(), [Some("a/b")]);
        }
        let first = if is_held { &[1, 1, 1][..] } else { &[1, 1, 9, 1][..] };
        first.iter().for_each(|seconds| shard.deliver_acknowledged(target, &expiring(*seconds)));
        // Advance the clock without running the connection's periodic check.
        (0..1000 / TICK_MS).for_each(|_| drop(shard.wheel.advance()));
        for _ in 0..expired {
            shard.deliver_acknowledged(target, &expiring(9));
        }
        assert_eq!(link.take_close(), None);
        assert_eq!(shard.handle().counters.messages_dropped_expired.get(), expired);
        shard.deliver_acknowledged(target, &expiring(9));
        assert_eq!(
            link.take_close(),
            Some(CloseReason::SlowSubscriber(BacklogLimit::QueueMessages)),
            "the others still count"
        );
        shard.remove(slot);
        assert_eq!(shard.bytes, 0);
    }
}

#[test]
fn expired_messages_do_not_stay_in_memory_until_the_queue_is_full() {
    let (mut shard, _link, slot) = shard_with_one();
    (0..3).for_each(|_| shard.deliver_acknowledged(slot.into(), &expiring(1)));
    tick(&mut shard, 20_000 / TICK_MS);
    let left = shard.get(slot.into()).expect("it is there").inspect(0);
    assert_eq!((left.in_flight_messages, left.queued_messages, left.bytes), (2, 0, shard.bytes));
}

pub(super) fn puback(packet_identifier: PacketIdentifier) -> PublishAnswer {
    PublishAnswer::new(QoS::AtLeastOnce, packet_identifier, Reason::Success)
}

/// Publishes a QoS 1 message that has subscribers on `nodes`.
fn publish(shard: &mut ShardState, slot: OutboxSlot, packet_identifier: u16, nodes: &[u64]) {
    let nodes: Vec<_> = nodes.iter().map(|node_id| (*node_id, QoS::AtLeastOnce)).collect();
    let route = Route::to_nodes(SpaceId::Broker(BrokerId::new("b1")), "a", &nodes);
    let pending = shard.next_pending(slot);
    let message = OutgoingMessage::new(b"x", Properties::EMPTY, QoS::AtLeastOnce);
    let missing = fan_out::deliver(shard, &route, &message, pending);
    let packet_identifier = PacketIdentifier::new(packet_identifier).expect("not 0");
    shard.answer_publish(slot, puback(packet_identifier), missing, 100);
}

/// The packet identifiers of the PUBACKs that were written since the last call.
fn pubacks(shard: &mut ShardState, slot: OutboxSlot) -> Vec<u8> {
    let mut sink = std::io::Cursor::new(Vec::new());
    let mut output = std::mem::take(&mut shard.get(slot.into()).expect("it is there").output);
    let mut task = std::task::Context::from_waker(std::task::Waker::noop());
    let mut written = 0;
    assert!(output.write(&mut sink, &mut shard.pool, &mut task, &mut written).is_ready());
    shard.note_written(written);
    sink.get_ref().chunks(4).map(|puback| puback[3]).collect()
}

fn taken(node_id: u64, sequence: u64) -> Ticket {
    Ticket { node_id, sequence }
}

/// A turn in which the shard learns what nodes have acknowledged.
fn taken_by(shard: &mut ShardState, settled: &[Ticket]) {
    shard.note_acknowledged(settled);
    shard.ship();
    shard.finish_wills();
}

#[test]
fn pubacks_keep_their_order_whatever_each_waits_for() {
    let (mut shard, _link, slot, links) = shard_with_links();
    publish(&mut shard, slot, 1, &[]);
    assert_eq!(pubacks(&mut shard, slot), [1], "nobody to wait for");
    publish(&mut shard, slot, 2, &[2]);
    publish(&mut shard, slot, 3, &[]);
    // As for a permanent topic: one thing to wait for, the disk.
    let stored = shard.next_pending(slot).expect("it is there");
    shard.answer_publish(slot, puback(PacketIdentifier::new(4).expect("not 0")), 1, 100);
    publish(&mut shard, slot, 5, &[2, 3]);
    shard.ship();
    publish(&mut shard, slot, 6, &[3]);
    shard.ship();
    assert_eq!(links.0.lock().sent.len(), 3, "a chunk for each node in the first turn, and one more");
    assert_eq!(pubacks(&mut shard, slot), NONE);
    taken_by(&mut shard, &[taken(3, 2)]);
    assert_eq!(pubacks(&mut shard, slot), NONE, "the last is settled first, and goes last");
    shard.settle(stored);
    assert_eq!(pubacks(&mut shard, slot), NONE);
    taken_by(&mut shard, &[taken(2, 1)]);
    assert_eq!(pubacks(&mut shard, slot), [2, 3, 4, 5, 6]);
    publish(&mut shard, slot, 7, &[]);
    assert_eq!(pubacks(&mut shard, slot), [7], "nothing is pending any more");
}

#[test]
fn a_reused_slot_ignores_acknowledgements_for_its_previous_connection() {
    let (mut shard, _link, slot, _links) = shard_with_links();
    publish(&mut shard, slot, 1, &[2]);
    shard.ship();
    shard.remove(slot);
    let (_, far) = tokio::io::duplex(64);
    let next = shard.insert(Rc::new(ConnectionState::new(Box::new(far))));
    assert_eq!(next.index, slot.index);
    publish(&mut shard, next, 2, &[3]);
    taken_by(&mut shard, &[taken(2, 1)]);
    assert_eq!(pubacks(&mut shard, next), NONE);
    taken_by(&mut shard, &[taken(3, 1)]);
    assert_eq!(pubacks(&mut shard, next), [2]);
}

#[test]
fn a_shard_receives_acknowledgements_only_while_it_awaits_some() {
    let (mut shard, _link, slot, _links) = shard_with_links();
    shard.handle().settle(taken(2, 1));
    assert_eq!(shard.handle().take().settled, []);
    publish(&mut shard, slot, 1, &[2]);
    shard.ship();
    shard.handle().settle(taken(2, 1));
    let settled = shard.handle().take().settled;
    assert_eq!(settled, [taken(2, 1)]);
    taken_by(&mut shard, &settled);
    assert_eq!(pubacks(&mut shard, slot), [1]);
    shard.handle().settle(taken(2, 2));
    assert_eq!(shard.handle().take().settled, [], "it waits for nothing");
    assert_eq!(shard.handle().counters.messages_forwarded.get(), 1);
}

#[test]
fn a_paused_publisher_resumes_when_the_link_backlog_clears() {
    let (mut shard, link, slot, links) = shard_with_links();
    let route = Route::to_nodes(SpaceId::Broker(BrokerId::new("b1")), "a", &[(2, QoS::AtLeastOnce)]);
    links.set_load(2, BACKLOG + 1, false);
    publish(&mut shard, slot, 1, &[2]);
    shard.ship();
    assert_eq!(shard.congested_node(&route, QoS::AtLeastOnce), Some(2));
    link.pause(PauseReason::NodeLink);
    shard.wait_for_node(slot, 2);
    shard.ship();
    assert!(link.is_held_up());
    links.set_load(2, 0, false);
    shard.ship();
    assert!(!link.is_held_up());
    assert_eq!(shard.congested_node(&route, QoS::AtLeastOnce), None);
}

/// A session of an earlier process of the node may have had the same slot.
#[test]
fn only_the_connection_of_the_session_is_ended_and_it_holds_the_entry_back() {
    let (mut shard, link, slot) = shard_with_one();
    let effects = Effects::new();
    link.epoch.set(7);
    shard.end_session(slot.into(), 6, CloseReason::NodeGone, &effects.hold(3).into());
    assert_eq!((link.take_close(), link.is_ended.get()), (None, false));
    shard.end_session(slot.into(), 7, CloseReason::TakenOver, &effects.hold(3).into());
    assert_eq!((link.take_close(), link.is_ended.get()), (Some(CloseReason::TakenOver), true));
    assert_eq!(shard.get(slot.into()).expect("it is there").ended_by.len(), 1);
    shard.remove(slot);
    shard.end_session(slot.into(), 7, CloseReason::TakenOver, &effects.hold(4).into());
    assert!(shard.get(slot.into()).is_none(), "its place is free, and nothing is held back any more");
}

#[test]
fn a_snapshot_closes_sessions_that_it_does_not_contain() {
    let (mut shard, link, slot) = shard_with_one();
    let guard = Arc::new(Effects::new().hold(1));
    link.epoch.set(7);
    shard.keep_sessions(&BTreeMap::new(), &guard);
    assert_eq!(link.take_close(), None, "its session is still being opened");
    link.is_live.set(true);
    shard.keep_sessions(&BTreeMap::from([(slot, 7)]), &guard);
    assert_eq!(link.take_close(), None);
    shard.keep_sessions(&BTreeMap::from([(slot, 6)]), &guard);
    assert_eq!((link.take_close(), link.is_ended.get()), (Some(CloseReason::Behind), false));
}

/// A client must not time out while the server is not allowed to read.
#[actix_rt::test]
async fn keep_alive_does_not_expire_without_a_lease() {
    let (mut shard, link, slot) = shard_with_one();
    shard.get(slot.into()).expect("it is there").deadlines.silence_ticks_max = 4;
    link.is_live.set(true);
    shard.serve_under(&Lease::default());
    assert!(!shard.check_lease());
    tick(&mut shard, 60_000 / TICK_MS);
    assert_eq!(link.take_close(), None);
}

/// After a slow CONNECT, the next scheduled check can be 15 seconds away, so it must be rescheduled.
#[test]
fn keep_alive_expires_on_time_after_a_slow_connect() {
    for waited in 0..60 {
        let (mut shard, link, slot) = shard_with_one();
        shard.get(slot.into()).expect("it is there").deadlines.handshake_ticks_max = 100;
        tick(&mut shard, waited);
        shard.start_keep_alive(slot, 1);
        tick(&mut shard, 1500 / TICK_MS);
        assert_eq!(link.take_close(), None);
        tick(&mut shard, 1);
        assert_eq!(link.take_close(), Some(CloseReason::KeepAliveTimeout), "after {waited} ticks");
    }
}

#[test]
fn keep_alive_restarts_when_reading_resumes() {
    for paused in 0..60 {
        let (mut shard, link, slot) = shard_with_one();
        link.pause(PauseReason::Subscriptions);
        shard.start_keep_alive(slot, 1);
        tick(&mut shard, paused);
        link.resume(PauseReason::Subscriptions);
        assert!(link.take_resumed());
        shard.restart_keep_alive(slot);
        tick(&mut shard, 1500 / TICK_MS);
        assert_eq!(link.take_close(), None, "after {paused} ticks");
        tick(&mut shard, 1);
        assert_eq!(link.take_close(), Some(CloseReason::KeepAliveTimeout), "after {paused} ticks");
    }
}

/// Closes the connection in `slot` with a message in flight to `nodes`. Returns a flag that is set when the session
/// closes, which publishes its last will.
fn end_with_will(shard: &mut ShardState, slot: OutboxSlot, nodes: &[u64]) -> Rc<Cell<bool>> {
    let nodes: Vec<_> = nodes.iter().map(|node_id| (*node_id, QoS::AtMostOnce)).collect();
    let route = Route::to_nodes(SpaceId::Broker(BrokerId::new("b1")), "a", &nodes);
    let pending = shard.next_pending(slot).expect("it is there");
    let message = OutgoingMessage::new(b"gone", Properties::EMPTY, QoS::AtMostOnce);
    let missing = fan_out::deliver(shard, &route, &message, Some(pending));
    let has_left = Rc::new(Cell::new(false));
    let leaving = Rc::clone(&has_left);
    shard.remove_after_will(slot, SentWill { pending, missing }, Box::new(move || leaving.set(true)));
    has_left
}

#[test]
fn a_session_leaves_the_log_when_every_node_has_its_will() {
    let (mut shard, _link, slot, _links) = shard_with_links();
    // The acknowledgement of an earlier publish on the same connection must not count for the last will.
    publish(&mut shard, slot, 1, &[2]);
    shard.ship();
    let has_left = end_with_will(&mut shard, slot, &[2, 3]);
    taken_by(&mut shard, &[taken(2, 1)]);
    taken_by(&mut shard, &[taken(2, 2)]);
    assert!(!has_left.get());
    taken_by(&mut shard, &[taken(3, 1)]);
    assert!(has_left.get());
}

#[test]
fn the_wait_for_an_unacknowledged_will_times_out() {
    let (mut shard, _link, slot, _links) = shard_with_links();
    let has_left = end_with_will(&mut shard, slot, &[2]);
    taken_by(&mut shard, &[]);
    for _ in 0..9 {
        tick(&mut shard, 1);
        shard.time_out_wills();
    }
    assert!(!has_left.get());
    tick(&mut shard, 1);
    shard.time_out_wills();
    assert!(has_left.get());
    taken_by(&mut shard, &[taken(2, 1)]);
}

#[test]
fn a_will_for_a_shard_that_is_behind_is_waited_for_until_it_is_handed_over() {
    let (mut shard, _link, slot, _links) = shard_with_links();
    shard.is_inbox_full = true;
    let has_left = end_with_will(&mut shard, slot, &[]);
    taken_by(&mut shard, &[]);
    assert!(!has_left.get());
    shard.is_inbox_full = false;
    taken_by(&mut shard, &[]);
    assert!(has_left.get());
}

/// When a fleet connects at once, the thread's other clients must not wait behind all its CONNECTs.
#[actix_rt::test]
async fn connects_wait_for_the_next_round_and_then_all_get_their_turn_in_order() {
    let (mut shard, _, slot) = shard_with_one();
    let mut waiting: VecDeque<_> = (0..1000).filter_map(|_| shard.await_turn()).collect();
    assert!(waiting.len() > 900 && !shard.may_read_early(slot.into()));
    shard.next_round();
    assert!(shard.may_read_early(slot.into()), "a newcomer does not wait behind all others");
    while !waiting.is_empty() {
        let before = waiting.len();
        while waiting.pop_front_if(|turn| turn.try_recv().is_ok()).is_some() {}
        assert!(waiting.len() < before);
        shard.next_round();
    }
}

#[actix_rt::test]
async fn subacks_are_spread_over_rounds_but_do_not_wait_for_all_connects() {
    let (mut shard, _, _) = shard_with_one();
    let mut connects: Vec<_> = (0..1000).filter_map(|_| shard.await_turn()).collect();
    let mut subacks: Vec<_> = (0..1000).filter_map(|_| shard.await_suback_turn()).collect();
    assert_eq!(subacks.len(), 1000);
    // Gives the next round the minimum allowance, however slow the machine is.
    shard.pacing.exhausted_at = None;
    shard.next_round();
    for turns in [&mut connects, &mut subacks] {
        assert!(turns[0].try_recv().is_ok());
        assert!(turns[100].try_recv().is_err());
    }
}

/// Connections beyond tokio's budget of 128 writes must not count as blocked if their sockets have room.
#[test]
fn one_turn_writes_to_every_connection_that_has_room() {
    actix_rt::System::new().block_on(async {
        let mut shard = ShardState::new(0, shards(1), LIMITS, FakeLinks::default().forwarding(BACKLOG));
        let connect = |_| {
            let (near, far) = tokio::io::duplex(64);
            let link = Rc::new(ConnectionState::new(Box::new(far)));
            let slot = shard.insert(Rc::clone(&link));
            shard.send_packet(slot, b"\xd0\0");
            (near, link)
        };
        let connections: Vec<_> = (0..500).map(connect).collect();
        let shard = Rc::new(RefCell::new(shard));
        super::flusher::start(&shard, || {});
        while !shard.borrow().dirty.is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!(connections.iter().filter(|(_, link)| link.write_blocked.get()).count(), 0);
        assert_eq!(shard.borrow().handle().counters.bytes_sent.get(), 1000);
    });
}

#[test]
fn a_live_message_does_not_wait_behind_a_fleet_that_wakes() {
    let (mut shard, _link, awake) = shard_with_one();
    let page = || {
        let (topic, payload) = ("news".into(), "today".into());
        let message = QueuedMessage::new(crate::clock::now(), topic, QoS::AtLeastOnce, "".into(), payload);
        QueuePage { messages: vec![Arc::new(message)], ..QueuePage::default() }
    };
    let address = QueueAddress { partition: 0, queue: QueueId(1) };
    shard.feeds().begin(awake.into(), address, Stamp::default(), false, Urgency::Immediate);
    shard.feeds().take_page(awake.into(), QueuePage::default());
    actix_rt::System::new().block_on(async {
        for _ in 0..100 {
            let waking = shard.insert(Rc::new(ConnectionState::new(Box::new(tokio::io::duplex(64).0))));
            shard.feeds().begin(waking.into(), address, Stamp::default(), false, Urgency::Immediate);
            shard.fed(waking.into(), page());
        }
        shard.fed(awake.into(), page());
        // Gives the next round the minimum allowance, however slow the machine is.
        shard.pacing.exhausted_at = None;
        shard.next_round();
    });
    assert!(shard.feeds().next_message(awake.into()).is_ok());
    assert!((50..99).contains(&shard.pacing.waiting.len()), "the others go on, and most still wait");
}
