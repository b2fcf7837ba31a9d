//! Framing: parses the fixed header (MQTT 2.2), and splits received bytes into packets.
//!
//! Everything that can be refused from the fixed header alone is refused before a body byte arrives, so a
//! peer that announces a huge packet never makes the reader hold memory for it.

use crate::mqtt::encode_error::EncodeError;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::violation::Violation;

/// Largest remaining length that the four-byte encoding can express, in bytes (MQTT 2.2.3).
pub const REMAINING_LENGTH_MAX: usize = 268_435_455;

/// Longest fixed header: one byte of type and flags, four bytes of remaining length.
pub const FIXED_HEADER_BYTES_MAX: usize = 5;

/// First byte of a packet, checked: a known type, and the flags that the type must have. The flags of a
/// PUBLISH are checked when it is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FixedHeader {
    /// Type of the packet.
    pub packet_type: PacketType,
    /// Bits 3 to 0.
    pub flags: u8,
}

impl FixedHeader {
    /// Parses the first byte.
    ///
    /// # Errors
    /// [`Violation::ReservedPacketType`], [`Violation::ReservedFlags`].
    #[inline]
    pub fn from_byte(byte: u8) -> Result<Self, Violation> {
        let bits = byte >> 4;
        let flags = byte & 0x0f;
        let Some(packet_type) = PacketType::from_bits(bits) else {
            return Err(Violation::ReservedPacketType { packet_type: bits });
        };
        if packet_type != PacketType::Publish && flags != packet_type.fixed_flags() {
            return Err(Violation::ReservedFlags { packet_type, flags });
        }
        Ok(Self { packet_type, flags })
    }
}

/// Limits of the reader. They change during a connection: small before CONNECT is accepted, larger
/// afterwards (U-M10).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameLimits {
    /// Largest packet including its fixed header, in bytes. A larger one is a violation.
    pub packet_bytes_max: usize,
}

/// One complete packet, borrowed from the received bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Type and flags.
    pub header: FixedHeader,
    /// Everything after the fixed header.
    pub body: &'a [u8],
    /// Length of the whole packet: how many bytes of the input it took.
    pub len: usize,
}

impl Frame<'_> {
    /// Rejects a remaining length that is not minimally encoded, as MQTT 5 requires. MQTT 3.1.1 permits longer forms,
    /// and some clients use them because they reserve a fixed number of bytes.
    ///
    /// # Errors
    /// [`Violation::RemainingLengthNotMinimal`].
    pub fn check_shortest_length(&self) -> Result<(), Violation> {
        let length = self.body.len();
        if self.len == 1 + variable_integer_size(length) + length {
            Ok(())
        } else {
            Err(Violation::RemainingLengthNotMinimal)
        }
    }
}

/// A fixed header that has arrived completely.
struct FrameHead {
    header: FixedHeader,
    head_bytes: usize,
    total_bytes: usize,
}

/// Returns the first packet in `input`.
///
/// Returns `None` while it is incomplete; [`packet_bytes_needed`] then tells how many bytes it will take.
///
/// # Errors
/// Any violation in the fixed header, as soon as it can be detected. An oversized packet is rejected without waiting
/// for its body.
#[inline]
pub fn next_frame(input: &[u8], limits: FrameLimits) -> Result<Option<Frame<'_>>, Violation> {
    let Some(head) = read_head(input, limits)? else { return Ok(None) };
    Ok(input.get(head.head_bytes..head.total_bytes).map(|body| Frame {
        header: head.header,
        body,
        len: head.total_bytes,
    }))
}

/// Length of the packet that `input` starts with, fixed header included, or `None` while the header itself
/// is incomplete. Never above the limit, so the reader may reserve this much.
///
/// # Errors
/// As [`next_frame`].
#[inline]
pub fn packet_bytes_needed(input: &[u8], limits: FrameLimits) -> Result<Option<usize>, Violation> {
    Ok(read_head(input, limits)?.map(|head| head.total_bytes))
}

#[inline]
fn read_head(input: &[u8], limits: FrameLimits) -> Result<Option<FrameHead>, Violation> {
    let Some((first, length_bytes)) = input.split_first() else { return Ok(None) };
    let header = FixedHeader::from_byte(*first)?;
    let Some((remaining_length, length_size)) = read_variable_integer(length_bytes)? else {
        return Ok(None);
    };
    let head_bytes = 1 + length_size;
    let total_bytes = head_bytes + remaining_length;
    if total_bytes > limits.packet_bytes_max {
        return Err(Violation::PacketTooLarge { announced: total_bytes, max: limits.packet_bytes_max });
    }
    Ok(Some(FrameHead { header, head_bytes, total_bytes }))
}

/// Reads a remaining length, or another variable byte integer, and its size in bytes; `None` while it is incomplete.
#[inline]
pub(in crate::mqtt) fn read_variable_integer(input: &[u8]) -> Result<Option<(usize, usize)>, Violation> {
    let mut value = 0_usize;
    for (index, byte) in input.iter().take(4).enumerate() {
        value |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((value, index + 1)));
        }
    }
    if input.len() < 4 { Ok(None) } else { Err(Violation::RemainingLengthTooLong) }
}

/// Size of an encoded remaining length, or of another variable byte integer, 1 to 4 bytes.
#[inline]
pub const fn variable_integer_size(value: usize) -> usize {
    match value {
        0..=0x7f => 1,
        0x80..=0x3fff => 2,
        0x4000..=0x1f_ffff => 3,
        _ => 4,
    }
}

/// Appends a fixed header and the length of the field after it.
///
/// # Errors
/// [`EncodeError::PacketTooLong`]; `out` is left unchanged.
#[inline]
pub(in crate::mqtt) fn put_fixed_header(
    out: &mut Vec<u8>,
    first_byte: u8,
    remaining_length: usize,
    field_length: u16,
) -> Result<(), EncodeError> {
    if remaining_length > REMAINING_LENGTH_MAX {
        return Err(EncodeError::PacketTooLong { bytes: remaining_length, max: REMAINING_LENGTH_MAX });
    }
    let ([first, a, b, c, d], head_bytes) = fixed_header(first_byte, remaining_length);
    let mut head = [first, a, b, c, d, 0, 0];
    head[head_bytes..head_bytes + 2].copy_from_slice(&field_length.to_be_bytes());
    // A fixed-size copy is inlined, which avoids a call to `memcpy`.
    let end = out.len() + head_bytes + 2;
    out.extend_from_slice(&head);
    out.truncate(end);
    Ok(())
}

/// A fixed header and its size in bytes, for a remaining length within the maximum.
#[inline]
fn fixed_header(first_byte: u8, remaining_length: usize) -> ([u8; FIXED_HEADER_BYTES_MAX], usize) {
    let last = |index: usize| (remaining_length >> (7 * index) & 0x7f) as u8;
    let more = |index: usize| last(index) | 0x80;
    match variable_integer_size(remaining_length) {
        1 => ([first_byte, last(0), 0, 0, 0], 2),
        2 => ([first_byte, more(0), last(1), 0, 0], 3),
        3 => ([first_byte, more(0), more(1), last(2), 0], 4),
        _ => ([first_byte, more(0), more(1), more(2), last(3)], 5),
    }
}

/// The bytes of a variable byte integer of at most [`REMAINING_LENGTH_MAX`].
pub(in crate::mqtt) fn variable_integer(value: usize) -> impl Iterator<Item = u8> {
    let (head, head_bytes) = fixed_header(0, value);
    head.into_iter().take(head_bytes).skip(1)
}

/// Puts the fixed header in front of the body that was appended to `out` from `start` on. For the rare
/// packets whose length is not known before they are written; the move costs one copy of the body.
///
/// # Errors
/// [`EncodeError::PacketTooLong`]. The body is removed from `out`.
pub(in crate::mqtt) fn prepend_fixed_header(
    out: &mut Vec<u8>,
    start: usize,
    first_byte: u8,
) -> Result<(), EncodeError> {
    let bytes = out.len() - start;
    if bytes > REMAINING_LENGTH_MAX {
        out.truncate(start);
        return Err(EncodeError::PacketTooLong { bytes, max: REMAINING_LENGTH_MAX });
    }
    let (head, head_bytes) = fixed_header(first_byte, bytes);
    out.splice(start..start, head.into_iter().take(head_bytes));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: FrameLimits = FrameLimits { packet_bytes_max: 1 << 20 };
    const PUBLISH: u8 = 0x30;

    #[test]
    fn cuts_one_packet_and_leaves_the_next() {
        let frame = next_frame(&[0xc0, 0, 0xe0, 0], LIMITS).unwrap().unwrap();
        assert_eq!(frame.header, FixedHeader { packet_type: PacketType::Pingreq, flags: 0 });
        assert_eq!((frame.body, frame.len), (&[][..], 2));
    }

    #[test]
    fn every_prefix_of_a_packet_is_incomplete_and_tells_its_length_once_known() {
        let mut packet = vec![PUBLISH, 0x80, 0x01];
        packet.resize(3 + 128, b'x');
        for end in 0..packet.len() {
            assert_eq!(next_frame(&packet[..end], LIMITS), Ok(None), "prefix of {end} bytes");
            let needed = packet_bytes_needed(&packet[..end], LIMITS).unwrap();
            assert_eq!(needed, (end >= 3).then_some(131), "prefix of {end} bytes");
        }
        assert_eq!(next_frame(&packet, LIMITS).unwrap().unwrap().len, 131);
    }

    #[test]
    fn packet_over_the_limit_is_refused_from_its_header_alone() {
        let announced = REMAINING_LENGTH_MAX + 5;
        let limits = FrameLimits { packet_bytes_max: 4096 };
        let error = Violation::PacketTooLarge { announced, max: 4096 };
        assert_eq!(next_frame(&[0x10, 0xff, 0xff, 0xff, 0x7f], limits), Err(error));
        assert_eq!(packet_bytes_needed(&[0x10, 0xff, 0xff, 0xff, 0x7f], limits), Err(error));
    }

    #[test]
    fn limit_counts_the_whole_packet() {
        let limits = FrameLimits { packet_bytes_max: 130 };
        assert_eq!(next_frame(&[PUBLISH, 127], limits), Ok(None));
        assert_eq!(packet_bytes_needed(&[PUBLISH, 127], limits), Ok(Some(129)));
        let error = Violation::PacketTooLarge { announced: 131, max: 130 };
        assert_eq!(next_frame(&[PUBLISH, 0x80, 1], limits), Err(error));
    }

    #[test]
    fn remaining_length_of_five_bytes_is_refused() {
        for input in [&[PUBLISH, 0x80, 0x80, 0x80, 0x80][..], &[PUBLISH, 0xff, 0xff, 0xff, 0xff, 0x01]] {
            assert_eq!(next_frame(input, LIMITS), Err(Violation::RemainingLengthTooLong), "{input:x?}");
        }
    }

    #[test]
    fn longer_forms_of_a_remaining_length_are_read_and_told_from_the_shortest() {
        for (input, length) in [
            (&[PUBLISH, 0x80, 0x00][..], 0),
            (&[PUBLISH, 0x80, 0x80, 0x00], 0),
            (&[PUBLISH, 0x82, 0x80, 0x80, 0x00, 7, 7], 2),
        ] {
            let frame = next_frame(input, LIMITS).unwrap().unwrap();
            assert_eq!((frame.body.len(), frame.len), (length, input.len()), "{input:x?}");
            assert_eq!(
                frame.check_shortest_length(),
                Err(Violation::RemainingLengthNotMinimal),
                "{input:x?}"
            );
        }
        let long = [&[PUBLISH, 0x80, 0x01][..], &[7; 128]].concat();
        for input in [&[PUBLISH, 0][..], &[PUBLISH, 1, 7], &long] {
            assert_eq!(next_frame(input, LIMITS).unwrap().unwrap().check_shortest_length(), Ok(()));
        }
    }

    #[test]
    fn every_first_byte_is_a_known_type_with_its_flags_or_a_violation() {
        for byte in 0..=u8::MAX {
            let (bits, flags) = (byte >> 4, byte & 0x0f);
            let expected_flags = if matches!(bits, 6 | 8 | 10) { 2 } else { 0 };
            match FixedHeader::from_byte(byte) {
                Ok(header) => {
                    assert_eq!((header.packet_type as u8, header.flags), (bits, flags));
                    assert!(bits == 3 || flags == expected_flags, "{byte:#x}");
                }
                Err(Violation::ReservedPacketType { packet_type }) => assert_eq!(packet_type, 0),
                Err(error) => {
                    assert_eq!(error.clause(), "MQTT-2.2.2-2");
                    assert!(bits != 3 && flags != expected_flags, "{byte:#x}");
                }
            }
        }
    }

    #[test]
    fn remaining_length_round_trips_at_every_boundary() {
        for length in [0, 1, 127, 128, 16_383, 16_384, 2_097_151, 2_097_152, REMAINING_LENGTH_MAX] {
            let mut out = Vec::new();
            put_fixed_header(&mut out, PUBLISH, length, 0x0102).unwrap();
            let size = variable_integer_size(length);
            assert_eq!(read_variable_integer(&out[1..]), Ok(Some((length, size))));
            assert_eq!(out[1 + size..], [1, 2]);
        }
        let mut out = Vec::new();
        assert!(put_fixed_header(&mut out, PUBLISH, REMAINING_LENGTH_MAX + 1, 0).is_err());
        assert!(out.is_empty());
    }
}
