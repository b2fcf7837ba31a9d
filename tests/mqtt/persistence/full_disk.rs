//! A full disk: messages for queues are refused, consuming goes on, and nothing that was acknowledged is lost.

use rookery_harness::{
    client::{Client, Outcome},
    cluster::disk::SmallDisk,
    fixture::{Fixture, PASSWORD, Role},
    node::Node,
    packet::{self, Connect, Message, PUBCOMP, PUBREC, Packet},
    runtime::{eventually, run},
};

use super::steps::{expect_texts, persistent, publish_message, publish_texts, resume, subscribe_and_leave};
use crate::binary;

pub const QUOTA_EXCEEDED: u8 = 0x97;

/// Publishes `probe` until the answer is the wanted one; returns how many were acknowledged before.
pub async fn publish_until(writer: &mut Client, topic: &str, wanted: Outcome) -> usize {
    let mut acknowledged = 0;
    let look = async || {
        let outcome = writer.try_publish(topic, b"probe").await;
        assert_ne!(outcome, Outcome::Closed);
        acknowledged += usize::from(outcome == Outcome::Acknowledged);
        (outcome == wanted).then_some(())
    };
    eventually(&format!("{wanted:?}"), look).await;
    acknowledged
}

/// Fills a disk of 256 MiB and waits until a writer of MQTT 5 is refused; returns how many probes were queued before.
pub async fn fill(disk: &SmallDisk, writer: &mut Client, topic: &str) -> usize {
    // Less than the reserve of the queues is free, and more than that of the catalog.
    disk.fill(28 << 20);
    publish_until(writer, topic, Outcome::Refused(QUOTA_EXCEEDED)).await
}

/// Gives the fixture's broker a password, and returns what makes a CONNECT log in with it, also after a restart.
pub async fn login(fixture: &Fixture<'_>) -> impl Fn(&Connect) -> Connect + use<> {
    fixture.api.add_password(fixture.entity(Role::B), PASSWORD).await.expect("the password is added");
    let id = fixture.id(Role::B).to_owned();
    move |connect| connect.clone().login(&id, PASSWORD)
}

#[test]
fn a_full_disk_refuses_messages_for_queues_and_lets_consumers_go_on() {
    let Some(disk) = SmallDisk::mount(256) else { return };
    let node = Node::start_in(binary(), &disk.path().join("data"), &[]);
    run(async {
        let fixture = Fixture::create(&node).await;
        let connect = persistent(false);
        subscribe_and_leave(&fixture, Role::B, &connect, "news").await;
        let mut older = fixture.connect(Role::B).await;
        let mut newer = fixture.connect_with(Role::B, &Connect::new("newer").version_5(true)).await;
        publish_texts(&mut older, "news", 0..100).await;

        let probes = fill(&disk, &mut newer, "news").await;
        assert_eq!(older.try_publish("news", b"refused").await, Outcome::Closed);
        let status = fixture.api.publish(fixture.entity(Role::B), "news", b"refused").await;
        let status = status.expect_err("the message cannot be queued");
        assert!(status.message().contains("disk"), "{status}");
        let mut meter = fixture.connect_with(Role::B, &persistent(true)).await;
        let reading = |text: &[u8]| Message { packet_identifier: 1, ..Message::new("news", text, 2) };
        meter.send(&meter.encode(&reading(b"refused"))).await;
        assert_eq!(
            meter.next().await,
            Some(Packet::Refused { packet_identifier: 1, reason: QUOTA_EXCEEDED })
        );
        let mut clean = fixture.subscriber(Role::B, "other").await;
        newer.publish("other", b"needs no queue").await;
        expect_texts(&mut clean, ["needs no queue"]).await;

        // The consumer publishes as well. Closing it would keep it from making room.
        let mut consumer = resume(&fixture, Role::B, &connect).await;
        let own = Message { packet_identifier: 1, ..Message::new("news", b"own", 1) };
        consumer.send(&own.encode()).await;
        expect_texts(&mut consumer, 0..100).await;
        expect_texts(&mut consumer, vec!["probe"; probes]).await;
        consumer.expect_nothing().await;

        disk.free();
        consumer.expect_closed().await;
        let mut consumer = resume(&fixture, Role::B, &connect).await;
        publish_message(&mut consumer, Message { duplicate: true, ..own }).await;
        publish_until(&mut newer, "news", Outcome::Acknowledged).await;
        // The refusal has ended the exchange, so its identifier names a new message (MQTT-4.3.3-9).
        meter.begin_exchange(&reading(b"new")).await;
        expect_texts(&mut consumer, ["own", "probe", "new"]).await;
    });
}

/// Receives messages until so many have come and all exchanges are complete. Returns their texts.
async fn complete_exchanges(consumer: &mut Client, count: usize) -> Vec<String> {
    consumer.acknowledges = false;
    let (mut texts, mut open) = (Vec::new(), 0);
    while texts.len() < count || open > 0 {
        let answer = match consumer.next().await {
            Some(Packet::Publish(message)) => {
                texts.push(message.text());
                open += usize::from(message.quality == 2);
                match message.quality {
                    2 => packet::acknowledgement(PUBREC, message.packet_identifier),
                    _ => packet::puback(message.packet_identifier),
                }
            }
            Some(Packet::PubRel(identifier)) => {
                open -= 1;
                packet::acknowledgement(PUBCOMP, identifier)
            }
            other => panic!("{other:?} after {texts:?}"),
        };
        consumer.send(&answer).await;
    }
    texts
}

#[test]
fn exchanges_of_qos_2_end_on_a_full_disk_and_a_refused_message_arrives_once_afterwards() {
    let Some(disk) = SmallDisk::mount(256) else { return };
    let node = Node::start_in(binary(), &disk.path().join("data"), &[]);
    let (of_consumer, of_meter) = (persistent(true), persistent(false));
    let reading = |packet_identifier, text: &str| Message {
        packet_identifier,
        ..Message::new("news", text.as_bytes(), 2)
    };
    let login = run(async {
        let fixture = Fixture::create(&node).await;
        let mut consumer = fixture.connect_with(Role::B, &of_consumer).await;
        assert_eq!(consumer.subscribe(&[("news", 2)]).await, [2]);
        consumer.disconnect().await;
        let mut meter = fixture.connect_with(Role::B, &of_meter).await;
        for number in 1..=20 {
            meter.begin_exchange(&reading(number, &number.to_string())).await;
        }
        let login = login(&fixture).await;

        let mut newer = fixture.connect_with(Role::B, &Connect::new("newer").version_5(true)).await;
        let probes = fill(&disk, &mut newer, "news").await;
        assert_eq!(newer.try_publish_message(reading(0, "refused")).await, Outcome::Refused(QUOTA_EXCEEDED));
        let mut older = fixture.connect(Role::B).await;
        assert_eq!(older.try_publish_message(reading(0, "refused")).await, Outcome::Closed);
        for number in 1..=20 {
            meter.release(number).await;
        }
        meter.send(&reading(21, "held").encode()).await;

        let mut consumer = resume(&fixture, Role::B, &of_consumer).await;
        let sent: Vec<_> =
            (1..=20).map(|it| it.to_string()).chain(vec!["probe".to_owned(); probes]).collect();
        assert_eq!(complete_exchanges(&mut consumer, sent.len()).await, sent);
        consumer.expect_nothing().await;
        // Neither a PUBREC nor the end of the connection.
        meter.expect_nothing().await;
        login
    });

    let node = node.kill_and_restart();
    run(async {
        let mut consumer = Client::connected_tcp(&node, &login(&of_consumer)).await;
        assert!(consumer.session_present(), "a full disk keeps no consumer out");
        disk.free();
        let mut newer = Client::connected_tcp(&node, &login(&Connect::new("newer").version_5(true))).await;
        publish_until(&mut newer, "news", Outcome::Acknowledged).await;
        let mut meter = Client::connected_tcp(&node, &login(&of_meter)).await;
        for message in [Message { duplicate: true, ..reading(21, "held") }, reading(22, "last")] {
            meter.begin_exchange(&message).await;
            meter.release(message.packet_identifier).await;
        }
        let mut texts = Vec::new();
        while texts.last().is_none_or(|text| text != "last") {
            texts.push(consumer.receive().await.text());
        }
        // Probes have QoS 1, and may come again after a crash.
        texts.retain(|text| text != "probe");
        assert_eq!(texts, ["held", "last"]);
    });
}

#[test]
fn a_message_with_qos_2_that_is_repeated_on_a_full_disk_arrives_once() {
    let Some(disk) = SmallDisk::mount(256) else { return };
    let node = Node::start_in(binary(), &disk.path().join("data"), &[]);
    run(async {
        let fixture = Fixture::create(&node).await;
        let (of_consumer, of_meter) = (persistent(false), persistent(true));
        subscribe_and_leave(&fixture, Role::B, &of_consumer, "news").await;
        let reading = Message { packet_identifier: 1, ..Message::new("news", b"reading", 2) };
        let mut meter = fixture.connect_with(Role::B, &of_meter).await;
        meter.begin_exchange(&reading).await;
        meter.disconnect().await;

        let mut newer = fixture.connect_with(Role::B, &Connect::new("newer").version_5(true)).await;
        let mut probes = fill(&disk, &mut newer, "news").await;
        // As if the PUBREC had been lost.
        let repeated = Message { duplicate: true, ..reading };
        let mut meter = resume(&fixture, Role::B, &of_meter).await;
        meter.send(&meter.encode(&repeated)).await;
        meter.expect_nothing().await;

        disk.free();
        meter.expect_closed().await;
        probes += publish_until(&mut newer, "news", Outcome::Acknowledged).await;
        let mut meter = resume(&fixture, Role::B, &of_meter).await;
        meter.begin_exchange(&repeated).await;
        meter.release(1).await;
        let mut consumer = resume(&fixture, Role::B, &of_consumer).await;
        expect_texts(&mut consumer, ["reading"]).await;
        expect_texts(&mut consumer, vec!["probe"; probes]).await;
        consumer.expect_nothing().await;
    });
}
