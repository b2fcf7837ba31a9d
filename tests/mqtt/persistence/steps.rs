//! Helpers for offline subscribers and their publishers.
//!
//! A queue sends at its own pace, so no PINGRESP proves that it is empty. A test publishes a last message instead, and
//! expects everything up to it.

use std::{fmt::Display, fs, sync::OnceLock};

use rookery_harness::{
    client::{Client, Outcome},
    fixture::{Fixture, Role, unique_client_id},
    janitor,
    node::Node,
    packet::{self, Connect, Message, Packet},
};

use crate::binary;

pub const HOUR_S: u32 = 3600;
pub const WEEK_S: u32 = 7 * 24 * HOUR_S;

/// Whether a client speaks MQTT 5.
pub const VERSIONS: [bool; 2] = [false, true];

/// Identifiers of properties.
pub const MESSAGE_EXPIRY: u8 = 0x02;
pub const SUBSCRIPTION_IDENTIFIER: u8 = 0x0b;
pub const WILL_DELAY: u8 = 0x18;
pub const MAXIMUM_PACKET_SIZE: u8 = 0x27;

/// An option of a subscription, beside its QoS.
pub const RETAIN_AS_PUBLISHED: u8 = 0x08;

/// Small quotas, and a clean session gets its unacknowledged messages again after a second.
const CONFIGURATION: &str = "[limits]\nredelivery_interval_s = 1\n\
                             [quotas]\nsessions_per_device_max = 2\nsessions_per_login_max = 3\n\
                             permanent_topics_per_entity_max = 1\n";

/// A fixture on a node with [`CONFIGURATION`]. Few tests use it, so its log leaves out no line.
pub async fn strict_fixture() -> Fixture<'static> {
    static NODE: OnceLock<Node> = OnceLock::new();
    let node = NODE.get_or_init(|| {
        let directory = janitor::new_directory("persistence-");
        let file = directory.join("rookery.toml");
        fs::write(&file, CONFIGURATION).expect("the directory is writable");
        let file = file.to_str().expect("the path is text");
        Node::start_in(binary(), &directory.join("data"), &["--config", file])
    });
    Fixture::create(node).await
}

/// The CONNECT of a client with an identifier of its own that wants its session kept.
pub fn persistent(speaks_5: bool) -> Connect {
    Connect::new(&unique_client_id()).version_5(speaks_5).persistent(HOUR_S)
}

/// The property of a CONNECT.
pub fn receive_maximum(messages: u8) -> [u8; 3] {
    [0x21, 0, messages]
}

/// Sleeps until a message with an expiry interval of one second has expired.
pub async fn let_a_second_pass() {
    rookery_harness::runtime::let_time_pass(std::time::Duration::from_millis(1500)).await;
}

/// A CONNECT with the identifier of another, and nothing else of it.
pub fn same_client(connect: &Connect, speaks_5: bool) -> Connect {
    Connect { client_id: connect.client_id.clone(), ..Connect::new("") }.version_5(speaks_5)
}

/// Begins a session and subscribes with QoS 1.
pub async fn begin(fixture: &Fixture<'_>, role: Role, connect: &Connect, filter: &str) -> Client {
    let mut client = fixture.connect_with(role, connect).await;
    assert!(!client.session_present(), "{role:?} has no session yet");
    assert_eq!(client.subscribe_one(&fixture.expand(filter)).await, 1, "{role:?} subscribes to {filter}");
    client
}

/// As [`begin`], and disconnects.
pub async fn subscribe_and_leave(fixture: &Fixture<'_>, role: Role, connect: &Connect, filter: &str) {
    begin(fixture, role, connect, filter).await.disconnect().await;
}

/// Connects, and finds the session.
pub async fn resume(fixture: &Fixture<'_>, role: Role, connect: &Connect) -> Client {
    let client = fixture.connect_with(role, connect).await;
    assert!(client.session_present(), "{role:?} finds its session");
    client
}

/// Sends DISCONNECT of MQTT 5 with another session expiry.
pub async fn leave_with_expiry(mut client: Client, expiry_s: u32) {
    let body = [&[0, 5, packet::SESSION_EXPIRY][..], &expiry_s.to_be_bytes()].concat();
    client.send(&packet::frame(0xe0, &body)).await;
    client.expect_closed().await;
    assert_eq!(client.end_reason(), None, "the server has nothing to object");
}

/// The next messages.
pub async fn receive(client: &mut Client, count: usize) -> Vec<Message> {
    let mut messages = Vec::with_capacity(count);
    while messages.len() < count {
        messages.push(client.receive().await);
    }
    messages
}

/// The next messages have these payloads.
pub async fn expect_texts(client: &mut Client, texts: impl IntoIterator<Item = impl Display>) {
    for text in texts {
        assert_eq!(client.receive().await.text(), text.to_string());
    }
}

/// A message with QoS 1 and RETAIN.
pub fn retained(topic: &str, text: impl Display) -> Message {
    Message { retain: true, ..Message::new(topic, text.to_string().as_bytes(), 1) }
}

/// Publishes a message above QoS 0, which must be acknowledged.
pub async fn publish_message(client: &mut Client, message: Message) {
    assert_eq!(client.try_publish_message(message).await, Outcome::Acknowledged);
}

/// Publishes these payloads with QoS 1, as [`publish_all`] does.
pub async fn publish_texts(client: &mut Client, topic: &str, texts: impl IntoIterator<Item = impl Display>) {
    let messages = texts.into_iter().map(|text| Message::new(topic, text.to_string().as_bytes(), 1));
    publish_all(client, messages).await;
}

/// Publishes messages of QoS 1 in MQTT 3.1.1, many at a time, and expects their PUBACKs in order.
pub async fn publish_all(client: &mut Client, messages: impl IntoIterator<Item = Message>) {
    const AT_A_TIME: usize = 500;
    let mut messages = messages.into_iter().peekable();
    while messages.peek().is_some() {
        let (mut bytes, mut identifiers) = (Vec::new(), Vec::new());
        for message in messages.by_ref().take(AT_A_TIME) {
            let packet_identifier = client.identifier();
            bytes.extend(Message { packet_identifier, ..message }.encode());
            identifiers.push(packet_identifier);
        }
        client.send(&bytes).await;
        for identifier in identifiers {
            assert_eq!(client.next().await, Some(Packet::PubAck(identifier)));
        }
    }
}

/// A payload of the largest size, which differs with `number` in every part and does not compress.
pub fn large_payload(number: u32) -> Vec<u8> {
    let mut state = u64::from(number) + 1;
    let mut payload = Vec::with_capacity(256 * 1024);
    while payload.len() < 256 * 1024 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        payload.extend_from_slice(&state.to_be_bytes());
    }
    payload
}

/// Waits for a line of a node's log that contains all parts.
pub fn expect_line(node: &Node, parts: &[&str]) -> String {
    node.wait_for_log(|line| parts.iter().all(|part| line.contains(part)), &parts.join(" … "))
}
