//! Detects bursts: consecutive QoS 0 PUBLISH packets that differ only in their payloads.
//!
//! All packets in a burst have the same route and permissions, so they can be forwarded as one block.

use crate::mqtt::frame::{FrameLimits, next_frame, read_variable_integer, variable_integer_size};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::version::Version;

/// PUBLISH with QoS 0, without DUP and RETAIN.
const FIRST_BYTE: u8 = (PacketType::Publish as u8) << 4;

/// A burst ends with the packet that reaches this size, so that it still fits well into the buffers of subscribers.
const FULL_BYTES: usize = 8 * 1024;

/// The conditions that every packet in a burst must meet.
#[derive(Clone, Copy, Debug)]
pub struct BurstPattern<'a> {
    /// A topic name that is known to be valid.
    pub topic: &'a str,
    /// The sender's protocol version. MQTT 5 packets must have no properties.
    pub version: Version,
    pub payload_bytes_max: usize,
    pub limits: FrameLimits,
}

impl BurstPattern<'_> {
    /// The size of the packet that `input` starts with, if it is complete and of this pattern.
    #[inline]
    fn packet_bytes(&self, input: &[u8]) -> Option<usize> {
        let [FIRST_BYTE, rest @ ..] = input else { return None };
        let (length, length_size) = read_variable_integer(rest).ok()??;
        let (name_length, rest) = rest.get(length_size..length_size + length)?.split_first_chunk()?;
        let (name, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*name_length)))?;
        let payload = if self.version.has_properties() { rest.strip_prefix(&[0])? } else { rest };
        let bytes = 1 + length_size + length;
        let fits = payload.len() <= self.payload_bytes_max && bytes <= self.limits.packet_bytes_max;
        let is_shortest = length_size == variable_integer_size(length);
        (fits && is_shortest && name == self.topic.as_bytes()).then_some(bytes)
    }
}

/// One or more valid packets that match a [`BurstPattern`], encoded exactly as the server would encode them.
#[derive(Clone, Copy, Debug)]
pub struct Burst<'a> {
    /// The concatenated packets.
    pub bytes: &'a [u8],
    /// The number of packets.
    pub count: u32,
}

impl<'a> Burst<'a> {
    /// Whether a packet that starts with this byte can belong to a burst.
    #[inline]
    pub fn may_start_with(byte: u8) -> bool {
        byte == FIRST_BYTE
    }

    /// The burst at the start of `input`. It ends before the first packet that does not match, or is incomplete or
    /// malformed; [`super::decode_next_packet`] then handles that packet and reports any error. Also returns the size
    /// of the burst's last packet.
    #[inline]
    pub fn read(input: &'a [u8], pattern: &BurstPattern<'_>) -> Option<(Self, usize)> {
        let (mut end, mut count, mut last_bytes) = (0, 0, 0);
        while end < FULL_BYTES
            && let Some(bytes) = pattern.packet_bytes(&input[end..])
        {
            end += bytes;
            count += 1;
            last_bytes = bytes;
        }
        (count > 0).then(|| (Self { bytes: &input[..end], count }, last_bytes))
    }

    /// The packets one by one.
    pub fn packets(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.bytes;
        std::iter::from_fn(move || {
            let frame = next_frame(rest, FrameLimits { packet_bytes_max: usize::MAX }).ok()??;
            rest.split_off(..frame.len)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATTERN: BurstPattern<'_> = BurstPattern {
        topic: "a",
        version: Version::V3_1_1,
        payload_bytes_max: 3,
        limits: FrameLimits { packet_bytes_max: 100 },
    };
    const EMPTY: &[u8] = b"\x30\x03\0\x01a";
    const FULL: &[u8] = b"\x30\x06\0\x01axyz";

    #[test]
    fn a_burst_ends_before_a_packet_that_differs_beyond_its_payload() {
        let others: [(&str, &[u8]); 10] = [
            ("RETAIN", b"\x31\x03\0\x01a"),
            ("QoS 1", b"\x32\x05\0\x01a\0\x01"),
            ("DUP", b"\x38\x03\0\x01a"),
            ("another topic", b"\x30\x03\0\x01b"),
            ("a longer topic", b"\x30\x04\0\x02ab"),
            ("a topic beyond the packet", b"\x30\x02\0\x01a"),
            ("a large payload", b"\x30\x07\0\x01awxyz"),
            ("a long form of the length", b"\x30\x83\0\0\x01a"),
            ("a length without end", b"\x30\xff\xff\xff\xff"),
            ("PINGREQ", b"\xc0\0"),
        ];
        for (name, other) in others {
            let input = [EMPTY, FULL, other, FULL].concat();
            let (burst, last_bytes) = Burst::read(&input, &PATTERN).unwrap();
            assert_eq!(last_bytes, FULL.len());
            assert_eq!((burst.count, burst.packets().collect()), (2, vec![EMPTY, FULL]), "{name}");
        }
    }

    #[test]
    fn a_packet_that_is_cut_or_over_the_limit_starts_none() {
        assert!((0..FULL.len()).all(|end| Burst::read(&FULL[..end], &PATTERN).is_none()));
        let limits = FrameLimits { packet_bytes_max: FULL.len() - 1 };
        assert!(Burst::read(FULL, &BurstPattern { limits, ..PATTERN }).is_none());
    }

    #[test]
    fn a_burst_ends_before_a_packet_with_properties() {
        let pattern = BurstPattern { version: Version::V5, ..PATTERN };
        let plain: &[u8] = b"\x30\x07\0\x01a\0xyz";
        for other in [b"\x30\x06\0\x01a\x02\x01\x01", EMPTY] {
            assert_eq!(Burst::read(&[plain, other].concat(), &pattern).unwrap().0.bytes, plain);
        }
    }

    #[test]
    fn burst_size_is_bounded() {
        assert_eq!(Burst::read(&FULL.repeat(FULL_BYTES), &PATTERN).unwrap().0.bytes.len(), FULL_BYTES);
    }
}
