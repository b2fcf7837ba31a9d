//! `config`, `state` and retained messages, which the catalog publishes to queues.

use std::collections::BTreeMap;

use rookery_harness::{fixture::Role, packet::Message, runtime::run};
use rookery_proto::rookery::fleet::v1::{QueueLimits, Settings};

use super::steps::{
    VERSIONS, begin, expect_texts, persistent, publish_all, publish_message, publish_texts, receive, resume,
    retained, subscribe_and_leave,
};
use crate::fixture;

/// Options of a subscription, beside its QoS.
const STORED_IF_NEW: u8 = 0x10;
const STORED_NEVER: u8 = 0x20;

#[test]
fn a_sleeping_session_gets_every_change_of_a_stored_value_in_order() {
    run(async {
        let fixture = fixture().await;
        let cases = [
            (Role::D1, Role::R, "$devices/{D1}/config"),
            (Role::R, Role::D1, "$devices/{D1}/state"),
            (Role::B, Role::B, "status"),
        ];
        for (speaks_5, (reader, writer, topic)) in
            VERSIONS.into_iter().flat_map(|it| cases.map(|to| (it, to)))
        {
            let (connect, topic) = (persistent(speaks_5), fixture.expand(&format!("{topic}/{speaks_5}")));
            let mut writer = fixture.connect(writer).await;
            subscribe_and_leave(&fixture, reader, &connect, &topic).await;
            publish_message(&mut writer, retained(&topic, "first")).await;
            // Even with QoS 0, or the session would keep an outdated value.
            writer.send(&Message { quality: 0, ..retained(&topic, "second") }.encode()).await;
            publish_message(&mut writer, retained(&topic, "")).await;
            publish_message(&mut writer, retained(&topic, "third")).await;

            let mut client = resume(&fixture, reader, &connect).await;
            publish_message(&mut writer, retained(&topic, "live")).await;
            let messages = receive(&mut client, 5).await;
            let texts: Vec<_> = messages.iter().map(Message::text).collect();
            assert_eq!(texts, ["first", "second", "", "third", "live"], "{topic}");
            assert!(messages.iter().all(|message| !message.retain && !message.duplicate), "{messages:?}");
        }
    });
}

#[test]
fn a_new_subscription_gets_the_stored_value_once_and_resuming_does_not_repeat_it() {
    run(async {
        let fixture = fixture().await;
        let topic = fixture.expand("$devices/{D1}/config");
        let mut backend = fixture.connect(Role::R).await;
        for speaks_5 in VERSIONS {
            backend.publish(&topic, b"stored").await;
            let connect = persistent(speaks_5);
            let mut device = begin(&fixture, Role::D1, &connect, "cfg").await;
            device.acknowledges = false;
            let stored = device.receive().await;
            assert_eq!(
                (stored.topic.as_str(), stored.text().as_str(), stored.retain),
                ("cfg", "stored", true)
            );
            device.disconnect().await;

            let mut device = resume(&fixture, Role::D1, &connect).await;
            assert_eq!(device.receive().await, Message { duplicate: true, ..stored });
            device.disconnect().await;
            let mut device = resume(&fixture, Role::D1, &connect).await;
            backend.publish(&topic, b"changed").await;
            expect_texts(&mut device, ["changed"]).await;
            // Subscribing again asks for it again (MQTT-3.8.4-3).
            device.subscribe_one("cfg").await;
            let again = device.receive().await;
            assert_eq!((again.text().as_str(), again.retain), ("changed", true));
        }
    });
}

#[test]
fn retain_handling_counts_a_subscription_of_an_earlier_connection_as_old() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(true), fixture.connect(Role::B).await);
        publish_all(&mut writer, ["if-new", "never", "quality-0"].map(|topic| retained(topic, topic))).await;
        let mut client = fixture.connect_with(Role::B, &connect).await;
        client.subscribe(&[("quality-0", 0)]).await;
        assert_eq!(client.receive().await, Message { quality: 0, ..retained("quality-0", "quality-0") });
        client.subscribe(&[("never", 1 | STORED_NEVER), ("if-new", 1 | STORED_IF_NEW)]).await;
        expect_texts(&mut client, ["if-new"]).await;
        client.disconnect().await;
        let mut client = resume(&fixture, Role::B, &connect).await;
        client.subscribe(&[("if-new", 1 | STORED_IF_NEW)]).await;
        publish_message(&mut writer, retained("never", "last")).await;
        expect_texts(&mut client, ["last"]).await;
    });
}

/// More than the queue holds, so they must come in pages; and the client leaves while they do.
#[test]
fn a_new_subscription_gets_all_retained_messages_and_never_an_old_value_after_a_new_one() {
    const TOPICS: usize = 2500;
    run(async {
        let fixture = fixture().await;
        let device_queue = Some(QueueLimits { messages: Some(2000), ..Default::default() });
        fixture
            .api
            .change_settings(fixture.entity(Role::B), Settings { device_queue, ..Default::default() })
            .await;
        let (connect, mut writer) = (persistent(false), fixture.connect(Role::B).await);
        let topic = |number: usize| format!("many/{number:04}");
        publish_all(&mut writer, (0..TOPICS).map(|number| retained(&topic(number), "old"))).await;

        let mut client = begin(&fixture, Role::B, &connect, "many/#").await;
        let mut messages = receive(&mut client, 100).await;
        client.disconnect().await;
        let changed = || (0..TOPICS).step_by(50);
        publish_all(&mut writer, changed().map(|number| retained(&topic(number), "new"))).await;
        let mut expected: BTreeMap<_, _> = (0..TOPICS).map(|number| (topic(number), "old")).collect();
        expected.extend(changed().map(|number| (topic(number), "new")));

        let mut client = resume(&fixture, Role::B, &connect).await;
        while !expected.is_empty() {
            let message = if messages.is_empty() { client.receive().await } else { messages.remove(0) };
            let Some(last) = expected.get(&message.topic) else {
                panic!("after its last value: {message:?}")
            };
            assert_eq!(message.retain, message.text() == "old", "{message:?}");
            if *last == message.text() {
                expected.remove(&message.topic);
            }
        }
        publish_message(&mut writer, retained("many/last", "last")).await;
        expect_texts(&mut client, ["last"]).await;
    });
}

#[test]
fn a_stored_value_comes_before_the_live_messages_of_its_topic() {
    run(async {
        let fixture = fixture().await;
        let mut writer = fixture.connect(Role::B).await;
        for round in 0..10 {
            let topic = format!("status/{round}");
            publish_message(&mut writer, retained(&topic, "stored")).await;
            let mut client = begin(&fixture, Role::B, &persistent(round % 2 == 0), &topic).await;
            writer.publish(&topic, b"live").await;
            expect_texts(&mut client, ["stored", "live"]).await;
        }
    });
}

#[test]
fn messages_of_one_topic_stay_in_order_in_a_queue_though_some_are_retained() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(false), fixture.connect(Role::B).await);
        subscribe_and_leave(&fixture, Role::B, &connect, "status").await;
        let message = |number: u32| Message { retain: number % 4 < 2, ..retained("status", number) };
        publish_all(&mut writer, (0..12).map(message)).await;
        expect_texts(&mut resume(&fixture, Role::B, &connect).await, 0..12).await;
    });
}

#[test]
fn of_two_writers_the_queue_ends_with_the_value_that_is_stored() {
    run(async {
        let fixture = fixture().await;
        let (connect, topic) = (persistent(false), fixture.expand("$devices/{D1}/config"));
        subscribe_and_leave(&fixture, Role::D1, &connect, &topic).await;
        let (mut one, mut other) = (fixture.connect(Role::R).await, fixture.connect(Role::R).await);
        tokio::join!(publish_texts(&mut one, &topic, 0..200), publish_texts(&mut other, &topic, 200..400));
        let stored = fixture.subscriber(Role::D1, &topic).await.receive().await;
        let queued = receive(&mut resume(&fixture, Role::D1, &connect).await, 400).await;
        assert_eq!(queued[399].text(), stored.text());
        let numbers = queued.iter().map(|message| message.text().parse::<u32>().expect("it is a number"));
        let (first, second): (Vec<_>, Vec<_>) = numbers.partition(|number| *number < 200);
        assert_eq!([first, second].concat(), Vec::from_iter(0..400));
    });
}
