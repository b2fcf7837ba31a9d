//! Tests which messages are sampled, and when a sample completes.

use std::rc::Rc;
use std::sync::Arc;

use super::*;
use crate::actors::address::slot::OutboxSlot;
use crate::actors::forward::fixture::FakeLinks;
use crate::actors::shard::backpressure::intake::DeliveryAllowance;
use crate::actors::shard::flusher::write_now;
use crate::actors::shard::link::ConnectionState;
use crate::actors::shard::{OutboxLimits, shards};
use crate::domain::window::WindowLimits;

const LIMITS: OutboxLimits = OutboxLimits {
    plain_bytes_max: 100_000,
    window: WindowLimits { in_flight_messages_max: 100, messages_max: 100, bytes_max: 100_000 },
    redelivery_ticks: 0,
    qos2_in_flight_messages_max: 20,
};

/// A shard with one connection, whose socket buffers `window` bytes.
fn shard(number: u16, window: usize) -> (ShardState, OutboxSlot, tokio::io::DuplexStream) {
    let mut shard = ShardState::new(number, shards(2), LIMITS, FakeLinks::default().forwarding(1024));
    let (near, far) = tokio::io::duplex(window);
    let slot = shard.insert(Rc::new(ConnectionState::new(Box::new(far))));
    (shard, slot, near)
}

fn publish(shard: &mut ShardState, times: u32, targets: &[LocalSlot]) {
    for _ in 0..times {
        shard.begin_sample(1);
        targets.iter().for_each(|target| shard.deliver_plain(*target, b"0123456789", &None));
        shard.end_sample();
    }
}

/// Messages measured so far.
fn measured(shard: &ShardState) -> u64 {
    shard.handle().delivery_times.distribution().counts.iter().sum()
}

#[test]
fn one_of_many_messages_is_measured_when_it_is_written() {
    let (mut shard, slot, _client) = shard(0, 100_000);
    let target = LocalSlot::from(slot);
    publish(&mut shard, SAMPLE_INTERVAL - 1, &[target]);
    write_now(&mut shard, slot);
    assert_eq!(measured(&shard), 0);
    publish(&mut shard, 1, &[target, target]);
    assert_eq!(measured(&shard), 0, "it is in the outbox only");
    write_now(&mut shard, slot);
    assert_eq!(measured(&shard), 1, "its first copy counts");
    publish(&mut shard, 3 * SAMPLE_INTERVAL, &[target]);
    write_now(&mut shard, slot);
    assert_eq!(measured(&shard), 2, "one at a time is followed");
}

#[tokio::test]
async fn a_message_counts_when_its_last_byte_is_written() {
    let (mut shard, slot, mut client) = shard(0, 15);
    publish(&mut shard, 1, &[slot.into()]);
    shard.sampler.handled = SAMPLE_INTERVAL;
    publish(&mut shard, 1, &[slot.into()]);
    write_now(&mut shard, slot);
    assert_eq!(measured(&shard), 0, "five of its ten bytes are written");
    tokio::io::AsyncReadExt::read_exact(&mut client, &mut [0; 15]).await.expect("they are there");
    write_now(&mut shard, slot);
    assert_eq!(measured(&shard), 1);
}

#[test]
fn a_sample_is_dropped_without_a_subscriber_or_on_disconnect() {
    let (mut shard, slot, _client) = shard(0, 100_000);
    publish(&mut shard, SAMPLE_INTERVAL, &[]);
    shard.deliver_plain(slot.into(), b"of another message", &None);
    write_now(&mut shard, slot);
    assert_eq!(measured(&shard), 0);
    publish(&mut shard, SAMPLE_INTERVAL, &[slot.into()]);
    shard.remove(slot);
    let again = shard.insert(Rc::new(ConnectionState::new(Box::new(tokio::io::duplex(100).1))));
    shard.deliver_plain(again.into(), b"of its successor", &None);
    write_now(&mut shard, again);
    assert_eq!((measured(&shard), shard.sampler.followed.is_some()), (0, false));
}

#[test]
fn a_message_is_followed_into_another_shard() {
    let (mut from, ..) = shard(0, 1);
    let (mut to, slot, _client) = shard(1, 100_000);
    let targets: Arc<[LocalSlot]> = Arc::from([slot.into()]);
    from.transfer_plain(1, b"before it", &None, &targets);
    from.sampler.handled = SAMPLE_INTERVAL;
    from.begin_sample(1);
    from.transfer_plain(1, b"followed", &None, &targets);
    from.transfer_plain(1, b"its second copy", &None, &targets);
    from.end_sample();
    let mut batch = from.outgoing[1].remove(0);
    assert_eq!(batch.followed.map(|(place, _)| place), Some(1));
    to.deliver_batch(&mut batch, &mut DeliveryAllowance::new(1_000_000));
    assert!(to.sampler.read_at.is_none());
    write_now(&mut to, slot);
    assert_eq!((measured(&from), measured(&to)), (0, 1));
}

/// Messages from queues were never sampled.
#[test]
fn a_queued_message_counts_from_its_publish_unless_its_subscriber_was_offline() {
    let (mut shard, slot, _client) = shard(0, 100_000);
    for (published_at, expected) in [(Timestamp::default(), 0), (clock::now().plus_seconds(60), 1)] {
        for _ in 0..SAMPLE_INTERVAL {
            shard.begin_queued_sample(slot.into(), published_at);
            shard.deliver_plain(slot.into(), b"0123456789", &None);
            shard.end_sample();
        }
        write_now(&mut shard, slot);
        assert_eq!(measured(&shard), expected);
    }
}

#[test]
fn stored_messages_are_sampled_at_any_distance_in_the_log() {
    let published_at = Timestamp::from_nanoseconds(clock::now().nanoseconds - 1_000_000_000);
    for distance in [1, 2, 3, 8, 64, 1000] {
        let samples: Vec<_> =
            (0..6400).filter_map(|it| sample_of_stored(1 + it * distance, published_at)).collect();
        assert!((80..120).contains(&samples.len()), "{distance}: {}", samples.len());
        assert!(samples[0].elapsed() > Duration::from_millis(500));
    }
}
