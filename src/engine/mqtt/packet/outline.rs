//! Finds the topic and the payload of a PUBLISH without validating it.

use crate::mqtt::frame::read_variable_integer;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// Whether a packet that starts with this byte is a PUBLISH.
#[inline(always)]
pub const fn is_publish(first_byte: u8) -> bool {
    first_byte >> 4 == PacketType::Publish as u8
}

/// The fields of a PUBLISH that may be invalid or incomplete. Those that cannot be found are empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishOutline<'a> {
    pub qos: QoS,
    pub retain: bool,
    pub topic: &'a [u8],
    /// The part of the payload that is present.
    pub payload: &'a [u8],
    /// The size of the payload that the packet announces.
    pub payload_bytes: usize,
}

impl<'a> PublishOutline<'a> {
    /// Reads the PUBLISH, or the start of one, that `bytes` begin with.
    #[inline]
    pub fn read(bytes: &'a [u8], version: Version) -> Self {
        let mut outline = Self::default();
        let _is_incomplete = outline.fill(bytes, version).is_none();
        outline
    }

    #[inline(always)]
    fn fill(&mut self, bytes: &'a [u8], version: Version) -> Option<()> {
        let (first_byte, rest) = bytes.split_first()?;
        self.retain = first_byte & 1 != 0;
        self.qos = QoS::from_bits(first_byte >> 1 & 0b11)?;
        let (length, length_bytes) = read_variable_integer(rest).ok()??;
        let body = &rest[length_bytes..rest.len().min(length_bytes + length)];
        let (topic_length, rest) = body.split_first_chunk()?;
        let (topic, rest) = rest.split_at_checked(u16::from_be_bytes(*topic_length).into())?;
        self.topic = topic;
        let mut rest = rest.get(if self.qos.has_packet_identifier() { 2 } else { 0 }..)?;
        if version.has_properties() {
            let (properties_length, length_bytes) = read_variable_integer(rest).ok()??;
            rest = rest.get(length_bytes + properties_length..)?;
        }
        (self.payload, self.payload_bytes) = (rest, rest.len() + length - body.len());
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_prefix_of_a_packet_shows_its_properties_or_the_next_packet() {
        let packets = b"\x33\x0d\0\x01t\0\x07\x04\x03\0\x01Pxyz\xc0\0";
        for end in 0..=packets.len() {
            let outline = PublishOutline::read(&packets[..end], Version::V5);
            assert_eq!(outline.payload, &b"xyz"[..end.clamp(12, 15) - 12], "{end}");
            assert_eq!(outline.payload_bytes, if end < 12 { 0 } else { 3 }, "{end}");
            assert_eq!(outline.topic, &b"t"[..usize::from(end >= 5)], "{end}");
        }
        let whole = PublishOutline::read(packets, Version::V5);
        assert_eq!((whole.qos, whole.retain), (QoS::AtLeastOnce, true));
    }
}
