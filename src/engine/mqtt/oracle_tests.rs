//! Differential tests of the MQTT 3.1.1 codec against `mqtt-protocol-core`, an independent implementation.
//!
//! Each test encodes a packet, decodes it with the reference, and compares the fields and the re-encoded bytes. The
//! last test uses corrupted packets: if we accept one, the reference must decode the same fields. (The reference is
//! more lenient, so the reverse does not hold.)

use mqtt_protocol_core::mqtt::packet::{Qos, v3_1_1 as oracle};
use mqtt_protocol_core::mqtt::result_code::{ConnectReturnCode as OracleReturnCode, SubackReturnCode};
use proptest::prelude::{Strategy, any, prop, prop_assert_eq, proptest};

use crate::mqtt::client_side::{encode_connect, encode_subscribe, encode_unsubscribe};
use crate::mqtt::frame::{Frame, FrameLimits, next_frame};
use crate::mqtt::packet::acknowledge::{encode_puback, encode_unsuback};
use crate::mqtt::packet::connect::{
    ConnackProperties, ConnectRef, ConnectReturnCode, WillRef, decode_first, encode_connack,
};
use crate::mqtt::packet::publish::{PublishRef, encode_publish};
use crate::mqtt::packet::subscribe::{SubackCode, SubscribeOptions, SubscribeRequest, encode_suback};
use crate::mqtt::packet::{ClientPacket, decode_client_packet};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::version::Version;

const VERSION: Version = Version::V3_1_1;

pub(super) const LIMITS: FrameLimits = FrameLimits { packet_bytes_max: 1 << 20 };

pub(super) fn frame(packet: &[u8]) -> Frame<'_> {
    next_frame(packet, LIMITS).unwrap().unwrap()
}

pub(super) fn qos() -> impl Strategy<Value = QoS> {
    prop::sample::select(vec![QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce])
}

pub(super) fn oracle_qos(qos: QoS) -> Qos {
    match qos {
        QoS::AtMostOnce => Qos::AtMostOnce,
        QoS::AtLeastOnce => Qos::AtLeastOnce,
        QoS::ExactlyOnce => Qos::ExactlyOnce,
    }
}

pub(super) fn text() -> impl Strategy<Value = String> {
    "[^\\p{Cc}]{1,20}"
}

pub(super) fn topic_name() -> impl Strategy<Value = String> {
    "[^+#\\p{Cc}]{1,20}"
}

pub(super) fn binary() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), 0..200)
}

pub(super) fn identifier() -> impl Strategy<Value = PacketIdentifier> {
    (1..=u16::MAX).prop_map(|number| PacketIdentifier::new(number).unwrap())
}

/// Asserts that the reference decodes the same CONNECT fields.
fn assert_same_connect(ours: &ConnectRef<'_>, body: &[u8]) -> oracle::Connect {
    let (theirs, consumed) = oracle::Connect::parse(body).unwrap();
    assert_eq!(consumed, body.len());
    assert_eq!(theirs.client_id(), ours.client_id);
    assert_eq!(theirs.clean_session(), ours.clean_session);
    assert_eq!(theirs.keep_alive(), ours.keep_alive_s);
    assert_eq!(theirs.user_name(), ours.username);
    assert_eq!(theirs.password(), ours.password);
    assert_eq!(theirs.will_flag(), ours.will.is_some());
    assert_eq!(theirs.will_topic(), ours.will.map(|will| will.topic));
    assert_eq!(theirs.will_payload(), ours.will.map(|will| will.payload));
    if let Some(will) = ours.will {
        assert_eq!((theirs.will_qos(), theirs.will_retain()), (oracle_qos(will.qos), will.retain));
    }
    theirs
}

fn assert_same_publish(ours: &PublishRef<'_>, frame: &Frame<'_>) -> oracle::Publish {
    let (theirs, consumed) = oracle::Publish::parse(frame.header.flags, frame.body.into()).unwrap();
    assert_eq!(consumed, frame.body.len());
    assert_eq!(theirs.topic_name(), ours.topic);
    assert_eq!(theirs.payload().as_slice(), ours.payload);
    assert_eq!((theirs.qos(), theirs.dup(), theirs.retain()), (oracle_qos(ours.qos), ours.dup, ours.retain));
    assert_eq!(theirs.packet_id(), ours.packet_identifier.map(PacketIdentifier::get));
    theirs
}

/// Asserts that the reference decodes the same fields from a packet that we accept.
fn assert_same_client_packet(ours: &ClientPacket<'_>, frame: &Frame<'_>) {
    match ours {
        ClientPacket::Publish(publish) => {
            assert_same_publish(publish, frame);
        }
        ClientPacket::Puback(ours) => {
            let (theirs, _) = oracle::Puback::parse(frame.body).unwrap();
            assert_eq!(theirs.packet_id(), ours.packet_identifier.get());
        }
        ClientPacket::Pubrec(ours) => {
            let (theirs, _) = oracle::Pubrec::parse(frame.body).unwrap();
            assert_eq!(theirs.packet_id(), ours.packet_identifier.get());
        }
        ClientPacket::Pubrel(ours) => {
            let (theirs, _) = oracle::Pubrel::parse(frame.body).unwrap();
            assert_eq!(theirs.packet_id(), ours.packet_identifier.get());
        }
        ClientPacket::Pubcomp(ours) => {
            let (theirs, _) = oracle::Pubcomp::parse(frame.body).unwrap();
            assert_eq!(theirs.packet_id(), ours.packet_identifier.get());
        }
        ClientPacket::Subscribe(subscribe) => {
            let (theirs, _) = oracle::Subscribe::parse(frame.body).unwrap();
            assert_eq!(theirs.packet_id(), subscribe.packet_identifier.get());
            let theirs: Vec<_> = theirs
                .entries()
                .iter()
                .map(|entry| (entry.topic_filter().to_owned(), entry.sub_opts().qos()))
                .collect();
            let ours: Vec<_> = subscribe
                .requests()
                .map(|request| (request.filter.to_owned(), oracle_qos(request.qos)))
                .collect();
            assert_eq!(theirs, ours);
        }
        ClientPacket::Unsubscribe(unsubscribe) => {
            let (theirs, _) = oracle::Unsubscribe::parse(frame.body).unwrap();
            assert_eq!(theirs.packet_id(), unsubscribe.packet_identifier.get());
            let theirs: Vec<_> = theirs.entries().iter().map(|entry| entry.as_str()).collect();
            assert_eq!(theirs, unsubscribe.filters().collect::<Vec<_>>());
        }
        ClientPacket::Pingreq | ClientPacket::Disconnect(_) => {}
        ClientPacket::Auth => panic!("AUTH before MQTT 5"),
    }
}

/// A stream of valid packets of a client.
fn client_packets() -> impl Strategy<Value = Vec<u8>> {
    let fields = (topic_name(), binary(), qos(), identifier(), text());
    prop::collection::vec(fields, 1..4).prop_map(|packets| {
        let mut out = Vec::new();
        for (topic, payload, qos, identifier, text) in &packets {
            let packet_identifier = qos.has_packet_identifier().then_some(*identifier);
            let publish =
                PublishRef { topic, payload, qos: *qos, packet_identifier, ..PublishRef::default() };
            encode_publish(&mut out, VERSION, &publish).unwrap();
            let request = SubscribeRequest { filter: text, qos: *qos, options: SubscribeOptions::default() };
            encode_subscribe(&mut out, VERSION, *identifier, None, [request, request]).unwrap();
            encode_unsubscribe(&mut out, VERSION, *identifier, [text.as_str(), topic]).unwrap();
            encode_puback(&mut out, *identifier);
        }
        out
    })
}

proptest! {
    #[test]
    fn connect_agrees(
        (clean_session, keep_alive_s) in (any::<bool>(), any::<u16>()),
        client_id in text(),
        will in prop::option::of((topic_name(), binary(), qos(), any::<bool>())),
        credential in prop::option::of((text(), prop::option::of(binary()))),
    ) {
        let ours = ConnectRef {
            version: VERSION,
            clean_session,
            keep_alive_s,
            client_id: &client_id,
            will: will.as_ref().map(|(topic, payload, qos, retain)| WillRef {
                topic,
                payload,
                qos: *qos,
                retain: *retain,
                ..WillRef::default()
            }),
            username: credential.as_ref().map(|(username, _)| username.as_str()),
            password: credential.as_ref().and_then(|(_, password)| password.as_deref()),
            ..ConnectRef::default()
        };
        let mut packet = Vec::new();
        encode_connect(&mut packet, &ours).unwrap();
        let theirs = assert_same_connect(&ours, frame(&packet).body);
        prop_assert_eq!(theirs.to_continuous_buffer(), packet);
    }

    #[test]
    fn publish_agrees(
        topic in topic_name(),
        payload in binary(),
        (qos, number) in (qos(), identifier()),
        (retain, dup) in (any::<bool>(), any::<bool>()),
    ) {
        let ours = PublishRef {
            topic: &topic,
            payload: &payload,
            qos,
            retain,
            dup: dup && qos.has_packet_identifier(),
            packet_identifier: qos.has_packet_identifier().then_some(number),
            ..PublishRef::default()
        };
        let mut packet = Vec::new();
        encode_publish(&mut packet, VERSION, &ours).unwrap();
        let theirs = assert_same_publish(&ours, &frame(&packet));
        prop_assert_eq!(theirs.to_continuous_buffer(), packet);
    }

    #[test]
    fn streams_of_client_packets_agree(stream in client_packets()) {
        let mut rest = &stream[..];
        while !rest.is_empty() {
            let frame = frame(rest);
            let ours = decode_client_packet(&frame, VERSION).unwrap();
            assert_same_client_packet(&ours, &frame);
            let theirs = match frame.header.packet_type {
                PacketType::Subscribe => oracle::Subscribe::parse(frame.body).unwrap().0.to_continuous_buffer(),
                PacketType::Unsubscribe => {
                    oracle::Unsubscribe::parse(frame.body).unwrap().0.to_continuous_buffer()
                }
                PacketType::Puback => oracle::Puback::parse(frame.body).unwrap().0.to_continuous_buffer(),
                _ => rest[..frame.len].to_vec(),
            };
            prop_assert_eq!(&theirs[..], &rest[..frame.len]);
            rest = &rest[frame.len..];
        }
    }

    #[test]
    fn answers_agree(
        number in identifier(),
        codes in prop::collection::vec(prop::option::of(qos()), 1..300),
        session_present: bool,
        return_code in 0_u8..6,
    ) {
        let code = ConnectReturnCode::from_byte(return_code).unwrap();
        let mut packet = Vec::new();
        encode_connack(&mut packet, VERSION, session_present, code.reason(), &ConnackProperties::default());
        let (connack, _) = oracle::Connack::parse(frame(&packet).body).unwrap();
        prop_assert_eq!(connack.return_code(), OracleReturnCode::try_from(return_code).unwrap());
        prop_assert_eq!(connack.session_present(), session_present && return_code == 0);

        packet.clear();
        let granted = codes.iter().map(|qos| qos.map_or(SubackCode::Failure, SubackCode::Granted));
        encode_suback(&mut packet, VERSION, number, granted.clone().map(Into::into));
        let (suback, _) = oracle::Suback::parse(frame(&packet).body).unwrap();
        prop_assert_eq!(suback.packet_id(), number.get());
        let expected: Vec<_> =
            granted.map(|code| SubackReturnCode::try_from(code.byte()).unwrap()).collect();
        prop_assert_eq!(suback.return_codes(), expected);
        prop_assert_eq!(suback.to_continuous_buffer(), &packet[..]);

        packet.clear();
        encode_unsuback(&mut packet, VERSION, number, []);
        let (unsuback, _) = oracle::Unsuback::parse(frame(&packet).body).unwrap();
        prop_assert_eq!(unsuback.to_continuous_buffer(), packet);
    }

    #[test]
    fn damaged_packets_are_refused_or_read_alike(
        stream in client_packets(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let mut stream = stream;
        for (index, byte) in damage {
            let at = index.index(stream.len());
            stream[at] = byte;
        }
        let mut rest = &stream[..];
        while let Ok(Some(frame)) = next_frame(rest, LIMITS) {
            if let Ok(packet) = decode_client_packet(&frame, VERSION) {
                assert_same_client_packet(&packet, &frame);
            }
            if let Ok(connect) = decode_first(&frame)
                && connect.version == VERSION
            {
                assert_same_connect(&connect, frame.body);
            }
            rest = &rest[frame.len..];
        }
    }
}
