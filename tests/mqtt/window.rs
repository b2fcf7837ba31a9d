//! What waits behind a small in-flight window: stored messages before live ones, open messages, expired ones.

use std::assert_matches;
use std::{collections::BTreeMap, sync::OnceLock};

use rookery_harness::{
    client::{Client, Outcome},
    fixture::{Fixture, Role},
    janitor,
    node::{Launch, Node},
    ops,
    packet::{self, Message, Packet},
    runtime::run,
};

use crate::binary;

const IN_FLIGHT_MAX: usize = 2;
const QUEUE_MAX: usize = 40;

async fn fixture() -> Fixture<'static> {
    static NODE: OnceLock<Node> = OnceLock::new();
    let node = NODE.get_or_init(|| {
        let mut launch = Launch::new(binary().as_ref(), &janitor::new_directory("window-"));
        let limits = [
            ("IN_FLIGHT_MESSAGES_MAX", IN_FLIGHT_MAX),
            ("QUEUE_MESSAGES_MAX", QUEUE_MAX),
            ("REDELIVERY_INTERVAL_S", 0),
        ];
        let variables = limits.map(|(key, value)| (format!("ROOKERY_LIMITS__{key}"), value.to_string()));
        launch.environment.extend(variables);
        Node::launch(launch)
    });
    Fixture::create(node).await
}

async fn publish(client: &mut Client, topic: &str, text: &str, quality: u8, retain: bool) {
    if quality == 0 {
        client.publish_unacknowledged(topic, text.as_bytes()).await;
        return client.fence().await;
    }
    let message = Message { retain, ..Message::new(topic, text.as_bytes(), quality) };
    assert_eq!(client.try_publish_message(message).await, Outcome::Acknowledged, "{topic}");
}

/// A subscriber that has a full window of stored messages and has acknowledged none.
async fn stalled(fixture: &Fixture<'_>, role: Role, filter: &str) -> (Client, Vec<Message>) {
    let mut client = fixture.connect(role).await;
    client.acknowledges = false;
    assert_eq!(client.subscribe_one(filter).await, 1);
    let first = client.receive_exactly(IN_FLIGHT_MAX).await;
    (client, first)
}

/// Acknowledges what was left open, and everything from now on.
async fn go_on(client: &mut Client, open: &[Message]) {
    client.acknowledges = true;
    for message in open {
        client.send(&packet::puback(message.packet_identifier)).await;
    }
}

/// A newer message overtook the stored ones, so that the old value came last.
#[test]
fn stored_messages_come_before_live_ones_of_any_quality() {
    run(async {
        let fixture = fixture().await;
        let state = fixture.expand("$devices/{D1}/state");
        for (from, to, prefix) in [(Role::B, Role::B, "doors"), (Role::D1, Role::R, state.as_str())] {
            for quality in [0, 1] {
                let topic = |number: usize| format!("{prefix}/{quality}/{number}");
                let mut publisher = fixture.connect(from).await;
                for number in 0..8 {
                    publish(&mut publisher, &topic(number), "closed", 1, true).await;
                }
                let (mut panel, mut received) = stalled(&fixture, to, &format!("{prefix}/{quality}/#")).await;
                publish(&mut publisher, &topic(7), "open", quality, false).await;
                // Its PUBACK shows that the panel's session has both.
                publish(&mut publisher, &topic(8), "open", 1, false).await;
                go_on(&mut panel, &received).await;
                received.extend(panel.receive_exactly(10 - IN_FLIGHT_MAX).await);
                let seen: Vec<_> = received.iter().map(|message| (message.text(), message.retain)).collect();
                let expected = [vec![("closed".to_owned(), true); 8], vec![("open".to_owned(), false); 2]];
                assert_eq!(seen, expected.concat(), "{prefix} with QoS {quality}");
            }
        }
    });
}

#[test]
fn live_messages_that_would_fill_the_queue_go_first_and_no_old_value_follows_them() {
    run(async {
        let fixture = fixture().await;
        let mut publisher = fixture.connect(Role::B).await;
        let (topics, changed) = (QUEUE_MAX, QUEUE_MAX - 6);
        for number in 0..topics {
            publish(&mut publisher, &format!("t/{number:02}"), "old", 1, true).await;
        }
        let (mut panel, first) = stalled(&fixture, Role::B, "t/#").await;
        // Within three quarters of the queue, and then beyond.
        for number in (0..changed).rev() {
            publish(&mut publisher, &format!("t/{number:02}"), "new", 1, false).await;
        }
        panel.expect_nothing().await;
        go_on(&mut panel, &first).await;
        let mut last: BTreeMap<_, _> =
            first.iter().map(|message| (message.topic.clone(), message.text())).collect();
        let (mut live, mut retained) = (0, first.len());
        while live < changed || last.len() < topics {
            let message = panel.receive().await;
            *(if message.retain { &mut retained } else { &mut live }) += 1;
            let before = last.insert(message.topic.clone(), message.text());
            assert_ne!(before.as_deref(), Some("new"), "{message:?} follows the newer value");
        }
        panel.expect_nothing().await;
        assert!(retained < topics, "the live ones went first");
        assert_eq!(last.values().filter(|text| *text == "new").count(), changed);
    });
}

#[test]
fn unsubscribing_from_stored_messages_lets_the_live_ones_of_other_filters_go() {
    run(async {
        let fixture = fixture().await;
        let mut publisher = fixture.connect(Role::B).await;
        for number in 0..5 {
            publish(&mut publisher, &format!("t/{number}"), "old", 1, true).await;
        }
        let (mut panel, _open) = stalled(&fixture, Role::B, "t/#").await;
        assert_eq!(panel.subscribe(&[("other", 0)]).await, [0]);
        publish(&mut publisher, "other", "live", 1, false).await;
        panel.unsubscribe("t/#").await;
        assert_eq!(panel.receive_exactly(1).await[0].text(), "live");
    });
}

#[test]
fn subscribing_again_while_a_retained_value_changes_never_goes_back() {
    const VALUES: u32 = 300;
    run(async {
        let fixture = fixture().await;
        let (mut publisher, mut panel) = (fixture.connect(Role::B).await, fixture.connect(Role::B).await);
        assert_eq!(panel.subscribe(&[("counter", 0)]).await, [0]);
        let counting = async {
            for first in (0..VALUES).step_by(5) {
                let message = |value: u32| Message {
                    retain: true,
                    ..Message::new("counter", (value + 1).to_string().as_bytes(), 0)
                };
                publisher
                    .send(&(first..first + 5).flat_map(|value| message(value).encode()).collect::<Vec<_>>())
                    .await;
                publish(&mut publisher, "pace", "x", 1, true).await;
            }
        };
        let watching = async {
            let mut newest = 0;
            while newest < VALUES {
                assert_eq!(panel.subscribe(&[("counter", 0)]).await, [0]);
                for message in panel.take_inbox() {
                    let value = message.text().parse().expect("it is a number");
                    assert!(value >= newest, "{value} follows {newest}");
                    newest = value;
                }
            }
        };
        tokio::join!(counting, watching);
    });
}

/// libmosquitto shows a message with QoS 2 at its PUBREL, and one with a lower QoS at once.
#[test]
fn live_messages_wait_for_the_pubrel_of_a_stored_one_but_not_for_ever() {
    run(async {
        let fixture = fixture().await;
        let mut publisher = fixture.connect(Role::B).await;
        publish(&mut publisher, "t", "old", 2, true).await;
        let mut panel = fixture.connect(Role::B).await;
        panel.acknowledges = false;
        // In one piece, so that the live message is there before the PUBREC can be.
        let live = Message::new("t", b"new", 0).encode();
        let subscribe = [packet::subscribe(1, &[("t", 2)]), live].concat();
        let receipt = packet::acknowledgement(packet::PUBREC, 1);
        panel.send(&[subscribe.clone(), receipt].concat()).await;
        assert_matches!(panel.next().await, Some(Packet::SubAck { .. }));
        assert_eq!(panel.receive().await.text(), "old");
        assert_eq!(panel.next().await, Some(Packet::PubRel(1)));
        assert_eq!(panel.receive().await.text(), "new");

        panel.send(&subscribe).await;
        assert_matches!(panel.next().await, Some(Packet::SubAck { .. }));
        assert_eq!(panel.receive().await.text(), "old");
        assert_eq!(panel.receive().await.text(), "new", "although the PUBREC never comes");
    });
}

/// Acknowledged messages kept their places behind the open one, and delivery stopped after one window.
#[test]
fn one_open_message_takes_one_place() {
    run(async {
        let fixture = fixture().await;
        for quality in [1, 2] {
            let topic = format!("orders/{quality}");
            let mut back_end = fixture.connect(Role::B).await;
            assert_eq!(back_end.subscribe(&[(&topic, 2)]).await, [2]);
            let mut sender = fixture.connect(Role::B).await;
            for number in 0..QUEUE_MAX + 5 {
                back_end.acknowledges = number > 0;
                publish(&mut sender, &topic, &number.to_string(), quality, false).await;
                assert_eq!(back_end.receive().await.text(), number.to_string());
            }
        }
    });
}

/// A viewer was closed as slow although all that waited for it had expired.
#[test]
fn expired_messages_fill_no_queue() {
    run(async {
        let mut fixture = fixture().await;
        fixture.speaks_5 = true;
        let mut viewer = fixture.subscriber(Role::B, "camera").await;
        viewer.acknowledges = false;
        let mut camera = fixture.connect(Role::B).await;
        for _ in 0..IN_FLIGHT_MAX {
            camera.publish("camera", b"open").await;
        }
        let open = viewer.receive_exactly(IN_FLIGHT_MAX).await;
        for _ in 0..2 * QUEUE_MAX {
            let picture = Message { properties: vec![2, 0, 0, 0, 0], ..Message::new("camera", b"late", 1) };
            assert_eq!(camera.try_publish_message(picture).await, Outcome::Acknowledged);
        }
        camera.publish("camera", b"lasts").await;
        // The viewer's thread must have them while the window is still full.
        viewer.fence().await;
        go_on(&mut viewer, &open).await;
        assert_eq!(viewer.receive_exactly(1).await[0].text(), "lasts");
        let expired = ops::metric(fixture.node, "rookery_messages_dropped_expired_total");
        assert_eq!(expired, Some(2.0 * QUEUE_MAX as f64));
    });
}
