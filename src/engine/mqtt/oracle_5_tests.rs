//! Differential tests of the MQTT 5 codec against `mqtt-protocol-core`, like [`super::oracle_tests`] for MQTT 3.1.1.
//! The reference decodes and re-encodes our packets, and we decode the result.

use mqtt_protocol_core::mqtt::packet::v5_0 as oracle;
use proptest::prelude::{Just, Strategy, any, prop, prop_assert, prop_assert_eq, proptest};

use crate::mqtt::client_side::{
    encode_acknowledgement, encode_connect, encode_disconnect, encode_subscribe, encode_unsubscribe,
};
use crate::mqtt::frame::{Frame, next_frame};
use crate::mqtt::oracle_tests::{LIMITS, binary, frame, identifier, oracle_qos, qos, text, topic_name};
use crate::mqtt::packet::acknowledge::encode_unsuback;
use crate::mqtt::packet::connect::{
    ConnackProperties, ConnectProperties, ConnectRef, WillRef, decode_first, encode_connack,
};
use crate::mqtt::packet::control::{self, DisconnectRef};
use crate::mqtt::packet::publish::{PublishRef, encode_publish};
use crate::mqtt::packet::subscribe::{SubscribeOptions, SubscribeRequest, encode_suback};
use crate::mqtt::packet::{ClientPacket, decode_client_packet};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::Properties;
use crate::mqtt::properties::tests::encoded_properties;
use crate::mqtt::qos::PacketIdentifier;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;

const VERSION: Version = Version::V5;

/// Any CONNECT properties except those for enhanced authentication.
fn connect_properties() -> impl Strategy<Value = ConnectProperties<'static>> {
    let numbers = (any::<u32>(), 1..=u16::MAX, 1..=u32::MAX, any::<u16>(), any::<bool>(), any::<bool>());
    numbers.prop_map(|numbers| ConnectProperties {
        session_expiry_s: numbers.0,
        receive_maximum: numbers.1,
        packet_bytes_max: numbers.2,
        topic_alias_maximum: numbers.3,
        wants_response_information: numbers.4,
        wants_problem_information: numbers.5,
        ..ConnectProperties::default()
    })
}

/// Any reason that a packet of this type may give.
fn reason(packet_type: PacketType) -> impl Strategy<Value = Reason> {
    let all = (0..=u8::MAX).filter_map(Reason::from_byte);
    prop::sample::select(all.filter(|reason| reason.is_allowed_in(packet_type)).collect::<Vec<_>>())
}

fn acknowledgement_type() -> impl Strategy<Value = PacketType> {
    prop::sample::select(vec![
        PacketType::Puback,
        PacketType::Pubrec,
        PacketType::Pubrel,
        PacketType::Pubcomp,
    ])
}

/// A packet after the reference has decoded and re-encoded it.
fn rewritten(frame: &Frame<'_>) -> Vec<u8> {
    let body = frame.body;
    match frame.header.packet_type {
        PacketType::Connect => oracle::Connect::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Connack => oracle::Connack::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Publish => {
            oracle::Publish::parse(frame.header.flags, body.into()).unwrap().0.to_continuous_buffer()
        }
        PacketType::Puback => oracle::Puback::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Pubrec => oracle::Pubrec::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Pubrel => oracle::Pubrel::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Pubcomp => oracle::Pubcomp::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Subscribe => oracle::Subscribe::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Suback => oracle::Suback::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Unsubscribe => oracle::Unsubscribe::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Unsuback => oracle::Unsuback::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Disconnect => oracle::Disconnect::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Auth => oracle::Auth::parse(body).unwrap().0.to_continuous_buffer(),
        PacketType::Pingreq | PacketType::Pingresp => vec![frame.header.packet_type.first_byte(), 0],
    }
}

/// A stream of valid packets of a client.
fn client_packets() -> impl Strategy<Value = Vec<u8>> {
    let fields = (topic_name(), binary(), qos(), identifier(), encoded_properties(), 0..=u16::MAX);
    prop::collection::vec(fields, 1..4).prop_map(|packets| {
        let mut out = Vec::new();
        for (topic, payload, qos, identifier, properties, alias) in &packets {
            let publish = PublishRef {
                topic,
                payload,
                qos: *qos,
                packet_identifier: qos.has_packet_identifier().then_some(*identifier),
                properties: Properties::check(properties).unwrap(),
                topic_alias: Some(*alias).filter(|alias| *alias > 0),
                ..PublishRef::default()
            };
            encode_publish(&mut out, VERSION, &publish).unwrap();
            let options = SubscribeOptions { retain_as_published: true, ..SubscribeOptions::default() };
            let request = SubscribeRequest { filter: topic, qos: *qos, options };
            let number = Some(u32::from(*alias) + 1);
            encode_subscribe(&mut out, VERSION, *identifier, number, [request, request]).unwrap();
            encode_unsubscribe(&mut out, VERSION, *identifier, [topic.as_str()]).unwrap();
            let reason = Reason::QuotaExceeded;
            encode_acknowledgement(&mut out, VERSION, PacketType::Puback, *identifier, reason);
            let disconnect = DisconnectRef { reason, session_expiry_s: number };
            encode_disconnect(&mut out, VERSION, disconnect);
        }
        out
    })
}

proptest! {
    #[test]
    fn connect_agrees(
        (clean_session, keep_alive_s, client_id) in (any::<bool>(), any::<u16>(), text()),
        properties in connect_properties(),
        authentication in prop::option::of((text(), prop::option::of(binary()))),
        will in prop::option::of((topic_name(), binary(), qos(), any::<bool>(), encoded_properties(), any::<u32>())),
        // The reference requires a username with every password, even in MQTT 5.
        credential in prop::option::of((text(), prop::option::of(binary()))),
    ) {
        let ours = ConnectRef {
            version: VERSION,
            clean_session,
            keep_alive_s,
            client_id: &client_id,
            will: will.as_ref().map(|(topic, payload, qos, retain, properties, delay_s)| WillRef {
                topic,
                payload,
                qos: *qos,
                retain: *retain,
                properties: Properties::check(properties).unwrap(),
                delay_s: *delay_s,
            }),
            username: credential.as_ref().map(|(username, _)| username.as_str()),
            password: credential.as_ref().and_then(|(_, password)| password.as_deref()),
            properties: ConnectProperties {
                authentication_method: authentication.as_ref().map(|(method, _)| method.as_str()),
                authentication_data: authentication.as_ref().and_then(|(_, data)| data.as_deref()),
                ..properties
            },
        };
        let mut packet = Vec::new();
        encode_connect(&mut packet, &ours).unwrap();
        let (theirs, _) = oracle::Connect::parse(frame(&packet).body).unwrap();
        prop_assert_eq!((theirs.client_id(), theirs.clean_start()), (ours.client_id, ours.clean_session));
        prop_assert_eq!((theirs.user_name(), theirs.password()), (ours.username, ours.password));
        prop_assert_eq!(theirs.will_topic(), ours.will.map(|will| will.topic));
        prop_assert_eq!(theirs.will_payload(), ours.will.map(|will| will.payload));
        let back = theirs.to_continuous_buffer();
        prop_assert_eq!(decode_first(&frame(&back)), Ok(ours));
        prop_assert_eq!(back, packet);
    }

    #[test]
    fn publish_agrees(
        (topic, payload, properties) in (topic_name(), binary(), encoded_properties()),
        (qos, number, topic_alias) in (qos(), identifier(), prop::option::of(1..=u16::MAX)),
        (retain, dup) in (any::<bool>(), any::<bool>()),
    ) {
        let ours = PublishRef {
            topic: &topic,
            payload: &payload,
            qos,
            retain,
            dup: dup && qos.has_packet_identifier(),
            packet_identifier: qos.has_packet_identifier().then_some(number),
            properties: Properties::check(&properties).unwrap(),
            topic_alias,
        };
        let mut packet = Vec::new();
        encode_publish(&mut packet, VERSION, &ours).unwrap();
        let (theirs, _) = oracle::Publish::parse(packet[0] & 0x0f, frame(&packet).body.into()).unwrap();
        prop_assert_eq!((theirs.topic_name(), theirs.payload().as_slice()), (ours.topic, ours.payload));
        prop_assert_eq!(theirs.packet_id(), ours.packet_identifier.map(PacketIdentifier::get));
        prop_assert_eq!((theirs.qos(), theirs.dup(), theirs.retain()), (oracle_qos(ours.qos), ours.dup, ours.retain));
        let count = ours.properties.iter().count() + usize::from(topic_alias.is_some());
        prop_assert_eq!(theirs.props().len(), count);
        let back = theirs.to_continuous_buffer();
        prop_assert_eq!(decode_client_packet(&frame(&back), VERSION), Ok(ClientPacket::Publish(ours)));
        prop_assert_eq!(back, packet);
    }

    #[test]
    fn streams_of_client_packets_agree(stream in client_packets()) {
        let mut rest = &stream[..];
        while !rest.is_empty() {
            let frame = frame(rest);
            prop_assert!(decode_client_packet(&frame, VERSION).is_ok());
            prop_assert_eq!(&rewritten(&frame)[..], &rest[..frame.len]);
            rest = &rest[frame.len..];
        }
    }

    #[test]
    fn answers_agree(
        number in identifier(),
        (connack, disconnect) in (reason(PacketType::Connack), reason(PacketType::Disconnect)),
        subacks in prop::collection::vec(reason(PacketType::Suback), 1..300),
        unsubacks in prop::collection::vec(reason(PacketType::Unsuback), 1..300),
        (reason_string, client_id) in (prop::option::of(text()), prop::option::of(text())),
        (maximum, flag) in (prop::option::of(1..=u16::MAX), any::<bool>()),
    ) {
        let properties = ConnackProperties {
            session_expiry_s: maximum.map(u32::from),
            receive_maximum: maximum,
            qos_maximum: flag.then_some(1),
            packet_bytes_max: maximum.map(u32::from),
            assigned_client_id: client_id.as_deref(),
            topic_alias_maximum: maximum.unwrap_or(0),
            reason_string: reason_string.as_deref(),
            shared_subscriptions: flag,
            retain_available: !flag,
            server_keep_alive_s: maximum,
        };
        let mut stream = Vec::new();
        encode_connack(&mut stream, VERSION, flag, connack, &properties);
        encode_suback(&mut stream, VERSION, number, subacks);
        encode_unsuback(&mut stream, VERSION, number, unsubacks);
        control::encode_disconnect(&mut stream, disconnect, reason_string.as_deref());
        let mut rest = &stream[..];
        while !rest.is_empty() {
            let frame = frame(rest);
            prop_assert_eq!(&rewritten(&frame)[..], &rest[..frame.len]);
            rest = &rest[frame.len..];
        }
    }

    #[test]
    fn acknowledgements_agree(
        number in identifier(),
        (packet_type, reason) in acknowledgement_type().prop_flat_map(|it| (Just(it), reason(it))),
    ) {
        let mut packet = Vec::new();
        encode_acknowledgement(&mut packet, VERSION, packet_type, number, reason);
        prop_assert_eq!(rewritten(&frame(&packet)), packet);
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
            if decode_client_packet(&frame, VERSION).is_ok() {
                prop_assert_eq!(&rewritten(&frame)[..], &rest[..frame.len]);
            }
            rest = &rest[frame.len..];
        }
    }
}
