//! Batching of consecutive QoS 0 packets is invisible to clients.

use std::fs;

use rookery_harness::{
    client::Client,
    fixture::{Fixture, Role},
    janitor,
    node::Node,
    ops,
    packet::Message,
    runtime::run,
};

use crate::{binary, fixture};

async fn send_at_once(publisher: &mut Client, messages: &[Message]) {
    publisher.send(&messages.iter().flat_map(Message::encode).collect::<Vec<_>>()).await;
    publisher.fence().await;
}

async fn expect(subscriber: &mut Client, messages: &[Message]) {
    for (got, sent) in subscriber.receive_exactly(messages.len()).await.iter().zip(messages) {
        assert_eq!((&got.topic, &got.payload, got.retain), (&sent.topic, &sent.payload, false));
    }
}

fn numbered(topic: &str) -> Vec<Message> {
    (0..20).map(|number| Message::new(topic, &[number], 0)).collect()
}

#[test]
fn bursts_and_what_interrupts_them_arrive_in_order_on_every_thread_and_are_counted() {
    let directory = janitor::new_directory("bursts-");
    let file = directory.join("rookery.toml");
    fs::write(&file, "[node]\nconnection_threads = 2\n").expect("the directory is writable");
    let node = Node::start_in(
        binary(),
        &directory.join("data"),
        &["--config", file.to_str().expect("the path is text")],
    );
    run(async {
        let fixture = Fixture::create(&node).await;
        let topics = ["$devices/{D1}/events/a", "$devices/{D1}/events/b"].map(|it| fixture.expand(it));
        let filter = fixture.expand("$devices/{D1}/events/#");
        let mut subscribers =
            [fixture.subscriber(Role::R, &filter).await, fixture.subscriber(Role::R, &filter).await];
        let message = |number: usize| {
            let payload = vec![number as u8; if number % 97 == 5 { 3000 } else { number % 300 }];
            Message { retain: number % 89 == 5, ..Message::new(&topics[number / 150 % 2], &payload, 0) }
        };
        let messages: Vec<_> = (0..600).map(message).collect();
        send_at_once(&mut fixture.connect(Role::D1).await, &messages).await;
        for subscriber in &mut subscribers {
            expect(subscriber, &messages).await;
        }
    });
    assert_eq!(ops::metric(&node, "rookery_messages_received_total"), Some(600.0));
    assert_eq!(ops::metric(&node, "rookery_messages_sent_total"), Some(1200.0));
}

#[test]
fn a_burst_goes_to_those_who_subscribe_now_in_their_version() {
    run(async {
        let mut fixture = fixture().await;
        let mut publisher = fixture.connect(Role::B).await;
        let messages = numbered("a");
        for speaks_5 in [false, false, true] {
            fixture.speaks_5 = speaks_5;
            let mut subscriber = fixture.subscriber(Role::B, "a").await;
            send_at_once(&mut publisher, &messages).await;
            expect(&mut subscriber, &messages).await;
            subscriber.unsubscribe("a").await;
            send_at_once(&mut publisher, &messages).await;
            subscriber.expect_nothing().await;
        }
    });
}

#[test]
fn a_burst_to_a_permanent_topic_is_stored() {
    run(async {
        let fixture = fixture().await;
        let topic = fixture.expand("$devices/{D1}/state");
        let (mut early, messages) = (fixture.subscriber(Role::R, &topic).await, numbered(&topic));
        let mut device = fixture.connect(Role::D1).await;
        send_at_once(&mut device, &messages).await;
        expect(&mut early, &messages).await;
        assert_eq!(fixture.subscriber(Role::R, &topic).await.receive().await.text(), messages[19].text());
    });
}

#[test]
fn a_burst_does_not_overtake_a_retained_message() {
    run(async {
        let fixture = fixture().await;
        let (mut subscriber, mut messages) = (fixture.subscriber(Role::B, "a").await, numbered("a"));
        messages[5].retain = true;
        let mut publisher = fixture.connect(Role::B).await;
        send_at_once(&mut publisher, &messages).await;
        expect(&mut subscriber, &messages).await;
    });
}
