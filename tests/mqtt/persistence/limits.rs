//! The limits of queues and sessions, and messages that a client must send again.

use rookery_harness::{
    client::Outcome,
    fixture::{Fixture, Role},
    node::Node,
    ops,
    packet::Message,
    runtime::{run, until},
};
use rookery_proto::rookery::fleet::v1::{QueueLimits, Settings};

use super::steps::{
    begin, expect_line, expect_texts, persistent, publish_texts, resume, strict_fixture, subscribe_and_leave,
};
use crate::fixture;

async fn limit_devices(fixture: &Fixture<'_>, space: Role, limits: QueueLimits) {
    let settings = Settings { device_queue: Some(limits), ..Default::default() };
    fixture.api.change_settings(fixture.entity(space), settings).await;
}

fn messages(count: u64) -> QueueLimits {
    QueueLimits { messages: Some(count), ..Default::default() }
}

async fn until_counted(node: &Node, reason: &str, at_least: u32) {
    let name = format!("rookery_queue_dropped_total{{reason=\"{reason}\"}}");
    until(&name, || ops::metric(node, &name) >= Some(at_least.into())).await;
}

#[test]
fn a_full_queue_drops_its_oldest_counted_and_logged() {
    run(async {
        let fixture = strict_fixture().await;
        limit_devices(&fixture, Role::R, messages(10)).await;
        let (connect, topic) = (persistent(false), fixture.expand("$devices/{D1}/commands"));
        subscribe_and_leave(&fixture, Role::D1, &connect, &topic).await;
        publish_texts(&mut fixture.connect(Role::R).await, &topic, 0..25).await;
        let queue = fixture.api.until_queued(fixture.entity(Role::D1), 10).await;
        assert_eq!((queue.dropped, queue.last_dropped_at.is_some()), (15, true));
        until_counted(fixture.node, "full", 15).await;
        expect_line(fixture.node, &["WARN", "dropped", fixture.id(Role::D1)]);

        // A lower limit counts for what waits already.
        limit_devices(&fixture, Role::R, messages(4)).await;
        assert_eq!(fixture.api.until_queued(fixture.entity(Role::D1), 4).await.dropped, 21);
        expect_texts(&mut resume(&fixture, Role::D1, &connect).await, 21..25).await;
    });
}

#[test]
fn a_back_end_has_a_limit_of_its_own() {
    run(async {
        let fixture = fixture().await;
        let settings = Settings {
            device_queue: Some(messages(2)),
            backend_queue: Some(messages(7)),
            ..Default::default()
        };
        fixture.api.change_settings(fixture.entity(Role::R), settings).await;
        let connect = persistent(true);
        subscribe_and_leave(&fixture, Role::R, &connect, "$devices/+/events").await;
        publish_texts(&mut fixture.connect(Role::D1).await, "$me/device/events", 0..10).await;
        fixture.api.until_queued(fixture.entity(Role::R), 7).await;
        expect_texts(&mut resume(&fixture, Role::R, &connect).await, 3..10).await;
    });
}

#[test]
fn a_queue_is_limited_in_bytes() {
    const BYTES: u64 = 1024 * 1024;
    run(async {
        let fixture = fixture().await;
        limit_devices(&fixture, Role::B, QueueLimits { bytes: Some(BYTES), ..Default::default() }).await;
        let connect = persistent(false);
        subscribe_and_leave(&fixture, Role::B, &connect, "news").await;
        let text = |number: u32| format!("{number:02}").repeat(50_000);
        publish_texts(&mut fixture.connect(Role::B).await, "news", (0..15).map(text)).await;
        let queue = fixture.api.until_queued(fixture.entity(Role::B), 10).await;
        assert!((1_000_000..=BYTES).contains(&queue.bytes), "{queue:?}");
        let mut client = resume(&fixture, Role::B, &connect).await;
        for number in 5..15 {
            assert!(client.receive().await.text() == text(number), "message {number}");
        }
    });
}

#[test]
fn a_queue_drops_what_is_too_old() {
    run(async {
        let fixture = fixture().await;
        limit_devices(&fixture, Role::B, QueueLimits { age_s: Some(1), ..Default::default() }).await;
        let (connect, mut writer) = (persistent(false), fixture.connect(Role::B).await);
        subscribe_and_leave(&fixture, Role::B, &connect, "news").await;
        publish_texts(&mut writer, "news", 0..3).await;
        assert_eq!(fixture.api.until_queued(fixture.entity(Role::B), 0).await.dropped, 3);
        until_counted(fixture.node, "age", 3).await;
        limit_devices(&fixture, Role::B, QueueLimits { age_s: Some(3600), ..Default::default() }).await;
        writer.publish("news", b"fresh").await;
        expect_texts(&mut resume(&fixture, Role::B, &connect).await, ["fresh"]).await;
    });
}

/// A clean session is closed as slow instead.
#[test]
fn a_connected_client_that_falls_behind_loses_the_oldest_and_stays() {
    run(async {
        let fixture = fixture().await;
        limit_devices(&fixture, Role::B, messages(10)).await;
        let one_at_a_time = persistent(true).property(&[0x21, 0, 1]);
        let mut client = begin(&fixture, Role::B, &one_at_a_time, "news").await;
        publish_texts(&mut fixture.connect(Role::B).await, "news", 0..2000).await;
        let mut numbers: Vec<u32> = Vec::new();
        while numbers.last() != Some(&1999) {
            numbers.push(client.receive().await.text().parse().expect("it is a number"));
        }
        assert!(numbers.is_sorted_by(|earlier, later| earlier < later), "{numbers:?}");
        assert!(numbers.len() < 2000 && numbers.ends_with(&Vec::from_iter(1990..2000)), "{numbers:?}");
    });
}

#[test]
fn over_the_quota_the_session_that_is_away_longest_ends() {
    run(async {
        let fixture = strict_fixture().await;
        for (role, quota) in [(Role::D1, 2), (Role::R, 3), (Role::B, 3)] {
            let connects: Vec<_> = (0..=quota).map(|_| persistent(false)).collect();
            // The oldest of all is connected, and so is not away.
            let mut connected = fixture.connect_with(role, &connects[0]).await;
            for (count, connect) in (1..).zip(&connects[1..quota]) {
                fixture.connect_with(role, connect).await.disconnect().await;
                fixture.api.until_offline(fixture.entity(role), count).await;
            }
            let _newest = fixture.connect_with(role, &connects[quota]).await;
            let left = fixture.api.until_offline(fixture.entity(role), quota - 2).await;
            let left: Vec<_> = left.into_iter().map(|session| session.client_id.into_bytes()).collect();
            assert_eq!(left, Vec::from_iter(connects[2..quota].iter().map(|it| it.client_id.clone())));
            connected.fence().await;
        }
    });
}

/// A client with a session must send again what was not acknowledged, first thing in every connection.
#[test]
fn a_message_that_is_refused_for_good_locks_no_client_in_a_loop() {
    run(async {
        let fixture = strict_fixture().await;
        let mut backend = fixture.subscriber(Role::R, "$devices/+/events").await;
        let connect = persistent(false);
        let mut device = fixture.connect_with(Role::D1, &connect).await;
        device.publish("$me/device/state/first", b"takes the quota").await;
        let refused = [
            Message::new(&fixture.expand("$devices/{D2}/events"), b"forbidden", 1),
            Message::new(&fixture.expand("$devices/{D2}/events"), b"forbidden with QoS 2", 2),
            Message::new("$me/device/events", &vec![b'x'; 256 * 1024 + 1], 1),
            Message::new("$me/device/events", &vec![b'x'; 1024 * 1024], 1),
            Message::new("$me/device/state/second", b"over the quota", 1),
        ];
        for (number, message) in refused.into_iter().enumerate() {
            assert_eq!(
                device.try_publish_message(message.clone()).await,
                Outcome::Closed,
                "message {number}"
            );
            device = resume(&fixture, Role::D1, &connect).await;
            let again = device.try_publish_message(Message { duplicate: true, ..message }).await;
            assert_eq!(again, Outcome::Acknowledged, "message {number}");
            device.publish("$me/device/events", b"goes on").await;
            assert_eq!(backend.receive_exactly(1).await[0].text(), "goes on");
        }
        fixture.subscriber(Role::R, "$devices/{D1}/state/second").await.expect_nothing().await;

        // A clean session forgets the message, so DUP changes nothing for it.
        let message = Message { duplicate: true, ..Message::new("$SYS/forbidden", b"x", 1) };
        assert_eq!(fixture.connect(Role::D1).await.try_publish_message(message).await, Outcome::Closed);
    });
}
