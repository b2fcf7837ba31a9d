//! PINGREQ, PINGRESP, DISCONNECT and AUTH (MQTT 3.12 to 3.15).

use crate::mqtt::field::FieldReader;
use crate::mqtt::frame::{Frame, prepend_fixed_header};
use crate::mqtt::packet::acknowledge::read_reason;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::reader::PropertyValue;
use crate::mqtt::properties::writer::{prepend_length, put_note};
use crate::mqtt::property_identifier::PropertyIdentifier;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

/// A DISCONNECT of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DisconnectRef {
    /// Always [`Reason::Success`] before MQTT 5. [`Reason::DisconnectWithWill`] requests that the last will be sent.
    pub reason: Reason,
    /// Overrides the Session Expiry Interval from CONNECT, in seconds.
    pub session_expiry_s: Option<u32>,
}

/// Decodes PINGREQ, PINGRESP or a DISCONNECT before MQTT 5: the body must be empty.
///
/// # Errors
/// [`Violation::TrailingBytes`].
#[inline]
pub fn decode_empty(frame: &Frame<'_>) -> Result<(), Violation> {
    match frame.body.len() {
        0 => Ok(()),
        bytes => Err(Violation::TrailingBytes { packet_type: frame.header.packet_type, bytes }),
    }
}

/// Decodes DISCONNECT of a client.
///
/// # Errors
/// Before MQTT 5, a non-empty body. In MQTT 5, a reason code or property that is not allowed.
pub fn decode_disconnect(frame: &Frame<'_>, version: Version) -> Result<DisconnectRef, Violation> {
    if !version.has_properties() {
        return decode_empty(frame).map(|()| DisconnectRef::default());
    }
    let mut reader = FieldReader::new(frame.body);
    let (reason, properties) = read_reason(&mut reader, PacketType::Disconnect)?;
    let mut session_expiry_s = None;
    for property in properties {
        if let (PropertyIdentifier::SessionExpiry, PropertyValue::Number(seconds)) = property? {
            session_expiry_s = Some(seconds);
        }
    }
    reader.finish(PacketType::Disconnect)?;
    Ok(DisconnectRef { reason, session_expiry_s })
}

/// Checks AUTH. Its content is not used: no authentication method is offered.
///
/// # Errors
/// Before MQTT 5, [`Violation::ReservedPacketType`]. In MQTT 5, a reason code or property that is not allowed.
pub fn decode_auth(frame: &Frame<'_>, version: Version) -> Result<(), Violation> {
    let packet_type = PacketType::Auth;
    if !version.has_properties() {
        return Err(Violation::ReservedPacketType { packet_type: packet_type as u8 });
    }
    let mut reader = FieldReader::new(frame.body);
    let (_, properties) = read_reason(&mut reader, packet_type)?;
    let (mut has_method, mut has_data) = (false, false);
    for property in properties {
        let (property, _) = property?;
        has_method |= property == PropertyIdentifier::AuthenticationMethod;
        has_data |= property == PropertyIdentifier::AuthenticationData;
    }
    if has_data && !has_method {
        return Err(Violation::AuthenticationMethodMissing { packet_type });
    }
    reader.finish(packet_type)
}

/// Appends PINGRESP, the answer to PINGREQ (MQTT-3.12.4-1).
#[inline]
pub fn encode_pingresp(out: &mut Vec<u8>) {
    out.extend_from_slice(&[PacketType::Pingresp.first_byte(), 0]);
}

/// Appends DISCONNECT of a server, which exists in version 5 only. The caller leaves the text out if the client does
/// not want one, or if the packet would be too large for it (MQTT 5, 3.14.2-3).
pub fn encode_disconnect(out: &mut Vec<u8>, reason: Reason, reason_string: Option<&str>) {
    let start = out.len();
    out.push(reason.byte());
    if let Some(text) = reason_string {
        let properties = out.len();
        put_note(out, PropertyIdentifier::ReasonString, text);
        prepend_length(out, properties);
    }
    prepend_fixed_header(out, start, PacketType::Disconnect.first_byte())
        .expect("a reason and a string are shorter than the longest packet");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::frame::{FrameLimits, next_frame};

    fn frame(input: &[u8]) -> Frame<'_> {
        next_frame(input, FrameLimits { packet_bytes_max: 1 << 17 }).unwrap().unwrap()
    }

    #[test]
    fn pings_and_old_disconnects_have_no_body() {
        let error = |packet_type| Violation::TrailingBytes { packet_type, bytes: 1 };
        assert_eq!(decode_empty(&frame(&[0xc0, 1, 0])), Err(error(PacketType::Pingreq)));
        let disconnect = decode_disconnect(&frame(&[0xe0, 1, 0]), Version::V3_1_1);
        assert_eq!(disconnect, Err(error(PacketType::Disconnect)));
    }

    #[test]
    fn disconnect_may_end_after_each_field() {
        let check = |packet: &[u8]| decode_disconnect(&frame(packet), Version::V5);
        assert_eq!(check(b"\xe0\0"), Ok(DisconnectRef::default()));
        let with_will = DisconnectRef { reason: Reason::DisconnectWithWill, session_expiry_s: None };
        assert_eq!(check(b"\xe0\x01\x04"), Ok(with_will));
        assert_eq!(check(b"\xe0\x02\x04\0"), Ok(with_will));
        let with_expiry = DisconnectRef { session_expiry_s: Some(256), ..with_will };
        assert_eq!(check(b"\xe0\x07\x04\x05\x11\0\0\x01\0"), Ok(with_expiry));
        let packet_type = PacketType::Disconnect;
        assert_eq!(check(b"\xe0\x01\x01"), Err(Violation::ReasonReserved { packet_type, code: 1 }));
        assert_eq!(check(b"\xe0\x03\0\0\0"), Err(Violation::TrailingBytes { packet_type, bytes: 1 }));
    }

    #[test]
    fn auth_exists_in_version_5_only() {
        let check = |packet: &[u8], version| decode_auth(&frame(packet), version);
        let reserved = Violation::ReservedPacketType { packet_type: 15 };
        assert_eq!(check(b"\xf0\0", Version::V3_1_1), Err(reserved));
        assert_eq!(check(b"\xf0\0", Version::V5), Ok(()));
        assert_eq!(check(b"\xf0\x09\x18\x07\x15\0\x01m\x16\0\0", Version::V5), Ok(()));
        let missing = Violation::AuthenticationMethodMissing { packet_type: PacketType::Auth };
        assert_eq!(check(b"\xf0\x05\x18\x03\x16\0\0", Version::V5), Err(missing));
    }

    #[test]
    fn pingresp_is_two_bytes() {
        let mut out = Vec::new();
        encode_pingresp(&mut out);
        assert_eq!(out, [0xd0, 0]);
    }

    #[test]
    fn a_text_that_no_string_can_hold_is_cut() {
        let mut out = vec![0xd0, 0];
        encode_disconnect(&mut out, Reason::NotAuthorized, None);
        assert_eq!(out, b"\xd0\0\xe0\x01\x87");
        out.clear();
        encode_disconnect(&mut out, Reason::NotAuthorized, Some("no\0t"));
        assert_eq!(out, b"\xe0\x07\x87\x05\x1f\0\x02no");
        out.clear();
        encode_disconnect(&mut out, Reason::NotAuthorized, Some(&"д".repeat(40_000)));
        assert!(decode_disconnect(&frame(&out), Version::V5).is_ok());
        assert_eq!(out.len(), 65_534 + 3 + 3 + 1 + 4);
    }
}
