//! QoS 2 with persistent sessions: exchanges go on in the next connection, and no message comes twice.

use std::assert_matches;

use rookery_harness::{
    client::Client,
    exchanges::{Exchanges, SENT},
    fixture::{Fixture, PASSWORD, Role},
    node::Node,
    packet::{self, Connect, Message, PUBCOMP, PUBREC, PUBREL, Packet},
    packet_5,
    rules::Rule,
    runtime::run,
};
use rookery_proto::rookery::{
    admin::v1::PurgeQueueRequest,
    fleet::v1::{QueueLimits, Settings},
};

use super::steps::{
    HOUR_S, MAXIMUM_PACKET_SIZE, MESSAGE_EXPIRY, VERSIONS, begin, expect_texts, let_a_second_pass,
    persistent, publish_message, receive, receive_maximum, resume, same_client,
};
use crate::{binary, fixture};

fn exactly_once(topic: &str, text: &str) -> Message {
    Message::new(topic, text.as_bytes(), 2)
}

fn with_identifier(packet_identifier: u16, message: Message) -> Message {
    Message { packet_identifier, ..message }
}

/// Subscribes with QoS 2.
async fn subscriber(fixture: &Fixture<'_>, role: Role, connect: &Connect, filter: &str) -> Client {
    let mut client = fixture.connect_with(role, connect).await;
    assert_eq!(client.subscribe(&[(&fixture.expand(filter), 2)]).await, [2]);
    client
}

/// Resumes a session, and leaves all answers to the test.
async fn resume_silently(fixture: &Fixture<'_>, role: Role, connect: &Connect) -> Client {
    let mut client = resume(fixture, role, connect).await;
    client.acknowledges = false;
    client
}

async fn answer(client: &mut Client, first_byte: u8, message: &Message) {
    client.send(&packet::acknowledgement(first_byte, message.packet_identifier)).await;
}

async fn expect_pubrel(client: &mut Client, message: &Message) {
    assert_eq!(
        client.next().await,
        Some(Packet::PubRel(message.packet_identifier)),
        "for {}",
        message.text()
    );
}

/// The id of the fixture's broker, which has a password now.
async fn broker_login(fixture: &Fixture<'_>) -> String {
    fixture.api.add_password(fixture.entity(Role::B), PASSWORD).await.expect("the password is added");
    fixture.id(Role::B).to_owned()
}

async fn open(node: &Node, login: &str, connect: Connect) -> Client {
    Client::connected_tcp(node, &connect.login(login, PASSWORD)).await
}

#[test]
fn exchanges_go_on_after_a_broken_connection_or_a_takeover_at_each_step() {
    run(async {
        for is_broken in [true, false] {
            let fixture = fixture().await;
            let login = broker_login(&fixture).await;
            let mut clean = subscriber(&fixture, Role::B, &Connect::new("clean"), SENT).await;
            let mut exchanges = Exchanges::begin(async |it| open(fixture.node, &login, it).await).await;
            if is_broken {
                exchanges.close().await;
            }
            exchanges.finish(async |it| open(fixture.node, &login, it).await).await;
            exchanges.expect_sent_once(&mut clean).await;
        }
    });
}

#[test]
fn exchanges_go_on_after_kill_9_at_each_step() {
    let node = Node::start(binary());
    let login = run(async { broker_login(&Fixture::create(&node).await).await });
    let exchanges = run(Exchanges::begin(async |it| open(&node, &login, it).await));
    let node = node.kill_and_restart();
    run(exchanges.finish(async |it| open(&node, &login, it).await));
}

#[test]
fn a_resumed_session_gets_pubrel_for_what_it_has_received_and_the_rest_again() {
    run(async {
        let fixture = fixture().await;
        for (speaks_5, topic) in [(false, "older"), (true, "newer")] {
            let (connect, mut writer) = (persistent(speaks_5), fixture.connect(Role::B).await);
            let mut client = subscriber(&fixture, Role::B, &connect, topic).await;
            client.acknowledges = false;
            for (number, quality) in [2, 2, 2, 1, 2, 1, 2].into_iter().enumerate() {
                publish_message(&mut writer, Message::new(topic, number.to_string().as_bytes(), quality))
                    .await;
            }
            let sent = receive(&mut client, 7).await;
            assert_eq!(sent.iter().map(|it| it.quality).collect::<Vec<_>>(), [2, 2, 2, 1, 2, 1, 2]);
            for received in [0, 1, 4] {
                answer(&mut client, PUBREC, &sent[received]).await;
                expect_pubrel(&mut client, &sent[received]).await;
            }
            answer(&mut client, PUBCOMP, &sent[1]).await;
            answer(&mut client, packet::PUBACK, &sent[3]).await;
            client.disconnect().await;

            // A connection that answers nothing changes nothing.
            for _ in 0..2 {
                let mut client = resume_silently(&fixture, Role::B, &connect).await;
                let mut packets = Vec::new();
                while packets.len() < 5 {
                    packets.push(client.next().await.expect("the connection lasts"));
                }
                let (releases, repeated): (Vec<_>, Vec<_>) =
                    packets.into_iter().partition(|packet| matches!(packet, Packet::PubRel(_)));
                assert_eq!(releases, [0, 4].map(|open| Packet::PubRel(sent[open].packet_identifier)));
                let again = |open: usize| Packet::Publish(Message { duplicate: true, ..sent[open].clone() });
                assert_eq!(repeated, [2, 5, 6].map(again));
                client.expect_nothing().await;
                client.disconnect().await;
            }
        }
    });
}

#[test]
fn an_exchange_takes_its_place_in_the_receive_maximum_until_pubcomp() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) =
            (persistent(true).property(&receive_maximum(1)), fixture.connect(Role::B).await);
        let mut client = subscriber(&fixture, Role::B, &connect, "news").await;
        client.acknowledges = false;
        for text in ["first", "second"] {
            publish_message(&mut writer, exactly_once("news", text)).await;
        }
        let first = client.receive().await;
        answer(&mut client, PUBREC, &first).await;
        expect_pubrel(&mut client, &first).await;
        client.expect_nothing().await;
        client.disconnect().await;

        let mut client = resume_silently(&fixture, Role::B, &connect).await;
        expect_pubrel(&mut client, &first).await;
        client.expect_nothing().await;
        answer(&mut client, PUBCOMP, &first).await;
        let second = client.receive().await;
        assert_eq!((second.text().as_str(), second.duplicate), ("second", false));
    });
}

#[test]
fn expiry_ends_no_exchange_that_has_begun() {
    run(async {
        let fixture = fixture().await;
        let connect = persistent(true);
        let mut client = subscriber(&fixture, Role::B, &connect, "news").await;
        client.acknowledges = false;
        let mut writer = fixture.connect_with(Role::B, &Connect::new("writer").version_5(true)).await;
        // Long enough to be sent on a busy machine.
        let expiring = |text, expiry_s| Message {
            properties: packet_5::number(MESSAGE_EXPIRY, expiry_s),
            ..exactly_once("news", text)
        };
        for text in ["received", "sent"] {
            publish_message(&mut writer, expiring(text, 4)).await;
        }
        let sent = receive(&mut client, 2).await;
        answer(&mut client, PUBREC, &sent[0]).await;
        client.hang_up().await;
        publish_message(&mut writer, expiring("never sent", 1)).await;
        publish_message(&mut writer, expiring("stays", HOUR_S)).await;
        for _ in 0..3 {
            let_a_second_pass().await;
        }

        let mut client = resume_silently(&fixture, Role::B, &connect).await;
        expect_pubrel(&mut client, &sent[0]).await;
        let properties = packet_5::number(MESSAGE_EXPIRY, 1);
        assert_eq!(client.receive().await, Message { duplicate: true, properties, ..sent[1].clone() });
        expect_texts(&mut client, ["stays"]).await;
    });
}

/// Why a message leaves its queue unacknowledged.
#[derive(Clone, Copy, Debug)]
enum Loss {
    Limit,
    Purge,
    Rights,
    Size,
}

/// Otherwise the client would take the next message with that identifier for a repetition.
#[test]
fn a_message_that_was_sent_and_is_dropped_is_closed_with_pubrel() {
    run(async {
        for loss in [Loss::Limit, Loss::Purge, Loss::Rights, Loss::Size] {
            let fixture = fixture().await;
            let (registry, device) = (fixture.entity(Role::R), fixture.entity(Role::D1));
            let allow = async |filters: &[&str]| {
                fixture.api.set_rules(registry, &[Rule::new(&[], filters)]).await.expect("the rules are set");
            };
            allow(&["site/secret", "site/open"]).await;
            let (mut connect, mut backend) = (persistent(true), fixture.connect(Role::R).await);
            let mut client = subscriber(&fixture, Role::D1, &connect, "site/#").await;
            client.acknowledges = false;
            let dropped = exactly_once("site/secret", &"x".repeat(100));
            publish_message(&mut backend, dropped.clone()).await;
            let sent = client.receive().await;
            client.disconnect().await;
            // Nobody has heard of this one, so it needs no PUBREL.
            publish_message(&mut backend, dropped).await;
            fixture.api.until_queued(device, 2).await;
            match loss {
                Loss::Limit => {
                    let device_queue = Some(QueueLimits { messages: Some(1), ..Default::default() });
                    fixture
                        .api
                        .change_settings(registry, Settings { device_queue, ..Default::default() })
                        .await;
                }
                Loss::Purge => {
                    let session = fixture.api.until_offline(device, 1).await.remove(0);
                    let session_id = session.persistence.expect("it is persistent").session_id;
                    let purged = fixture.api.queue_service().purge(PurgeQueueRequest { session_id }).await;
                    purged.expect("the queue is purged");
                }
                Loss::Rights => allow(&["site/open"]).await,
                Loss::Size => connect = connect.property(&packet_5::number(MAXIMUM_PACKET_SIZE, 100)),
            }
            publish_message(&mut backend, exactly_once("site/open", "last")).await;
            if matches!(loss, Loss::Limit) {
                fixture.api.until_queued(device, 1).await;
            }

            let mut client = resume_silently(&fixture, Role::D1, &connect).await;
            let mut packets = [client.next().await, client.next().await];
            // The PUBREL waits for the disk, and the next message need not.
            packets.sort_by_key(|packet| matches!(packet, Some(Packet::Publish(_))));
            assert_eq!(packets[0], Some(Packet::PubRel(sent.packet_identifier)), "{loss:?}");
            assert_matches!(&packets[1], Some(Packet::Publish(it)) if it.text() == "last", "{loss:?}: {packets:?}");
            answer(&mut client, PUBCOMP, &sent).await;
            client.expect_nothing().await;
        }
    });
}

/// More messages than a queue has packet identifiers, from a publisher that uses a few again and again.
#[test]
fn packet_identifiers_of_qos_2_are_used_again_on_both_sides() {
    const AT_A_TIME: u16 = 500;
    const ROUNDS: u16 = 67;
    run(async {
        let fixture = fixture().await;
        let login = broker_login(&fixture).await;
        let mut writer = open(fixture.node, &login, persistent(false)).await;
        let mut reader = open(fixture.node, &login, persistent(false)).await;
        assert_eq!(reader.subscribe(&[("news", 2)]).await, [2]);
        let write = async {
            for round in 0..ROUNDS {
                let message = |identifier: u16| {
                    let text = (round * AT_A_TIME + identifier).to_string();
                    with_identifier(identifier, exactly_once("news", &text)).encode()
                };
                writer.send(&(1..=AT_A_TIME).flat_map(message).collect::<Vec<_>>()).await;
                for identifier in 1..=AT_A_TIME {
                    assert_eq!(writer.next().await, Some(Packet::PubRec(identifier)));
                }
                let release = |identifier| packet::acknowledgement(PUBREL, identifier);
                writer.send(&(1..=AT_A_TIME).flat_map(release).collect::<Vec<_>>()).await;
                for identifier in 1..=AT_A_TIME {
                    assert_eq!(writer.next().await, Some(Packet::PubComp(identifier)));
                }
            }
        };
        // The reader leaves out a message whose identifier was not released, as every client does.
        let read = async {
            for number in 1..=ROUNDS * AT_A_TIME {
                let message = reader.receive().await;
                assert_eq!(message.text(), number.to_string());
                assert!((1..=32_768).contains(&message.packet_identifier), "{message:?}");
            }
        };
        tokio::join!(write, read);
    });
}

#[test]
fn an_identifier_names_one_message_until_pubrel_or_the_end_of_its_session() {
    run(async {
        let fixture = fixture().await;
        for (speaks_5, topic) in [(false, "older"), (true, "newer")] {
            let mut clean = fixture.subscriber(Role::B, topic).await;
            let mut queued = begin(&fixture, Role::B, &persistent(false), topic).await;
            let (connect, message) =
                (persistent(speaks_5), |text| with_identifier(1, exactly_once(topic, text)));
            let mut client = fixture.connect_with(Role::B, &connect).await;
            client.begin_exchange(&message("first")).await;
            // Some libraries forget DUP.
            for duplicate in [false, true] {
                client.begin_exchange(&Message { duplicate, ..message("first") }).await;
                client.hang_up().await;
                client = resume(&fixture, Role::B, &connect).await;
                client.begin_exchange(&Message { duplicate, ..message("first") }).await;
            }
            let mut other = fixture.connect_with(Role::B, &persistent(speaks_5)).await;
            other.begin_exchange(&message("of another session")).await;
            client.release(1).await;

            // A program that starts anew begins with the same identifier, also where nobody has listened.
            for sent in [Message { topic: "nowhere".to_owned(), ..message("unheard") }, message("second")] {
                client.hang_up().await;
                client = resume(&fixture, Role::B, &connect).await;
                client.begin_exchange(&sent).await;
                client.release(1).await;
            }
            client.begin_exchange(&Message { duplicate: true, ..message("first seen with DUP") }).await;
            client.disconnect().await;
            fixture.connect_with(Role::B, &same_client(&connect, speaks_5)).await.disconnect().await;
            let mut client = fixture.connect_with(Role::B, &connect).await;
            client.begin_exchange(&message("of a new session")).await;
            for subscriber in [&mut clean, &mut queued] {
                let texts =
                    ["first", "of another session", "second", "first seen with DUP", "of a new session"];
                expect_texts(subscriber, texts).await;
            }
        }
    });
}

#[test]
fn a_repeated_publish_does_not_bring_back_an_older_stored_value() {
    run(async {
        let fixture = fixture().await;
        for (writer, reader, topic) in
            [(Role::B, Role::B, "kept"), (Role::D1, Role::R, "$devices/{D1}/state")]
        {
            let (connect, topic) = (persistent(false), fixture.expand(topic));
            let mut clean = fixture.subscriber(reader, &topic).await;
            let mut queued = subscriber(&fixture, reader, &persistent(true), &topic).await;
            let value = |text| Message { retain: true, ..with_identifier(1, exactly_once(&topic, text)) };
            let mut client = fixture.connect_with(writer, &connect).await;
            client.begin_exchange(&value("older")).await;
            client.hang_up().await;
            publish_message(&mut fixture.connect(writer).await, value("newer")).await;

            let mut client = resume(&fixture, writer, &connect).await;
            client.begin_exchange(&Message { duplicate: true, ..value("older") }).await;
            client.release(1).await;
            expect_texts(&mut fixture.subscriber(reader, &topic).await, ["newer"]).await;
            publish_message(&mut client, value("last")).await;
            for subscriber in [&mut clean, &mut queued] {
                expect_texts(subscriber, ["older", "newer", "last"]).await;
            }
        }
    });
}

#[test]
fn stored_messages_and_wills_reach_a_persistent_session_with_qos_2() {
    run(async {
        let fixture = fixture().await;
        let stored = Message { retain: true, ..exactly_once("news/stored", "stored") };
        publish_message(&mut fixture.connect(Role::B).await, stored).await;
        for speaks_5 in VERSIONS {
            let mut client = subscriber(&fixture, Role::B, &persistent(speaks_5), "news/#").await;
            let stored = client.receive().await;
            assert_eq!((stored.text().as_str(), stored.quality, stored.retain), ("stored", 2, true));
            let mortal = persistent(speaks_5).will("news/will", b"offline", 2, false);
            fixture.connect_with(Role::B, &mortal).await.abort().await;
            let will = client.receive().await;
            assert_eq!((will.text().as_str(), will.quality), ("offline", 2));
        }
    });
}
