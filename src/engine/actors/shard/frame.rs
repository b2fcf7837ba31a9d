//! Encoded PUBLISH packets, shared by every subscriber that gets the same bytes.

use std::sync::Arc;

use super::backpressure::weight::share_of;
use super::wheel::TICK_MS;
use crate::actors::message::route::PacketOptions;
use crate::actors::message::{
    AssignedMessage, LargePayload, OutgoingMessage, OutgoingPayload, ReceivedPacket,
};
use crate::actors::space::shared_subscriptions::ConnectedMember;
use crate::domain::queue::QueueId;
use crate::domain::subscription::SubscriptionOptions;
use crate::domain::window::WindowMessage;
use crate::mqtt::packet::publish::{
    SentProperties, TemplateOffsets, encode_publish_head_template, encode_publish_template,
};
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// The bits in which the first byte of a PUBLISH differs between QoS 1 and QoS 2.
const EXACTLY_ONCE: u8 = (QoS::AtLeastOnce.bits() ^ QoS::ExactlyOnce.bits()) << 1;

/// The RETAIN bit in the first byte of a PUBLISH.
const RETAIN_FLAG: u8 = 0x01;

/// A large payload, shared; `None` when the payload is inside the encoded bytes.
pub type SharedPayload = Option<LargePayload>;

/// An encoded QoS 1 or 2 PUBLISH with a placeholder packet ID. Each session writes its own ID when it copies the head
/// (MQTT-2.3.1-4).
#[derive(Debug, Clone)]
pub struct AcknowledgedFrame {
    /// Fixed header, topic, packet identifier, properties and, if it is small, the payload.
    pub head: Arc<[u8]>,
    /// The payload, if it is large.
    pub payload: SharedPayload,
    /// Where the two bytes of the packet identifier are in `head`.
    pub packet_identifier_at: u32,
    /// The offset of the message expiry interval (seconds) in `head`; 0 if it has none.
    expiry_at: u32,
    /// The message expiry interval. It also applies to receivers whose packets have no properties.
    pub(super) expiry_s: Option<u32>,
    /// The shard's tick from which the expiry interval counts.
    since_tick: u32,
    /// The bits to flip in the first byte when sending, because `head` is always encoded with QoS 1.
    pub(super) flags: u8,
    /// Set if the message is never redelivered within a connection, although it has no RETAIN flag.
    pub is_sent_once: bool,
    /// Set for a shared subscription without a queue: how often the message was reassigned, and its MQTT version.
    pub(super) assigned: Option<(u8, Version)>,
    /// The ID of that shared subscription.
    pub(super) group: QueueId,
}

impl AcknowledgedFrame {
    /// Reuses a client's raw QoS 1 packet. The client's packet ID serves as the placeholder.
    pub fn received(packet: &ReceivedPacket<'_>) -> Self {
        Self {
            head: Arc::from(packet.bytes),
            payload: None,
            packet_identifier_at: u32::try_from(packet.packet_identifier_at).expect(SHORT),
            expiry_at: 0,
            expiry_s: None,
            since_tick: 0,
            flags: 0,
            is_sent_once: false,
            assigned: None,
            group: QueueId(0),
        }
    }

    /// The size of the whole packet, in bytes.
    pub fn bytes(&self) -> usize {
        self.head.len() + self.payload.as_ref().map_or(0, |payload| payload.len())
    }

    /// The size of the packet, and this frame's part of the memory that the packet takes.
    pub(super) fn bytes_and_weight(&self) -> (usize, usize) {
        (self.bytes(), share_of(&self.head) + self.payload.as_ref().map_or(0, LargePayload::share))
    }

    /// The same packet with QoS 1 or 2.
    #[must_use]
    pub fn with_qos(mut self, qos: QoS) -> Self {
        self.set_qos(qos);
        self
    }

    /// Sets the QoS to 1 or 2.
    #[inline]
    pub fn set_qos(&mut self, qos: QoS) {
        self.flags = if qos == QoS::ExactlyOnce { EXACTLY_ONCE } else { 0 };
    }

    /// A copy for a session's queue, whose expiry interval counts from `tick`.
    #[must_use]
    pub fn queued(&self, tick: u32) -> Self {
        Self { since_tick: tick, ..self.clone() }
    }

    /// Reduces the expiry interval by the time that the packet has waited until `tick` (MQTT5-3.3.2-6).
    #[must_use]
    pub fn at(self, tick: u32) -> Self {
        let waited_s = self.waited_s(tick);
        let Some(expiry_s) = self.expiry_s.filter(|_| waited_s > 0) else { return self };
        let left_s = expiry_s.saturating_sub(waited_s);
        let mut frame = Self { expiry_s: Some(left_s), since_tick: tick, ..self };
        if let at @ 1.. = frame.expiry_at as usize {
            Arc::make_mut(&mut frame.head)[at..at + 4].copy_from_slice(&left_s.to_be_bytes());
        }
        frame
    }

    fn waited_s(&self, tick: u32) -> u32 {
        let waited_ms = u64::from(tick.wrapping_sub(self.since_tick)) * TICK_MS;
        u32::try_from(waited_ms / 1000).unwrap_or(u32::MAX)
    }
}

impl WindowMessage for AcknowledgedFrame {
    fn is_exactly_once(&self) -> bool {
        self.flags == EXACTLY_ONCE
    }

    fn is_sent_once(&self) -> bool {
        self.head[0] & RETAIN_FLAG != 0 || self.is_sent_once
    }

    fn is_expired(&self, tick: u32) -> bool {
        self.expiry_s.is_some_and(|expiry_s| expiry_s <= self.waited_s(tick))
    }
}

/// Why encoding cannot fail here: topics and payloads were bounded when they came in.
const ENCODABLE: &str = "a delivered name has fewer than 65,536 bytes and a payload fewer than 256 MiB";

/// Why the offset of the packet ID fits into a `u32`.
const SHORT: &str = "a topic is shorter than 65,536 bytes";

/// Encodes a QoS 0 message into `scratch`, which is cleared first. A large payload is returned instead of copied.
pub fn encode_plain(
    scratch: &mut Vec<u8>,
    name: &str,
    message: &OutgoingMessage<'_>,
    options: &PacketOptions,
    retain: bool,
) -> SharedPayload {
    encode(scratch, name, message, options, QoS::AtMostOnce, retain).1
}

/// Encodes a message with QoS 1, with `scratch` as working space.
pub fn encode_acknowledged(
    scratch: &mut Vec<u8>,
    name: &str,
    message: &OutgoingMessage<'_>,
    options: &PacketOptions,
    retain: bool,
) -> AcknowledgedFrame {
    let (offsets, payload) = encode(scratch, name, message, options, QoS::AtLeastOnce, retain);
    let at = offsets.packet_identifier_at.expect("a QoS 1 PUBLISH has a packet identifier");
    AcknowledgedFrame {
        head: Arc::from(scratch.as_slice()),
        payload,
        packet_identifier_at: u32::try_from(at).expect(SHORT),
        expiry_at: offsets.expiry_at.and_then(|at| u32::try_from(at).ok()).unwrap_or(0),
        expiry_s: if message.properties.is_empty() { None } else { message.properties.expiry_s() },
        since_tick: 0,
        flags: 0,
        is_sent_once: false,
        assigned: None,
        group: QueueId(0),
    }
}

/// The packet of a message for one member of a shared subscription.
pub(super) enum MemberPacket {
    /// A QoS 0 packet: the head is in the scratch buffer, followed by this payload.
    Plain(SharedPayload),
    Acknowledged(AcknowledgedFrame),
}

/// Encodes a message for a member of a shared subscription, with the QoS that the member receives.
#[inline]
pub(super) fn encode_for_member(
    scratch: &mut Vec<u8>,
    assigned: &AssignedMessage<'_>,
    member: &ConnectedMember,
) -> MemberPacket {
    if is_plain_for(assigned.message, Some(member)) {
        MemberPacket::Plain(encode_plain_for_member(scratch, assigned, member.version, member.options))
    } else {
        MemberPacket::Acknowledged(encode_acknowledged_for_member(scratch, assigned, Some(member)))
    }
}

/// Whether a member of a shared subscription receives the message with QoS 0. `None` stands for any member.
#[inline]
pub(super) fn is_plain_for(message: &OutgoingMessage<'_>, member: Option<&ConnectedMember>) -> bool {
    message.qos == QoS::AtMostOnce || member.is_some_and(|member| member.options.qos == QoS::AtMostOnce)
}

/// Encodes a message with QoS 0 for a member of a shared subscription, like [`encode_plain`].
#[inline]
pub(super) fn encode_plain_for_member(
    scratch: &mut Vec<u8>,
    &AssignedMessage { name, message, .. }: &AssignedMessage<'_>,
    version: Version,
    asked: SubscriptionOptions,
) -> SharedPayload {
    let retain = message.retain && asked.retain_as_published;
    encode_plain(scratch, name, message, &PacketOptions::new(version, asked.identifier), retain)
}

/// Encodes a message with QoS 1 for a member of a shared subscription. Without a member, it uses MQTT 5 so that the
/// message can be reassigned without loss. `message.received` is reused if possible, so its topic must equal `name`.
#[inline]
pub(super) fn encode_acknowledged_for_member(
    scratch: &mut Vec<u8>,
    &AssignedMessage { group, hops, name, message }: &AssignedMessage<'_>,
    member: Option<&ConnectedMember>,
) -> AcknowledgedFrame {
    let (version, asked) =
        member.map_or((Version::V5, QoS::AtLeastOnce.into()), |it| (it.version, it.options));
    let retain = message.retain && (asked.retain_as_published || member.is_none());
    let fits = |it: &&ReceivedPacket<'_>| {
        it.has_properties == version.has_properties() && asked.identifier.is_none()
    };
    let mut frame = match message.received.as_ref().filter(fits) {
        Some(packet) => AcknowledgedFrame::received(packet),
        None => encode_acknowledged(
            scratch,
            name,
            message,
            &PacketOptions::new(version, asked.identifier),
            retain,
        ),
    };
    (frame.assigned, frame.group) = (Some((hops, version)), group);
    frame
}

#[inline]
fn encode(
    scratch: &mut Vec<u8>,
    name: &str,
    message: &OutgoingMessage<'_>,
    options: &PacketOptions,
    qos: QoS,
    retain: bool,
) -> (TemplateOffsets, SharedPayload) {
    scratch.clear();
    let properties = SentProperties { identifiers: &options.identifiers, message: message.properties };
    let properties = options.has_properties.then_some(properties);
    match &message.payload {
        OutgoingPayload::Copied(payload) => {
            let offsets = encode_publish_template(scratch, name, payload, qos, retain, properties);
            (offsets.expect(ENCODABLE), None)
        }
        OutgoingPayload::Shared(payload) => {
            let offsets = encode_publish_head_template(scratch, name, payload.len(), qos, retain, properties);
            (offsets.expect(ENCODABLE), Some(payload.clone()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::frame::{FrameLimits, next_frame};
    use crate::mqtt::packet::publish::{PublishRef, decode, encode_publish};
    use crate::mqtt::properties::Properties;
    use crate::mqtt::qos::PacketIdentifier;

    const TOPIC: &str = "plant/7";

    /// Whether a packet can be forwarded unchanged. If so, asserts that encoding it gives the same bytes.
    fn is_passed_on(bytes: &[u8], version: Version) -> bool {
        let frame = next_frame(bytes, FrameLimits { packet_bytes_max: 10_000 }).unwrap().unwrap();
        let packet = decode(&frame, version, "").unwrap();
        let Some(received) = ReceivedPacket::new(bytes, &frame, &packet, version.has_properties()) else {
            return false;
        };
        let message = OutgoingMessage::new(packet.payload, packet.properties, packet.qos);
        let (options, mut scratch) = (PacketOptions::new(version, []), Vec::new());
        if packet.qos == QoS::AtMostOnce {
            assert!(encode_plain(&mut scratch, TOPIC, &message, &options, false).is_none());
            assert_eq!(scratch, bytes, "{version}");
            return true;
        }
        let encoded = encode_acknowledged(&mut scratch, TOPIC, &message, &options, false);
        let received = AcknowledgedFrame::received(&received);
        let at = received.packet_identifier_at as usize;
        let mut blank = received.head.to_vec();
        blank[at..at + 2].fill(0);
        assert_eq!((&blank[..], at), (&*encoded.head, encoded.packet_identifier_at as usize), "{version}");
        true
    }

    #[test]
    fn a_packet_is_passed_on_only_if_it_is_what_subscribers_get() {
        for version in [Version::V3_1, Version::V3_1_1, Version::V5] {
            let encode = |qos, change: fn(&mut PublishRef<'_>)| {
                let packet_identifier = PacketIdentifier::new(0x0102);
                let payload = &[7; 200];
                let mut publish =
                    PublishRef { topic: TOPIC, payload, qos, packet_identifier, ..PublishRef::default() };
                change(&mut publish);
                let mut bytes = Vec::new();
                encode_publish(&mut bytes, version, &publish).unwrap();
                bytes
            };
            let is_passed_on = |bytes: &[u8]| is_passed_on(bytes, version);
            let is_old = version != Version::V5;
            for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
                assert!(is_passed_on(&encode(qos, |_| {})));
                assert!(is_passed_on(&encode(qos, |it| it.payload = &[])));
                assert!(!is_passed_on(&encode(qos, |it| it.payload = &[7; 5000])), "it is shared");
                assert!(!is_passed_on(&encode(qos, |it| it.retain = true)));
                assert_eq!(is_passed_on(&encode(qos, |it| it.topic_alias = Some(1))), is_old);
                let expiry = encode(qos, |it| it.properties = Properties::from_checked(&[2, 0, 0, 0, 9]));
                assert_eq!(is_passed_on(&expiry), is_old || qos == QoS::AtMostOnce);
            }
            assert!(!is_passed_on(&encode(QoS::AtLeastOnce, |it| it.dup = true)));
            assert!(!is_passed_on(&encode(QoS::ExactlyOnce, |_| {})));
        }
        let longer_than_needed = [&[0x30, 0x8a, 0, 0, 7][..], TOPIC.as_bytes(), b"x"].concat();
        assert!(!is_passed_on(&longer_than_needed, Version::V3_1_1));
    }
}
