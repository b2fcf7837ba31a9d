//! Tests of valid and malformed CONNECT packets, and of CONNACK.

use super::{
    CLIENT_IDENTIFIER_BYTES_MAX, ClientIdentifierError, ConnackProperties, ConnectProperties, ConnectRef,
    ConnectReturnCode, WillRef, check_client_identifier, decode, decode_first, encode_connack,
};
use crate::mqtt::client_side::encode_connect;
use crate::mqtt::frame::{FixedHeader, Frame, FrameLimits, next_frame};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::QoS;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::{ConnectError, Violation};

const LIMITS: FrameLimits = FrameLimits { packet_bytes_max: 1 << 19 };

/// `MQTT` level 4, the flags, keep alive 60 s, and the rest.
fn body(flags: u8, rest: &[u8]) -> Vec<u8> {
    [&b"\0\x04MQTT\x04"[..], &[flags], b"\0\x3c", rest].concat()
}

/// Like [`body`], for MQTT 3.1.
fn old_body(flags: u8, rest: &[u8]) -> Vec<u8> {
    [&b"\0\x06MQIsdp\x03"[..], &[flags], b"\0\x3c", rest].concat()
}

/// Decodes a body that is the first packet of a connection.
fn check(body: &[u8]) -> Result<ConnectRef<'_>, ConnectError> {
    let header = FixedHeader { packet_type: PacketType::Connect, flags: 0 };
    decode_first(&Frame { header, body, len: body.len() + 2 })
}

fn violation(body: &[u8]) -> Violation {
    match check(body) {
        Err(ConnectError::Violation(violation)) => violation,
        other => panic!("expected a violation for {body:x?}, got {other:?}"),
    }
}

fn plain(client_id: &str) -> ConnectRef<'_> {
    ConnectRef { clean_session: true, keep_alive_s: 60, client_id, ..ConnectRef::default() }
}

#[test]
fn every_field_is_read() {
    let will = WillRef {
        topic: "w/t",
        payload: b"\0\xff",
        qos: QoS::ExactlyOnce,
        retain: true,
        ..WillRef::default()
    };
    let rest = b"\0\x02id\0\x03w/t\0\x02\0\xff\0\x01u\0\x03\0p\xff";
    let expected =
        ConnectRef { will: Some(will), username: Some("u"), password: Some(b"\0p\xff"), ..plain("id") };
    assert_eq!(check(&body(0b1111_0110, rest)), Ok(expected));
    let unclean = ConnectRef { clean_session: false, ..expected };
    assert_eq!(check(&body(0b1111_0100, rest)), Ok(unclean));
}

#[test]
fn empty_client_identifier_user_name_and_password_are_read() {
    let expected = ConnectRef { username: Some(""), password: Some(b""), ..plain("") };
    assert_eq!(check(&body(0b1100_0010, b"\0\0\0\0\0\0")), Ok(expected));
}

#[test]
fn protocol_3_1_is_accepted() {
    let expected = ConnectRef { version: Version::V3_1, ..plain("id") };
    assert_eq!(check(&old_body(2, b"\0\x02id")), Ok(expected));
}

#[test]
fn protocol_3_1_is_read_as_its_own_standard_has_it() {
    let expected = ConnectRef { version: Version::V3_1, ..plain("id") };
    // Reserved flag, will QoS and retain without a will; user name and password that are not there.
    for flags in [0b0000_0011, 0b0011_1010, 0b1000_0010, 0b1100_0010] {
        assert_eq!(check(&old_body(flags, b"\0\x02id")), Ok(expected), "{flags:#010b}");
    }
    let with_name = ConnectRef { username: Some("u"), ..expected };
    assert_eq!(check(&old_body(0b1100_0010, b"\0\x02id\0\x01u")), Ok(with_name));
    assert_eq!(violation(&old_body(0b0100_0010, b"\0\x02id\0\x01p")), Violation::PasswordWithoutUsername);
    assert_eq!(violation(&old_body(0b0001_1110, b"\0\x02id\0\x01w\0\0")), Violation::WillQosThree);
    assert_eq!(violation(&old_body(0b1000_0010, b"\0\x02id\0")), Violation::Truncated { field: "user name" });
}

#[test]
fn unknown_levels_answer_return_code_1() {
    for level in (0..=u8::MAX).filter(|level| !matches!(level, 4 | 5 | 0x84)) {
        // The bytes after the level may be laid out differently, or not be there at all.
        for rest in [&b""[..], b"\x02", b"\x02\0\x3c\x05\x11\0\0\0\x0a\0\0", b"\xff\xff\xff\xff"] {
            let packet = [&b"\0\x04MQTT"[..], &[level], rest].concat();
            assert_eq!(check(&packet), Err(ConnectError::UnacceptableProtocolLevel(level)));
        }
    }
}

#[test]
fn level_of_one_name_under_the_other_answers_return_code_1() {
    assert_eq!(check(b"\0\x04MQTT\x03\x02"), Err(ConnectError::UnacceptableProtocolLevel(3)));
    for level in [0, 4, 5, 0x84] {
        let packet = [&b"\0\x06MQIsdp"[..], &[level, 2]].concat();
        assert_eq!(check(&packet), Err(ConnectError::UnacceptableProtocolLevel(level)));
    }
}

#[test]
fn unknown_protocol_name_closes() {
    for name in [&b""[..], b"M", b"mqtt", b"MQTT\0", b"MQIsdq", b"mqisdp", b"HTTP", b"\xff\xff\xff\xff"] {
        let length = u16::try_from(name.len()).unwrap().to_be_bytes();
        let packet = [&length[..], name, b"\x04\x02\0\0\0\0"].concat();
        assert_eq!(violation(&packet), Violation::ProtocolName, "{name:x?}");
    }
}

#[test]
fn reserved_connect_flag_closes() {
    for flags in (0..=u8::MAX).filter(|flags| flags & 1 == 1) {
        assert_eq!(violation(&body(flags, b"\0\x02id")), Violation::ReservedConnectFlag, "{flags:#010b}");
    }
}

#[test]
fn every_combination_of_connect_flags_is_decided_by_its_clause() {
    // All fields that any flags can ask for, so that only the flags decide.
    for flags in (0..=u8::MAX).filter(|flags| flags & 1 == 0) {
        let bit = |number: u32| flags >> number & 1 == 1;
        let (username, password, retain, will) = (bit(7), bit(6), bit(5), bit(2));
        let will_qos = flags >> 3 & 3;
        let mut rest = b"\0\x02id".to_vec();
        rest.extend_from_slice(if will { b"\0\x01w\0\0" } else { b"" });
        rest.extend_from_slice(if username { b"\0\x01u" } else { b"" });
        rest.extend_from_slice(if password { b"\0\x01p" } else { b"" });
        let expected = match () {
            () if will && will_qos == 3 => Some("MQTT-3.1.2-14"),
            () if !will && will_qos != 0 => Some("MQTT-3.1.2-13"),
            () if !will && retain => Some("MQTT-3.1.2-15"),
            () if password && !username => Some("MQTT-3.1.2-22"),
            () => None,
        };
        let packet = body(flags, &rest);
        let found = check(&packet).err().map(|_| violation(&packet).clause());
        assert_eq!(found, expected, "{flags:#010b}");
    }
}

#[test]
fn every_truncation_of_a_full_connect_closes() {
    let full = body(0b1100_0110, b"\0\x02id\0\x01w\0\x02ab\0\x01u\0\x01p");
    assert!(check(&full).is_ok());
    for end in 0..full.len() {
        let violation = violation(&full[..end]);
        assert_eq!(violation.clause(), "MQTT-2.2.3", "{end} bytes: {violation}");
    }
}

#[test]
fn bytes_after_the_last_field_close() {
    for rest in [&b"\0\x02id\0"[..], b"\0\x02id\0\0", b"\0\x02id\0\x01u"] {
        let bytes = rest.len() - 4;
        let packet_type = PacketType::Connect;
        assert_eq!(violation(&body(2, rest)), Violation::TrailingBytes { packet_type, bytes });
    }
}

#[test]
fn lengths_that_lie_close() {
    for (flags, rest, field) in [
        (0x02, &b"\xff\xffid"[..], "client identifier"),
        (0x06, b"\0\x02id\xff\xffw", "will topic"),
        (0x06, b"\0\x02id\0\x01w\xff\xff", "will message"),
        (0x82, b"\0\x02id\xff\xffu", "user name"),
        (0xc2, b"\0\x02id\0\x01u\xff\xffp", "password"),
    ] {
        assert_eq!(violation(&body(flags, rest)), Violation::Truncated { field });
    }
    assert_eq!(violation(b"\xff\xffMQTT\x04"), Violation::Truncated { field: "protocol name" });
}

#[test]
fn ill_formed_strings_close() {
    let ill_formed: [&[u8]; 7] = [
        b"\xff",
        b"\x80",
        b"\xc0\x80",                 // U+0000 in two bytes
        b"\xc0\xaf",                 // slash in two bytes
        b"\xed\xa0\x80",             // U+D800
        b"\xf4\x90\x80\x80",         // above U+10FFFF
        b"\xed\xa0\x80\xed\xb0\x80", // surrogate pair
    ];
    for string in ill_formed {
        let encoded = [&[0, u8::try_from(string.len()).unwrap()][..], string].concat();
        for (flags, before, after, field) in [
            (0x02, &b""[..], &b""[..], "client identifier"),
            (0x06, b"\0\x02id", b"\0\0", "will topic"),
            (0x82, b"\0\x02id", b"", "user name"),
        ] {
            let packet = body(flags, &[before, &encoded, after].concat());
            assert_eq!(violation(&packet), Violation::IllFormedUtf8 { field }, "{string:x?}");
        }
    }
}

#[test]
fn nul_in_a_string_closes() {
    for (flags, rest, field) in [
        (0x02, &b"\0\x01\0"[..], "client identifier"),
        (0x06, b"\0\x02id\0\x02w\0\0\0", "will topic"),
        (0x82, b"\0\x02id\0\x01\0", "user name"),
    ] {
        assert_eq!(violation(&body(flags, rest)), Violation::NulCharacter { field });
    }
}

#[test]
fn unusual_characters_are_kept_as_they_are() {
    // Byte order mark, non-character, control characters, and two forms of one letter that stay two identifiers.
    for client_id in ["\u{feff}id", "\u{fffe}", "\r\n\u{1}\u{7f}", "e\u{301}", "\u{e9}", "a/+/#", "%c", "../"]
    {
        let length = u16::try_from(client_id.len()).unwrap().to_be_bytes();
        let packet = body(2, &[&length[..], client_id.as_bytes()].concat());
        assert_eq!(check(&packet).unwrap().client_id, client_id);
    }
}

#[test]
fn fields_of_65535_bytes_are_read_and_left_to_the_limits_of_the_session() {
    let long = "x".repeat(65_535);
    let connect = ConnectRef { username: Some(&long), password: Some(long.as_bytes()), ..plain(&long) };
    let mut packet = Vec::new();
    encode_connect(&mut packet, &connect).unwrap();
    let frame = next_frame(&packet, LIMITS).unwrap().unwrap();
    assert_eq!(decode(&frame), Ok(connect));
}

#[test]
fn first_packet_other_than_connect_closes() {
    for packet in [&b"\x30\x03\0\x01t"[..], b"\xc0\0", b"\xe0\0", b"\x82\x06\0\x01\0\x01#\0", b"\x20\x02\0\0"]
    {
        let frame = next_frame(packet, LIMITS).unwrap().unwrap();
        let packet_type = frame.header.packet_type;
        let expected = Violation::FirstPacketNotConnect { packet_type };
        assert_eq!(decode_first(&frame), Err(expected.into()));
    }
}

#[test]
fn connect_with_flags_in_the_fixed_header_closes() {
    for flags in 1..16 {
        let error = next_frame(&[0x10 | flags, 0], LIMITS).unwrap_err();
        assert_eq!(error, Violation::ReservedFlags { packet_type: PacketType::Connect, flags });
    }
}

#[test]
fn client_identifier_rule() {
    let long = "x".repeat(CLIENT_IDENTIFIER_BYTES_MAX + 1);
    let unclean = |client_id| ConnectRef { clean_session: false, ..plain(client_id) };
    let empty = ClientIdentifierError::EmptyWithoutCleanSession;
    let too_long = ClientIdentifierError::TooLong { bytes: 257, max: CLIENT_IDENTIFIER_BYTES_MAX };
    for (connect, expected) in [
        (plain(""), Ok(())),
        (unclean(""), Err(empty)),
        (unclean("a"), Ok(())),
        (plain(&long[1..]), Ok(())),
        (plain(&long), Err(too_long)),
        (unclean(&long), Err(too_long)),
    ] {
        assert_eq!(check_client_identifier(&connect), expected);
    }
}

#[test]
fn debug_output_shows_no_secret() {
    let will = WillRef { topic: "w", payload: b"hidden", ..WillRef::default() };
    let connect =
        ConnectRef { will: Some(will), username: Some("u"), password: Some(b"hidden"), ..plain("id") };
    let shown = format!("{connect:?}");
    assert!(!shown.contains("hidden") && !shown.contains(&format!("{:?}", b"hidden")), "{shown}");
    assert!(shown.contains("has_password: true"), "{shown}");
}

#[test]
fn connack_never_claims_a_session_when_it_refuses() {
    for (present, code, expected) in [
        (false, ConnectReturnCode::Accepted, [0x20, 2, 0, 0]),
        (true, ConnectReturnCode::Accepted, [0x20, 2, 1, 0]),
        (true, ConnectReturnCode::NotAuthorized, [0x20, 2, 0, 5]),
    ] {
        let mut out = Vec::new();
        encode_connack(&mut out, Version::V3_1_1, present, code.reason(), &ConnackProperties::default());
        assert_eq!(out, expected);
        out.clear();
        encode_connack(&mut out, Version::V5, present, code.reason(), &ConnackProperties::default());
        assert_eq!(out, [0x20, 3, expected[2], code.reason().byte(), 0]);
    }
    for byte in 0..=u8::MAX {
        assert_eq!(ConnectReturnCode::from_byte(byte).map(|code| code as u8), (byte < 6).then_some(byte));
    }
}

/// `MQTT` level 5, the flags, keep alive 60 s, and the rest.
fn body_5(flags: u8, rest: &[u8]) -> Vec<u8> {
    [&b"\0\x04MQTT\x05"[..], &[flags], b"\0\x3c", rest].concat()
}

fn plain_5(client_id: &str) -> ConnectRef<'_> {
    ConnectRef { version: Version::V5, ..plain(client_id) }
}

#[test]
fn version_5_has_properties_for_the_session_and_for_the_will() {
    assert_eq!(check(&body_5(2, b"\0\0\x02id")), Ok(plain_5("id")));
    let properties = b"\x21\x11\0\0\x0e\x10\x21\0\x14\x27\0\0\x10\0\x22\0\x07\x19\x01\x17\0\
        \x15\0\x01m\x16\0\x01d\x26\0\0\0\0";
    let will = b"\x0c\x01\x01\x18\0\0\0\x05\x03\0\x02ab\0\x01w\0\x01p";
    let packet = body_5(0b0000_0110, &[&properties[..], b"\0\0", will].concat());
    let connect = check(&packet).unwrap();
    let expected = ConnectProperties {
        session_expiry_s: 3600,
        receive_maximum: 20,
        packet_bytes_max: 4096,
        topic_alias_maximum: 7,
        wants_response_information: true,
        wants_problem_information: false,
        authentication_method: Some("m"),
        authentication_data: Some(b"d"),
    };
    assert_eq!(connect.properties, expected);
    let will = connect.will.unwrap();
    assert_eq!((will.topic, will.payload, will.delay_s), ("w", &b"p"[..], 5));
    assert_eq!(will.properties.to_vec(), b"\x01\x01\x03\0\x02ab");
    let shown = format!("{connect:?}");
    assert!(shown.contains("has_authentication_data: true"), "{shown}");
}

#[test]
fn version_5_permits_a_password_alone_and_an_empty_identifier_for_a_kept_session() {
    let with_password = ConnectRef { password: Some(b"p"), ..plain_5("") };
    assert_eq!(check(&body_5(0b0100_0010, b"\0\0\0\0\x01p")), Ok(with_password));
    let kept = ConnectRef { clean_session: false, ..plain_5("") };
    assert_eq!(check(&body_5(0, b"\0\0\0")), Ok(kept));
    assert_eq!(check_client_identifier(&kept), Ok(()));
}

#[test]
fn version_5_keeps_the_rules_of_the_flags() {
    for (flags, error) in [
        (0b0000_0001, Violation::ReservedConnectFlag),
        (0b0000_1000, Violation::WillQosWithoutWill),
        (0b0010_0000, Violation::WillRetainWithoutWill),
        (0b0001_1100, Violation::WillQosThree),
    ] {
        assert_eq!(violation(&body_5(flags, b"\0\0\0")), error);
    }
}

#[test]
fn every_truncation_of_a_version_5_connect_closes() {
    let full = body_5(0b1100_0110, b"\x03\x21\0\x14\0\x02id\x02\x01\0\0\x01w\0\x01p\0\x01u\0\x01p");
    assert!(check(&full).is_ok());
    for end in 0..full.len() {
        assert_eq!(violation(&full[..end]).clause(), "MQTT-2.2.3", "{end} bytes");
    }
}

#[test]
fn authentication_data_needs_a_method() {
    let error = Violation::AuthenticationMethodMissing { packet_type: PacketType::Connect };
    assert_eq!(violation(&body_5(2, b"\x03\x16\0\0\0\0")), error);
}

#[test]
fn connack_of_version_5_announces_what_differs_from_the_default() {
    let properties = ConnackProperties {
        session_expiry_s: Some(0),
        receive_maximum: Some(20),
        qos_maximum: Some(1),
        packet_bytes_max: Some(256),
        assigned_client_id: Some("id"),
        topic_alias_maximum: 16,
        reason_string: Some("r"),
        shared_subscriptions: false,
        retain_available: false,
        server_keep_alive_s: Some(60),
    };
    let mut out = Vec::new();
    encode_connack(&mut out, Version::V5, true, Reason::Success, &properties);
    let expected = b"\x20\x25\x01\0\x22\x11\0\0\0\0\x21\0\x14\x24\x01\x25\0\x27\0\0\x01\0\x12\0\x02id\
        \x22\0\x10\x1f\0\x01r\x2a\0\x13\0\x3c";
    assert_eq!(out, expected);
    out.clear();
    encode_connack(&mut out, Version::V3_1_1, true, Reason::Banned, &properties);
    assert_eq!(out, [0x20, 2, 0, 5]);
}
