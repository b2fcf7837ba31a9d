//! Tests of a feed, both alone and together with its queue.

use bytes::Bytes;

use super::*;
use crate::domain::queue::command::TrimReason;
use crate::domain::queue::state::Queue;
use crate::domain::stamp::Stamp;

fn message(qos: QoS) -> Arc<QueuedMessage> {
    Arc::new(QueuedMessage::new(Timestamp::default(), "t".into(), qos, Bytes::new(), Bytes::new()))
}

fn at(number: u64) -> QueuePosition {
    QueuePosition { number, offset: number }
}

fn after_s(seconds: u64) -> Timestamp {
    Timestamp::default().plus_seconds(seconds)
}

fn page(number: u64, count: usize, sent: u64) -> QueuePage {
    QueuePage {
        first: at(number),
        messages: vec![message(QoS::AtLeastOnce); count],
        sent,
        ..QueuePage::default()
    }
}

/// The packets that go out: `+` is a PUBLISH, `*` one with DUP, `-` a PUBREL.
fn send(feed: &mut Feed, in_flight_max: usize) -> String {
    let next = || match feed.step(in_flight_max)? {
        FeedStep::Release(identifier) => Some(format!("-{identifier}")),
        FeedStep::Publish(next) => {
            feed.advance(&next, true);
            Some(format!("{}{}", if next.is_repeated { '*' } else { '+' }, next.packet_identifier))
        }
    };
    std::iter::from_fn(next).collect()
}

fn head_after(feed: &mut Feed, identifier: u16) -> Option<u64> {
    assert_eq!(feed.answered(identifier, Answer::Acknowledged), Ok(false));
    feed.head.take().map(|head| head.position.number)
}

fn queue_of(count: usize, qos: QoS) -> Queue {
    let mut queue = Queue::default();
    (0..count).for_each(|_| queue.append(&message(qos)));
    queue
}

/// A new connection, after the node of the last one is lost.
fn resume(queue: &mut Queue) -> Feed {
    let connection = Stamp::from(queue.state.connection.index + 1);
    queue.change(QueueChange::Attach { connection, node: 1 }, |_, _| {});
    let mut feed = Feed::default();
    let state = queue.state.clone();
    let messages = queue.unsaved.iter().cloned().collect();
    feed.take(QueuePage {
        first: state.head,
        messages,
        sent: state.sent,
        exchanges: state.exchanges,
        has_ledger: state.ledger.is_some(),
    });
    feed
}

/// Applies the feed's report to the queue. Returns the identifiers whose PUBREL is due.
fn report(feed: &mut Feed, queue: &mut Queue) -> Vec<u16> {
    let FeedReport { changes, awaited } = feed.report();
    changes.into_iter().for_each(|change| queue.change(change, |_, _| {}));
    awaited.map(|report| feed.recorded(report).collect()).unwrap_or_default()
}

#[test]
fn identifiers_follow_the_numbers_and_the_head_waits_for_the_first() {
    let mut feed = Feed::default();
    feed.take(page(32_766, 4, 32_767));
    assert_eq!(send(&mut feed, 3), "*32767+32768+1");
    assert_eq!((feed.wanted(false), feed.sent_below()), (None, 32_769));
    assert_eq!(head_after(&mut feed, 1), None);
    assert_eq!(send(&mut feed, 3), "+2");
    for stranger in [1, 9, 32_770, 65_535] {
        assert_eq!((head_after(&mut feed, stranger), feed.in_flight_messages()), (None, 3));
    }
    assert_eq!(head_after(&mut feed, 32_767), Some(32_767));
    assert_eq!(head_after(&mut feed, 32_768), Some(32_769));
}

#[test]
fn an_identifier_is_not_used_twice_when_the_queue_has_dropped_messages() {
    let mut feed = Feed::default();
    feed.take(page(0, 1, 0));
    assert_eq!(send(&mut feed, 9), "+1");
    feed.take(page(32_767, 2, 0));
    assert_eq!(send(&mut feed, 9), "+32768");
    assert_eq!(head_after(&mut feed, 1), Some(1));
    assert_eq!(send(&mut feed, 9), "+1");
    assert_eq!((feed.answered(32_768, Answer::Acknowledged), feed.is_urgent()), (Ok(false), true));
}

#[test]
fn messages_acknowledged_out_of_order_are_not_redelivered() {
    let mut queue = queue_of(4, QoS::AtLeastOnce);
    let mut feed = resume(&mut queue);
    assert_eq!(send(&mut feed, 9), "+1+2+3+4");
    assert_eq!((head_after(&mut feed, 2), head_after(&mut feed, 4)), (None, None));
    assert!(report(&mut feed, &mut queue).is_empty());
    assert_eq!(queue.state.messages(), 2);
    let mut feed = resume(&mut queue);
    assert_eq!(send(&mut feed, 9), "*1*3");
    assert_eq!((head_after(&mut feed, 1), head_after(&mut feed, 3)), (Some(2), Some(4)));
}

#[test]
fn pubrel_waits_for_the_record_and_a_resumed_exchange_continues_with_it() {
    let mut queue = queue_of(3, QoS::ExactlyOnce);
    let mut feed = resume(&mut queue);
    assert_eq!(send(&mut feed, 9), "+1+2+3");
    assert_eq!(feed.answered(1, Answer::Completed), Err(Unexpected));
    for identifier in [1, 2, 2] {
        assert_eq!(feed.answered(identifier, Answer::Received), Ok(false));
    }
    assert!(feed.is_urgent());
    assert_eq!(report(&mut feed, &mut queue), [1, 2]);
    assert_eq!(
        (feed.answered(2, Answer::Received), feed.answered(3, Answer::Received)),
        (Ok(true), Ok(false))
    );
    assert_eq!((feed.answered(1, Answer::Completed), feed.in_flight_messages()), (Ok(false), 2));
    assert_eq!(send(&mut resume(&mut queue), 9), "-1-2*3");
}

#[test]
fn a_dropped_message_that_may_have_been_sent_is_closed_with_pubrel() {
    let mut queue = queue_of(5, QoS::ExactlyOnce);
    let mut feed = resume(&mut queue);
    assert_eq!(send(&mut feed, 3), "+1+2+3");
    queue.change(QueueChange::Detach { connection: queue.state.connection, sent: 3 }, |_, _| {});
    let head = NewHead { position: at(2), oldest_at: Timestamp::default() };
    queue.change(QueueChange::Trim(head, TrimReason::Full, Timestamp::default()), |_, _| {});
    let mut feed = resume(&mut queue);
    assert_eq!(send(&mut feed, 2), "-1-2");
    assert_eq!(
        (feed.answered(1, Answer::Completed), feed.answered(2, Answer::Completed)),
        (Ok(false), Ok(false))
    );
    let Some(FeedStep::Publish(forbidden)) = feed.step(2) else { panic!("the third is next") };
    feed.advance(&forbidden, false);
    assert_eq!((report(&mut feed, &mut queue), queue.state.head), (vec![3], at(2)));
    assert_eq!(send(&mut resume(&mut queue), 9), "-3*4*5");
}

#[test]
fn an_unknown_pubrec_is_released_but_never_ahead_of_a_redelivery() {
    let mut queue = queue_of(2, QoS::ExactlyOnce);
    assert_eq!(send(&mut resume(&mut queue), 9), "+1+2");
    let mut feed = resume(&mut queue);
    assert_eq!([2, 77].map(|identifier| feed.answered(identifier, Answer::Received)), [Ok(false); 2]);
    assert_eq!(send(&mut feed, 9), "*1*2-77");
    assert_eq!(feed.answered(78, Answer::Received), Ok(true));
}

#[test]
fn a_skipped_acknowledgement_costs_no_memory_and_one_reconnect_when_identifiers_wrap() {
    let mut feed = Feed::default();
    feed.take(page(0, SESSION_IDENTIFIERS as usize + 1, 0));
    while let Some(FeedStep::Publish(next)) = feed.step(2) {
        assert!(!feed.needs_reconnect(after_s(0)) && feed.sent.len() as u64 <= URGENT_PROGRESS + 2);
        feed.advance(&next, true);
        if next.packet_identifier > 1 {
            assert_eq!(head_after(&mut feed, next.packet_identifier), None);
        }
        if feed.is_urgent() {
            feed.report();
        }
    }
    assert_eq!([60, 60 + IDENTIFIER_WAIT_S].map(|now| feed.needs_reconnect(after_s(now))), [false, true]);
    assert_eq!(head_after(&mut feed, 1), Some(SESSION_IDENTIFIERS));
    assert_eq!(send(&mut feed, 2), "+1");
}

#[test]
fn a_slow_client_stays_connected_when_drops_wrap_the_identifiers() {
    let mut feed = Feed::default();
    feed.take(page(0, 3, 0));
    assert_eq!(send(&mut feed, 9), "+1+2+3");
    assert_eq!(head_after(&mut feed, 3), None);
    feed.take(page(2 * SESSION_IDENTIFIERS, 1, 0));
    for identifier in [1_u16, 2] {
        assert_eq!(send(&mut feed, 9), "");
        assert!(!feed.needs_reconnect(after_s(u64::from(identifier) * IDENTIFIER_WAIT_S)));
        assert!(head_after(&mut feed, identifier).is_some());
    }
    assert_eq!(send(&mut feed, 9), "+1");
}

#[test]
fn an_ignored_pubrel_is_completed_once_the_client_has_provably_read_it() {
    let mut queue = queue_of(1, QoS::ExactlyOnce);
    let mut feed = resume(&mut queue);
    assert_eq!(send(&mut feed, 9), "+1");
    feed.take(page(20_000, 2, 0));
    assert_eq!(send(&mut feed, 2), "+20001");
    assert_eq!(feed.answered(1, Answer::Received), Ok(false));
    assert_eq!(report(&mut feed, &mut queue), [1]);
    assert_eq!(head_after(&mut feed, 20_001), None, "this message was sent before the PUBREL");
    assert_eq!(send(&mut feed, 2), "+20002");
    assert_eq!((head_after(&mut feed, 20_002), feed.in_flight_messages()), (Some(20_002), 0));
}

/// Without credit, a page of many small messages was dropped whole, so its session got two pages a second.
#[test]
fn a_trimmed_page_keeps_its_first_messages_and_the_feed_asks_for_the_rest() {
    let (mut feed, mut page) = (Feed::default(), page(0, 100, 0));
    let message_weight = page.weight() / 100;
    assert!(!page.trim(message_weight - 1) && page.messages.len() == 100);
    assert!(page.trim(3 * message_weight));
    feed.take(page);
    assert_eq!(send(&mut feed, 9), "+1+2+3");
    assert!(feed.is_light());
    assert_eq!(feed.wanted(true).and_then(|(from, _)| from), Some(at(3)));
}
