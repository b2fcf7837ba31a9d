//! Acknowledgements: PUBACK, PUBREC, PUBREL and PUBCOMP (MQTT 3.4 to 3.7), and UNSUBACK (3.11).

use crate::mqtt::field::FieldReader;
use crate::mqtt::frame::{Frame, prepend_fixed_header};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::reader::{PropertyReader, PropertyValue};
use crate::mqtt::properties::writer::{prepend_length, put_note};
use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyOwner};
use crate::mqtt::qos::PacketIdentifier;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

/// A PUBACK, PUBREC, PUBREL or PUBCOMP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub packet_identifier: PacketIdentifier,
    /// Always [`Reason::Success`] before MQTT 5.
    pub reason: Reason,
}

/// Decodes PUBACK, PUBREC, PUBREL or PUBCOMP. Reason String and user properties of version 5 are checked and dropped.
///
/// # Errors
/// [`Violation::Truncated`], [`Violation::TrailingBytes`], [`Violation::PacketIdentifierZero`], in version 5 a reason
/// or property that does not belong there.
#[inline]
pub fn decode(frame: &Frame<'_>, version: Version) -> Result<Acknowledgement, Violation> {
    let packet_type = frame.header.packet_type;
    let mut reader = FieldReader::new(frame.body);
    let packet_identifier = reader.packet_identifier(packet_type)?;
    let reason = if reader.is_empty() { Reason::Success } else { read_rest(reader, packet_type, version)? };
    Ok(Acknowledgement { packet_identifier, reason })
}

/// The Reason String in the body of a valid acknowledgement.
pub fn reason_string(packet_type: PacketType, body: &[u8]) -> Option<&str> {
    let mut reader = FieldReader::new(body);
    reader.packet_identifier(packet_type).ok()?;
    let (_, properties) = read_reason(&mut reader, packet_type).ok()?;
    properties.map_while(Result::ok).find_map(|property| match property {
        (PropertyIdentifier::ReasonString, PropertyValue::Text(text)) => Some(text),
        _ => None,
    })
}

/// Reads the optional reason code and properties, which most acknowledgements omit.
#[cold]
fn read_rest(
    mut reader: FieldReader<'_>,
    packet_type: PacketType,
    version: Version,
) -> Result<Reason, Violation> {
    if !version.has_properties() {
        return reader.finish(packet_type).map(|()| Reason::Success);
    }
    let (reason, properties) = read_reason(&mut reader, packet_type)?;
    properties.check()?;
    reader.finish(packet_type)?;
    Ok(reason)
}

/// Reads the reason code and properties at the end of an MQTT 5 packet. Both are optional.
pub(in crate::mqtt) fn read_reason<'a>(
    reader: &mut FieldReader<'a>,
    packet_type: PacketType,
) -> Result<(Reason, PropertyReader<'a>), Violation> {
    let reason = match reader.is_empty() {
        true => Reason::Success,
        false => reason_of(reader.byte("reason code")?, packet_type)?,
    };
    Ok((reason, PropertyReader::open_optional(reader, PropertyOwner::packet(packet_type))?))
}

/// Parses a reason code, and checks that it is allowed in this packet type.
pub(in crate::mqtt) fn reason_of(code: u8, packet_type: PacketType) -> Result<Reason, Violation> {
    Reason::from_byte(code)
        .filter(|reason| reason.is_allowed_in(packet_type))
        .ok_or(Violation::ReasonReserved { packet_type, code })
}

/// Appends PUBACK with [`Reason::Success`], which is the same in every version.
#[inline]
pub fn encode_puback(out: &mut Vec<u8>, packet_identifier: PacketIdentifier) {
    put_short(out, PacketType::Puback, packet_identifier);
}

/// Appends PUBACK, PUBREC, PUBREL or PUBCOMP. The reason code is omitted for [`Reason::Success`], and before MQTT 5.
#[inline]
pub fn encode_acknowledgement(
    out: &mut Vec<u8>,
    version: Version,
    packet_type: PacketType,
    packet_identifier: PacketIdentifier,
    reason: Reason,
) {
    let (packet, length) = acknowledgement(version, packet_type, packet_identifier, reason);
    out.extend_from_slice(&packet[..length]);
}

/// Appends an MQTT 5 PUBACK or PUBREC with a Reason String.
pub fn encode_with_reason_string(
    out: &mut Vec<u8>,
    packet_type: PacketType,
    answer: Acknowledgement,
    text: &str,
) {
    let start = out.len();
    out.extend_from_slice(&answer.packet_identifier.to_be_bytes());
    out.push(answer.reason.byte());
    let properties = out.len();
    put_note(out, PropertyIdentifier::ReasonString, text);
    prepend_length(out, properties);
    prepend_fixed_header(out, start, packet_type.first_byte())
        .expect("a reason and a string are shorter than the longest packet");
}

/// Like [`encode_acknowledgement`], but returns an array and the number of bytes used.
#[inline]
pub fn acknowledgement(
    version: Version,
    packet_type: PacketType,
    packet_identifier: PacketIdentifier,
    reason: Reason,
) -> ([u8; 5], usize) {
    let has_reason = reason != Reason::Success && version.has_properties();
    let (remaining_length, length) = if has_reason { (3, 5) } else { (2, 4) };
    let [high, low] = packet_identifier.to_be_bytes();
    ([packet_type.first_byte(), remaining_length, high, low, reason.byte()], length)
}

#[inline]
fn put_short(out: &mut Vec<u8>, packet_type: PacketType, packet_identifier: PacketIdentifier) {
    let [high, low] = packet_identifier.to_be_bytes();
    out.extend_from_slice(&[packet_type.first_byte(), 2, high, low]);
}

/// Appends UNSUBACK, in version 5 with a reason for each filter in the order of the UNSUBSCRIBE (MQTT 5, 3.11.3-1).
/// Earlier versions answer known and unknown filters alike (MQTT-3.10.4-5).
pub fn encode_unsuback(
    out: &mut Vec<u8>,
    version: Version,
    packet_identifier: PacketIdentifier,
    reasons: impl IntoIterator<Item = Reason>,
) {
    if !version.has_properties() {
        return put_short(out, PacketType::Unsuback, packet_identifier);
    }
    let reasons = reasons.into_iter().map(Reason::byte);
    put_reasons(out, version, PacketType::Unsuback, packet_identifier, reasons);
}

/// Appends SUBACK or UNSUBACK, with one reason code per filter.
pub(in crate::mqtt) fn put_reasons(
    out: &mut Vec<u8>,
    version: Version,
    packet_type: PacketType,
    packet_identifier: PacketIdentifier,
    reasons: impl Iterator<Item = u8>,
) {
    let start = out.len();
    out.extend_from_slice(&packet_identifier.to_be_bytes());
    if version.has_properties() {
        out.push(0);
    }
    out.extend(reasons);
    prepend_fixed_header(out, start, packet_type.first_byte())
        .expect("an answer is shorter than the packet with the filters");
}

#[cfg(test)]
#[path = "acknowledge_tests.rs"]
mod tests;
