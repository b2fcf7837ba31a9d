//! Clients that send many packets without waiting, and leave without reading the responses.

use std::time::Duration;

use rookery_harness::{
    api::Api,
    client::Client,
    ops,
    packet::{self, Message, Packet},
    runtime::{let_time_pass, run},
};

use crate::{
    connection::{Connection, Transport, publish},
    create_broker, login, node_on_machine,
};

const SLOW_FSYNC: Duration = Duration::from_millis(30);

/// Reading paused for each SUBACK, and the failed write of a SUBACK discarded what was still in the socket.
#[test]
fn a_reading_and_a_disconnect_behind_subscriptions_are_processed() {
    let (node, machine) = node_on_machine();
    run(async {
        let broker = create_broker(&Api::connect(&node)).await;
        let mut backend = Client::connected_tcp(&node, &login(&broker, "backend")).await;
        backend.subscribe_one("from/#").await;
        machine.set_fsync_time(SLOW_FSYNC);
        for (transport, is_taken_over) in Transport::ALL.into_iter().flat_map(|it| [(it, false), (it, true)])
        {
            let connect = login(&broker, "sensor").persistent(60).will("from/will", b"crashed", 1, false);
            let mut sensor = Connection::connected(&node, transport, &connect).await;
            // Overlapping filters with changing options need one commit each.
            sensor.send(&[0, 1, 0, 1, 0, 1].map(|quality| packet::subscribe(1, &[("to", quality)]))).await;
            let_time_pass(SLOW_FSYNC / 2).await;
            sensor.send(&[publish("from/reading", "21.5", 0, 0), packet::DISCONNECT.into()]).await;
            drop(sensor);
            if is_taken_over {
                Client::connected_tcp(&node, &login(&broker, "sensor").persistent(60))
                    .await
                    .disconnect()
                    .await;
            }
            assert_eq!(backend.receive().await.topic, "from/reading", "{transport:?}, {is_taken_over}");
        }
        // The CONNACK follows any last will of the earlier connections.
        Client::connected_tcp(&node, &login(&broker, "sensor").persistent(60)).await.disconnect().await;
        backend.expect_nothing().await;
    });
}

/// Each packet had a commit of its own, so a backend subscribed to 14 topics a second in a cloud.
#[test]
fn subscriptions_that_arrive_together_share_their_commits() {
    const COUNT: u16 = 1000;
    let (node, _machine) = node_on_machine();
    let entries = || ops::metric(&node, "rookery_raft_applied_index").expect("the metric exists");
    run(async {
        let broker = create_broker(&Api::connect(&node)).await;
        let mut publisher = Client::connected_tcp(&node, &login(&broker, "")).await;
        for topic in ["meters/9", "meters/10"] {
            publisher.try_publish_message(Message { retain: true, ..Message::new(topic, b"1", 1) }).await;
        }
        for connect in [login(&broker, "clean"), login(&broker, "kept").persistent(60)] {
            let mut backend = Connection::connected(&node, Transport::Tcp, &connect).await;
            let (before, filter) = (entries(), |number| format!("meters/{number}"));
            let subscribes = (1..=COUNT).map(|it| packet::subscribe(it, &[(&filter(it), 1)]));
            backend.send(&subscribes.collect::<Vec<_>>()).await;
            let (mut answered, mut retained) = (0, Vec::new());
            while answered < COUNT || retained.len() < 2 {
                match backend.next().await {
                    Packet::Publish(message) => retained.push(message.topic),
                    answer => {
                        answered += 1;
                        assert_eq!(answer, Packet::SubAck { packet_identifier: answered, codes: vec![1] });
                    }
                }
            }
            assert_eq!(retained, ["meters/9", "meters/10"], "in the order of the subscriptions");
            backend
                .send(&(1..=COUNT).map(|it| packet::unsubscribe(it, &[&filter(it)])).collect::<Vec<_>>())
                .await;
            for number in 1..=COUNT {
                assert_eq!(backend.next().await, Packet::UnsubAck(number));
            }
            assert!(entries() - before < 100.0, "{} log entries", entries() - before);
        }
    });
}

/// Retained and other messages take different logs, so a connection pauses whenever the kind changes.
#[test]
fn alternating_retained_and_plain_messages_are_all_acknowledged_in_order() {
    const COUNT: u16 = 200;
    let (node, machine) = node_on_machine();
    run(async {
        let broker = create_broker(&Api::connect(&node)).await;
        let mut archive = Client::connected_tcp(&node, &login(&broker, "archive").persistent(600)).await;
        archive.subscribe_one("site/#").await;
        archive.disconnect().await;
        machine.set_fsync_time(Duration::from_millis(2));
        let mut gateway = Connection::connected(&node, Transport::Tcp, &login(&broker, "gateway")).await;
        let message = |number: u16| {
            let message = Message::new("site/1", number.to_string().as_bytes(), 1);
            Message { packet_identifier: number, retain: number.is_multiple_of(2), ..message }.encode()
        };
        gateway.send(&(1..=COUNT).map(message).collect::<Vec<_>>()).await;
        for number in 1..=COUNT {
            assert_eq!(gateway.next().await, Packet::PubAck(number));
        }
        let connect = login(&broker, "archive").persistent(600);
        let mut archive = Connection::connected(&node, Transport::Tcp, &connect).await;
        for number in 1..=COUNT {
            let Packet::Publish(message) = archive.next().await else { panic!("message {number} is due") };
            assert_eq!(message.text(), number.to_string());
            archive.send(&[packet::puback(message.packet_identifier)]).await;
        }
    });
}
