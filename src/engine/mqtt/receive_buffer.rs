//! Splits the bytes that a server sends into packets, for our own clients: the CLI, the bridge and the live view.

use bytes::{Buf as _, Bytes, BytesMut};

use crate::mqtt::client_side::{ServerPacket, decode_server_packet};
use crate::mqtt::frame::{FixedHeader, Frame, FrameLimits, next_frame};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

/// Free space in the buffer before each read.
const READ_BYTES: usize = 64 * 1024;

/// The body of a CONNACK before MQTT 5: flags and return code.
const OLD_CONNACK_BYTES: usize = 2;

/// Bytes that a client has read and not yet handled.
pub struct ReceiveBuffer {
    bytes: BytesMut,
    limits: FrameLimits,
}

/// One complete packet from a server, not yet decoded.
#[derive(Debug)]
pub struct ServerFrame {
    header: FixedHeader,
    body: Bytes,
    len: usize,
}

impl ReceiveBuffer {
    /// An empty buffer that refuses packets above `limits`.
    pub fn new(limits: FrameLimits) -> Self {
        Self { bytes: BytesMut::new(), limits }
    }

    /// The buffer to append the next read to.
    pub fn for_reading(&mut self) -> &mut BytesMut {
        self.bytes.reserve(READ_BYTES);
        &mut self.bytes
    }

    /// The bytes that are not part of a packet taken so far.
    pub fn pending(&self) -> &[u8] {
        &self.bytes
    }

    /// Removes the next packet, if it is complete.
    ///
    /// # Errors
    /// As [`next_frame`].
    pub fn take(&mut self) -> Result<Option<ServerFrame>, Violation> {
        let Some(Frame { header, body, len }) = next_frame(&self.bytes, self.limits)? else {
            return Ok(None);
        };
        let body_bytes = body.len();
        self.bytes.advance(len - body_bytes);
        Ok(Some(ServerFrame { header, body: self.bytes.split_to(body_bytes).freeze(), len }))
    }
}

impl ServerFrame {
    /// The type, which is known without decoding.
    pub fn packet_type(&self) -> PacketType {
        self.header.packet_type
    }

    /// The packet without its fixed header. Decoded fields are slices of these bytes.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Whether this is a CONNACK from a server that does not speak `version`.
    pub fn is_older_than(&self, version: Version) -> bool {
        version.has_properties()
            && self.packet_type() == PacketType::Connack
            && self.body.len() == OLD_CONNACK_BYTES
    }

    /// Decodes the packet. A server without MQTT 5 refuses that version with a 3.1.1 CONNACK, which is accepted too.
    ///
    /// # Errors
    /// When the packet is malformed.
    pub fn decode(&self, version: Version) -> Result<ServerPacket<'_>, Violation> {
        let version = if self.is_older_than(version) { Version::V3_1_1 } else { version };
        decode_server_packet(&Frame { header: self.header, body: &self.body, len: self.len }, version)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::mqtt::reason::Reason;

    #[test]
    fn a_packet_is_taken_once_it_is_complete() {
        let mut buffer = ReceiveBuffer::new(FrameLimits { packet_bytes_max: 16 });
        buffer.for_reading().extend_from_slice(&[0x20, 2, 0]);
        assert!(buffer.take().unwrap().is_none());
        buffer.for_reading().extend_from_slice(&[1, 0x30, 100]);
        let connack = buffer.take().unwrap().unwrap();
        let decoded = connack.decode(Version::V5);
        assert_matches!(
            decoded,
            Ok(ServerPacket::Connack { reason: Reason::UnsupportedProtocolVersion, .. })
        );
        assert_matches!(buffer.take(), Err(Violation::PacketTooLarge { .. }));
    }
}
