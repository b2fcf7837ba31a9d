//! Round trips between the client side and the server side of the codec.

use proptest::prelude::{Strategy, any, prop, prop_assert_eq, proptest};

use super::{
    ServerPacket, decode_server_packet, encode_connect, encode_disconnect, encode_pingreq, encode_puback,
    encode_subscribe, encode_unsubscribe,
};
use crate::mqtt::frame::{Frame, FrameLimits, next_frame};
use crate::mqtt::packet::acknowledge::{Acknowledgement, encode_unsuback};
use crate::mqtt::packet::connect::{
    ConnackProperties, ConnectProperties, ConnectRef, WillRef, decode_first, encode_connack,
};
use crate::mqtt::packet::control::{self, DisconnectRef, encode_pingresp};
use crate::mqtt::packet::publish::{SentProperties, encode_publish_template, put_subscription_identifier};
use crate::mqtt::packet::subscribe::{RetainHandling, SubscribeOptions, SubscribeRequest, encode_suback};
use crate::mqtt::packet::{ClientPacket, decode_client_packet};
use crate::mqtt::properties::{Properties, Property};
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

const VERSIONS: [Version; 3] = [Version::V3_1, Version::V3_1_1, Version::V5];

const LIMITS: FrameLimits = FrameLimits { packet_bytes_max: 1 << 20 };

fn frame(packet: &[u8]) -> Frame<'_> {
    let frame = next_frame(packet, LIMITS).unwrap().unwrap();
    assert_eq!(frame.len, packet.len());
    frame
}

fn from_server(packet: &[u8]) -> Result<ServerPacket<'_>, Violation> {
    decode_server_packet(&frame(packet), Version::V3_1_1)
}

#[test]
fn server_packets_are_read() {
    let identifier = PacketIdentifier::new(7).unwrap();
    let acknowledgement = Acknowledgement { packet_identifier: identifier, reason: Reason::Success };
    let mut out = Vec::new();
    let properties = ConnackProperties::default();
    encode_connack(&mut out, Version::V3_1_1, true, Reason::Success, &properties);
    let connack = ServerPacket::Connack { session_present: true, reason: Reason::Success, properties };
    assert_eq!(from_server(&out), Ok(connack));
    out.clear();
    encode_puback(&mut out, identifier);
    assert_eq!(from_server(&out), Ok(ServerPacket::Puback(acknowledgement)));
    out.clear();
    encode_unsuback(&mut out, Version::V3_1_1, identifier, []);
    let Ok(ServerPacket::Unsuback(unsuback)) = from_server(&out) else { panic!("not an UNSUBACK: {out:x?}") };
    assert_eq!((unsuback.packet_identifier, unsuback.reasons().count()), (identifier, 0));
    out.clear();
    encode_pingresp(&mut out);
    assert_eq!(from_server(&out), Ok(ServerPacket::Pingresp));
    out.clear();
    let reasons = [Reason::GrantedQos1, Reason::UnspecifiedError];
    encode_suback(&mut out, Version::V3_1_1, identifier, reasons);
    let Ok(ServerPacket::Suback(suback)) = from_server(&out) else { panic!("not a SUBACK: {out:x?}") };
    assert!(suback.reasons().eq(reasons));
}

#[test]
fn malformed_server_packets_are_violations() {
    for (packet, clause) in [
        (&b"\x20\0"[..], "MQTT-2.2.3"),
        (b"\x20\x03\0\0\0", "MQTT-2.2.3"),
        (b"\x20\x02\x02\0", "MQTT-3.2.2-6"),
        (b"\x20\x02\0\x06", "MQTT-3.2.2-6"),
        (b"\x90\x02\0\x01", "MQTT-2.2.3"),
        (b"\x90\x03\0\x01\x03", "MQTT-3.9.3-2"),
        (b"\x90\x03\0\0\0", "MQTT-2.3.1-1"),
        (b"\xb0\x02\0\0", "MQTT-2.3.1-1"),
        (b"\xd0\x01\0", "MQTT-2.2.3"),
        (b"\x10\0", "MQTT-2.2.1"),
        (b"\x82\0", "MQTT-2.2.1"),
        (b"\xa2\0", "MQTT-2.2.1"),
        (b"\xc0\0", "MQTT-2.2.1"),
        (b"\xe0\0", "MQTT-2.2.1"),
        (b"\xf0\0", "MQTT-2.2.1"),
    ] {
        assert_eq!(from_server(packet).map_err(|error| error.clause()), Err(clause), "{packet:x?}");
    }
}

#[test]
fn pings_and_disconnects_are_read() {
    let mut out = Vec::new();
    encode_pingreq(&mut out);
    assert_eq!(decode_client_packet(&frame(&out), Version::V3_1_1), Ok(ClientPacket::Pingreq));
    out.clear();
    let disconnect = DisconnectRef::default();
    encode_disconnect(&mut out, Version::V3_1_1, disconnect);
    assert_eq!(decode_client_packet(&frame(&out), Version::V3_1_1), Ok(ClientPacket::Disconnect(disconnect)));
}

#[test]
fn a_field_that_is_too_long_leaves_the_buffer_alone() {
    let long = "x".repeat(65_536);
    let mut out = vec![1];
    let requests = [
        SubscribeRequest { filter: "a", qos: QoS::AtMostOnce, options: SubscribeOptions::default() },
        SubscribeRequest { filter: &long, qos: QoS::AtMostOnce, options: SubscribeOptions::default() },
    ];
    assert!(encode_subscribe(&mut out, Version::V5, PacketIdentifier::FIRST, None, requests).is_err());
    assert!(encode_unsubscribe(&mut out, Version::V5, PacketIdentifier::FIRST, ["a", &long]).is_err());
    assert_eq!(out, [1]);
}

fn from_server_5(packet: &[u8]) -> Result<ServerPacket<'_>, Violation> {
    decode_server_packet(&frame(packet), Version::V5)
}

#[test]
fn answers_of_version_5_say_why() {
    let packet_identifier = PacketIdentifier::FIRST;
    let mut out = Vec::new();
    let properties = ConnackProperties {
        session_expiry_s: Some(7),
        receive_maximum: Some(8),
        qos_maximum: Some(1),
        packet_bytes_max: Some(9),
        assigned_client_id: Some("id"),
        topic_alias_maximum: 10,
        reason_string: Some("text"),
        shared_subscriptions: false,
        retain_available: false,
        server_keep_alive_s: Some(11),
    };
    for (reason, session_present) in [(Reason::Success, true), (Reason::Banned, false)] {
        out.clear();
        encode_connack(&mut out, Version::V5, true, reason, &properties);
        let connack = ServerPacket::Connack { session_present, reason, properties };
        assert_eq!(from_server_5(&out), Ok(connack));
    }
    out.clear();
    let reasons = [Reason::Success, Reason::NotAuthorized];
    encode_suback(&mut out, Version::V5, packet_identifier, reasons);
    let Ok(ServerPacket::Suback(suback)) = from_server_5(&out) else { panic!("not a SUBACK: {out:x?}") };
    assert!(suback.reasons().eq(reasons));
    out.clear();
    encode_unsuback(&mut out, Version::V5, packet_identifier, reasons);
    let Ok(ServerPacket::Unsuback(unsuback)) = from_server_5(&out) else {
        panic!("not an UNSUBACK: {out:x?}")
    };
    assert!(unsuback.reasons().eq(reasons));
    out.clear();
    control::encode_disconnect(&mut out, Reason::SessionTakenOver, Some("by you"));
    let disconnect =
        ServerPacket::Disconnect { reason: Reason::SessionTakenOver, reason_string: Some("by you") };
    assert_eq!(from_server_5(&out), Ok(disconnect));
    assert_eq!(from_server_5(b"\xf0\0"), Ok(ServerPacket::Auth));
}

#[test]
fn malformed_server_packets_of_version_5_are_violations() {
    for (packet, clause) in [
        (&b"\x20\x02\0\0"[..], "MQTT-2.2.3"),
        (b"\x20\x03\x02\0\0", "MQTT-3.2.2-6"),
        (b"\x20\x03\0\x05\0", "MQTT5-2.4"),
        (b"\x90\x03\0\x01\0", "MQTT-2.2.3"),
        (b"\x90\x04\0\x01\0\x03", "MQTT5-2.4"),
        (b"\xb0\x03\0\x01\0", "MQTT-2.2.3"),
        (b"\xb0\x04\0\x01\0\x01", "MQTT5-2.4"),
        (b"\xe0\x07\0\x05\x11\0\0\0\x01", "MQTT5-2.2.2.2"),
        (b"\xd0\x80\0", "MQTT-1.5.5-1"),
    ] {
        assert_eq!(from_server_5(packet).map_err(|error| error.clause()), Err(clause), "{packet:x?}");
    }
}

#[test]
fn connect_of_version_5_round_trips_with_everything_in_it() {
    let will = WillRef {
        topic: "w",
        payload: b"p",
        qos: QoS::AtLeastOnce,
        retain: true,
        properties: Properties::check(b"\x01\x01\x02\0\0\0\x09").unwrap(),
        delay_s: 30,
    };
    let properties = ConnectProperties {
        session_expiry_s: u32::MAX,
        receive_maximum: 1,
        packet_bytes_max: 100,
        topic_alias_maximum: 2,
        wants_response_information: true,
        wants_problem_information: false,
        authentication_method: Some("m"),
        authentication_data: Some(b"d"),
    };
    let version = Version::V5;
    let connect =
        ConnectRef { version, client_id: "id", will: Some(will), properties, ..ConnectRef::default() };
    let mut out = Vec::new();
    encode_connect(&mut out, &connect).unwrap();
    assert_eq!(decode_first(&frame(&out)), Ok(connect));
}

#[test]
fn a_client_learns_which_subscriptions_a_message_matched() {
    let (mut identifiers, mut out) = (Vec::new(), Vec::new());
    [1, 127, 128, 268_435_455].into_iter().for_each(|it| put_subscription_identifier(&mut identifiers, it));
    let message = Properties::check(b"\x03\0\x01t").unwrap();
    let sent = SentProperties { identifiers: &identifiers, message };
    encode_publish_template(&mut out, "t", b"p", QoS::AtMostOnce, false, Some(sent)).unwrap();
    let Ok(ServerPacket::Publish(publish, matched)) = from_server_5(&out) else {
        panic!("not a PUBLISH: {out:x?}")
    };
    assert!(matched.iter().eq([1, 127, 128, 268_435_455]));
    assert_eq!((publish.topic, publish.payload, publish.properties), ("t", &b"p"[..], message));
    let error = Violation::PublishWithSubscriptionIdentifier;
    assert_eq!(decode_client_packet(&frame(&out), Version::V5), Err(error));
    // Other servers may put Subscription Identifiers anywhere among the properties.
    let scattered = b"\x30\x14\0\x01t\x10\x0b\x01\x01\x01\x0b\x02\x02\0\0\0\x07\x0b\x03\x23\0\x04";
    let Ok(ServerPacket::Publish(publish, matched)) = from_server_5(scattered) else {
        panic!("not a PUBLISH: {:?}", from_server_5(scattered));
    };
    assert!(matched.iter().eq([1, 2, 3]));
    assert!(publish.properties.iter().eq([Property::PayloadFormat(1), Property::MessageExpiry(7)]));
    assert_eq!((publish.topic_alias, publish.properties.expiry_s()), (Some(4), Some(7)));
}

#[test]
fn disconnects_of_version_5_are_as_short_as_they_can_be() {
    for (reason, session_expiry_s, bytes) in [
        (Reason::Success, None, 2),
        (Reason::DisconnectWithWill, None, 3),
        (Reason::Success, Some(3), 9),
        (Reason::DisconnectWithWill, Some(0), 9),
    ] {
        let disconnect = DisconnectRef { reason, session_expiry_s };
        let mut out = Vec::new();
        encode_disconnect(&mut out, Version::V5, disconnect);
        assert_eq!(out.len(), bytes);
        assert_eq!(decode_client_packet(&frame(&out), Version::V5), Ok(ClientPacket::Disconnect(disconnect)));
        out.clear();
        encode_disconnect(&mut out, Version::V3_1_1, disconnect);
        assert_eq!(out, [0xe0, 0]);
    }
}

fn qos() -> impl Strategy<Value = QoS> {
    prop::sample::select(vec![QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce])
}

fn version() -> impl Strategy<Value = Version> {
    prop::sample::select(&VERSIONS[..])
}

fn options() -> impl Strategy<Value = SubscribeOptions> {
    let retain_handling = prop::sample::select(vec![
        RetainHandling::Send,
        RetainHandling::SendIfNew,
        RetainHandling::DoNotSend,
    ]);
    (any::<bool>(), any::<bool>(), retain_handling).prop_map(
        |(no_local, retain_as_published, retain_handling)| SubscribeOptions {
            no_local,
            retain_as_published,
            retain_handling,
        },
    )
}

fn text() -> impl Strategy<Value = String> {
    "[^\\p{Cc}]{1,30}"
}

fn binary() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), 0..200)
}

proptest! {
    #[test]
    fn connect_round_trips(
        (version, clean_session, keep_alive_s) in (version(), any::<bool>(), any::<u16>()),
        client_id in text(),
        will in prop::option::of((text(), binary(), qos(), any::<bool>())),
        credential in prop::option::of((text(), prop::option::of(binary()))),
    ) {
        let connect = ConnectRef {
            version,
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
        encode_connect(&mut packet, &connect).unwrap();
        prop_assert_eq!(decode_first(&frame(&packet)), Ok(connect));
    }

    #[test]
    fn subscribe_round_trips(
        number in 1..=u16::MAX,
        requests in prop::collection::vec((text(), qos(), options()), 1..8),
        identifier in prop::option::of(1_u32..268_435_456),
        version in version(),
    ) {
        let packet_identifier = PacketIdentifier::new(number).unwrap();
        let identifier = identifier.filter(|_| version.has_properties());
        let requests: Vec<_> = requests
            .iter()
            .map(|(filter, qos, options)| SubscribeRequest {
                filter,
                qos: *qos,
                options: if version.has_properties() { *options } else { SubscribeOptions::default() },
            })
            .collect();
        let mut packet = Vec::new();
        encode_subscribe(&mut packet, version, packet_identifier, identifier, requests.iter().copied()).unwrap();
        let Ok(ClientPacket::Subscribe(decoded)) = decode_client_packet(&frame(&packet), version) else {
            panic!("not a SUBSCRIBE: {packet:x?}");
        };
        prop_assert_eq!(decoded.identifier, identifier);
        prop_assert_eq!(decoded.packet_identifier, packet_identifier);
        prop_assert_eq!(decoded.requests().len(), requests.len());
        prop_assert_eq!(decoded.requests().collect::<Vec<_>>(), requests);
    }

    #[test]
    fn unsubscribe_round_trips(
        number in 1..=u16::MAX,
        filters in prop::collection::vec(text(), 1..8),
        version in version(),
    ) {
        let packet_identifier = PacketIdentifier::new(number).unwrap();
        let mut packet = Vec::new();
        encode_unsubscribe(&mut packet, version, packet_identifier, filters.iter().map(String::as_str)).unwrap();
        let Ok(ClientPacket::Unsubscribe(decoded)) = decode_client_packet(&frame(&packet), version) else {
            panic!("not an UNSUBSCRIBE: {packet:x?}");
        };
        prop_assert_eq!(decoded.packet_identifier, packet_identifier);
        prop_assert_eq!(decoded.filters().collect::<Vec<_>>(), filters);
    }

    #[test]
    fn any_bytes_are_decoded_or_refused(bytes in binary()) {
        let mut rest = &bytes[..];
        while let Ok(Some(frame)) = next_frame(rest, LIMITS) {
            let _ = decode_first(&frame);
            for version in VERSIONS {
                let _ = (decode_client_packet(&frame, version), decode_server_packet(&frame, version));
            }
            rest = &rest[frame.len..];
        }
    }
}
