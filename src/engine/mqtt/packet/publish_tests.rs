//! PUBLISH: decoding, violations, templates.

use std::assert_matches;

use proptest::prelude::{Just, Strategy, any, prop, prop_assert_eq, prop_oneof, proptest};

use super::{
    PublishRef, SentProperties, TemplateOffsets, decode, decode_from_server, encode_publish,
    encode_publish_head, encode_publish_head_template, encode_publish_template, put_subscription_identifier,
};
use crate::mqtt::encode_error::EncodeError;
use crate::mqtt::frame::{FrameLimits, next_frame};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::Properties;
use crate::mqtt::properties::tests::encoded_properties;
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

const VERSION: Version = Version::V3_1_1;

const LIMITS: FrameLimits = FrameLimits { packet_bytes_max: 1 << 20 };

fn check(packet: &[u8]) -> Result<PublishRef<'_>, Violation> {
    decode(&next_frame(packet, LIMITS)?.expect("the packet is complete"), VERSION, "")
}

fn identifier(number: u16) -> PacketIdentifier {
    PacketIdentifier::new(number).unwrap()
}

#[test]
fn message_of_qos_0_has_no_packet_identifier() {
    let expected = PublishRef {
        topic: "a/b",
        payload: b"hi",
        qos: QoS::AtMostOnce,
        retain: true,
        ..PublishRef::default()
    };
    assert_eq!(check(b"\x31\x07\0\x03a/bhi"), Ok(expected));
}

#[test]
fn message_of_qos_1_and_2_has_a_packet_identifier() {
    let message = check(b"\x3a\x06\0\x01t\x12\x34x").unwrap();
    assert_eq!(message.packet_identifier, Some(identifier(0x1234)));
    assert_eq!((message.qos, message.dup, message.payload), (QoS::AtLeastOnce, true, &b"x"[..]));
    assert_eq!(check(b"\x34\x05\0\x01t\0\x01").unwrap().qos, QoS::ExactlyOnce);
}

#[test]
fn empty_payload_is_a_message() {
    assert_eq!(check(b"\x30\x03\0\x01t").unwrap().payload, b"");
    assert_eq!(check(b"\x32\x05\0\x01t\0\x01").unwrap().payload, b"");
}

#[test]
fn malformed_publishes_are_violations() {
    let packet_type = PacketType::Publish;
    let truncated = |field| Violation::Truncated { field };
    for (packet, error) in [
        (&b"\x36\x05\0\x01t\0\x01"[..], Violation::QosThree),
        (b"\x3e\x05\0\x01t\0\x01", Violation::QosThree),
        (b"\x38\x03\0\x01t", Violation::DupWithQosZero),
        (b"\x30\0", truncated("topic name")),
        (b"\x30\x01\0", truncated("topic name")),
        (b"\x30\x02\0\x01", truncated("topic name")),
        (b"\x30\x03\0\x02t", truncated("topic name")),
        (b"\x30\x02\0\0", Violation::TopicNameEmpty),
        (b"\x30\x03\0\x01#", Violation::TopicNameWildcard),
        (b"\x30\x05\0\x03a/+", Violation::TopicNameWildcard),
        (b"\x30\x03\0\x01\0", Violation::NulCharacter { field: "topic name" }),
        (b"\x30\x03\0\x01\xff", Violation::IllFormedUtf8 { field: "topic name" }),
        (b"\x30\x04\0\x02\xc0\x80", Violation::IllFormedUtf8 { field: "topic name" }),
        (b"\x30\x05\0\x03\xed\xa0\x80", Violation::IllFormedUtf8 { field: "topic name" }),
        (b"\x32\x03\0\x01t", truncated("packet identifier")),
        (b"\x32\x04\0\x01t\0", truncated("packet identifier")),
        (b"\x32\x05\0\x01t\0\0", Violation::PacketIdentifierZero { packet_type }),
        (b"\x34\x05\0\x01t\0\0", Violation::PacketIdentifierZero { packet_type }),
    ] {
        assert_eq!(check(packet), Err(error), "{packet:x?}");
    }
}

#[test]
fn topic_of_65400_slashes_is_refused() {
    let topic = "/".repeat(65_400);
    let message = PublishRef { topic: &topic, payload: b"", qos: QoS::AtMostOnce, ..PublishRef::default() };
    let mut out = Vec::new();
    encode_publish(&mut out, VERSION, &message).unwrap();
    assert_eq!(check(&out), Err(Violation::TopicNameTooManyLevels { levels: 65_401, max: 200 }));
}

#[test]
fn what_cannot_be_written_is_an_error_and_leaves_the_buffer_alone() {
    let mut out = vec![1];
    let long = "t".repeat(65_536);
    let mut message = PublishRef {
        topic: &long,
        payload: b"",
        qos: QoS::AtLeastOnce,
        packet_identifier: Some(identifier(1)),
        ..PublishRef::default()
    };
    let error = EncodeError::FieldTooLong { bytes: 65_536, max: 65_535 };
    assert_eq!(encode_publish(&mut out, VERSION, &message), Err(error));
    message.topic = "t";
    message.packet_identifier = None;
    assert_eq!(encode_publish(&mut out, VERSION, &message), Err(EncodeError::PacketIdentifierMissing));
    let too_long = encode_publish_head_template(&mut out, "t", usize::MAX, QoS::AtMostOnce, false, None);
    assert_matches!(too_long, Err(EncodeError::PacketTooLong { .. }));
    assert_eq!(out, [1]);
}

/// The template that corresponds to an encoded packet: DUP is clear, and the packet identifier is zero.
fn blanked(packet: &[u8], offsets: TemplateOffsets) -> Vec<u8> {
    let mut template = packet.to_vec();
    template[0] &= !super::DUP;
    if let Some(at) = offsets.packet_identifier_at {
        template[at..at + 2].fill(0);
    }
    template
}

#[test]
fn a_qos_1_template_has_a_blank_packet_identifier() {
    let mut template = Vec::new();
    let offsets = encode_publish_template(&mut template, "t", b"xy", QoS::AtLeastOnce, false, None).unwrap();
    assert_eq!(offsets, TemplateOffsets { len: 9, packet_identifier_at: Some(5), expiry_at: None });
    assert_eq!(template, b"\x32\x07\0\x01t\0\0xy");
}

#[test]
fn a_qos_0_template_has_no_packet_identifier() {
    let mut template = Vec::new();
    let offsets = encode_publish_template(&mut template, "t", b"x", QoS::AtMostOnce, false, None).unwrap();
    assert_eq!(offsets.packet_identifier_at, None);
    assert_eq!(template, b"\x30\x04\0\x01tx");
}

fn check_5(packet: &[u8]) -> Result<PublishRef<'_>, Violation> {
    decode(&next_frame(packet, LIMITS)?.expect("the packet is complete"), Version::V5, "")
}

#[test]
fn topic_alias_does_not_travel_with_the_message() {
    for (packet, forwarded) in [
        (&b"\x30\x07\0\x01t\x03\x23\0\x07"[..], &b""[..]),
        (b"\x30\x09\0\x01t\x05\x23\0\x07\x01\x01", b"\x01\x01"),
        (b"\x30\x09\0\x01t\x05\x01\x01\x23\0\x07", b"\x01\x01"),
        (b"\x30\x0d\0\x01t\x09\x01\x01\x23\0\x07\x03\0\x01c", b"\x01\x01\x03\0\x01c"),
    ] {
        let message = check_5(packet).unwrap();
        assert_eq!((message.topic, message.topic_alias), ("t", Some(7)));
        assert_eq!(message.properties.to_vec(), forwarded);
    }
}

#[test]
fn only_a_topic_alias_replaces_the_topic_name() {
    assert_eq!(
        check_5(b"\x30\x06\0\0\x03\x23\0\x07").map(|it| (it.topic, it.topic_alias)),
        Ok(("", Some(7)))
    );
    assert_eq!(check_5(b"\x30\x03\0\0\0"), Err(Violation::TopicNameEmpty));
    assert_eq!(check_5(b"\x30\x07\0\x01#\x03\x23\0\x07"), Err(Violation::TopicNameWildcard));
    assert_eq!(check(b"\x30\x06\0\0\x03\x23\0\x07"), Err(Violation::TopicNameEmpty));
    let error = Violation::PublishWithSubscriptionIdentifier;
    assert_eq!(check_5(b"\x30\x06\0\x01t\x02\x0b\x01"), Err(error));
    assert_eq!(check_5(b"\x30\x03\0\x01t"), Err(Violation::Truncated { field: "property length" }));
}

#[test]
fn template_offsets_locate_the_expiry_and_the_packet_identifier() {
    let mut identifiers = Vec::new();
    put_subscription_identifier(&mut identifiers, 128);
    let message = Properties::check(b"\x01\x01\x02\0\0\0\x09\x03\0\0").unwrap();
    let sent = Some(SentProperties { identifiers: &identifiers, message });
    for (qos, at) in [(QoS::AtMostOnce, None), (QoS::AtLeastOnce, Some(5))] {
        let mut packet = Vec::new();
        let offsets = encode_publish_template(&mut packet, "t", b"xy", qos, false, sent).unwrap();
        assert_eq!((offsets.packet_identifier_at, offsets.len), (at, packet.len()));
        packet[offsets.expiry_at.unwrap()..][..4].copy_from_slice(&5_u32.to_be_bytes());
        if let Some(at) = at {
            packet[at..at + 2].copy_from_slice(&identifier(3).to_be_bytes());
        }
        let frame = next_frame(&packet, LIMITS).unwrap().unwrap();
        let (copy, matched) = decode_from_server(&frame, Version::V5).unwrap();
        assert_eq!(copy.properties.to_vec(), b"\x01\x01\x02\0\0\0\x05\x03\0\0");
        assert_eq!((copy.payload, copy.packet_identifier), (&b"xy"[..], at.map(|_| identifier(3))));
        assert!(matched.iter().eq([128]));
    }
}

fn topic_name() -> impl Strategy<Value = String> {
    "[^+#\\p{Cc}]{1,40}"
}

/// QoS, DUP and packet identifier in the combinations that exist.
fn delivery() -> impl Strategy<Value = (QoS, bool, Option<PacketIdentifier>)> {
    prop_oneof![
        Just((QoS::AtMostOnce, false, None)),
        (1..=u16::MAX, any::<bool>()).prop_map(|(number, dup)| (
            QoS::AtLeastOnce,
            dup,
            Some(identifier(number))
        )),
        (1..=u16::MAX, any::<bool>()).prop_map(|(number, dup)| (
            QoS::ExactlyOnce,
            dup,
            Some(identifier(number))
        )),
    ]
}

proptest! {
    #[test]
    fn publish_of_version_5_round_trips(
        topic in topic_name(),
        (payload, properties) in (prop::collection::vec(any::<u8>(), 0..300), encoded_properties()),
        (qos, dup, packet_identifier) in delivery(),
        (retain, topic_alias) in (any::<bool>(), prop::option::of(1..=u16::MAX)),
    ) {
        let properties = Properties::check(&properties).unwrap();
        let (topic, payload) = (&topic[..], &payload[..]);
        let message =
            PublishRef { topic, payload, qos, retain, dup, packet_identifier, properties, topic_alias };
        let mut packet = Vec::new();
        encode_publish(&mut packet, Version::V5, &message).unwrap();
        prop_assert_eq!(check_5(&packet), Ok(message));

        let unnamed = PublishRef { topic_alias: None, ..message };
        packet.clear();
        encode_publish(&mut packet, Version::V5, &unnamed).unwrap();
        let sent = Some(SentProperties { identifiers: &[], message: properties });
        let mut template = Vec::new();
        let offsets = encode_publish_template(&mut template, topic, payload, qos, retain, sent).unwrap();
        prop_assert_eq!(template, blanked(&packet, offsets));
    }

    #[test]
    fn publish_round_trips(
        topic in topic_name(),
        payload in prop::collection::vec(any::<u8>(), 0..300),
        (qos, dup, packet_identifier) in delivery(),
        retain: bool,
    ) {
        let message = PublishRef { topic: &topic, payload: &payload, qos, retain, dup, packet_identifier, ..PublishRef::default() };
        let mut packet = Vec::new();
        encode_publish(&mut packet, VERSION, &message).unwrap();
        prop_assert_eq!(check(&packet), Ok(message));
        let head_bytes = packet.len() - payload.len();

        let mut head = Vec::new();
        encode_publish_head(&mut head, VERSION, &message).unwrap();
        prop_assert_eq!(&head, &packet[..head_bytes]);

        let mut template = Vec::new();
        let offsets = encode_publish_template(&mut template, &topic, &payload, qos, retain, None).unwrap();
        prop_assert_eq!(offsets.len, template.len());
        prop_assert_eq!(template.clone(), blanked(&packet, offsets));

        let mut head_template = Vec::new();
        let head_offsets =
            encode_publish_head_template(&mut head_template, &topic, payload.len(), qos, retain, None).unwrap();
        prop_assert_eq!(head_offsets.packet_identifier_at, offsets.packet_identifier_at);
        prop_assert_eq!(head_offsets.len, head_template.len());
        prop_assert_eq!(&head_template, &template[..head_template.len()]);
    }
}
