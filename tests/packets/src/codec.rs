//! The bytes of MQTT 3.1.1 and 5. Reading borrows and allocates nothing.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Packet types, in the high four bits of the first byte (MQTT 3.1.1, table 2.1).
pub const CONNECT: u8 = 1;
/// Answer to CONNECT.
pub const CONNACK: u8 = 2;
/// An application message.
pub const PUBLISH: u8 = 3;
/// Acknowledgement of a QoS 1 PUBLISH.
pub const PUBACK: u8 = 4;
/// The receiver has a QoS 2 PUBLISH.
pub const PUBREC: u8 = 5;
/// The sender knows that.
pub const PUBREL: u8 = 6;
/// End of the delivery of a QoS 2 PUBLISH.
pub const PUBCOMP: u8 = 7;
/// Request for subscriptions.
pub const SUBSCRIBE: u8 = 8;
/// Answer to SUBSCRIBE.
pub const SUBACK: u8 = 9;
/// Keep-alive request.
pub const PINGREQ: u8 = 12;
/// Keep-alive answer.
pub const PINGRESP: u8 = 13;
/// Clean end of a connection.
pub const DISCONNECT: u8 = 14;

/// Version of the protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Version {
    /// MQTT 3.1.1.
    #[default]
    #[serde(rename = "3.1.1")]
    #[value(name = "3.1.1")]
    V3,
    /// MQTT 5.
    #[serde(rename = "5")]
    #[value(name = "5")]
    V5,
}

/// Identifier of the property Receive Maximum (MQTT 5, 2.2.2.2).
const RECEIVE_MAXIMUM: u8 = 0x21;
/// Identifier of a user property.
const USER_PROPERTY: u8 = 0x26;

/// The peer sent bytes that this codec cannot decode.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum Malformed {
    /// MQTT-2.2.3: a remaining length has four bytes at most.
    #[error("remaining length has more than four bytes")]
    RemainingLength,
    /// A packet ends before its last field.
    #[error("packet of type {0} is shorter than its fields")]
    Truncated(u8),
    /// A property that no CONNACK has (MQTT 5, 3.2.2.3).
    #[error("CONNACK with the property {0:#04x}")]
    Property(u8),
}

/// One complete packet inside a larger buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The first byte: type and flags.
    pub first: u8,
    /// Variable header and payload.
    pub body: &'a [u8],
    /// Bytes of the whole packet, fixed header included.
    pub length: usize,
}

impl Frame<'_> {
    /// The packet type.
    pub fn kind(&self) -> u8 {
        self.first >> 4
    }
}

/// Cuts the first packet off `bytes`; `None` while it is not complete.
#[inline]
pub fn split(bytes: &[u8]) -> Result<Option<Frame<'_>>, Malformed> {
    let Some((remaining, size)) = read_length(bytes.get(1..).unwrap_or_default())? else { return Ok(None) };
    let start = 1 + size;
    let Some(body) = bytes.get(start..start + remaining) else { return Ok(None) };
    Ok(Some(Frame { first: bytes[0], body, length: start + remaining }))
}

/// Reads a remaining length or the length of properties, and its size; `None` while it is not complete.
#[inline]
fn read_length(bytes: &[u8]) -> Result<Option<(usize, usize)>, Malformed> {
    let mut length = 0usize;
    for index in 0..4 {
        let Some(&byte) = bytes.get(index) else { return Ok(None) };
        length |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((length, index + 1)));
        }
    }
    Err(Malformed::RemainingLength)
}

/// Cuts the properties, which only version 5 has, off the rest of a packet of this type.
#[inline]
pub fn split_properties(version: Version, kind: u8, rest: &[u8]) -> Result<(&[u8], &[u8]), Malformed> {
    if version == Version::V3 {
        return Ok((&[], rest));
    }
    let cut = || Malformed::Truncated(kind);
    let (length, size) = read_length(rest)?.ok_or_else(cut)?;
    rest[size..].split_at_checked(length).ok_or_else(cut)
}

/// A PUBLISH as read from the wire.
#[derive(Debug, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Topic name, not checked for UTF-8.
    pub topic: &'a [u8],
    /// Present for QoS 1 and 2.
    pub packet_identifier: Option<u16>,
    /// The sender says that it may have sent this before.
    pub duplicate: bool,
    /// The encoded MQTT 5 properties.
    pub properties: &'a [u8],
    /// The application message.
    pub payload: &'a [u8],
}

/// Takes a PUBLISH apart.
#[inline]
pub fn read_publish<'a>(frame: &Frame<'a>, version: Version) -> Result<Publish<'a>, Malformed> {
    let cut = || Malformed::Truncated(PUBLISH);
    let (length, rest) = frame.body.split_first_chunk::<2>().ok_or_else(cut)?;
    let (topic, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into()).ok_or_else(cut)?;
    let duplicate = frame.first & 0x08 != 0;
    let (packet_identifier, rest) = if frame.first & 0x06 == 0 {
        (None, rest)
    } else {
        let (identifier, rest) = rest.split_first_chunk::<2>().ok_or_else(cut)?;
        (Some(u16::from_be_bytes(*identifier)), rest)
    };
    let (properties, payload) = split_properties(version, PUBLISH, rest)?;
    Ok(Publish { topic, packet_identifier, duplicate, properties, payload })
}

/// How many unacknowledged messages the server takes, from the properties of its CONNACK (MQTT 5, 3.2.2.3.3).
pub fn read_receive_maximum(mut properties: &[u8]) -> Result<u16, Malformed> {
    let cut = || Malformed::Truncated(CONNACK);
    while let Some((&identifier, value)) = properties.split_first() {
        let (bytes, strings) = match identifier {
            RECEIVE_MAXIMUM => {
                return value.first_chunk().map(|bytes| u16::from_be_bytes(*bytes)).ok_or_else(cut);
            }
            // Maximum QoS, and whether retained messages, wildcards, identifiers and shared subscriptions are there.
            0x24 | 0x25 | 0x28 | 0x29 | 0x2a => (1, 0),
            // Topic Alias Maximum and Server Keep Alive.
            0x22 | 0x13 => (2, 0),
            // Session Expiry Interval and Maximum Packet Size.
            0x11 | 0x27 => (4, 0),
            // Client identifier, method and data of authentication, response information, server reference, reason.
            0x12 | 0x15 | 0x16 | 0x1a | 0x1c | 0x1f => (0, 1),
            USER_PROPERTY => (0, 2),
            other => return Err(Malformed::Property(other)),
        };
        let value = value.get(bytes..).ok_or_else(cut)?;
        properties = (0..strings).try_fold(value, |rest, _| {
            let (length, rest) = rest.split_first_chunk::<2>().ok_or_else(cut)?;
            rest.get(usize::from(u16::from_be_bytes(*length))..).ok_or_else(cut)
        })?;
    }
    Ok(u16::MAX)
}

/// The packet identifier that stands first in the body of acknowledgements and SUBACK.
pub fn read_identifier(frame: &Frame<'_>) -> Result<u16, Malformed> {
    let bytes = frame.body.first_chunk::<2>().ok_or(Malformed::Truncated(frame.kind()))?;
    Ok(u16::from_be_bytes(*bytes))
}

/// The reason in an acknowledgement; 0 (success) if it has none, as before version 5.
pub fn read_reason(frame: &Frame<'_>) -> u8 {
    frame.body.get(2).copied().unwrap_or(0)
}

fn fixed_header(out: &mut Vec<u8>, first: u8, remaining: usize) {
    out.push(first);
    put_length(out, remaining);
}

/// Appends a remaining length or the length of properties.
pub(crate) fn put_length(out: &mut Vec<u8>, mut remaining: usize) {
    loop {
        let byte = (remaining & 0x7f) as u8;
        remaining >>= 7;
        if remaining == 0 {
            return out.push(byte);
        }
        out.push(byte | 0x80);
    }
}

/// Appends a two-byte length and the field. Longer fields are a mistake of the test.
pub fn put_field(out: &mut Vec<u8>, field: &[u8]) {
    let length = u16::try_from(field.len()).expect("a field of a test packet fits into 65535 bytes");
    out.extend(length.to_be_bytes());
    out.extend(field);
}

/// Appends the length of properties that are not there.
pub fn no_properties(out: &mut Vec<u8>, version: Version) {
    if version == Version::V5 {
        out.push(0);
    }
}

/// A PUBACK, PUBREC, PUBREL or PUBCOMP.
#[inline]
pub fn acknowledgement(kind: u8, packet_identifier: u16) -> [u8; 4] {
    let [high, low] = packet_identifier.to_be_bytes();
    let flags = if kind == PUBREL { 0b0010 } else { 0 };
    [kind << 4 | flags, 2, high, low]
}

/// The answer to a PUBLISH with a packet identifier, by its first byte.
#[inline]
pub fn answer_to_publish(first: u8) -> u8 {
    if first & 0b0100 == 0 { PUBACK } else { PUBREC }
}

/// Any packet from its first byte and body.
pub fn frame(first: u8, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(body.len() + 5);
    fixed_header(&mut out, first, body.len());
    out.extend_from_slice(body);
    out
}

/// A PUBLISH that is copied for every message; only identifier and payload stamp differ.
#[derive(Debug, Clone)]
pub struct PublishTemplate {
    /// The whole packet.
    pub bytes: Vec<u8>,
    /// Where the packet identifier stands (QoS 1 and 2 only).
    pub identifier_at: Option<usize>,
    /// Where the payload begins.
    pub payload_at: usize,
}

/// This many user properties, each of some 20 bytes.
pub fn user_properties(count: u32) -> Vec<u8> {
    let mut properties = Vec::new();
    for number in 0..count {
        properties.push(USER_PROPERTY);
        put_field(&mut properties, format!("name-{number}").as_bytes());
        put_field(&mut properties, format!("value-{number}").as_bytes());
    }
    properties
}

/// Builds the template for one publisher. `properties` are those of version 5.
pub fn publish_template(
    version: Version,
    topic: &str,
    qos: u8,
    properties: &[u8],
    payload_bytes: usize,
) -> PublishTemplate {
    let mut head = Vec::with_capacity(topic.len() + properties.len() + 8);
    put_field(&mut head, topic.as_bytes());
    let identifier_at = (qos > 0).then_some(head.len());
    if qos > 0 {
        head.extend_from_slice(&[0, 0]);
    }
    if version == Version::V5 {
        put_length(&mut head, properties.len());
        head.extend_from_slice(properties);
    }
    let mut bytes = Vec::with_capacity(payload_bytes + head.len() + 5);
    fixed_header(&mut bytes, PUBLISH << 4 | qos << 1, head.len() + payload_bytes);
    let identifier_at = identifier_at.map(|at| bytes.len() + at);
    bytes.extend_from_slice(&head);
    let payload_at = bytes.len();
    bytes.extend((0..payload_bytes).map(|index| b'a' + (index % 26) as u8));
    PublishTemplate { bytes, identifier_at, payload_at }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSIONS: [Version; 2] = [Version::V3, Version::V5];

    #[test]
    fn a_template_reads_back_as_the_publish_it_stands_for() {
        for (version, properties) in VERSIONS.into_iter().zip([Vec::new(), user_properties(9)]) {
            let template = publish_template(version, "bench/7", 1, &properties, 300);
            let frame = split(&template.bytes).unwrap().unwrap();
            assert_eq!((frame.length, frame.kind()), (template.bytes.len(), PUBLISH));
            let publish = read_publish(&frame, version).unwrap();
            assert_eq!((publish.topic, publish.packet_identifier), (&b"bench/7"[..], Some(0)));
            assert_eq!(publish.payload, &template.bytes[template.payload_at..]);
            assert_eq!((publish.payload.len(), publish.properties), (300, &properties[..]));
            let at = template.identifier_at.unwrap();
            assert_eq!(&template.bytes[at - 1..at + 2], b"7\0\0", "{version:?}");
        }
    }

    #[test]
    fn an_incomplete_packet_is_waited_for() {
        let template = publish_template(Version::V3, "t", 0, &[], 200);
        for cut in 0..template.bytes.len() {
            assert_eq!(split(&template.bytes[..cut]), Ok(None), "cut at {cut}");
        }
    }

    #[test]
    fn a_fifth_length_byte_is_refused() {
        assert_eq!(split(b"\x30\x80\x80\x80\x80\x01"), Err(Malformed::RemainingLength));
    }

    #[test]
    fn properties_that_are_longer_than_their_packet_are_refused() {
        let frame = split(b"\x30\x06\x00\x01t\x09xx").unwrap().unwrap();
        assert_eq!(read_publish(&frame, Version::V5), Err(Malformed::Truncated(PUBLISH)));
        assert_eq!(read_publish(&frame, Version::V3).unwrap().payload, b"\x09xx");
    }

    #[test]
    fn the_receive_maximum_is_found_behind_other_properties() {
        let others = b"\x11\0\0\0\x07\x12\0\x02id\x22\0\x0a\x25\x01\x26\0\x01n\0\x01v";
        assert_eq!(read_receive_maximum(others), Ok(u16::MAX));
        let all = [&others[..], b"\x21\x01\x02\x24\x01"].concat();
        assert_eq!(read_receive_maximum(&all), Ok(0x0102));
        assert_eq!(read_receive_maximum(b"\x12\0\x09id"), Err(Malformed::Truncated(CONNACK)));
        assert_eq!(read_receive_maximum(b"\x01\x01"), Err(Malformed::Property(1)));
    }
}
