//! Malformed and malicious MQTT 5 packets. The codec's unit tests cover which bytes are rejected. These tests check
//! that other clients are unaffected, memory stays bounded and the log names the cause.

use rookery_harness::{
    client::Outcome,
    fixture::{Fixture, Role},
    node::Node,
    packet::{self, Message, Packet},
    packet_5,
    runtime::run,
};

use crate::bystander::Bystander;
use crate::standard::script::{Peer, Stage};
use crate::{expect_log, fixture, node};

/// Each property that a CONNECT may have, with a value.
const OF_CONNECT: [&str; 9] =
    ["11 00000000", "15 'm'", "16 'd'", "17 01", "19 01", "21 0009", "22 0009", "26 'k' 'v'", "27 00001000"];

/// Each property that a will may have, and a PUBLISH too but for the first.
const OF_WILL: [&str; 7] =
    ["18 00000000", "01 01", "02 0000003c", "03 'c'", "08 'r'", "09 'd'", "26 'k' 'v'"];

/// Properties of other packets.
const FOREIGN: [&str; 9] =
    ["12 'x'", "13 0001", "1a 'x'", "1c 'x'", "1f 'x'", "24 01", "25 01", "28 01", "7f 01"];

/// Sends a packet as the first one, and expects the end, with a refusal at most. Returns the words of that.
async fn is_refused_first(fixture: &Fixture<'_>, bytes: &[u8]) -> String {
    let mut words = String::new();
    let mut peer = Peer::open(fixture).await;
    peer.send(bytes).await;
    peer.end_of_input().await;
    while let Some(answer) = peer.next().await {
        let is_refusal = answer.len() > 2 && answer[0] == 0x20 && answer[2] != 0;
        assert!(is_refusal, "{bytes:02x?} was answered with {answer:02x?}");
        words += &String::from_utf8_lossy(&answer);
    }
    words
}

/// How much more memory the node has than before, in bytes.
fn grown(node: &Node, before: u64) -> u64 {
    node.resident_bytes().saturating_sub(before)
}

#[test]
fn connects_that_are_cut_or_have_properties_that_they_must_not_have() {
    run(async {
        let fixture = fixture().await;
        let mut bystander = Bystander::connect(&fixture).await;
        let stage = Stage::new(&fixture, Role::B, 5).await;
        let connect = |properties: &str, of_will: &str| {
            stage.encode(&format!("10 'MQTT' 05 c6 003c {{{properties}}} 'a7' {{{of_will}}} 't' 'm' LOGIN")).0
        };
        let whole = connect(&OF_CONNECT.concat(), &OF_WILL.concat());
        let mut corpus: Vec<_> = (1..whole.len()).map(|end| packet::frame(0x10, &whole[1..end])).collect();
        for property in OF_CONNECT.iter().filter(|it| !it.starts_with("26")).chain(&FOREIGN) {
            corpus.push(packet::frame(0x10, &connect(&property.repeat(2), "")[1..]));
        }
        for property in OF_WILL.iter().filter(|it| !it.starts_with("26")).chain(&FOREIGN) {
            corpus.push(packet::frame(0x10, &connect("", &property.repeat(2))[1..]));
        }
        // A length of 256 MB for the properties of a packet that has none.
        corpus.push(packet::frame(0x10, &stage.encode("00 'MQTT' 05 c2 003c ffffff7f 'a7' LOGIN").0[1..]));
        let before = node().resident_bytes();
        for bytes in &corpus {
            is_refused_first(&fixture, bytes).await;
        }
        assert!(grown(node(), before) < 32 << 20);
        for (properties, of_will, words) in [
            ("11 00000001".repeat(2), "", "session expiry interval occurs twice"),
            (String::new(), "1f 'x'", "reason string does not belong in a will"),
        ] {
            let bytes = packet::frame(0x10, &connect(&properties, of_will)[1..]);
            let answer = is_refused_first(&fixture, &bytes).await;
            assert!(answer.contains(words), "{answer} does not name the cause: {words}");
        }
        bystander.saw_refusals(&fixture, "rookery_protocol_violations_total", 100);
        bystander.is_unaffected(&fixture).await;
    });
}

#[test]
fn properties_that_end_a_session_end_no_other() {
    run(async {
        let fixture = fixture().await;
        let mut bystander = Bystander::connect(&fixture).await;
        let stage = Stage::new(&fixture, Role::B, 5).await;
        let mut subscriber = stage.connected().await;
        subscriber.send_packet(&stage.encode("82 0001 {} 'a7' 00").0).await;
        assert_eq!(subscriber.next().await, Some(vec![0x90, 0, 1, 0, 0]));
        let of_message = || OF_WILL[1..].iter().filter(|it| !it.starts_with("26")).chain(&["23 0001"]);
        for property in of_message().chain(&FOREIGN).chain(&OF_CONNECT[..7]).chain(&OF_WILL[..1]) {
            let mut publisher = stage.connected().await;
            publisher.send_packet(&stage.encode(&format!("30 'a7' {{{}}}", property.repeat(2))).0).await;
            let answer = publisher.next().await.expect("a client of version 5 is told why");
            assert!(answer[0] == 0xe0 && matches!(answer[1], 0x81 | 0x82), "{property}: {answer:02x?}");
            assert_eq!(publisher.next().await, None, "{property}");
        }
        expect_log(&["disconnected: protocol violation: content type occurs twice"]);
        expect_log(&["disconnected: protocol violation: reason string does not belong in PUBLISH"]);
        subscriber.send(&packet::PINGREQ).await;
        assert_eq!(subscriber.next().await, Some(vec![0xd0]), "nothing of it was delivered");
        bystander.is_unaffected(&fixture).await;
    });
}

#[test]
fn slashes_in_every_topic_of_a_packet() {
    run(async {
        let fixture = fixture().await;
        let mut bystander = Bystander::connect(&fixture).await;
        let stage = Stage::new(&fixture, Role::B, 5).await;
        let slashes = "/".repeat(65_000);
        for (packet, reason) in [
            (format!("30 '{slashes}' {{}}"), 0x90),
            (format!("30 '{slashes}' {{23 0001}}"), 0x90),
            (format!("30 't' {{08 '{slashes}'}}"), 0x97),
        ] {
            let mut publisher = stage.connected().await;
            publisher.send_packet(&stage.encode(&packet).0).await;
            let answer = publisher.next().await.expect("a client of version 5 is told why");
            assert_eq!(answer[..2], [0xe0, reason]);
            assert_eq!(publisher.next().await, None);
        }
        let mut subscriber = stage.connected().await;
        let filters = format!("82 0001 {{}} '{slashes}' 00 '{slashes}#' 00 't' 00");
        subscriber.send_packet(&stage.encode(&filters).0).await;
        assert_eq!(subscriber.next().await, Some(vec![0x90, 0, 1, 0, 0x8f, 0x8f, 0]));
        bystander.is_unaffected(&fixture).await;
    });
}

#[test]
fn one_filter_with_ever_new_identifiers_is_one_subscription() {
    run(async {
        let fixture = fixture().await;
        let stage = Stage::new(&fixture, Role::B, 5).await;
        let mut client = stage.connected().await;
        for identifier in 1..=100 {
            let subscribe = format!("82 0001 {{0b {identifier:02x}}} {} '#' 00", "'a/b' 01".repeat(50));
            client.send_packet(&stage.encode(&subscribe).0).await;
            assert_eq!(client.next().await.map(|answer| answer.len()), Some(4 + 51));
        }
        client.send_packet(&stage.encode("30 'a/b' {}").0).await;
        assert_eq!(client.next().await, Some(stage.encode("30 'a/b' {0b 64}").0));
    });
}

#[test]
fn unreleased_messages_are_limited_to_the_receive_maximum() {
    const RECEIVE_MAXIMUM: u16 = 1000;
    run(async {
        let fixture = fixture().await;
        let mut bystander = Bystander::connect(&fixture).await;
        for (version, properties) in [(5, "{}"), (4, "")] {
            let stage = Stage::new(&fixture, Role::B2, version).await;
            let mut publisher = stage.connected().await;
            let mut bytes = Vec::new();
            for identifier in 1..=RECEIVE_MAXIMUM + 1 {
                let message = stage.encode(&format!("34 'a30' {identifier:04x} {properties}")).0;
                bytes.extend(packet::frame(message[0], &message[1..]));
            }
            publisher.send(&bytes).await;
            for identifier in 1..=RECEIVE_MAXIMUM {
                let [high, low] = identifier.to_be_bytes();
                assert_eq!(publisher.next().await, Some(vec![0x50, high, low]));
            }
            let last = publisher.next().await.expect("an answer to the last one");
            match version {
                5 => assert_eq!(last[..2], [0xe0, 0x93]),
                // Earlier versions have no such rule; there are 65,535 identifiers at most.
                _ => assert_eq!(last[0], 0x50),
            }
        }
        expect_log(&["disconnected: protocol violation: more than 1000 messages are unacknowledged"]);
        bystander.is_unaffected(&fixture).await;
    });
}

#[test]
fn a_client_that_takes_one_message_and_no_more_ends_itself_only() {
    run(async {
        let fixture = fixture().await;
        let mut bystander = Bystander::connect(&fixture).await;
        let stage = Stage::new(&fixture, Role::B, 5).await;
        let mut silent = stage.connected_with("21 0001").await;
        silent.send_packet(&stage.encode("82 0001 {} 'a31' 01").0).await;
        assert_eq!(silent.next().await, Some(vec![0x90, 0, 1, 0, 1]));
        let mut publisher = stage.connected().await;
        let payload = "x".repeat(250_000);
        // More than the 16 MiB that a session may keep.
        for _ in 0..70 {
            publisher.send_packet(&stage.encode(&format!("32 'a31' 0001 {{}} \"{payload}\"")).0).await;
            let answer = publisher.next().await.expect("the publisher is answered");
            assert_eq!(answer[..3], [0x40, 0, 1]);
        }
        assert_eq!(silent.next().await.map(|message| message[0]), Some(0x32));
        let end = silent.next().await.expect("it is told why");
        assert_eq!(end[..2], [0xe0, 0x97], "one message was all that it took");
        assert_eq!(silent.next().await, None);
        expect_log(&["disconnected: too many undelivered messages"]);
        bystander.is_unaffected(&fixture).await;
    });
}

#[test]
fn clients_that_take_small_packets_get_those_that_fit() {
    run(async {
        let fixture = fixture().await;
        let stage = Stage::new(&fixture, Role::B, 5).await;
        let mut publisher = stage.connected().await;
        for size in [1, 17] {
            let connect = format!("10 'MQTT' 05 c2 003c {{27 {size:08x}}} 'a31' LOGIN");
            let mut client = Peer::open(&fixture).await;
            client.send_packet(&stage.encode(&connect).0).await;
            assert_eq!(client.next().await, None, "no CONNACK has {size} bytes");
        }
        for size in [18_usize, 20, 40, 60] {
            let mut client = stage.connected_with(&format!("27 {size:08x} 21 0001")).await;
            client.send_packet(&stage.encode("82 0001 {} 't' 01").0).await;
            assert_eq!(client.next().await, Some(vec![0x90, 0, 1, 0, 1]));
            let mut bytes = Vec::new();
            for length in 0..60 {
                let message = stage.encode(&format!("32 't' 0001 {{}} \"{}\"", "x".repeat(length))).0;
                bytes.extend(packet::frame(message[0], &message[1..]));
            }
            publisher.send(&bytes).await;
            for _ in 0..60 {
                assert_eq!(publisher.next().await, Some(vec![0x40, 0, 1]));
            }
            // Eight bytes of a PUBLISH are not payload.
            for length in 0..=size - 8 {
                let message = client.next().await.expect("the connection goes on");
                assert_eq!(message.len() - 7, length, "at most {size} bytes");
                client.send_packet(&[0x40, message[4], message[5]]).await;
            }
            client.send(&packet::PINGREQ).await;
            assert_eq!(client.next().await, Some(vec![0xd0]));
        }
    });
}

/// Odd identifiers, topics and aliases are among the scripts of `standard`.
#[test]
fn a_flood_and_payloads_at_their_limits() {
    run(async {
        let mut fixture = fixture().await;
        let mut bystander = Bystander::connect(&fixture).await;
        fixture.speaks_5 = true;
        let mut publisher = fixture.connect(Role::B).await;
        let message = |packet_identifier| Message { packet_identifier, ..Message::new("t", b"", 1) }.encode();
        let flood: Vec<u8> = (1..=5000).flat_map(|it| packet_5::with_properties(&message(it), &[])).collect();
        publisher.send(&flood).await;
        for packet_identifier in 1..=5000 {
            assert_eq!(publisher.next().await, Some(Packet::PubAck(packet_identifier)));
        }
        assert_eq!(publisher.try_publish("t", &vec![0; 262_144]).await, Outcome::Acknowledged);
        assert_eq!(publisher.try_publish("t", &vec![0; 262_145]).await, Outcome::Closed);
        bystander.is_unaffected(&fixture).await;
    });
}
