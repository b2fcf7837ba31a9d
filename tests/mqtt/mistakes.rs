//! A client's error affects no other client and loses only the offending message.

use rookery_harness::{
    client::{Client, Outcome},
    fixture::{PASSWORD, Role},
    packet::{Connect, Message},
    packet_5,
    rules::Rule,
    runtime::run,
};
use tonic::Code;

use crate::standard::script::{Case, play};
use crate::{expect_log, fixture, node};

const REFUSED: &[Case] = &[
    (
        "3.4.2-1 4.6.0-2",
        "a forbidden message is answered in its turn",
        "> 33 'kept' 0001 {} \"1\"; > 32 '$no' 0002 {}; > 32 'a' 0003 {}
         < 40 0001; < 40 0002 87 ..; < 40 0003 10; quiet",
    ),
    (
        "4.3.3-9",
        "the identifier of a refused message with QoS 2 is free",
        "> 82 0001 {} 'b' 00; < 90 0001 {} 00; > 34 '$no' 0007 {}; < 50 0007 87 ..; > 34 '$no' 0007 {}; < 50 0007 87 ..
         > 34 'b' 0007 {} \"x\"; < 30 'b' {} \"x\"; < 50 0007; > 62 0007; < 70 0007",
    ),
    ("3.14.2-1", "QoS 0 has no answer", "quiet; > 30 '$no' {}; < e0 87 ..; closed"),
    (
        "1.5.4",
        "what subscribers would hang up at is refused",
        "b > 82 0001 {} 'c/#' 00; b < 90 0001 {} 00; > 32 0005 632f efbfbf 0001 {}; < 40 0001 90 ..
         > 32 'c/1' 0002 {26 'k' 0002 610a}; < 40 0002 83 ..; > 33 'c/1' 0003 {03 0002 c285} \"x\"; < 40 0003 83 ..
         > 32 'c/1' 0004 {08 0003 efb790}; < 40 0004 83 ..; b quiet
         > 32 'c/1' 0005 {09 0002 0a00}; < 40 0005; b < 30 'c/1' {09 0002 0a00}",
    ),
    (
        "1.5.4",
        "a will comes without such properties",
        "b > 82 0001 {} 'w' 00; b < 90 0001 {} 00
         > 10 'MQTT' 05 c6 003c {} 'dying' {26 'k' 0001 0d 03 'text'} 'w' 'gone' LOGIN; < 20 00 00 ..; > e0 04; closed
         b < 30 'w' {03 'text'} \"gone\"",
    ),
    (
        "3.8.3-3 3.3.4-4",
        "an own message has no identifier of a subscription with No Local",
        "> 82 0001 {0b 01} 'n/#' 05; < 90 0001 {} 01; > 82 0002 {0b 02} 'n/+' 00; < 90 0002 {} 00
         > 32 'n/1' 0001 {}; < 30 'n/1' {0b 02}; < 40 0001; quiet
         b > 30 'n/1' {}; < 30 'n/1' {0b 01 0b 02}; quiet",
    ),
];

/// Libraries sent the unanswered message again after each reconnect, and nothing behind it arrived.
#[test]
fn a_client_of_version_5_is_told_why_and_stays() {
    run(play(5, Role::B, REFUSED));
}

#[test]
fn a_packet_of_the_announced_size_is_taken_or_answered() {
    const ANNOUNCED: usize = 0x0004_0006;
    run(async {
        let mut fixture = fixture().await;
        fixture.speaks_5 = true;
        let mut reader = fixture.subscriber(Role::B, "t").await;
        let mut writer = fixture.connect(Role::B).await;
        // Fixed header, topic, packet identifier and the length of the properties.
        let payload = vec![7; ANNOUNCED - 4 - 3 - 2 - 1];
        writer.publish("t", &payload).await;
        assert!(reader.receive().await.payload == payload);
        let properties = packet_5::user_property("k", &"v".repeat(9000));
        let wordy = Message { properties, ..Message::new("t", b"x", 1) };
        assert_eq!(writer.try_publish_message(wordy).await, Outcome::Refused(0x97));
        assert_eq!(writer.try_publish("t", &vec![7; 262_145]).await, Outcome::Closed);
        assert_eq!(writer.end_reason(), Some(0x95));
        reader.expect_nothing().await;
    });
}

#[test]
fn no_subscriber_gets_a_topic_with_a_line_end() {
    run(async {
        let fixture = fixture().await;
        let mut reader = fixture.subscriber(Role::B, "#").await;
        for topic in ["rooms/attic\r", "rooms/\u{85}", "rooms/\u{fffe}"] {
            let connect = Connect::new("careless").will(topic, b"gone", 1, true);
            let mut writer = fixture.connect_with(Role::B, &connect).await;
            assert_eq!(writer.try_publish(topic, b"17").await, Outcome::Closed, "{topic:?}");
            let by_api = fixture.api.publish(fixture.entity(Role::B), topic, b"17").await;
            assert_eq!(by_api.map_err(|status| status.code()), Err(Code::InvalidArgument), "{topic:?}");
        }
        expect_log(&["rooms/attic", "has a control character or non-character in its topic"]);
        fixture.connect(Role::B).await.publish("rooms/kitchen", b"21").await;
        assert_eq!(reader.receive_exactly(1).await[0].topic, "rooms/kitchen");
    });
}

/// The will of what was left of a connection came late, and said that the connected client was gone.
#[test]
fn only_the_newest_session_of_a_shared_login_has_a_will() {
    run(async {
        let fixture = fixture().await;
        fixture.api.set_rules(fixture.entity(Role::R), &[Rule::new(&["a"], &[])]).await.expect("it is set");
        for role in [Role::B, Role::R] {
            let mut watcher = fixture.subscriber(role, "alive").await;
            let with_will =
                |client_id, will: &str| Connect::new(client_id).will("alive", will.as_bytes(), 1, true);
            let mut old = fixture.connect_with(role, &with_will("plug", "old")).await;
            let other = fixture.connect_with(role, &with_will("lamp", "other")).await;
            let new = fixture.connect_with(role, &with_will("plug", "new")).await;
            old.publish("alive", b"still connected").await;
            assert_eq!(watcher.receive().await.text(), "still connected");
            for (client, will) in [(new, "new"), (other, "other")] {
                client.abort().await;
                assert_eq!(watcher.receive().await.text(), will);
            }
            assert_eq!(old.try_publish("$forbidden", b"").await, Outcome::Closed);
            // A will of the same topic would be in the log before this.
            let last = Message { retain: true, ..Message::new("alive", b"last", 1) };
            assert_eq!(fixture.connect(role).await.try_publish_message(last).await, Outcome::Acknowledged);
            assert_eq!(watcher.receive().await.text(), "last");
        }
    });
}

#[test]
fn topics_below_a_device_are_free_unless_a_kind_follows() {
    run(async {
        let fixture = fixture().await;
        fixture.api.behave_as_yandex(fixture.entity(Role::R)).await;
        let rules = [Rule::new(&["devices/{id}/#"], &["devices/{id}/set"])];
        fixture.api.set_rules(fixture.entity(Role::R), &rules).await.expect("the rules are set");
        let mut back_end = fixture.subscriber(Role::R, "devices/#").await;
        let mut device = fixture.subscriber(Role::D1, &fixture.expand("devices/{D1}/set")).await;
        for topic in ["devices/{D1}/temperature", "devices/{D1}", "devices/{D1}/events"] {
            let message = Message { retain: true, ..Message::new(&fixture.expand(topic), b"1", 1) };
            assert_eq!(device.try_publish_message(message).await, Outcome::Acknowledged, "{topic}");
            assert_eq!(back_end.receive().await.topic, fixture.expand(topic));
        }
        back_end.publish(&fixture.expand("devices/{D1}/set"), b"on").await;
        assert_eq!(device.receive().await.text(), "on");
        let mut late = fixture.subscriber(Role::R, "devices/+/temperature").await;
        assert!(late.receive().await.retain);
        for topic in ["devices/{D2}/temperature", "devices/{D1}/commands"] {
            let outcome = fixture.connect(Role::D1).await.try_publish(&fixture.expand(topic), b"1").await;
            assert_eq!(outcome, Outcome::Closed, "{topic}");
        }
    });
}

#[test]
fn a_user_name_may_end_in_the_metrics_of_an_sdk() {
    run(async {
        let fixture = fixture().await;
        fixture.api.add_password(fixture.entity(Role::D1), PASSWORD).await.expect("the password is added");
        let name = fixture.expand("{D1}?SDK=CRT&Version=1.0&Platform=Linux");
        for (password, code) in [(PASSWORD, 0), ("another", 4)] {
            let mut client = Client::tcp(node().address("mqtt")).await;
            assert_eq!(client.connect(&Connect::new("sdk").login(&name, password)).await, code);
        }
    });
}
