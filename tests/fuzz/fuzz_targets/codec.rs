//! Fuzzes the MQTT codec in both directions: nothing panics, limits hold, and every accepted packet round-trips. Before
//! MQTT 5 the re-encoded bytes must be identical, apart from a non-minimal remaining length. MQTT 5 has several
//! encodings for one packet, so the decoded values are compared instead.

#![cfg_attr(not(test), no_main)]

use rookery_engine::mqtt::client_side::{
    ServerPacket, decode_server_packet, encode_acknowledgement, encode_connect, encode_disconnect,
    encode_pingreq, encode_subscribe, encode_unsubscribe,
};
use rookery_engine::mqtt::frame::{Frame, FrameLimits, next_frame, packet_bytes_needed};
use rookery_engine::mqtt::packet::acknowledge::{Acknowledgement, encode_unsuback};
use rookery_engine::mqtt::packet::burst::{Burst, BurstPattern};
use rookery_engine::mqtt::packet::connect::{decode_first, encode_connack};
use rookery_engine::mqtt::packet::control::{self, encode_pingresp};
use rookery_engine::mqtt::packet::publish::{
    PublishRef, SentProperties, append_publish_copy, encode_publish, encode_publish_template,
    put_subscription_identifier,
};
use rookery_engine::mqtt::packet::subscribe::encode_suback;
use rookery_engine::mqtt::packet::{ClientPacket, decode_client_packet};
use rookery_engine::mqtt::packet_type::PacketType;
use rookery_engine::mqtt::properties::{Properties, SubscriptionIdentifiers};
use rookery_engine::mqtt::topic::{TOPIC_LEVELS_MAX, level_count, validate_topic_name};
use rookery_engine::mqtt::version::Version;

const LIMITS: FrameLimits = FrameLimits { packet_bytes_max: 1 << 18 };

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    let mut rest = input;
    loop {
        let needed = packet_bytes_needed(rest, LIMITS);
        match next_frame(rest, LIMITS) {
            Ok(Some(frame)) => {
                assert_eq!(needed, Ok(Some(frame.len)));
                assert!(frame.len <= LIMITS.packet_bytes_max);
                check_frame(&frame, &rest[..frame.len]);
                check_frame_5(&frame);
                if rest.len() == input.len() {
                    check_burst(&frame, input, Version::V3_1_1);
                    check_burst(&frame, input, Version::V5);
                }
                rest = &rest[frame.len..];
            }
            Ok(None) => {
                let missing = needed.expect("both functions read the same header");
                assert!(missing.is_none_or(|bytes| rest.len() < bytes && bytes <= LIMITS.packet_bytes_max));
                return;
            }
            Err(violation) => {
                assert_eq!(needed, Err(violation));
                assert!(!violation.clause().is_empty());
                return;
            }
        }
    }
}

fn check_frame(frame: &Frame<'_>, packet: &[u8]) {
    const VERSION: Version = Version::V3_1_1;
    let mut out = Vec::new();
    // The encoder always writes the shortest remaining length.
    let shortest;
    let packet = match frame.check_shortest_length() {
        Ok(()) => packet,
        Err(_) => {
            shortest = with_shortest_length(frame);
            &shortest
        }
    };
    if let Ok(connect) = decode_first(frame)
        && connect.version == VERSION
    {
        encode_connect(&mut out, &connect).expect("decoded fields fit");
        assert_eq!(out, packet);
    }
    if let Ok(decoded) = decode_client_packet(frame, VERSION) {
        out.clear();
        encode_client_packet(&mut out, VERSION, &decoded);
        assert_eq!(out, packet);
    }
    if let Ok(decoded) = decode_server_packet(frame, VERSION) {
        out.clear();
        encode_server_packet(&mut out, VERSION, &decoded);
        assert_eq!(out, packet);
    }
}

fn check_frame_5(frame: &Frame<'_>) {
    const VERSION: Version = Version::V5;
    let mut out = Vec::new();
    if let Ok(connect) = decode_first(frame)
        && connect.version == VERSION
    {
        encode_connect(&mut out, &connect).expect("decoded fields fit");
        assert_eq!(decode_first(&written(&out)), Ok(connect));
    }
    if let Ok(decoded) = decode_client_packet(frame, VERSION) {
        out.clear();
        encode_client_packet(&mut out, VERSION, &decoded);
        assert_eq!(decode_client_packet(&written(&out), VERSION), Ok(decoded));
    }
    match decode_server_packet(frame, VERSION) {
        Ok(ServerPacket::Publish(publish, identifiers)) => check_matched(&publish, identifiers),
        Ok(decoded) => {
            out.clear();
            encode_server_packet(&mut out, VERSION, &decoded);
            assert_eq!(decode_server_packet(&written(&out), VERSION), Ok(decoded));
        }
        Err(violation) => assert!(violation.reason().is_error()),
    }
}

/// Bursts bypass the decoder, so they may contain only packets that would round-trip unchanged.
fn check_burst(first: &Frame<'_>, input: &[u8], version: Version) {
    let topic = match decode_client_packet(first, version) {
        Ok(ClientPacket::Publish(publish)) if !publish.topic.is_empty() => publish.topic,
        _ => "a",
    };
    let pattern = BurstPattern { topic, version, payload_bytes_max: 200, limits: LIMITS };
    let Some(burst) = Burst::read(input, &pattern) else { return };
    let mut out = Vec::new();
    for packet in burst.packets() {
        let Ok(ClientPacket::Publish(PublishRef { payload, .. })) =
            decode_client_packet(&written(packet), version)
        else {
            panic!("not a PUBLISH: {packet:x?}");
        };
        assert!(payload.len() <= pattern.payload_bytes_max);
        encode_publish(&mut out, version, &PublishRef { topic, payload, ..PublishRef::default() })
            .expect("decoded fields fit");
    }
    assert_eq!((burst.bytes, burst.count as usize), (out.as_slice(), burst.packets().count()));
}

fn written(packet: &[u8]) -> Frame<'_> {
    let frame =
        next_frame(packet, LIMITS).expect("it is no longer than what was read").expect("it is complete");
    assert_eq!(frame.len, packet.len());
    frame
}

/// Re-encodes a PUBLISH with its Subscription Identifiers, as the server does.
fn check_matched(publish: &PublishRef<'_>, matched: SubscriptionIdentifiers<'_>) {
    let (mut identifiers, mut message, mut out) = (Vec::new(), Vec::new(), Vec::new());
    matched.iter().for_each(|identifier| put_subscription_identifier(&mut identifiers, identifier));
    publish.properties.iter().for_each(|property| property.write(&mut message).expect("decoded fields fit"));
    let message = Properties::check(&message).expect("they were checked");
    if publish.topic.is_empty() {
        return;
    }
    let sent = SentProperties { identifiers: &identifiers, message };
    encode_publish_template(
        &mut out,
        publish.topic,
        publish.payload,
        Default::default(),
        publish.retain,
        Some(sent),
    )
    .expect("decoded fields fit");
    let Ok(ServerPacket::Publish(again, matched_again)) = decode_server_packet(&written(&out), Version::V5)
    else {
        panic!("not a PUBLISH: {out:x?}");
    };
    assert!(matched_again.iter().eq(matched.iter()));
    assert!(again.properties.iter().eq(publish.properties.iter()));
    assert_eq!((again.topic, again.payload), (publish.topic, publish.payload));
}

fn with_shortest_length(frame: &Frame<'_>) -> Vec<u8> {
    let mut packet = vec![(frame.header.packet_type as u8) << 4 | frame.header.flags];
    let mut rest = frame.body.len();
    while rest > 0x7f {
        packet.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    packet.push(rest as u8);
    packet.extend_from_slice(frame.body);
    packet
}

fn encode_client_packet(out: &mut Vec<u8>, version: Version, packet: &ClientPacket<'_>) {
    let mut acknowledge = |packet_type, it: &Acknowledgement| {
        encode_acknowledgement(out, version, packet_type, it.packet_identifier, it.reason);
    };
    match packet {
        ClientPacket::Puback(it) => acknowledge(PacketType::Puback, it),
        ClientPacket::Pubrec(it) => acknowledge(PacketType::Pubrec, it),
        ClientPacket::Pubrel(it) => acknowledge(PacketType::Pubrel, it),
        ClientPacket::Pubcomp(it) => acknowledge(PacketType::Pubcomp, it),
        ClientPacket::Publish(publish) => encode_message(out, version, publish),
        ClientPacket::Subscribe(subscribe) => {
            assert_eq!(subscribe.requests().len(), subscribe.requests().count());
            let (number, identifier) = (subscribe.packet_identifier, subscribe.identifier);
            encode_subscribe(out, version, number, identifier, subscribe.requests())
                .expect("decoded fields fit");
        }
        ClientPacket::Unsubscribe(unsubscribe) => {
            assert_eq!(unsubscribe.filters().len(), unsubscribe.filters().count());
            encode_unsubscribe(out, version, unsubscribe.packet_identifier, unsubscribe.filters())
                .expect("decoded fields fit");
        }
        ClientPacket::Pingreq => encode_pingreq(out),
        ClientPacket::Disconnect(disconnect) => encode_disconnect(out, version, *disconnect),
        ClientPacket::Auth => out.extend_from_slice(&[PacketType::Auth.first_byte(), 0]),
    }
}

fn encode_server_packet(out: &mut Vec<u8>, version: Version, packet: &ServerPacket<'_>) {
    let mut acknowledge = |packet_type, it: &Acknowledgement| {
        encode_acknowledgement(out, version, packet_type, it.packet_identifier, it.reason);
    };
    match packet {
        ServerPacket::Puback(it) => acknowledge(PacketType::Puback, it),
        ServerPacket::Pubrec(it) => acknowledge(PacketType::Pubrec, it),
        ServerPacket::Pubrel(it) => acknowledge(PacketType::Pubrel, it),
        ServerPacket::Pubcomp(it) => acknowledge(PacketType::Pubcomp, it),
        // A refusal that claims a session is read leniently and never written (MQTT-3.2.2-4).
        ServerPacket::Connack { session_present, reason, properties } => {
            encode_connack(out, version, *session_present, *reason, properties);
            let flags = out.iter().skip(1).position(|byte| byte & 0x80 == 0).expect("the length ends") + 2;
            out[flags] = u8::from(*session_present);
        }
        ServerPacket::Publish(publish, _) => encode_message(out, version, publish),
        ServerPacket::Suback(suback) => {
            encode_suback(out, version, suback.packet_identifier, suback.reasons());
        }
        ServerPacket::Unsuback(unsuback) => {
            encode_unsuback(out, version, unsuback.packet_identifier, unsuback.reasons());
        }
        ServerPacket::Pingresp => encode_pingresp(out),
        ServerPacket::Disconnect { reason, reason_string } => {
            control::encode_disconnect(out, *reason, *reason_string);
        }
        ServerPacket::Auth => out.extend_from_slice(&[PacketType::Auth.first_byte(), 0]),
    }
}

/// Writes a message directly and as a copy of a template, which must be the same.
fn encode_message(out: &mut Vec<u8>, version: Version, message: &PublishRef<'_>) {
    encode_publish(out, version, message).expect("decoded fields fit");
    if message.topic_alias.is_some() {
        return;
    }
    assert_eq!(validate_topic_name(message.topic), Ok(()));
    assert!(level_count(message.topic) <= TOPIC_LEVELS_MAX);
    let (mut template, topic, payload) = (Vec::new(), message.topic, message.payload);
    let sent = SentProperties { identifiers: &[], message: message.properties };
    let sent = version.has_properties().then_some(sent);
    let offsets = encode_publish_template(&mut template, topic, payload, message.qos, message.retain, sent)
        .expect("decoded fields fit");
    if let Some(identifier) = message.packet_identifier {
        let mut copy = Vec::new();
        append_publish_copy(&mut copy, &template, offsets, identifier, message.dup);
        assert_eq!(&copy, out);
    } else {
        assert_eq!(&template, out);
    }
}
