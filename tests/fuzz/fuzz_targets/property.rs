//! Fuzzes MQTT 5 properties, both alone and inside every packet type that has them.

#![cfg_attr(not(test), no_main)]

use rookery_engine::mqtt::client_side::decode_server_packet;
use rookery_engine::mqtt::frame::{FrameLimits, next_frame};
use rookery_engine::mqtt::packet::connect::decode_first;
use rookery_engine::mqtt::packet::decode_client_packet;
use rookery_engine::mqtt::properties::{Properties, Property};
use rookery_engine::mqtt::version::Version;

/// First byte of a packet, and its body before and after the properties. The second is a CONNECT with a will.
const PACKETS: [(u8, &[u8], &[u8]); 14] = [
    (0x10, b"\0\x04MQTT\x05\x02\0\0", b"\0\0"),
    (0x10, b"\0\x04MQTT\x05\x06\0\0\0\0\0", b"\0\x01w\0\0"),
    (0x20, b"\0\0", b""),
    (0x30, b"\0\x01t", b"payload"),
    (0x40, b"\0\x01\0", b""),
    (0x50, b"\0\x01\0", b""),
    (0x62, b"\0\x01\0", b""),
    (0x70, b"\0\x01\0", b""),
    (0x82, b"\0\x01", b"\0\x01t\0"),
    (0x90, b"\0\x01", b"\0"),
    (0xa2, b"\0\x01", b"\0\x01t"),
    (0xb0, b"\0\x01", b"\0"),
    (0xe0, b"\0", b""),
    (0xf0, b"\x18", b""),
];

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    let checked = Properties::check(input);
    if let Ok(properties) = checked {
        check_message(properties, input);
    }
    // Limit the input so that the property length and the remaining length each fit in one byte.
    let Some(length) = u8::try_from(input.len()).ok().filter(|length| *length <= 100) else { return };
    for (first_byte, before, after) in PACKETS {
        let body = [before, &[length], input, after].concat();
        let packet = [&[first_byte, body.len() as u8], &body[..]].concat();
        let limits = FrameLimits { packet_bytes_max: 256 };
        let frame = next_frame(&packet, limits).expect("the header is valid").expect("it is complete");
        let _ = decode_first(&frame);
        let _ = decode_server_packet(&frame, Version::V5);
        let received = decode_client_packet(&frame, Version::V5);
        if first_byte == 0x30 && checked.is_ok() {
            assert!(received.is_ok());
        }
    }
}

fn check_message(properties: Properties<'_>, input: &[u8]) {
    let mut written = Vec::new();
    properties.iter().for_each(|property| property.write(&mut written).expect("decoded fields fit"));
    assert_eq!(written, input);
    let expiry_s = properties.iter().find_map(|property| match property {
        Property::MessageExpiry(seconds) => Some(seconds),
        _ => None,
    });
    assert_eq!(properties.expiry_s(), expiry_s);
    written.clear();
    properties.write_with_expiry(5, &mut written);
    assert_eq!(Properties::check(&written).map(|aged| aged.expiry_s()), Ok(Some(5)));
    assert_eq!(written.len(), input.len() + if expiry_s.is_some() { 0 } else { 5 });
}
