//! An outgoing message, before it is encoded into packets.
//!
//! Its [`route`] says where it goes.

pub mod route;

use std::sync::Arc;

use crate::actors::address::slot::OutboxSlot;
use crate::domain::queue::QueueId;
use crate::domain::queue::once::PublishTag;
use crate::mqtt::frame::Frame;
use crate::mqtt::packet::publish::PublishRef;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// Payloads up to this size are copied into the connections' buffers; larger ones are shared and written vectored.
pub const COPIED_PAYLOAD_BYTES_MAX: usize = 2048;

/// The payload of an outgoing message: borrowed from the read buffer while it is small, shared when it is not.
#[derive(Debug, Clone)]
pub enum OutgoingPayload<'a> {
    /// A small payload.
    Copied(&'a [u8]),
    /// A large payload.
    Shared(Arc<[u8]>),
}

impl<'a> OutgoingPayload<'a> {
    /// Shares `payload` if it is large: this is its only copy on this node.
    #[inline]
    pub fn new(payload: &'a [u8]) -> Self {
        if payload.len() > COPIED_PAYLOAD_BYTES_MAX {
            Self::Shared(Arc::from(payload))
        } else {
            Self::Copied(payload)
        }
    }

    /// The payload itself.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Copied(payload) => payload,
            Self::Shared(payload) => payload,
        }
    }
}

/// A PUBLISH as the client sent it, if subscribers that use the same topic name get the same bytes: nothing has to be
/// encoded for them.
#[derive(Debug, Clone, Copy)]
pub struct ReceivedPacket<'a> {
    /// All of it.
    pub bytes: &'a [u8],
    /// Whether it is of MQTT 5.
    pub has_properties: bool,
    /// Where its packet identifier is, if it has one.
    pub packet_identifier_at: usize,
}

impl<'a> ReceivedPacket<'a> {
    /// `bytes` are those of `frame`, from which `packet` was decoded.
    #[inline]
    pub fn new(
        bytes: &'a [u8],
        frame: &Frame<'_>,
        packet: &PublishRef<'_>,
        has_properties: bool,
    ) -> Option<Self> {
        // The flags are those of the QoS alone, and only QoS 1 needs to know where an expiry interval is.
        let is_plain = frame.header.flags == packet.qos.bits() << 1
            && packet.topic_alias.is_none()
            && match packet.qos {
                QoS::AtMostOnce => true,
                QoS::AtLeastOnce => packet.properties.is_empty(),
                QoS::ExactlyOnce => false,
            };
        if !is_plain
            || packet.payload.len() > COPIED_PAYLOAD_BYTES_MAX
            || frame.check_shortest_length().is_err()
        {
            return None;
        }
        let packet_identifier_at = frame.len - frame.body.len() + 2 + packet.topic.len();
        Some(Self { bytes, has_properties, packet_identifier_at })
    }
}

/// An outgoing message.
#[derive(Debug, Clone)]
pub struct OutgoingMessage<'a> {
    /// Its payload.
    pub payload: OutgoingPayload<'a>,
    /// Its properties, for MQTT 5 subscribers.
    pub properties: Properties<'a>,
    /// The QoS with which it was published.
    pub qos: QoS,
    /// Whether it was published with RETAIN, to a topic on which that counts.
    pub retain: bool,
    /// The connection that it came from, if that is on this node.
    pub publisher: Option<OutboxSlot>,
    /// The packet that it came in.
    pub received: Option<ReceivedPacket<'a>>,
    /// If a persistent session publishes it with QoS 2, and may repeat it.
    pub tag: Option<&'a PublishTag>,
}

impl<'a> OutgoingMessage<'a> {
    /// A message without RETAIN that does not come from a connection of this node.
    #[inline]
    pub fn new(payload: &'a [u8], properties: Properties<'a>, qos: QoS) -> Self {
        let payload = OutgoingPayload::new(payload);
        Self { payload, properties, qos, retain: false, publisher: None, received: None, tag: None }
    }
}

/// A message for one member of a group that does not get it through a queue.
#[derive(Debug, Clone, Copy)]
pub struct DealtMessage<'a> {
    /// The group.
    pub group: QueueId,
    /// How many members have passed it on.
    pub hops: u8,
    /// The name under which members get it.
    pub name: &'a str,
    /// The message.
    pub message: &'a OutgoingMessage<'a>,
}
