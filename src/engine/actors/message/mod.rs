//! An outgoing message, before it is encoded into packets.
//!
//! A [`route`] lists the message's destinations, and [`author`] names its publisher for live views.
//! A [`route_cache`] keeps routes, such as the [`publisher_route`] of each local publisher. Receivers share a
//! [`large_payload`].

pub mod author;
mod large_payload;
pub mod publisher_route;
pub mod route;
pub mod route_cache;

use std::sync::Arc;

use rookery_thresholds::Threshold;

pub use self::large_payload::LargePayload;
use crate::actors::address::slot::OutboxSlot;
use crate::domain::queue::once::PublishTag;
use crate::domain::queue::{QueueId, QueuedMessage};
use crate::domain::session::ClientName;
use crate::mqtt::frame::Frame;
use crate::mqtt::packet::publish::PublishRef;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// Payloads up to this size are copied into the connections' buffers; larger ones are shared and written vectored.
pub const COPIED_PAYLOAD_BYTES_MAX: Threshold = Threshold::new(2048, 4);

/// The payload of an outgoing message: borrowed from the read buffer while it is small, shared when it is not.
#[derive(Debug, Clone)]
pub enum OutgoingPayload<'a> {
    /// A small payload.
    Copied(&'a [u8]),
    /// A large payload.
    Shared(LargePayload),
}

impl<'a> OutgoingPayload<'a> {
    /// Shares `payload` if it is large: this is its only copy on this node.
    #[inline]
    pub fn new(payload: &'a [u8]) -> Self {
        if payload.len() > COPIED_PAYLOAD_BYTES_MAX.get() {
            Self::Shared(LargePayload::new(payload))
        } else {
            Self::Copied(payload)
        }
    }

    /// As [`Self::new`], but a large message is not copied again.
    pub fn of_queued(message: &'a Arc<QueuedMessage>) -> Self {
        if message.is_large() {
            Self::Shared(LargePayload::of_queued(Arc::clone(message)))
        } else {
            Self::new(&message.payload)
        }
    }

    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Copied(payload) => payload,
            Self::Shared(payload) => payload,
        }
    }
}

/// A raw PUBLISH packet that can be forwarded, without re-encoding, to subscribers that use the same topic name.
#[derive(Debug, Clone, Copy)]
pub struct ReceivedPacket<'a> {
    /// The whole packet.
    pub bytes: &'a [u8],
    /// Whether the packet uses the MQTT 5 format.
    pub has_properties: bool,
    /// The offset of the packet ID, if the packet has one.
    pub packet_identifier_at: usize,
}

impl<'a> ReceivedPacket<'a> {
    /// `None` if the packet must be re-encoded. `bytes` is the raw form of `frame`, and `packet` its decoded form.
    #[inline]
    pub fn new(
        bytes: &'a [u8],
        frame: &Frame<'_>,
        packet: &PublishRef<'_>,
        has_properties: bool,
    ) -> Option<Self> {
        // DUP and RETAIN must be clear. QoS 1 packets with properties are re-encoded to locate their expiry interval.
        let is_plain = frame.header.flags == packet.qos.bits() << 1
            && packet.topic_alias.is_none()
            && match packet.qos {
                QoS::AtMostOnce => true,
                QoS::AtLeastOnce => packet.properties.is_empty(),
                QoS::ExactlyOnce => false,
            };
        if !is_plain
            || packet.payload.len() > COPIED_PAYLOAD_BYTES_MAX.get()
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
    pub payload: OutgoingPayload<'a>,
    /// The properties, for MQTT 5 subscribers.
    pub properties: Properties<'a>,
    /// The QoS of the publish.
    pub qos: QoS,
    /// Whether the publish had RETAIN set and its topic supports retained messages.
    pub retain: bool,
    /// The publisher's connection, if it is on this node.
    pub publisher: Option<OutboxSlot>,
    /// The publisher's identity and client ID, which only live views receive.
    pub author: Option<&'a ClientName>,
    /// The raw packet, if it can be forwarded unchanged.
    pub received: Option<ReceivedPacket<'a>>,
    /// The deduplication tag of a persistent session's QoS 2 publish.
    pub tag: Option<&'a PublishTag>,
}

impl<'a> OutgoingMessage<'a> {
    /// A message without RETAIN that does not come from a connection of this node.
    #[inline]
    pub fn new(payload: &'a [u8], properties: Properties<'a>, qos: QoS) -> Self {
        let payload = OutgoingPayload::new(payload);
        Self {
            payload,
            properties,
            qos,
            retain: false,
            publisher: None,
            author: None,
            received: None,
            tag: None,
        }
    }
}

/// A message that is assigned directly, without a queue, to one member of a shared subscription.
#[derive(Debug, Clone, Copy)]
pub struct AssignedMessage<'a> {
    /// The ID of the shared subscription.
    pub group: QueueId,
    /// How many times the message has been reassigned to another member.
    pub hops: u8,
    /// The topic name that members receive.
    pub name: &'a str,
    pub message: &'a OutgoingMessage<'a>,
}
