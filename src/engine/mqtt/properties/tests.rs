//! Tests of properties: the standard's table, violations, and forwarding.

use proptest::prelude::{Strategy, any, prop, prop_assert, prop_assert_eq, proptest};

use super::{Properties, Property};
use crate::mqtt::client_side::decode_server_packet;
use crate::mqtt::encode_error::EncodeError;
use crate::mqtt::frame::{FrameLimits, next_frame};
use crate::mqtt::packet::connect::decode_first;
use crate::mqtt::packet::decode_client_packet;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyOwner};
use crate::mqtt::version::Version;
use crate::mqtt::violation::{ConnectError, Violation};

/// Table 2-4 of the standard: identifier, packets, and a value.
const TABLE: [(u8, &str, &[u8]); 27] = [
    (1, "PUBLISH WILL", b"\x01"),
    (2, "PUBLISH WILL", b"\0\0\0\0"),
    (3, "PUBLISH WILL", b"\0\x02ab"),
    (8, "PUBLISH WILL", b"\0\x03a/b"),
    (9, "PUBLISH WILL", b"\0\x02\0\xff"),
    (11, "PUBLISH SUBSCRIBE", b"\x80\x01"),
    (17, "CONNECT CONNACK DISCONNECT", b"\xff\xff\xff\xff"),
    (18, "CONNACK", b"\0\x01i"),
    (19, "CONNACK", b"\0\0"),
    (21, "CONNECT CONNACK AUTH", b"\0\x01m"),
    (22, "CONNECT CONNACK AUTH", b"\0\x01\0"),
    (23, "CONNECT", b"\0"),
    (24, "WILL", b"\0\0\x01\0"),
    (25, "CONNECT", b"\x01"),
    (26, "CONNACK", b"\0\x01r"),
    (28, "CONNACK DISCONNECT", b"\0\x01s"),
    (31, "CONNACK PUBACK PUBREC PUBREL PUBCOMP SUBACK UNSUBACK DISCONNECT AUTH", b"\0\x01t"),
    (33, "CONNECT CONNACK", b"\0\x01"),
    (34, "CONNECT CONNACK", b"\0\0"),
    (35, "PUBLISH", b"\0\x01"),
    (36, "CONNACK", b"\x01"),
    (37, "CONNACK", b"\0"),
    (
        38,
        "CONNECT CONNACK PUBLISH WILL PUBACK PUBREC PUBREL PUBCOMP SUBSCRIBE SUBACK UNSUBSCRIBE UNSUBACK DISCONNECT AUTH",
        b"\0\x01n\0\x01v",
    ),
    (39, "CONNECT CONNACK", b"\0\0\0\x01"),
    (40, "CONNACK", b"\0"),
    (41, "CONNACK", b"\x01"),
    (42, "CONNACK", b"\0"),
];

/// Every packet that has properties: name, first byte, and the body before and after the properties.
const PLACES: [(&str, u8, &[u8], &[u8]); 14] = [
    ("CONNECT", 0x10, b"\0\x04MQTT\x05\x02\0\0", b"\0\0"),
    ("WILL", 0x10, b"\0\x04MQTT\x05\x06\0\0\0\0\0", b"\0\x01w\0\0"),
    ("CONNACK", 0x20, b"\0\0", b""),
    ("PUBLISH", 0x30, b"\0\x01t", b"payload"),
    ("PUBACK", 0x40, b"\0\x01\0", b""),
    ("PUBREC", 0x50, b"\0\x01\0", b""),
    ("PUBREL", 0x62, b"\0\x01\0", b""),
    ("PUBCOMP", 0x70, b"\0\x01\0", b""),
    ("SUBSCRIBE", 0x82, b"\0\x01", b"\0\x01t\0"),
    ("SUBACK", 0x90, b"\0\x01", b"\0"),
    ("UNSUBSCRIBE", 0xa2, b"\0\x01", b"\0\x01t"),
    ("UNSUBACK", 0xb0, b"\0\x01", b"\0"),
    ("DISCONNECT", 0xe0, b"\0", b""),
    ("AUTH", 0xf0, b"\x18", b""),
];

/// Decodes the packet of `place` with these properties, on the side that receives it.
fn decode(place: (&str, u8, &[u8], &[u8]), properties: &[u8], length: usize) -> Result<(), Violation> {
    let (_, first_byte, before, after) = place;
    let length = [u8::try_from(length).unwrap()];
    let body = [before, &length, properties, after].concat();
    let packet = [&[first_byte, u8::try_from(body.len()).unwrap()], &body[..]].concat();
    let frame = next_frame(&packet, FrameLimits { packet_bytes_max: 256 })?.unwrap();
    match frame.header.packet_type {
        PacketType::Connect => match decode_first(&frame) {
            Ok(_) => Ok(()),
            Err(ConnectError::Violation(violation)) => Err(violation),
            Err(other) => panic!("{other}"),
        },
        PacketType::Subscribe | PacketType::Unsubscribe | PacketType::Disconnect => {
            decode_client_packet(&frame, Version::V5).map(|_| ())
        }
        _ => decode_server_packet(&frame, Version::V5).map(|_| ()),
    }
}

fn place_of(name: &str, first_byte: u8) -> PropertyOwner {
    if name == "WILL" {
        PropertyOwner::WILL
    } else {
        PropertyOwner::packet(PacketType::from_bits(first_byte >> 4).unwrap())
    }
}

#[test]
fn every_property_stands_in_its_packets_and_as_often_as_it_may() {
    for (identifier, packets, value) in TABLE {
        let property = PropertyIdentifier::from_byte(identifier).unwrap();
        let encoded = [&[identifier][..], value].concat();
        for place in PLACES {
            let (name, first_byte, ..) = place;
            let case = format!("{property} in {name}");
            // Authentication Data requires an Authentication Method.
            let needs_method = identifier == 22 && matches!(name, "CONNECT" | "AUTH");
            let method = if needs_method { &b"\x15\0\x01m"[..] } else { b"" };
            let once = [method, &encoded].concat();
            let twice = [&once[..], &encoded].concat();
            if !packets.split(' ').any(|packet| packet == name) {
                let error = Violation::PropertyNotAllowed { property, place: place_of(name, first_byte) };
                assert_eq!(decode(place, &once, once.len()), Err(error), "{case}");
                continue;
            }
            assert_eq!(decode(place, &once, once.len()), Ok(()), "{case}");
            let repeated = match (identifier, name) {
                (38, _) | (11, "PUBLISH") => Ok(()),
                _ => Err(Violation::PropertyRepeated { property }),
            };
            assert_eq!(decode(place, &twice, twice.len()), repeated, "{case}");
            for end in 1..encoded.len() {
                let cut = [method, &encoded[..end]].concat();
                let error = Violation::PropertyTruncated { property };
                assert_eq!(decode(place, &cut, cut.len()), Err(error), "{case}, {end} bytes");
                let (first, before) = (place.1, place.2);
                let error = Violation::Truncated { field: "properties" };
                let ends_there = (name, first, before, &b""[..]);
                assert_eq!(decode(ends_there, &cut, once.len()), Err(error), "{case}, packet of {end} bytes");
            }
        }
    }
}

#[test]
fn other_identifiers_do_not_exist() {
    let exists = |identifier| TABLE.iter().any(|(it, ..)| *it == identifier);
    for identifier in 0..=u8::MAX {
        assert_eq!(PropertyIdentifier::from_byte(identifier).is_some(), exists(identifier));
        if !exists(identifier) {
            for place in PLACES {
                let error = Err(Violation::PropertyUnknown { identifier });
                assert_eq!(decode(place, &[identifier, 0, 0, 0, 0], 5), error);
            }
        }
    }
}

#[test]
fn forbidden_values_are_violations() {
    let value = |identifier, value| {
        let property = PropertyIdentifier::from_byte(identifier).unwrap();
        Violation::PropertyValue { property, value }
    };
    let text = |identifier| PropertyIdentifier::from_byte(identifier).unwrap().name();
    for (place, properties, error) in [
        ("PUBLISH", &b"\x01\x02"[..], value(1, 2)),
        ("WILL", b"\x01\xff", value(1, 255)),
        ("PUBLISH", b"\x08\0\0", Violation::ResponseTopic),
        ("PUBLISH", b"\x08\0\x03a/#", Violation::ResponseTopic),
        ("WILL", b"\x08\0\x03+/a", Violation::ResponseTopic),
        ("PUBLISH", b"\x23\0\0", Violation::TopicAliasInvalid { alias: 0 }),
        ("PUBLISH", b"\x0b\0", value(11, 0)),
        ("SUBSCRIBE", b"\x0b\0", value(11, 0)),
        ("SUBSCRIBE", b"\x0b\x80\0", Violation::VariableIntegerNotMinimal { field: text(11) }),
        ("SUBSCRIBE", b"\x0b\x80\x80\x80\x80\x01", Violation::VariableIntegerTooLong { field: text(11) }),
        ("CONNECT", b"\x21\0\0", value(33, 0)),
        ("CONNECT", b"\x27\0\0\0\0", value(39, 0)),
        ("CONNECT", b"\x17\x02", value(23, 2)),
        ("CONNECT", b"\x19\x02", value(25, 2)),
        ("CONNACK", b"\x24\x02", value(36, 2)),
        ("CONNACK", b"\x2a\x02", value(42, 2)),
        ("PUBLISH", b"\x03\0\x01\0", Violation::NulCharacter { field: text(3) }),
        ("PUBLISH", b"\x03\0\x01\xff", Violation::IllFormedUtf8 { field: text(3) }),
        ("AUTH", b"\x26\0\0\0\x03\xed\xa0\x80", Violation::IllFormedUtf8 { field: text(38) }),
    ] {
        let place = *PLACES.iter().find(|(name, ..)| *name == place).unwrap();
        assert_eq!(decode(place, properties, properties.len()), Err(error), "{} {properties:x?}", place.0);
    }
}

#[test]
fn a_property_length_is_written_in_its_shortest_form() {
    let packet = b"\x30\x05\0\x01t\x80\0";
    let frame = next_frame(packet, FrameLimits { packet_bytes_max: 256 }).unwrap().unwrap();
    let error = Violation::VariableIntegerNotMinimal { field: "property length" };
    assert_eq!(decode_client_packet(&frame, Version::V5), Err(error));
}

#[test]
fn equality_ignores_where_properties_are_split() {
    let whole = Properties::check(b"\x01\x01\x03\0\x01t").unwrap();
    let cut = Properties::of_parts(b"\x01\x01", b"\x03\0\x01t");
    assert_eq!(whole, cut);
    assert_eq!(whole.to_vec(), cut.to_vec());
    assert_ne!(whole, Properties::of_parts(b"\x01\x01", b"\x03\0\x01u"));
    assert!(Properties::EMPTY.is_empty() && Properties::check(b"") == Ok(Properties::EMPTY));
}

#[test]
fn check_rejects_properties_that_are_not_forwarded() {
    for (bytes, identifier) in [(&b"\x23\0\x01"[..], 35), (b"\x0b\x01", 11), (b"\x18\0\0\0\x01", 24)] {
        let property = PropertyIdentifier::from_byte(identifier).unwrap();
        let place = PropertyOwner::packet(PacketType::Publish);
        assert_eq!(Properties::check(bytes), Err(Violation::PropertyNotAllowed { property, place }));
    }
}

#[test]
fn a_text_that_is_too_long_is_not_written() {
    let long = "x".repeat(65_536);
    let error = Err(EncodeError::FieldTooLong { bytes: 65_536, max: 65_535 });
    let mut out = vec![1];
    for property in [
        Property::ContentType(&long),
        Property::CorrelationData(long.as_bytes()),
        Property::UserProperty(&long, ""),
        Property::UserProperty("", &long),
    ] {
        assert_eq!(property.write(&mut out), error);
    }
    assert_eq!(out, [1]);
}

/// Forwarded properties in any order. Only User Property is repeated.
pub(in crate::mqtt) fn encoded_properties() -> impl Strategy<Value = Vec<u8>> {
    let text = || "[^\\x00]{0,12}";
    let single = (
        prop::option::of(0..=1_u8),
        prop::option::of(any::<u32>()),
        prop::option::of(text()),
        prop::option::of("[^+#\\x00]{1,12}"),
        prop::option::of(prop::collection::vec(any::<u8>(), 0..20)),
    );
    (single, prop::collection::vec((text(), text()), 0..4), any::<prop::sample::Index>()).prop_map(
        |((format, expiry, content_type, response_topic, correlation_data), users, turn)| {
            let mut all = Vec::new();
            all.extend(format.map(Property::PayloadFormat));
            all.extend(users.iter().map(|(name, value)| Property::UserProperty(name, value)));
            all.extend(expiry.map(Property::MessageExpiry));
            all.extend(content_type.as_deref().map(Property::ContentType));
            all.extend(response_topic.as_deref().map(Property::ResponseTopic));
            all.extend(correlation_data.as_deref().map(Property::CorrelationData));
            let start = if all.is_empty() { 0 } else { turn.index(all.len()) };
            all.rotate_left(start);
            let mut out = Vec::new();
            all.iter().for_each(|property| property.write(&mut out).unwrap());
            out
        },
    )
}

proptest! {
    #[test]
    fn properties_round_trip(bytes in encoded_properties(), cut in any::<prop::sample::Index>(), expiry_s: u32) {
        let properties = Properties::check(&bytes).unwrap();
        prop_assert_eq!(properties.len(), bytes.len());
        let mut written = Vec::new();
        properties.iter().for_each(|property| property.write(&mut written).unwrap());
        prop_assert_eq!(&written, &bytes);

        // Cut between two properties, as a topic alias does it.
        let lengths = properties.iter().scan(0, |length, property| {
            let mut out = Vec::new();
            property.write(&mut out).unwrap();
            *length += out.len();
            Some(*length)
        });
        let ends: Vec<_> = std::iter::once(0).chain(lengths).collect();
        let (before, after) = bytes.split_at(ends[cut.index(ends.len())]);
        let parts = Properties::of_parts(before, after);
        prop_assert_eq!(parts, properties);
        prop_assert_eq!(parts.to_vec(), &bytes[..]);
        prop_assert!(parts.iter().eq(properties.iter()));
        let expiry = properties.iter().find_map(|property| match property {
            Property::MessageExpiry(seconds) => Some(seconds),
            _ => None,
        });
        prop_assert_eq!(parts.expiry_s(), expiry);

        let mut aged = vec![7];
        parts.write_with_expiry(expiry_s, &mut aged);
        let aged = Properties::check(&aged[1..]).unwrap();
        prop_assert_eq!(aged.expiry_s(), Some(expiry_s));
        let others = |properties: Properties<'_>| {
            let is_other = |property: &Property<'_>| !matches!(property, Property::MessageExpiry(_));
            properties.iter().filter(is_other).map(|property| format!("{property:?}")).collect::<Vec<_>>()
        };
        prop_assert_eq!(others(aged), others(properties));
    }

    #[test]
    fn any_bytes_are_checked_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
        if let Ok(properties) = Properties::check(&bytes) {
            let mut written = Vec::new();
            properties.iter().for_each(|property| property.write(&mut written).unwrap());
            prop_assert_eq!(&written, &bytes);
        }
        let unchecked = Properties::from_checked(&bytes);
        let _ = (unchecked.iter().count(), unchecked.expiry_s());
        unchecked.write_with_expiry(1, &mut Vec::new());
    }
}

#[test]
fn every_text_of_the_properties_is_checked_for_characters_that_are_not_sent() {
    for (text, is_sent) in [("plain", true), ("grün", true), ("a\n", false), ("\u{ffff}", false)] {
        for last in [
            Property::ContentType(text),
            Property::ResponseTopic(text),
            Property::UserProperty(text, "b"),
            Property::UserProperty("a", text),
        ] {
            let mut bytes = Vec::new();
            for property in [Property::MessageExpiry(1), Property::CorrelationData(b"\n"), last] {
                property.write(&mut bytes).unwrap();
            }
            assert_eq!(Properties::check(&bytes).unwrap().are_sendable(), is_sent, "{last:?}");
        }
    }
}
