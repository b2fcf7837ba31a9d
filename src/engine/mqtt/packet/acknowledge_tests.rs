//! Acknowledgements: decoding, violations, short and long forms.

use super::{Acknowledgement, decode, encode_acknowledgement, encode_puback, encode_unsuback};
use crate::mqtt::frame::{FrameLimits, next_frame};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::PacketIdentifier;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

const TYPES: [PacketType; 4] =
    [PacketType::Puback, PacketType::Pubrec, PacketType::Pubrel, PacketType::Pubcomp];

fn check(input: &[u8], version: Version) -> Result<Acknowledgement, Violation> {
    decode(&next_frame(input, FrameLimits { packet_bytes_max: 64 })?.unwrap(), version)
}

#[test]
fn pubacks_without_a_reason_are_the_same_in_every_version() {
    for number in [1, 255, 256, u16::MAX] {
        let packet_identifier = PacketIdentifier::new(number).unwrap();
        let mut out = Vec::new();
        encode_puback(&mut out, packet_identifier);
        for version in [Version::V3_1, Version::V3_1_1, Version::V5] {
            let expected = Acknowledgement { packet_identifier, reason: Reason::Success };
            assert_eq!(check(&out, version), Ok(expected));
            let mut same = Vec::new();
            encode_acknowledgement(
                &mut same,
                version,
                PacketType::Puback,
                packet_identifier,
                Reason::Success,
            );
            assert_eq!(same, out);
        }
    }
}

#[test]
fn malformed_pubacks_are_violations() {
    let packet_type = PacketType::Puback;
    for version in [Version::V3_1_1, Version::V5] {
        let truncated = Violation::Truncated { field: "packet identifier" };
        assert_eq!(check(&[0x40, 0], version), Err(truncated));
        assert_eq!(check(&[0x40, 1, 0], version), Err(truncated));
        assert_eq!(check(&[0x40, 2, 0, 0], version), Err(Violation::PacketIdentifierZero { packet_type }));
    }
    let error = Violation::TrailingBytes { packet_type, bytes: 1 };
    assert_eq!(check(&[0x40, 3, 0, 1, 0], Version::V3_1_1), Err(error));
    assert_eq!(check(&[0x40, 5, 0, 1, 0, 0, 7], Version::V5), Err(error));
}

#[test]
fn reasons_travel_in_version_5_only() {
    let packet_identifier = PacketIdentifier::new(0x0102).unwrap();
    for packet_type in TYPES {
        for reason in (0..=u8::MAX).filter_map(Reason::from_byte).filter(|it| it.is_allowed_in(packet_type)) {
            let mut out = Vec::new();
            encode_acknowledgement(&mut out, Version::V5, packet_type, packet_identifier, reason);
            assert_eq!(out.len(), if reason == Reason::Success { 4 } else { 5 });
            assert_eq!(check(&out, Version::V5), Ok(Acknowledgement { packet_identifier, reason }));
            out.clear();
            encode_acknowledgement(&mut out, Version::V3_1_1, packet_type, packet_identifier, reason);
            assert_eq!(out, [packet_type.first_byte(), 2, 1, 2]);
        }
    }
}

#[test]
fn reason_strings_and_user_properties_are_read_over() {
    let reason = Reason::QuotaExceeded;
    let packet_identifier = PacketIdentifier::FIRST;
    for packet in [
        &b"\x40\x03\0\x01\x97"[..],
        b"\x40\x04\0\x01\x97\0",
        b"\x40\x08\0\x01\x97\x04\x1f\0\x01x",
        b"\x40\x0f\0\x01\x97\x0b\x26\0\x01a\0\0\x1f\0\x02xy",
    ] {
        assert_eq!(
            check(packet, Version::V5),
            Ok(Acknowledgement { packet_identifier, reason }),
            "{packet:x?}"
        );
    }
}

#[test]
fn reasons_of_other_packets_are_violations() {
    for (packet_type, code) in [
        (PacketType::Puback, 0x92),
        (PacketType::Pubrec, 0x01),
        (PacketType::Pubrel, 0x10),
        (PacketType::Pubcomp, 0x87),
        (PacketType::Puback, 0x7f),
    ] {
        let error = Violation::ReasonReserved { packet_type, code };
        assert_eq!(check(&[packet_type.first_byte(), 3, 0, 1, code], Version::V5), Err(error));
    }
}

#[test]
fn unsuback_has_reasons_in_version_5() {
    let packet_identifier = PacketIdentifier::new(0x0102).unwrap();
    let reasons = [Reason::Success, Reason::NoSubscriptionExisted];
    let mut out = Vec::new();
    encode_unsuback(&mut out, Version::V3_1_1, packet_identifier, reasons);
    assert_eq!(out, [0xb0, 2, 1, 2]);
    out.clear();
    encode_unsuback(&mut out, Version::V5, packet_identifier, reasons);
    assert_eq!(out, [0xb0, 5, 1, 2, 0, 0, 0x11]);
}
