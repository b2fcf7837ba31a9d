//! Tests that a paused connection is resumed by the event that it waits for. These shards have no clock, so a tick
//! cannot hide a lost wake-up.

use std::rc::Rc;
use std::sync::Arc;

use super::flusher::turn;
use super::inbox::INBOX_BYTES_MAX;
use super::link::{ConnectionState, ResponseGate};
use super::tests::{LIMITS, puback, shard_with_one, tick};
use super::{ShardState, shards};
use crate::actors::address::slot::OutboxSlot;
use crate::actors::close::CloseReason;
use crate::actors::forward::fixture::FakeLinks;
use crate::actors::message::LargePayload;
use crate::actors::shard::pause::PauseReason;
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::{QueueAddress, QueueId};
use crate::domain::stamp::Stamp;
use crate::mqtt::qos::PacketIdentifier;
use crate::store::Urgency;
use crate::store::queues::Queues;

fn written(shard: &mut ShardState, slot: OutboxSlot) -> usize {
    shard.get(slot.into()).expect("it is there").output.pending_bytes()
}

/// The connection also waited for an earlier retained message, whose commit did not resume it.
#[test]
fn a_retained_message_resumes_when_the_earlier_messages_are_queued() {
    let (mut shard, link, slot) = shard_with_one();
    shard.answer_publish(slot, puback(PacketIdentifier::FIRST), 1, 10);
    shard.get(slot.into()).expect("it is there").acknowledgements().partitions = 0b11;
    assert!(shard.send_ahead(slot).is_none());
    link.pause(PauseReason::EarlierMessages);
    for barrier in std::mem::take(&mut shard.queueing.batches).into_values() {
        assert!(link.is_paused());
        shard.queued(barrier.pending, barrier.recorded);
    }
    assert!(!link.is_paused() && shard.send_ahead(slot).is_some());
}

#[test]
fn a_retained_message_resumes_when_another_shard_has_caught_up() {
    let (all, links) = (shards(2), FakeLinks::default());
    let [mut shard, mut other] =
        [0, 1].map(|it| ShardState::new(it, all.clone(), LIMITS, links.forwarding(1024)));
    let link = Rc::new(ConnectionState::new(Box::new(tokio::io::duplex(64).0)));
    let slot = shard.insert(Rc::clone(&link));
    let payload = Some(LargePayload::new(&vec![0; INBOX_BYTES_MAX]));
    for _ in 0..2 {
        shard.transfer_plain(1, b"head", &payload, &Arc::from([]));
        turn(&mut shard);
    }
    assert!(shard.send_ahead(slot).is_none());
    link.pause(PauseReason::EarlierMessages);
    turn(&mut other);
    turn(&mut shard);
    assert!(!link.is_paused());
}

/// Only a batch of the connection's own shard, or the tick, resumed it.
#[test]
fn a_publisher_waits_behind_the_commands_that_congest_its_partition() {
    let (mut shard, link, slot) = shard_with_one();
    let (queues, _inbox) = Queues::congested(0);
    shard.use_queues(&queues);
    (0..2).for_each(|_| shard.wait_for_partition(slot, 0, 1));
    link.pause(PauseReason::Partition);
    let barrier = shard.queueing.batches.remove(&0).expect("a barrier is due");
    assert_eq!(barrier.recorded.len(), 1, "all publishers share one barrier");
    shard.queued(barrier.pending, barrier.recorded);
    assert!(!link.is_paused() && shard.queueing.draining == 0);
}

#[test]
fn responses_resume_with_the_first_page_an_empty_queue_or_a_timeout() {
    let events: [fn(&mut ShardState, OutboxSlot); 3] = [
        |shard, slot| {
            shard.feeds().take_page(slot.into(), QueuePage::default());
            shard.feeds().note_backlog_started(slot.into());
        },
        |shard, slot| shard.feeds().note_no_backlog(slot.into(), None),
        |shard, _| tick(shard, 4),
    ];
    for event in events {
        let (mut shard, link, slot) = shard_with_one();
        let (queues, _inbox) = Queues::congested(0);
        shard.use_queues(&queues);
        shard.feeds().begin(
            slot.into(),
            QueueAddress { partition: 0, queue: QueueId(1) },
            Stamp::default(),
            true,
            Urgency::Immediate,
        );
        shard.feeds().await_backlog(slot.into(), None);
        shard.answer_publish(slot, puback(PacketIdentifier::FIRST), 0, 10);
        assert!(link.wait_for_backlog());
        link.pause(PauseReason::Backlog);
        shard.feeds().note_backlog_started(slot.into());
        assert_eq!((link.is_paused(), link.may_send_backlog(), written(&mut shard, slot)), (true, true, 0));
        event(&mut shard, slot);
        assert_eq!((link.is_paused(), link.responses.get()), (false, ResponseGate::Open));
        assert_eq!(written(&mut shard, slot), 4, "the PUBACK");
    }
}

#[test]
fn a_connection_whose_client_has_left_reads_on_for_a_limited_time() {
    // The other end of this connection's stream is closed.
    let (mut shard, link, slot) = shard_with_one();
    link.is_live.set(true);
    shard.answer_publish(slot, puback(PacketIdentifier::FIRST), 0, 10);
    turn(&mut shard);
    assert_eq!((link.is_unwritable(), link.is_closing(), shard.bytes), (true, false, 0));
    tick(&mut shard, 21);
    assert_eq!(link.take_close(), Some(CloseReason::ConnectionLost));
}

#[test]
fn a_late_event_does_not_end_a_pause_for_another_reason() {
    let (mut shard, link, slot) = shard_with_one();
    shard.slow_down(slot);
    link.pause(PauseReason::Subscriptions);
    shard.resume_slowed();
    assert!(link.is_paused());
    link.resume(PauseReason::Subscriptions);
    assert!(!link.is_paused());
}
