//! Delivery from queues: order, flags and per-connection limits.

use rookery_harness::{
    client::Client,
    fixture::Role,
    packet::{self, Connect, Message},
    packet_5,
    runtime::run,
};

use super::steps::{
    HOUR_S, MAXIMUM_PACKET_SIZE, MESSAGE_EXPIRY, RETAIN_AS_PUBLISHED, SUBSCRIPTION_IDENTIFIER, VERSIONS,
    begin, expect_texts, large_payload, let_a_second_pass, persistent, publish_message, publish_texts,
    receive, receive_maximum, resume, retained, same_client, strict_fixture, subscribe_and_leave,
};
use crate::fixture;

const CONTENT_TYPE: u8 = 0x03;

/// An option of a subscription, beside its QoS.
const NO_LOCAL: u8 = 0x04;

async fn acknowledge(client: &mut Client, message: &Message) {
    client.send(&packet::puback(message.packet_identifier)).await;
}

#[test]
fn backlog_and_live_messages_have_one_order() {
    const BACKLOG: u32 = 2500;
    const ALL: u32 = 4000;
    run(async {
        let fixture = fixture().await;
        for (speaks_5, topic) in [(false, "older"), (true, "newer")] {
            let (connect, mut writer) = (persistent(speaks_5), fixture.connect(Role::B).await);
            subscribe_and_leave(&fixture, Role::B, &connect, topic).await;
            publish_texts(&mut writer, topic, 0..BACKLOG).await;
            let mut client = resume(&fixture, Role::B, &connect).await;
            let (messages, ()) = tokio::join!(
                receive(&mut client, ALL as usize),
                publish_texts(&mut writer, topic, BACKLOG..ALL)
            );
            for (number, message) in messages.iter().enumerate() {
                assert_eq!(
                    (message.text(), message.quality, message.duplicate),
                    (number.to_string(), 1, false)
                );
            }
        }
    });
}

#[test]
fn only_what_was_sent_and_not_acknowledged_comes_again_with_dup_and_its_identifier() {
    run(async {
        let fixture = fixture().await;
        for (speaks_5, topic) in [(false, "older"), (true, "newer")] {
            let (connect, mut writer) = (persistent(speaks_5), fixture.connect(Role::B).await);
            let mut client = begin(&fixture, Role::B, &connect, topic).await;
            client.acknowledges = false;
            publish_texts(&mut writer, topic, 0..5).await;
            let sent = receive(&mut client, 5).await;
            assert!(sent.iter().all(|message| !message.duplicate));
            for acknowledged in [3, 0] {
                acknowledge(&mut client, &sent[acknowledged]).await;
            }
            client.disconnect().await;
            writer.publish(topic, b"never sent").await;

            let mut client = resume(&fixture, Role::B, &connect).await;
            for open in [1, 2, 4] {
                assert_eq!(client.receive().await, Message { duplicate: true, ..sent[open].clone() });
            }
            let new = client.receive().await;
            assert_eq!((new.text().as_str(), new.duplicate), ("never sent", false));
            client.disconnect().await;

            let mut client = resume(&fixture, Role::B, &connect).await;
            writer.publish(topic, b"last").await;
            expect_texts(&mut client, ["last"]).await;
        }
    });
}

#[test]
fn a_queue_repeats_nothing_within_a_connection() {
    run(async {
        let fixture = strict_fixture().await;
        let mut client = begin(&fixture, Role::B, &persistent(false), "news").await;
        let mut clean = fixture.subscriber(Role::B, "news").await;
        (client.acknowledges, clean.acknowledges) = (false, false);
        let mut writer = fixture.connect(Role::B).await;
        writer.publish("news", b"open").await;
        expect_texts(&mut client, ["open"]).await;
        // Two redeliveries to the clean session show that the interval has passed. A silent client gets only one.
        expect_texts(&mut clean, ["open"; 2]).await;
        clean.publish_unacknowledged("elsewhere", b"awake").await;
        expect_texts(&mut clean, ["open"]).await;
        writer.publish("news", b"next").await;
        expect_texts(&mut client, ["next"]).await;
    });
}

#[test]
fn one_open_message_of_a_queue_stops_no_others() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(true), fixture.connect(Role::B).await);
        let mut client =
            begin(&fixture, Role::B, &connect.clone().property(&receive_maximum(2)), "news").await;
        client.acknowledges = false;
        publish_texts(&mut writer, "news", 0..200).await;
        let open = client.receive().await;
        client.acknowledges = true;
        expect_texts(&mut client, 1..200).await;
        client.disconnect().await;
        let mut client = resume(&fixture, Role::B, &connect).await;
        writer.publish("news", b"last").await;
        assert_eq!(client.receive().await, Message { duplicate: true, ..open });
        expect_texts(&mut client, ["last"]).await;
    });
}

#[test]
fn the_receive_maximum_is_that_of_the_connection_that_resumes() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(true), fixture.connect(Role::B).await);
        let mut client =
            begin(&fixture, Role::B, &connect.clone().property(&receive_maximum(3)), "news").await;
        client.acknowledges = false;
        publish_texts(&mut writer, "news", 0..6).await;
        let sent = client.receive_exactly(3).await;
        client.disconnect().await;

        let mut client = resume(&fixture, Role::B, &connect.clone().property(&receive_maximum(1))).await;
        client.acknowledges = false;
        assert_eq!(client.receive_exactly(1).await, [Message { duplicate: true, ..sent[0].clone() }]);
        acknowledge(&mut client, &sent[0]).await;
        assert_eq!(client.receive_exactly(1).await, [Message { duplicate: true, ..sent[1].clone() }]);
        client.disconnect().await;

        // The third was sent two connections ago, the fourth never.
        let mut client = resume(&fixture, Role::B, &connect).await;
        client.acknowledges = false;
        let found: Vec<_> =
            receive(&mut client, 5).await.iter().map(|it| (it.text(), it.duplicate)).collect();
        assert_eq!(found, (1..6).map(|number| (number.to_string(), number < 3)).collect::<Vec<_>>());
    });
}

#[test]
fn the_maximum_packet_size_is_that_of_the_connection_that_resumes() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(true), fixture.connect(Role::B).await);
        let small = connect.clone().property(&packet_5::number(MAXIMUM_PACKET_SIZE, 100));
        let long = "x".repeat(100);
        subscribe_and_leave(&fixture, Role::B, &small, "news").await;
        writer.publish("news", long.as_bytes()).await;
        let mut client = resume(&fixture, Role::B, &connect).await;
        expect_texts(&mut client, [&long]).await;
        client.disconnect().await;

        // What is left out takes no place in the window, and counts as sent (MQTT-3.1.2-25).
        publish_texts(&mut writer, "news", [&long, "first", &long, &long, "second"]).await;
        let mut client = resume(&fixture, Role::B, &small.property(&receive_maximum(1))).await;
        expect_texts(&mut client, ["first", "second"]).await;
        client.disconnect().await;
        let mut client = resume(&fixture, Role::B, &connect).await;
        writer.publish("news", b"last").await;
        expect_texts(&mut client, ["last"]).await;
    });
}

#[test]
fn messages_grow_old_in_a_queue_and_expire() {
    run(async {
        let fixture = fixture().await;
        let connects = VERSIONS.map(persistent);
        for connect in &connects {
            subscribe_and_leave(&fixture, Role::B, connect, "news").await;
        }
        let mut writer = fixture.connect_with(Role::B, &Connect::new("writer").version_5(true)).await;
        for (text, expiry_s) in [("expires", 1), ("stays", HOUR_S)] {
            let properties = packet_5::number(MESSAGE_EXPIRY, expiry_s);
            publish_message(&mut writer, Message { properties, ..Message::new("news", text.as_bytes(), 1) })
                .await;
        }
        let_a_second_pass().await;

        expect_texts(&mut resume(&fixture, Role::B, &connects[0]).await, ["stays"]).await;
        let message = resume(&fixture, Role::B, &connects[1]).await.receive().await;
        assert_eq!((message.text().as_str(), message.properties[0]), ("stays", MESSAGE_EXPIRY));
        let left_s =
            u32::from_be_bytes(message.properties[1..].try_into().expect("it has no other property"));
        assert!((HOUR_S / 2..HOUR_S).contains(&left_s), "{left_s} s are left");
    });
}

#[test]
fn a_session_may_be_resumed_in_the_other_version() {
    run(async {
        let fixture = fixture().await;
        let properties =
            [packet_5::text(CONTENT_TYPE, "text/plain"), packet_5::user_property("unit", "K")].concat();
        let mut writer = fixture.connect_with(Role::B, &Connect::new("writer").version_5(true)).await;
        for (speaks_5, topic) in [(false, "older"), (true, "newer")] {
            let connect = persistent(speaks_5);
            let mut client = begin(&fixture, Role::B, &connect, topic).await;
            client.acknowledges = false;
            let message = Message { properties: properties.clone(), ..Message::new(topic, b"21.5", 1) };
            publish_message(&mut writer, message.clone()).await;
            let packet_identifier = client.receive().await.packet_identifier;
            client.disconnect().await;
            let other = same_client(&connect, !speaks_5).persistent(HOUR_S);
            let properties = if speaks_5 { Vec::new() } else { properties.clone() };
            let expected = Message { duplicate: true, packet_identifier, properties, ..message };
            assert_eq!(resume(&fixture, Role::B, &other).await.receive().await, expected);
        }
    });
}

#[test]
fn subscriptions_keep_their_options() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(true), fixture.connect(Role::B).await);
        let mut client = fixture.connect_with(Role::B, &connect).await;
        assert_eq!(client.subscribe_with(&[("both/#", 2)], &[SUBSCRIPTION_IDENTIFIER, 1]).await, [2]);
        client.subscribe_with(&[("both/+", 0)], &[SUBSCRIPTION_IDENTIFIER, 2]).await;
        client.subscribe(&[("others", 1 | NO_LOCAL), ("flag", 1 | RETAIN_AS_PUBLISHED), ("plain", 1)]).await;
        client.disconnect().await;

        writer.publish("both/a", b"one copy").await;
        publish_message(&mut writer, retained("flag", "as published")).await;
        publish_message(&mut writer, retained("plain", "live")).await;
        let mut client = resume(&fixture, Role::B, &connect).await;
        let found: Vec<_> = receive(&mut client, 3)
            .await
            .into_iter()
            .map(|it| (it.text(), it.retain, it.properties))
            .collect();
        let identifiers = vec![SUBSCRIPTION_IDENTIFIER, 1, SUBSCRIPTION_IDENTIFIER, 2];
        let expected =
            [("one copy", false, identifiers), ("as published", true, vec![]), ("live", false, vec![])];
        assert_eq!(found, expected.map(|(text, retain, properties)| (text.to_owned(), retain, properties)));

        client.publish("others", b"own").await;
        publish_message(&mut client, retained("others", "own and retained")).await;
        publish_message(&mut writer, retained("others", "of another")).await;
        expect_texts(&mut client, ["of another"]).await;
    });
}

#[test]
fn unsubscribing_and_subscribing_again_last_as_well() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(false), fixture.connect(Role::B).await);
        let mut client = fixture.connect_with(Role::B, &connect).await;
        client.subscribe(&[("gone", 1), ("lowered", 1), ("raised", 0)]).await;
        client.disconnect().await;
        let mut client = resume(&fixture, Role::B, &connect).await;
        client.unsubscribe("gone").await;
        assert_eq!(client.subscribe(&[("lowered", 0), ("raised", 1)]).await, [0, 1]);
        client.disconnect().await;
        fixture.api.until_offline(fixture.entity(Role::B), 1).await;
        for topic in ["gone", "lowered", "raised"] {
            writer.publish(topic, topic.as_bytes()).await;
        }
        // Most programs subscribe in every connection, which must not cost them their backlog.
        let mut client = resume(&fixture, Role::B, &connect).await;
        client.subscribe_one("raised").await;
        writer.publish("raised", b"last").await;
        expect_texts(&mut client, ["raised", "last"]).await;
    });
}

#[test]
fn qos_0_reaches_a_persistent_session_only_while_it_is_connected_and_qos_2_is_queued() {
    run(async {
        let fixture = fixture().await;
        for (count, speaks_5) in (1..).zip(VERSIONS) {
            let (connect, mut writer) = (persistent(speaks_5), fixture.connect(Role::B).await);
            let mut client = begin(&fixture, Role::B, &connect, "news").await;
            writer.publish_unacknowledged("news", b"connected").await;
            assert_eq!(client.receive().await, Message::new("news", b"connected", 0));
            client.disconnect().await;
            fixture.api.until_offline(fixture.entity(Role::B), count).await;
            writer.publish_unacknowledged("news", b"away").await;
            publish_message(&mut writer, Message::new("news", b"twice confirmed", 2)).await;

            let mut client = resume(&fixture, Role::B, &connect).await;
            let message = client.receive().await;
            assert_eq!((message.text().as_str(), message.quality), ("twice confirmed", 1));
            // The publisher remembers where this topic leads, and must learn of the new connection.
            writer.publish_unacknowledged("news", b"back").await;
            assert_eq!(client.receive().await, Message::new("news", b"back", 0));
            client.disconnect().await;
        }
    });
}

#[test]
fn a_queued_message_arrives_under_each_name_that_was_subscribed() {
    run(async {
        let fixture = fixture().await;
        let connect = persistent(false);
        let mut names = ["$me/device/commands/a".to_owned(), "my/alias/commands/a".to_owned()];
        let mut device = fixture.connect_with(Role::D1, &connect).await;
        device.subscribe(&[("$me/device/commands/#", 1), ("$me/device/commands/+", 1), (&names[1], 1)]).await;
        device.disconnect().await;
        let mut backend = fixture.connect(Role::R).await;
        backend.publish(&fixture.expand("$devices/{D1}/commands/a"), b"twice").await;
        backend.publish(&fixture.expand("$devices/{D1}/commands/b"), b"once").await;
        let mut device = resume(&fixture, Role::D1, &connect).await;
        let mut found = [device.receive().await.topic, device.receive().await.topic];
        found.sort();
        names.sort();
        assert_eq!(found, names);
        assert_eq!(device.receive().await.topic, "$me/device/commands/b");
    });
}

#[test]
fn a_resumed_session_follows_the_monitoring_topic() {
    run(async {
        let fixture = fixture().await;
        let connect = persistent(false);
        subscribe_and_leave(&fixture, Role::R, &connect, "$monitoring/{D1}/json").await;
        let mut backend = resume(&fixture, Role::R, &connect).await;
        let _device = fixture.connect(Role::D1).await;
        while !backend.receive().await.text().contains("last_auth_time") {}
    });
}

#[test]
fn what_the_api_publishes_is_queued() {
    run(async {
        let fixture = fixture().await;
        let cases = [
            (Role::D1, Role::R, "$devices/{D1}/commands"),
            (Role::D1, Role::R, "$devices/{D1}/config"),
            (Role::D2, Role::R, "$registries/{R}/commands"),
            (Role::R, Role::D1, "$devices/{D1}/events"),
            (Role::B, Role::B, "news"),
        ];
        for (reader, writer, topic) in cases {
            let (connect, topic) = (persistent(false), fixture.expand(topic));
            subscribe_and_leave(&fixture, reader, &connect, &topic).await;
            for text in ["first", "second"] {
                let published = fixture.api.publish(fixture.entity(writer), &topic, text.as_bytes()).await;
                published.expect("the message is taken");
            }
            expect_texts(&mut resume(&fixture, reader, &connect).await, ["first", "second"]).await;
        }
    });
}

/// There are more sessions than partitions, so some of them share a stored payload.
#[test]
fn a_payload_for_many_queues_stays_until_the_last_has_sent_it() {
    run(async {
        let fixture = fixture().await;
        let connects: Vec<_> = (0..30).map(|number| persistent(number % 2 == 0)).collect();
        for connect in &connects {
            subscribe_and_leave(&fixture, Role::B, connect, "news").await;
        }
        let mut writer = fixture.connect(Role::B).await;
        let payloads = [large_payload(0), Vec::new(), b"small".to_vec()];
        for payload in &payloads {
            writer.publish("news", payload).await;
        }
        for (number, connect) in connects.iter().enumerate() {
            if number % 5 == 0 {
                fixture.connect_with(Role::B, &same_client(connect, false)).await.disconnect().await;
                continue;
            }
            let mut client = resume(&fixture, Role::B, connect).await;
            for payload in &payloads {
                assert!(client.receive().await.payload == *payload, "session {number}");
            }
            client.disconnect().await;
        }
    });
}
