//! MQTT 5 for the test client: packets of MQTT 3.1.1 with properties put in, and those of a server with properties
//! taken out.

use crate::codec::{Version, split_properties};
use crate::packet::{self, Packet, decode_publish, frame, remaining_length, split};

/// A PUBLISH, SUBSCRIBE or UNSUBSCRIBE with these properties, which are encoded; other packets stay as they are.
pub fn with_properties(packet: &[u8], properties: &[u8]) -> Vec<u8> {
    let body = split(packet).expect("the test made a whole packet").body;
    match packet[0] >> 4 {
        3 | 8 | 10 => {
            let (before, after) = body.split_at(properties_at(packet[0], body));
            frame(packet[0], &[before, &remaining_length(properties.len()), properties, after].concat())
        }
        _ => packet.to_vec(),
    }
}

/// A string property: its identifier and its text.
pub fn text(identifier: u8, text: &str) -> Vec<u8> {
    let mut property = vec![identifier];
    packet::put_field(&mut property, text.as_bytes());
    property
}

/// A property of four bytes, such as an interval: its identifier and its value.
pub fn number(identifier: u8, value: u32) -> Vec<u8> {
    [&[identifier][..], &value.to_be_bytes()].concat()
}

/// A user property.
pub fn user_property(name: &str, value: &str) -> Vec<u8> {
    let mut property = text(0x26, name);
    packet::put_field(&mut property, value.as_bytes());
    property
}

/// As [`packet::decode`], for a server that speaks MQTT 5. Properties are kept of messages only.
pub fn decode(bytes: &[u8]) -> Option<(Packet, usize)> {
    let frame = split(bytes)?;
    let (first_byte, body) = (frame.first, frame.body);
    let reason = |at: usize| body.get(at).copied().unwrap_or(0);
    let packet = match first_byte >> 4 {
        3 => decode_publish(&frame, Version::V5),
        2 | 9 | 11 => without_properties(first_byte, body),
        // The reason is left out if all went well; 0x10 says that nobody has subscribed.
        4..=7 if reason(2) < 0x80 => decoded(first_byte, &body[..2]),
        4 | 5 => {
            Packet::Refused { packet_identifier: u16::from_be_bytes([body[0], body[1]]), reason: reason(2) }
        }
        7 if reason(2) == 0x92 => Packet::PubCompNotFound(u16::from_be_bytes([body[0], body[1]])),
        14 => Packet::Disconnect(reason(0)),
        _ => decoded(first_byte, body),
    };
    Some((packet, frame.length))
}

fn without_properties(first_byte: u8, body: &[u8]) -> Packet {
    let (before, rest) = body.split_at(properties_at(first_byte, body));
    let (_, after) =
        split_properties(Version::V5, first_byte >> 4, rest).expect("the server sends properties");
    // UNSUBACK has a reason for each filter.
    let after = if first_byte == 0xb0 { &[] } else { after };
    decoded(first_byte, &[before, after].concat())
}

/// Where the length of the properties stands.
fn properties_at(first_byte: u8, body: &[u8]) -> usize {
    match first_byte >> 4 {
        3 => {
            let topic = usize::from(u16::from_be_bytes([body[0], body[1]]));
            2 + topic + if first_byte & 0b110 == 0 { 0 } else { 2 }
        }
        _ => 2,
    }
}

fn decoded(first_byte: u8, body: &[u8]) -> Packet {
    packet::decode(&frame(first_byte, body)).expect("it is a whole packet").0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet::Message;

    #[test]
    fn a_message_keeps_its_properties() {
        for quality in 0..=2 {
            let properties = [text(3, "text/plain"), user_property("a", "b")].concat();
            let packet_identifier = if quality > 0 { 7 } else { 0 };
            let sent = Message { packet_identifier, properties, ..Message::new("a/b", b"payload", quality) };
            let bytes = with_properties(&sent.encode(), &sent.properties);
            assert_eq!(decode(&bytes), Some((Packet::Publish(sent), bytes.len())));
        }
    }

    #[test]
    fn answers_may_have_reasons_and_properties() {
        let decode = |bytes: &[u8]| decode(bytes).map(|(packet, _)| packet);
        assert_eq!(
            decode(b"\x20\x06\0\0\x03\x22\0\x0a"),
            Some(Packet::ConnAck { session_present: false, code: 0 })
        );
        assert_eq!(decode(b"\x40\x03\0\x01\x10"), Some(Packet::PubAck(1)));
        assert_eq!(
            decode(b"\x90\x04\0\x01\0\x87"),
            Some(Packet::SubAck { packet_identifier: 1, codes: vec![0x87] })
        );
        assert_eq!(decode(b"\xb0\x04\0\x01\0\x11"), Some(Packet::UnsubAck(1)));
        assert_eq!(decode(b"\xe0\x01\x8b"), Some(Packet::Disconnect(0x8b)));
    }
}
