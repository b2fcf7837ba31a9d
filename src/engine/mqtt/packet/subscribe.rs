//! SUBSCRIBE and SUBACK (MQTT 3.8 and 3.9).
//!
//! Framing errors close the connection. A filter with invalid *content* (`a#`, empty, too many levels) does not: it is
//! returned unchanged, and the session responds with 0x80 for that filter (U-M14).

use crate::mqtt::field::FieldReader;
use crate::mqtt::frame::Frame;
use crate::mqtt::packet::acknowledge::put_reasons;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::reader::{PropertyReader, PropertyValue};
use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyOwner};
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

const FIELD: &str = "topic filter";

/// How the filter of a shared subscription begins (MQTT 5, 4.8.2).
const SHARED: &str = "$share/";

/// The bits of the options byte above the QoS (MQTT 5, 3.8.3.1).
mod option {
    pub(super) const NO_LOCAL: u8 = 0b0000_0100;
    pub(super) const RETAIN_AS_PUBLISHED: u8 = 0b0000_1000;
    pub(super) const RETAIN_HANDLING_SHIFT: u8 = 4;
    pub(super) const RESERVED: u8 = 0b1100_0000;
}

/// A SUBSCRIBE whose framing was checked to its last byte. How many filters one packet may hold is bounded
/// by the packet limit only; how many are granted is the session's decision (U-M12).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscribeRef<'a> {
    pub packet_identifier: PacketIdentifier,
    /// Subscription Identifier, 1 to 268,435,455. It is attached to messages that match any of the filters.
    pub identifier: Option<u32>,
    requests: SubscribeRequests<'a>,
}

impl<'a> SubscribeRef<'a> {
    /// The requests in the order of the packet, which is the order of the return codes in the SUBACK
    /// (MQTT-3.8.4-5). At least one.
    #[inline]
    pub const fn requests(&self) -> SubscribeRequests<'a> {
        self.requests
    }
}

/// One filter of a SUBSCRIBE. Well-formed UTF-8 without U+0000, otherwise *not* validated: use
/// [`crate::mqtt::topic::validate_topic_filter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscribeRequest<'a> {
    /// The topic filter.
    pub filter: &'a str,
    /// The highest QoS that the client wants.
    pub qos: QoS,
    pub options: SubscribeOptions,
}

/// Options of a subscription (MQTT 5, 3.8.3.1). The default is what subscriptions of earlier versions get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscribeOptions {
    /// The client does not get its own messages.
    pub no_local: bool,
    /// Messages keep the RETAIN flag of their publisher.
    pub retain_as_published: bool,
    /// Whether retained messages are sent now.
    pub retain_handling: RetainHandling,
}

/// Whether a SUBSCRIBE is answered with the retained messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum RetainHandling {
    #[default]
    Send = 0,
    /// Send retained messages only if the subscription did not exist.
    SendIfNew = 1,
    DoNotSend = 2,
}

impl SubscribeOptions {
    /// The options byte.
    pub(in crate::mqtt) fn byte(self, qos: QoS) -> u8 {
        let bit = |condition: bool, bit: u8| if condition { bit } else { 0 };
        qos.bits()
            | bit(self.no_local, option::NO_LOCAL)
            | bit(self.retain_as_published, option::RETAIN_AS_PUBLISHED)
            | (self.retain_handling as u8) << option::RETAIN_HANDLING_SHIFT
    }

    fn from_byte(value: u8) -> Option<(QoS, Self)> {
        let retain_handling = match value >> option::RETAIN_HANDLING_SHIFT & 0b11 {
            0 => RetainHandling::Send,
            1 => RetainHandling::SendIfNew,
            2 => RetainHandling::DoNotSend,
            _ => return None,
        };
        let options = Self {
            no_local: value & option::NO_LOCAL != 0,
            retain_as_published: value & option::RETAIN_AS_PUBLISHED != 0,
            retain_handling,
        };
        let qos = QoS::from_bits(value & 0b11).filter(|_| value & option::RESERVED == 0)?;
        Some((qos, options))
    }
}

/// Iterator over the requests of a SUBSCRIBE; its length is exact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscribeRequests<'a> {
    encoded: &'a [u8],
    count: usize,
    version: Version,
}

impl<'a> Iterator for SubscribeRequests<'a> {
    type Item = SubscribeRequest<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut reader = FieldReader::new(self.encoded);
        // These bytes were validated during decoding, so reading fails only at the end of the packet.
        let request = read_request(&mut reader, self.version).ok()?;
        self.encoded = reader.rest();
        self.count = self.count.saturating_sub(1);
        Some(request)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for SubscribeRequests<'_> {}

fn read_request<'a>(
    reader: &mut FieldReader<'a>,
    version: Version,
) -> Result<SubscribeRequest<'a>, Violation> {
    let filter = reader.name(FIELD, version)?;
    let value = reader.byte("requested QoS")?;
    if !version.has_properties() {
        let qos = QoS::from_bits(value).ok_or(Violation::RequestedQosReserved { value })?;
        return Ok(SubscribeRequest { filter, qos, options: SubscribeOptions::default() });
    }
    let (qos, options) =
        SubscribeOptions::from_byte(value).ok_or(Violation::SubscriptionOptionsReserved { value })?;
    if filter.is_empty() {
        return Err(Violation::TopicFilterEmpty);
    }
    if let Some(shared) = filter.strip_prefix(SHARED) {
        check_shared(shared, options)?;
    }
    Ok(SubscribeRequest { filter, qos, options })
}

/// Checks that `$share/` is followed by a name without wildcards and a topic filter (MQTT 5, 4.8.2).
fn check_shared(shared: &str, options: SubscribeOptions) -> Result<(), Violation> {
    match shared.split_once('/') {
        _ if options.no_local => Err(Violation::SharedNoLocal),
        Some((name, _)) if name.contains('#') => Err(Violation::TopicFilterWildcard),
        Some((name, filter)) if !name.is_empty() && !name.contains('+') && !filter.is_empty() => Ok(()),
        _ => Err(Violation::SharedName),
    }
}

fn read_identifier(reader: &mut FieldReader<'_>) -> Result<Option<u32>, Violation> {
    let mut identifier = None;
    for property in PropertyReader::open(reader, PropertyOwner::packet(PacketType::Subscribe))? {
        if let (PropertyIdentifier::SubscriptionIdentifier, PropertyValue::Number(number)) = property? {
            identifier = Some(number);
        }
    }
    Ok(identifier)
}

/// Decodes SUBSCRIBE. User properties of version 5 are checked and dropped.
///
/// # Errors
/// Framing and strings (MQTT-1.5.3-1, -2), packet identifier 0, no filter (MQTT-3.8.3-3), a requested QoS byte above 2
/// (MQTT-3.8.3-4); in version 5 properties and options that do not exist, and a shared subscription with No Local.
pub fn decode<'a>(frame: &Frame<'a>, version: Version) -> Result<SubscribeRef<'a>, Violation> {
    let mut reader = FieldReader::new(frame.body);
    let packet_identifier = reader.packet_identifier(PacketType::Subscribe)?;
    let identifier = if version.has_properties() { read_identifier(&mut reader)? } else { None };
    let encoded = reader.rest();
    let mut count = 0;
    while !reader.is_empty() {
        read_request(&mut reader, version)?;
        count += 1;
    }
    if count == 0 {
        return Err(Violation::SubscribeEmpty);
    }
    let requests = SubscribeRequests { encoded, count, version };
    Ok(SubscribeRef { packet_identifier, identifier, requests })
}

/// Answer to one filter of a SUBSCRIBE (MQTT-3.9.3-1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SubackCode {
    /// The subscription exists with this QoS.
    Granted(QoS),
    /// The filter was refused.
    Failure,
}

impl SubackCode {
    /// The encoded value: 0, 1, 2 or 0x80.
    #[inline]
    pub const fn byte(self) -> u8 {
        match self {
            Self::Granted(qos) => qos.bits(),
            Self::Failure => 0x80,
        }
    }

    /// Parses a return code; `None` for a reserved value.
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match (byte, QoS::from_bits(byte)) {
            (0x80, _) => Some(Self::Failure),
            (_, Some(qos)) => Some(Self::Granted(qos)),
            _ => None,
        }
    }
}

impl From<SubackCode> for Reason {
    fn from(code: SubackCode) -> Self {
        match code {
            SubackCode::Granted(qos) => Self::granted(qos),
            SubackCode::Failure => Self::UnspecifiedError,
        }
    }
}

/// Appends SUBACK with one reason per filter, in the order of the SUBSCRIBE (MQTT-3.8.4-5). Versions before 5 know one
/// error only, 0x80.
pub fn encode_suback(
    out: &mut Vec<u8>,
    version: Version,
    packet_identifier: PacketIdentifier,
    reasons: impl IntoIterator<Item = Reason>,
) {
    let byte = |reason: Reason| match reason.is_error() && !version.has_properties() {
        true => SubackCode::Failure.byte(),
        false => {
            debug_assert!(reason.is_allowed_in(PacketType::Suback), "SUBACK cannot say {reason}");
            reason.byte()
        }
    };
    put_reasons(out, version, PacketType::Suback, packet_identifier, reasons.into_iter().map(byte));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::frame::{FrameLimits, next_frame};

    fn subscribe(body: &[u8]) -> Vec<u8> {
        let mut packet = vec![0x82, u8::try_from(body.len()).unwrap()];
        packet.extend_from_slice(body);
        packet
    }

    fn check(body: &[u8]) -> Result<Vec<(String, QoS)>, Violation> {
        let packet = subscribe(body);
        let frame = next_frame(&packet, FrameLimits { packet_bytes_max: 256 })?.unwrap();
        let decoded = decode(&frame, Version::V3_1_1)?;
        assert_eq!(decoded.packet_identifier.get(), 10);
        assert_eq!(decoded.requests().len(), decoded.requests().count());
        Ok(decoded.requests().map(|request| (request.filter.to_owned(), request.qos)).collect())
    }

    #[test]
    fn filters_come_out_in_order_even_when_malformed() {
        let body = b"\0\x0a\0\x03a/b\x01\0\x02a#\x02\0\0\x00";
        let expected = [("a/b", QoS::AtLeastOnce), ("a#", QoS::ExactlyOnce), ("", QoS::AtMostOnce)];
        assert_eq!(check(body), Ok(expected.map(|(filter, qos)| (filter.to_owned(), qos)).to_vec()));
    }

    #[test]
    fn malformed_subscribes_are_violations() {
        for (body, error) in [
            (&b""[..], Violation::Truncated { field: "packet identifier" }),
            (b"\0", Violation::Truncated { field: "packet identifier" }),
            (b"\0\0\0\x01a\0", Violation::PacketIdentifierZero { packet_type: PacketType::Subscribe }),
            (b"\0\x0a", Violation::SubscribeEmpty),
            (b"\0\x0a\0", Violation::Truncated { field: FIELD }),
            (b"\0\x0a\0\x02a", Violation::Truncated { field: FIELD }),
            (b"\0\x0a\0\x01a", Violation::Truncated { field: "requested QoS" }),
            (b"\0\x0a\0\x01a\x03", Violation::RequestedQosReserved { value: 3 }),
            (b"\0\x0a\0\x01a\x04", Violation::RequestedQosReserved { value: 4 }),
            (b"\0\x0a\0\x01a\x81", Violation::RequestedQosReserved { value: 0x81 }),
            (b"\0\x0a\0\x01\0\x00", Violation::NulCharacter { field: FIELD }),
            (b"\0\x0a\0\x01\xff\x00", Violation::IllFormedUtf8 { field: FIELD }),
            (b"\0\x0a\0\x01a\x00\0\x03\xed\xa0\x80\x00", Violation::IllFormedUtf8 { field: FIELD }),
            (b"\0\x0a\0\x01a\x00\0", Violation::Truncated { field: FIELD }),
        ] {
            assert_eq!(check(body), Err(error), "{body:x?}");
        }
    }

    #[test]
    fn subscribe_needs_its_fixed_flags() {
        for byte in [0x80, 0x81, 0x83, 0x8a, 0x8f] {
            let error = next_frame(&[byte, 0], FrameLimits { packet_bytes_max: 16 }).unwrap_err();
            assert_eq!(error.clause(), "MQTT-2.2.2-2");
        }
    }

    #[test]
    fn suback_follows_what_is_already_in_the_buffer() {
        let mut out = vec![0xd0, 0];
        let identifier = PacketIdentifier::new(10).unwrap();
        let reasons = [Reason::GrantedQos1, Reason::NotAuthorized];
        encode_suback(&mut out, Version::V3_1_1, identifier, reasons);
        assert_eq!(out, [0xd0, 0, 0x90, 4, 0, 10, 1, 0x80]);
        out.truncate(2);
        encode_suback(&mut out, Version::V5, identifier, reasons);
        assert_eq!(out, [0xd0, 0, 0x90, 5, 0, 10, 0, 1, 0x87]);
    }

    #[test]
    fn suback_of_many_filters_has_a_longer_remaining_length() {
        let mut out = Vec::new();
        let reasons = std::iter::repeat_n(Reason::Success, 5000);
        encode_suback(&mut out, Version::V3_1_1, PacketIdentifier::FIRST, reasons);
        assert_eq!(out[..5], [0x90, 0x8a, 0x27, 0, 1]);
        assert_eq!(out.len(), 5 + 5000);
    }

    #[test]
    fn return_codes_round_trip() {
        for byte in 0..=u8::MAX {
            let valid = matches!(byte, 0..=2 | 0x80);
            assert_eq!(SubackCode::from_byte(byte).map(SubackCode::byte), valid.then_some(byte));
            assert_eq!(
                SubackCode::from_byte(byte).map(|code| Reason::from(code).byte()),
                valid.then_some(byte)
            );
        }
    }

    #[test]
    fn every_options_byte_of_version_5_is_read_or_refused() {
        for value in 0..=u8::MAX {
            let packet = [&b"\x82\x07\0\x0a\0\0\x01a"[..], &[value]].concat();
            let frame = next_frame(&packet, FrameLimits { packet_bytes_max: 256 }).unwrap().unwrap();
            let valid = value & 0b11 != 3 && value >> 4 < 3;
            match decode(&frame, Version::V5) {
                Ok(decoded) => {
                    assert!(valid, "{value:#010b}");
                    let request = decoded.requests().next().unwrap();
                    assert_eq!(request.options.byte(request.qos), value);
                }
                Err(error) => {
                    assert!(!valid, "{value:#010b}");
                    assert_eq!(error, Violation::SubscriptionOptionsReserved { value });
                }
            }
        }
    }

    #[test]
    fn version_5_has_an_identifier_and_no_shared_subscription_without_own_messages() {
        let check = |body: &[u8]| {
            let packet = subscribe(body);
            let frame = next_frame(&packet, FrameLimits { packet_bytes_max: 256 }).unwrap().unwrap();
            decode(&frame, Version::V5).map(|decoded| decoded.identifier)
        };
        assert_eq!(check(b"\0\x0a\0\0\x01a\0"), Ok(None));
        assert_eq!(check(b"\0\x0a\x03\x0b\x80\x01\0\x01a\0"), Ok(Some(128)));
        assert_eq!(check(b"\0\x0a\0\0\x0a$share/g/a\0"), Ok(None));
        assert_eq!(check(b"\0\x0a\0\0\x0a$share/g/a\x04"), Err(Violation::SharedNoLocal));
        assert_eq!(check(b"\0\x0a\0"), Err(Violation::SubscribeEmpty));
        assert_eq!(check(b"\0\x0a"), Err(Violation::Truncated { field: "property length" }));
    }
}
