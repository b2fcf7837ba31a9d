//! Packets: one file per family with decoding, encoding and tests.
//!
//! Decoding borrows from the frame and never allocates. Encoding appends to a buffer; when it fails, nothing
//! was appended.
//!
//! Reading order: [`connect`], [`publish`] with [`burst`] and [`outline`], [`acknowledge`], [`subscribe`],
//! [`unsubscribe`], [`control`].

use crate::mqtt::frame::Frame;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

pub mod connect;
pub mod outline;
pub mod publish;

pub mod acknowledge;
pub mod burst;
pub mod control;
pub mod subscribe;
pub mod unsubscribe;

use acknowledge::Acknowledgement;
use control::DisconnectRef;
use publish::PublishRef;
use subscribe::SubscribeRef;
use unsubscribe::UnsubscribeRef;

/// A packet that a client sends after CONNECT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientPacket<'a> {
    Publish(PublishRef<'a>),
    /// Acknowledges a message that the server sent with QoS 1.
    Puback(Acknowledgement),
    /// The client has received a QoS 2 message.
    Pubrec(Acknowledgement),
    /// The client's response to the server's PUBREC.
    Pubrel(Acknowledgement),
    /// Ends the delivery of a message that the server sent with QoS 2.
    Pubcomp(Acknowledgement),
    Subscribe(SubscribeRef<'a>),
    Unsubscribe(UnsubscribeRef<'a>),
    Pingreq,
    /// Ends the connection, and discards the last will unless the reason code requests it.
    Disconnect(DisconnectRef),
    /// MQTT 5 only. Always unexpected, because enhanced authentication is not supported.
    Auth,
}

/// Decodes any client packet after the first. For the first, use [`connect::decode_first`].
///
/// # Errors
/// A protocol violation, which closes the connection. This includes [`Violation::SecondConnect`], and
/// [`Violation::WrongDirection`] for packets that only servers send.
#[inline]
pub fn decode_client_packet<'a>(frame: &Frame<'a>, version: Version) -> Result<ClientPacket<'a>, Violation> {
    decode_next_packet(frame, version, "")
}

/// Like [`decode_client_packet`], but skips topic validation for `known_topic`, which an earlier PUBLISH has used.
///
/// # Errors
/// As [`decode_client_packet`].
#[inline]
pub fn decode_next_packet<'a>(
    frame: &Frame<'a>,
    version: Version,
    known_topic: &'a str,
) -> Result<ClientPacket<'a>, Violation> {
    if version.has_properties() {
        frame.check_shortest_length()?;
    }
    let packet_type = frame.header.packet_type;
    match packet_type {
        PacketType::Publish => publish::decode(frame, version, known_topic).map(ClientPacket::Publish),
        PacketType::Puback => acknowledge::decode(frame, version).map(ClientPacket::Puback),
        PacketType::Pubrec => acknowledge::decode(frame, version).map(ClientPacket::Pubrec),
        PacketType::Pubrel => acknowledge::decode(frame, version).map(ClientPacket::Pubrel),
        PacketType::Pubcomp => acknowledge::decode(frame, version).map(ClientPacket::Pubcomp),
        PacketType::Subscribe => subscribe::decode(frame, version).map(ClientPacket::Subscribe),
        PacketType::Unsubscribe => unsubscribe::decode(frame, version).map(ClientPacket::Unsubscribe),
        PacketType::Pingreq => control::decode_empty(frame).map(|()| ClientPacket::Pingreq),
        PacketType::Disconnect => control::decode_disconnect(frame, version).map(ClientPacket::Disconnect),
        PacketType::Auth => control::decode_auth(frame, version).map(|()| ClientPacket::Auth),
        PacketType::Connect => Err(Violation::SecondConnect),
        PacketType::Pingresp => {
            control::decode_empty(frame).and(Err(Violation::WrongDirection { packet_type }))
        }
        PacketType::Connack | PacketType::Suback | PacketType::Unsuback => {
            Err(Violation::WrongDirection { packet_type })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::mqtt::frame::{FrameLimits, next_frame};
    use crate::mqtt::qos::PacketIdentifier;
    use crate::mqtt::reason::Reason;

    fn decode(bytes: &[u8]) -> Result<ClientPacket<'_>, Violation> {
        let frame = next_frame(bytes, FrameLimits { packet_bytes_max: 1024 })?.unwrap();
        decode_client_packet(&frame, Version::V3_1_1)
    }

    #[test]
    fn second_connect_is_a_violation_whatever_it_holds() {
        assert_eq!(decode(&[0x10, 0]), Err(Violation::SecondConnect));
    }

    #[test]
    fn packets_of_a_server_are_violations() {
        for (byte, packet_type) in
            [(0x20, PacketType::Connack), (0x90, PacketType::Suback), (0xb0, PacketType::Unsuback)]
        {
            for bytes in [&[byte, 0][..], &[byte, 2, 0, 0], &[byte, 3, 0, 1, 0]] {
                assert_eq!(decode(bytes), Err(Violation::WrongDirection { packet_type }), "{bytes:x?}");
            }
        }
        let packet_type = PacketType::Pingresp;
        assert_eq!(decode(&[0xd0, 0]), Err(Violation::WrongDirection { packet_type }));
        assert_eq!(decode(&[0xd0, 1, 0]), Err(Violation::TrailingBytes { packet_type, bytes: 1 }));
    }

    #[test]
    fn version_5_has_auth_and_lengths_in_their_shortest_form_only() {
        assert_eq!(decode(&[0xf0, 0]), Err(Violation::ReservedPacketType { packet_type: 15 }));
        let decode_5 = |bytes: &[u8]| {
            let frame = next_frame(bytes, FrameLimits { packet_bytes_max: 1024 }).unwrap().unwrap();
            decode_client_packet(&frame, Version::V5).map(|packet| packet == ClientPacket::Auth)
        };
        assert_eq!(decode_5(&[0xf0, 0]), Ok(true));
        assert_eq!(decode(&[0xc0, 0x80, 0]), Ok(ClientPacket::Pingreq));
        assert_eq!(decode_5(&[0xc0, 0x80, 0]), Err(Violation::RemainingLengthNotMinimal));
    }

    #[test]
    fn every_accepted_type_is_dispatched() {
        assert_eq!(decode(&[0xc0, 0]), Ok(ClientPacket::Pingreq));
        assert_eq!(decode(&[0xe0, 0]), Ok(ClientPacket::Disconnect(DisconnectRef::default())));
        let packet_identifier = PacketIdentifier::new(0x1234).unwrap();
        let acknowledgement = Acknowledgement { packet_identifier, reason: Reason::Success };
        assert_eq!(decode(&[0x40, 2, 0x12, 0x34]), Ok(ClientPacket::Puback(acknowledgement)));
        assert_eq!(decode(&[0x50, 2, 0x12, 0x34]), Ok(ClientPacket::Pubrec(acknowledgement)));
        assert_eq!(decode(&[0x62, 2, 0x12, 0x34]), Ok(ClientPacket::Pubrel(acknowledgement)));
        assert_eq!(decode(&[0x70, 2, 0x12, 0x34]), Ok(ClientPacket::Pubcomp(acknowledgement)));
        assert_matches!(decode(&[0x30, 3, 0, 1, b't']), Ok(ClientPacket::Publish(_)));
        assert_matches!(decode(&[0x82, 6, 0, 1, 0, 1, b'#', 1]), Ok(ClientPacket::Subscribe(_)));
        assert_matches!(decode(&[0xa2, 5, 0, 1, 0, 1, b'#']), Ok(ClientPacket::Unsubscribe(_)));
    }
}
