//! Retained messages on custom topics, in brokers and in registries with topic rules (U-M4).

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use rookery_harness::{
    client::{Client, Outcome},
    fixture::{Fixture, Role, unique_client_id},
    janitor,
    node::Node,
    packet::{Connect, Message, Packet, puback},
    rules::Rule,
    runtime::run,
    tls::TlsOptions,
};
use rookery_proto::rookery::fleet::v1::{self as pb, retained_service_client::RetainedServiceClient};

use crate::{binary, fixture};

/// Topics of the slow subscriber: many more than one page.
const TOPICS: usize = 5_000;

fn retained(topic: &str, payload: &[u8], quality: u8) -> Message {
    Message { retain: true, ..Message::new(topic, payload, quality) }
}

async fn retain(client: &mut Client, topic: &str, payload: &[u8]) {
    let outcome = client.try_publish_message(retained(topic, payload, 1)).await;
    assert_eq!(outcome, Outcome::Acknowledged, "{topic}");
}

/// What a new subscriber gets at once: topic, payload and RETAIN.
async fn stored(fixture: &Fixture<'_>, role: Role, filter: &str) -> Vec<(String, String, bool)> {
    let mut client = fixture.subscriber(role, filter).await;
    client.fence().await;
    let messages = client.take_inbox().into_iter();
    messages.map(|message| (message.topic.clone(), message.text(), message.retain)).collect()
}

fn kept(topic: &str, text: &str) -> (String, String, bool) {
    (topic.to_owned(), text.to_owned(), true)
}

#[test]
fn a_broker_gives_the_last_retained_message_to_who_subscribes_later() {
    run(async {
        let fixture = fixture().await;
        let mut early = fixture.subscriber(Role::B, "#").await;
        let mut publisher = fixture.connect(Role::B).await;
        retain(&mut publisher, "home/lamp", b"off").await;
        retain(&mut publisher, "home/lamp", b"on").await;
        retain(&mut publisher, "home/door", b"open").await;
        publisher.publish("home/lamp", b"not kept").await;
        let live = early.receive_exactly(4).await;
        let texts: Vec<String> = live.iter().map(Message::text).collect();
        assert_eq!(texts, ["off", "on", "open", "not kept"], "in their order");
        assert!(live.iter().all(|message| !message.retain), "live messages have no RETAIN");
        let expected = [kept("home/door", "open"), kept("home/lamp", "on")];
        assert_eq!(stored(&fixture, Role::B, "home/#").await, expected);
        assert_eq!(stored(&fixture, Role::B2, "#").await, [], "another broker");
        retain(&mut publisher, "home/lamp", b"").await;
        assert_eq!(stored(&fixture, Role::B, "+/+").await, expected[..1]);
        early.unsubscribe("#").await;
        assert_eq!(early.subscribe_one("home/door").await, 1);
        assert!(early.receive_exactly(2).await[1].retain, "the live empty one, then the kept one again");
    });
}

#[test]
fn messages_of_one_client_stay_in_order_though_some_are_retained() {
    run(async {
        let fixture = fixture().await;
        let mut subscriber = fixture.subscriber(Role::B, "#").await;
        let mut publisher = fixture.connect(Role::B).await;
        // A retained message takes the way through the log, and the next one would overtake it.
        let mut bytes = Vec::new();
        for number in 0..60 {
            let message = Message::new("t", number.to_string().as_bytes(), 0);
            bytes.extend(Message { retain: number % 3 == 0, ..message }.encode());
        }
        publisher.send(&bytes).await;
        for number in 0..60 {
            assert_eq!(subscriber.receive().await.text(), number.to_string());
        }
    });
}

#[test]
fn retained_delivery_requires_subscriber_and_publisher_permissions() {
    run(async {
        let fixture = fixture().await;
        let registry = fixture.entity(Role::R).clone();
        let own = Rule::new(&["{id}/#"], &["all/#", "{id}/#"]);
        fixture.api.set_rules(&registry, std::slice::from_ref(&own)).await.expect("the rules are set");
        let (of_d1, of_d2) = (fixture.expand("{D1}/x"), fixture.expand("{D2}/x"));
        let mut first = fixture.connect(Role::D1).await;
        retain(&mut first, &of_d1, b"1").await;
        let foreign = first.try_publish_message(retained(&of_d2, b"forged", 1)).await;
        assert_eq!(foreign, Outcome::Closed);
        let with_will = Connect::new(&unique_client_id()).will(&of_d2, b"gone", 1, true);
        let second = fixture.connect_with(Role::D2, &with_will).await;
        let mut watcher = fixture.subscriber(Role::R, &of_d2).await;
        second.abort().await;
        assert_eq!(watcher.receive().await.text(), "gone");
        let mut back_end = fixture.connect(Role::R).await;
        retain(&mut back_end, "all/news", b"n").await;
        let everything = stored(&fixture, Role::R, "#").await;
        let expected = [kept("all/news", "n"), kept(&of_d1, "1"), kept(&of_d2, "gone")];
        assert_eq!(BTreeSet::from_iter(everything), BTreeSet::from(expected.clone()));
        assert_eq!(stored(&fixture, Role::D1, "#").await.len(), 2, "its own and what is for all");
        assert_eq!(stored(&fixture, Role::R2, "$devices/#").await, []);
        let only_second = [own.clone().only("id", fixture.id(Role::D2)), Rule::new(&[], &["all/#"])];
        fixture.api.set_rules(&registry, &only_second).await.expect("the rules are set");
        assert_eq!(stored(&fixture, Role::R, &of_d1).await, [], "its publisher may not send it any more");
        fixture.api.set_rules(&registry, &[own]).await.expect("the rules are set");
        assert_eq!(stored(&fixture, Role::R, &of_d1).await.len(), 1);
        fixture.api.delete(fixture.entity(Role::D1)).await.expect("the device is deleted");
        assert_eq!(stored(&fixture, Role::R, "#").await.len(), 2, "it went with its device");
    });
}

#[test]
fn built_in_topics_ignore_the_flag_and_so_does_a_broker_that_is_told_to() {
    run(async {
        let fixture = fixture().await;
        let events = fixture.expand("$devices/{D1}/events");
        retain(&mut fixture.connect(Role::D1).await, &events, b"1").await;
        assert_eq!(stored(&fixture, Role::R, &events).await, []);
        let mut publisher = fixture.connect(Role::B).await;
        retain(&mut publisher, "t", b"1").await;
        let (channel, bearer) = fixture.api.parts();
        let mut service = RetainedServiceClient::with_interceptor(channel, bearer);
        let broker_id = fixture.id(Role::B).to_owned();
        let request = pb::GetRetainedRequest { broker_id: broker_id.clone() };
        let known = service.get_retained(request).await.expect("it is answered").into_inner();
        assert!(known.enabled, "new brokers keep retained messages");
        let off = pb::Retained { broker_id, enabled: false };
        service.set_retained(off.clone()).await.expect("it is switched off");
        retain(&mut publisher, "t", b"2").await;
        assert_eq!(stored(&fixture, Role::B, "#").await, []);
        service.set_retained(pb::Retained { enabled: true, ..off }).await.expect("it is switched on");
        retain(&mut publisher, "t", b"3").await;
        assert_eq!(stored(&fixture, Role::B, "#").await, [kept("t", "3")]);
    });
}

#[test]
fn retained_messages_survive_the_end_of_the_process() {
    let mut node = Node::start(binary());
    let certificate = run(async {
        let fixture = Fixture::create(&node).await;
        let mut publisher = fixture.connect(Role::B).await;
        retain(&mut publisher, "kept", b"1").await;
        retain(&mut publisher, "cleared", b"1").await;
        retain(&mut publisher, "cleared", b"").await;
        fixture.certificate(Role::B).await.clone()
    });
    node = node.kill_and_restart();
    run(async {
        let options = TlsOptions::with(&certificate);
        let mut client = Client::connected(&node, &options, &Connect::new("reader")).await;
        assert_eq!(client.subscribe_one("#").await, 1);
        assert_eq!(client.receive_exactly(1).await[0].topic, "kept");
    });
}

#[test]
fn a_slow_subscriber_gets_all_of_many_topics_while_they_change() {
    read_slowly_while_all_change(false);
}

#[test]
fn a_slow_mqtt_5_subscriber_gets_all_of_many_topics_while_they_change() {
    read_slowly_while_all_change(true);
}

fn read_slowly_while_all_change(speaks_5: bool) {
    run(async {
        let fixture = fixture().await;
        let mut publisher = fixture.connect(Role::B).await;
        publish_all(&mut publisher, "old").await;
        // One message at a time: the others wait at the server, and change there.
        let mut slow =
            fixture.connect_with(Role::B, &Connect::new(&unique_client_id()).version_5(speaks_5)).await;
        slow.acknowledges = false;
        assert_eq!(slow.subscribe_one("many/#").await, 1);
        let changing = publish_all(&mut publisher, "new");
        let (mut last, mut from_storage) = (BTreeMap::new(), BTreeMap::new());
        let reading = async {
            while last.len() < TOPICS || last.values().any(|text| text != "new") {
                let Some(Packet::Publish(message)) = slow.next().await else { panic!("expected a message") };
                slow.send(&puback(message.packet_identifier)).await;
                let before = last.insert(message.topic.clone(), message.text());
                assert!(
                    before.as_deref() != Some("new") || message.text() == "new",
                    "{} goes back to an old value",
                    message.topic
                );
                *from_storage.entry(message.topic).or_insert(0) += usize::from(message.retain);
            }
        };
        tokio::join!(changing, reading);
        assert!(from_storage.values().all(|count| *count <= 1), "each topic once");
    });
}

/// Publishes to all topics, and waits for the PUBACKs at the end.
async fn publish_all(publisher: &mut Client, payload: &str) {
    for chunk in 0..TOPICS / 500 {
        let mut bytes = Vec::new();
        for number in chunk * 500..(chunk + 1) * 500 {
            let mut message = retained(&format!("many/{number:05}"), payload.as_bytes(), 1);
            message.packet_identifier = publisher.identifier();
            bytes.extend(message.encode());
        }
        publisher.send(&bytes).await;
        for _ in 0..500 {
            assert_matches!(publisher.next().await, Some(Packet::PubAck(_)));
        }
    }
}

#[test]
fn a_device_at_its_limit_is_treated_as_with_state_topics() {
    let directory = janitor::new_directory("retained-");
    let file = directory.join("rookery.toml");
    std::fs::write(&file, "[quotas]\nretained_topics_per_device_max = 2\n")
        .expect("the directory is writable");
    let path = file.to_str().expect("the path is text");
    let node = Node::start_in(binary(), &directory.join("data"), &["--config", path]);
    run(async {
        let fixture = Fixture::create(&node).await;
        let rules = [Rule::new(&["#"], &["#"])];
        fixture.api.set_rules(fixture.entity(Role::R), &rules).await.expect("the rules are set");
        // The limit is in force from the first message on.
        let mut device = fixture.connect(Role::D1).await;
        retain(&mut device, "0", b"1").await;
        retain(&mut device, "1", b"1").await;
        assert_eq!(device.try_publish_message(retained("2", b"1", 1)).await, Outcome::Closed);
        let connect = Connect::new("five").version_5(true);
        let mut device = fixture.connect_with(Role::D1, &connect).await;
        for quality in [1, 2, 2] {
            assert_eq!(
                device.try_publish_message(retained("2", b"1", quality)).await,
                Outcome::Refused(0x97)
            );
        }
        retain(&mut device, "1", b"2").await;
        node.wait_for_log(|line| line.contains("cannot be stored: number of retained topics"), "the quota");
        let mut device = fixture.connect(Role::D1).await;
        retain(&mut device, "0", b"2").await;
        device.publish("not retained", b"1").await;
    });
}
