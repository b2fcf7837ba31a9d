//! Fuzzes the MQTT codec in both directions: nothing panics, limits hold, and every accepted packet round-trips. Before
//! MQTT 5 the re-encoded bytes must be identical, apart from a non-minimal remaining length. MQTT 5 has several
//! encodings for one packet, so the decoded values are compared instead.

#![cfg_attr(not(test), no_main)]

use std::assert_matches;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use rookery_engine::actors::message::OutgoingMessage;
use rookery_engine::actors::message::route::PacketOptions;
use rookery_engine::actors::shard::DUP_FLAG;
use rookery_engine::actors::shard::buffer::{BufferPool, OutputBuffer};
use rookery_engine::actors::shard::frame::{encode_acknowledged, encode_plain};
use rookery_engine::actors::shard::wheel::TICK_MS;
use rookery_engine::mqtt::client_side::{
    ServerPacket, decode_server_packet, encode_acknowledgement, encode_connect, encode_disconnect,
    encode_pingreq, encode_subscribe,
};
use rookery_engine::mqtt::frame::{Frame, FrameLimits, next_frame, packet_bytes_needed};
use rookery_engine::mqtt::packet::acknowledge::{Acknowledgement, encode_unsuback};
use rookery_engine::mqtt::packet::burst::{Burst, BurstPattern};
use rookery_engine::mqtt::packet::connect::{decode_first, encode_connack};
use rookery_engine::mqtt::packet::control::{self, encode_pingresp};
use rookery_engine::mqtt::packet::publish::{
    PublishRef, SentProperties, encode_publish, encode_publish_template, put_subscription_identifier,
};
use rookery_engine::mqtt::packet::subscribe::encode_suback;
use rookery_engine::mqtt::packet::{ClientPacket, decode_client_packet};
use rookery_engine::mqtt::packet_type::PacketType;
use rookery_engine::mqtt::properties::{Properties, SubscriptionIdentifiers};
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::mqtt::topic::{TOPIC_LEVELS_MAX, level_count, validate_topic_name};
use rookery_engine::mqtt::version::Version;
use tokio::io::{AsyncRead, ReadBuf};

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
                assert!(!violation.to_string().is_empty());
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
    let Some((burst, _)) = Burst::read(input, &pattern) else { return };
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
    with_fixed_header((frame.header.packet_type as u8) << 4 | frame.header.flags, frame.body)
}

fn with_fixed_header(first_byte: u8, body: &[u8]) -> Vec<u8> {
    let mut packet = vec![first_byte];
    let mut rest = body.len();
    while rest > 0x7f {
        packet.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    packet.push(rest as u8);
    packet.extend_from_slice(body);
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
            // Rookery never sends UNSUBSCRIBE, so it ships no encoder for it.
            let mut body = unsubscribe.packet_identifier.to_be_bytes().to_vec();
            if version.has_properties() {
                body.push(0);
            }
            for filter in unsubscribe.filters() {
                body.extend_from_slice(&(filter.len() as u16).to_be_bytes());
                body.extend_from_slice(filter.as_bytes());
            }
            out.extend(with_fixed_header(PacketType::Unsubscribe.first_byte(), &body));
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

/// Encodes a message, and checks that a shard's delivery path produces the same bytes.
fn encode_message(out: &mut Vec<u8>, version: Version, message: &PublishRef<'_>) {
    encode_publish(out, version, message).expect("decoded fields fit");
    if message.topic_alias.is_some() {
        return;
    }
    assert_eq!(validate_topic_name(message.topic), Ok(()));
    assert!(level_count(message.topic) <= TOPIC_LEVELS_MAX);
    assert_eq!(delivered(version, message, 0), *out);
    if let Some(expiry_s) = message.properties.expiry_s().filter(|_| message.qos != QoS::AtMostOnce) {
        let (mut properties, mut expected) = (Vec::new(), Vec::new());
        message.properties.write_with_expiry(expiry_s.saturating_sub(1), &mut properties);
        let aged = PublishRef { properties: Properties::from_checked(&properties), ..*message };
        encode_publish(&mut expected, version, &aged).expect("decoded fields fit");
        assert_eq!(delivered(version, message, 1000), expected);
    }
}

/// The bytes that a shard sends to a subscriber, after the message has been queued for `queued_ms`.
fn delivered(version: Version, publish: &PublishRef<'_>, queued_ms: u64) -> Vec<u8> {
    let message = OutgoingMessage::new(publish.payload, publish.properties, publish.qos);
    let (options, mut scratch) = (PacketOptions::new(version, []), Vec::new());
    let (mut buffer, mut pool) = (OutputBuffer::default(), BufferPool::default());
    let shared_payload = if let Some(identifier) = publish.packet_identifier {
        let tick = u32::try_from(queued_ms / TICK_MS).expect("the delay is short");
        let frame =
            encode_acknowledged(&mut scratch, publish.topic, &message, &options, publish.retain).at(tick);
        let qos_flags = (QoS::AtLeastOnce.bits() ^ publish.qos.bits()) << 1;
        let flags = if publish.dup { qos_flags | DUP_FLAG } else { qos_flags };
        let at = frame.packet_identifier_at as usize;
        buffer.push_patched(&mut pool, &frame.head, at, identifier.get(), flags);
        frame.payload
    } else {
        let payload = encode_plain(&mut scratch, publish.topic, &message, &options, publish.retain);
        buffer.push_copied(&mut pool, &scratch);
        payload
    };
    if let Some(payload) = shared_payload {
        buffer.push_shared(payload);
    }
    let mut bytes = vec![0_u8; buffer.pending_bytes()];
    let (mut server, mut client) = tokio::io::duplex(bytes.len());
    let mut task = Context::from_waker(Waker::noop());
    assert_matches!(buffer.write(&mut server, &mut pool, &mut task, &mut 0), Poll::Ready(Ok(())));
    assert!(Pin::new(&mut client).poll_read(&mut task, &mut ReadBuf::new(&mut bytes)).is_ready());
    bytes
}

#[test]
fn delivery_matches_the_encoder_for_every_qos_and_payload_size() {
    use rookery_engine::mqtt::qos::PacketIdentifier;

    let properties = Properties::from_checked(b"\x01\x01\x02\0\0\0\x09\x03\0\0");
    let base = PublishRef { topic: "t", properties, ..PublishRef::default() };
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        let packet_identifier = PacketIdentifier::new(0xfffe).filter(|_| qos.has_packet_identifier());
        for (payload, dup) in [(vec![7_u8; 2], false), (vec![7_u8; 5000], qos.has_packet_identifier())] {
            let message = PublishRef { payload: &payload, qos, dup, packet_identifier, ..base };
            encode_message(&mut Vec::new(), Version::V3_1_1, &message);
            encode_message(&mut Vec::new(), Version::V5, &message);
        }
    }
}
