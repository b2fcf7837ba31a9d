//! PUBLISH (MQTT 3.3). This is the hot path.
//!
//! For fan-out, a message is encoded once per QoS as a *template*. The shard then writes each subscriber's packet
//! identifier into its copy, at a known offset. For a large payload only the head (everything before the payload) is
//! encoded, and the payload is sent from a shared buffer.

use crate::mqtt::encode_error::EncodeError;
use crate::mqtt::field::{FieldReader, check_name, field_length};
use crate::mqtt::frame::{
    FIXED_HEADER_BYTES_MAX, Frame, put_fixed_header, variable_integer, variable_integer_size,
};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::properties::writer::put_number;
use crate::mqtt::properties::{Properties, SubscriptionIdentifiers, read_message_properties};
use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyOwner};
use crate::mqtt::qos::{PacketIdentifier, QoS};
use crate::mqtt::topic::validate_topic_name;
use crate::mqtt::version::Version;
use crate::mqtt::violation::Violation;

const DUP: u8 = 0b1000;
const RETAIN: u8 = 0b0001;

/// The maximum overhead besides the topic name, properties and payload: the fixed header, two length fields, a packet
/// identifier and a topic alias.
const HEAD_BYTES_MAX: usize = FIXED_HEADER_BYTES_MAX + 2 + 4 + 2 + 3;

/// A message, borrowed from a frame or given for encoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishRef<'a> {
    /// Topic name; valid by [`validate_topic_name`] when decoded, or empty if there is a topic alias.
    pub topic: &'a str,
    /// Application message; may be empty.
    pub payload: &'a [u8],
    /// Quality of service.
    pub qos: QoS,
    /// RETAIN flag. When a client sets it, it applies only to custom topics (U-M4).
    pub retain: bool,
    /// DUP flag: an attempt to deliver again. Never set with QoS 0.
    pub dup: bool,
    /// Present above QoS 0 and only there (MQTT-2.3.1-1, MQTT-2.3.1-5).
    pub packet_identifier: Option<PacketIdentifier>,
    /// The properties forwarded to subscribers; empty before MQTT 5.
    pub properties: Properties<'a>,
    /// The MQTT 5 Topic Alias that this packet uses or defines. Never 0.
    pub topic_alias: Option<u16>,
}

/// Decodes a client's PUBLISH without allocating. `known` is an already validated topic name from the same connection,
/// or empty. Most clients publish to one topic, which is then validated only once.
///
/// # Errors
/// QoS 3 (MQTT-3.3.1-4), DUP with QoS 0 (MQTT-3.3.1-2), framing, an ill-formed, empty or wildcard topic name
/// (MQTT-1.5.3-1, MQTT-4.7.3-1, MQTT-3.3.2-2), packet identifier 0 (MQTT-2.3.1-1), in version 5 the rules of its
/// properties.
#[inline]
pub fn decode<'a>(frame: &Frame<'a>, version: Version, known: &'a str) -> Result<PublishRef<'a>, Violation> {
    let start = Start::read(frame, known)?;
    if !version.has_properties() || start.has_no_properties() {
        return start.read_rest(version);
    }
    let (publish, subscription_identifiers) = start.read_rest_with_properties()?;
    match subscription_identifiers.is_empty() {
        true => Ok(publish),
        false => Err(Violation::PublishWithSubscriptionIdentifier),
    }
}

/// Like [`decode`], for a server's PUBLISH, which may have Subscription Identifiers.
///
/// # Errors
/// As [`decode`].
pub(in crate::mqtt) fn decode_from_server<'a>(
    frame: &Frame<'a>,
    version: Version,
) -> Result<(PublishRef<'a>, SubscriptionIdentifiers<'a>), Violation> {
    let start = Start::read(frame, "")?;
    match version.has_properties() {
        true => start.read_rest_with_properties(),
        false => start.read_rest(version).map(|publish| (publish, SubscriptionIdentifiers::default())),
    }
}

/// A PUBLISH that has been decoded up to and including the topic name.
struct Start<'a> {
    reader: FieldReader<'a>,
    flags: u8,
    qos: QoS,
    topic: &'a str,
    /// Whether the name was checked with an earlier packet.
    is_checked: bool,
}

impl<'a> Start<'a> {
    #[inline]
    fn read(frame: &Frame<'a>, known: &'a str) -> Result<Self, Violation> {
        const FIELD: &str = "topic name";
        let flags = frame.header.flags;
        let qos = QoS::from_bits(flags >> 1 & 0b11).ok_or(Violation::QosThree)?;
        if flags & DUP != 0 && qos == QoS::AtMostOnce {
            return Err(Violation::DupWithQosZero);
        }
        let mut reader = FieldReader::new(frame.body);
        let name = reader.binary(FIELD)?;
        let is_checked = name == known.as_bytes() && !known.is_empty();
        let topic = match is_checked {
            true => known,
            false => std::str::from_utf8(name).map_err(|_| Violation::IllFormedUtf8 { field: FIELD })?,
        };
        Ok(Self { reader, flags, qos, topic, is_checked })
    }

    /// Whether an MQTT 5 packet has no properties, which is the common case.
    #[inline]
    fn has_no_properties(&self) -> bool {
        let at = if self.qos.has_packet_identifier() { 2 } else { 0 };
        self.reader.rest().get(at) == Some(&0)
    }

    /// Decodes the rest of a packet that has no properties.
    #[inline]
    fn read_rest(mut self, version: Version) -> Result<PublishRef<'a>, Violation> {
        if !self.is_checked {
            validate_topic_name(self.topic)?;
            check_name(self.topic, "topic name", version)?;
        }
        let packet_identifier = self.read_packet_identifier()?;
        if version.has_properties() {
            self.reader.byte("property length")?;
        }
        Ok(self.finish(packet_identifier, Properties::EMPTY, None))
    }

    /// Decodes the rest of an MQTT 5 packet.
    fn read_rest_with_properties(
        mut self,
    ) -> Result<(PublishRef<'a>, SubscriptionIdentifiers<'a>), Violation> {
        let packet_identifier = self.read_packet_identifier()?;
        let properties =
            read_message_properties(&mut self.reader, PropertyOwner::packet(PacketType::Publish))?;
        let topic_alias = properties.alias_or_delay.map(|alias| alias as u16);
        if !self.is_checked && (topic_alias.is_none() || !self.topic.is_empty()) {
            validate_topic_name(self.topic)?;
            check_name(self.topic, "topic name", Version::V5)?;
        }
        let publish = self.finish(packet_identifier, properties.forwarded, topic_alias);
        Ok((publish, properties.subscription_identifiers))
    }

    #[inline]
    fn read_packet_identifier(&mut self) -> Result<Option<PacketIdentifier>, Violation> {
        if self.qos.has_packet_identifier() {
            self.reader.packet_identifier(PacketType::Publish).map(Some)
        } else {
            Ok(None)
        }
    }

    #[inline]
    fn finish(
        self,
        packet_identifier: Option<PacketIdentifier>,
        properties: Properties<'a>,
        topic_alias: Option<u16>,
    ) -> PublishRef<'a> {
        PublishRef {
            topic: self.topic,
            payload: self.reader.rest(),
            qos: self.qos,
            retain: self.flags & RETAIN != 0,
            dup: self.flags & DUP != 0,
            packet_identifier,
            properties,
            topic_alias,
        }
    }
}

/// The properties of an outgoing MQTT 5 PUBLISH.
#[derive(Clone, Copy, Debug, Default)]
pub struct SentProperties<'a> {
    /// Encoded Subscription Identifier properties, by [`put_subscription_identifier`].
    pub identifiers: &'a [u8],
    /// The properties forwarded from the publisher.
    pub message: Properties<'a>,
}

impl SentProperties<'_> {
    /// Size of the properties, without their length.
    #[inline]
    const fn len(&self) -> usize {
        self.identifiers.len() + self.message.len()
    }

    /// Size of the properties and their length; earlier versions have neither.
    #[inline]
    const fn encoded_len(properties: Option<&Self>) -> usize {
        match properties {
            Some(properties) => variable_integer_size(properties.len()) + properties.len(),
            None => 0,
        }
    }
}

/// Appends a Subscription Identifier for [`SentProperties`], 1 to 268,435,455.
pub fn put_subscription_identifier(out: &mut Vec<u8>, identifier: u32) {
    put_number(out, PropertyIdentifier::SubscriptionIdentifier, identifier);
}

/// Appends a whole PUBLISH. The topic name is not validated again. The packet identifier is written above
/// QoS 0 only, properties and topic alias in version 5 only.
///
/// # Errors
/// [`EncodeError`]; `out` is left unchanged.
#[inline]
pub fn encode_publish(
    out: &mut Vec<u8>,
    version: Version,
    publish: &PublishRef<'_>,
) -> Result<(), EncodeError> {
    let properties_bytes = if version.has_properties() { publish.properties.len() } else { 0 };
    out.reserve(HEAD_BYTES_MAX + publish.topic.len() + properties_bytes + publish.payload.len());
    encode_publish_head(out, version, publish)?;
    out.extend_from_slice(publish.payload);
    Ok(())
}

/// Appends a PUBLISH up to its payload, which the caller sends right after it, all
/// `publish.payload.len()` bytes of it.
///
/// # Errors
/// [`EncodeError`]; `out` is left unchanged.
#[inline]
pub fn encode_publish_head(
    out: &mut Vec<u8>,
    version: Version,
    publish: &PublishRef<'_>,
) -> Result<(), EncodeError> {
    let packet_identifier = match publish.packet_identifier {
        _ if !publish.qos.has_packet_identifier() => None,
        Some(identifier) => Some(identifier.to_be_bytes()),
        None => return Err(EncodeError::PacketIdentifierMissing),
    };
    let first_byte = first_byte(publish.qos, publish.dup, publish.retain);
    let alias = publish.topic_alias.map(|alias| {
        let [high, low] = alias.to_be_bytes();
        [PropertyIdentifier::TopicAlias as u8, high, low]
    });
    // Reuse the slot for Subscription Identifiers to write the alias.
    let identifiers = alias.as_ref().map_or(&[][..], |alias| alias);
    let properties = SentProperties { identifiers, message: publish.properties };
    let properties = version.has_properties().then_some(&properties);
    put_head(out, first_byte, publish.topic, publish.payload.len(), packet_identifier, properties)
}

/// Where a template can be patched, counted from its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TemplateOffsets {
    /// Length of the encoded template in bytes: the whole packet, or its head.
    pub len: usize,
    /// Offset of the two bytes of the packet identifier; `None` for QoS 0.
    pub packet_identifier_at: Option<usize>,
    /// Offset of the four bytes of the Message Expiry Interval, if the message has one.
    pub expiry_at: Option<usize>,
}

/// Appends a whole PUBLISH with DUP 0 and, above QoS 0, a blank packet identifier that the caller must fill in
/// for each copy. `properties` are `None` before MQTT 5.
///
/// # Errors
/// [`EncodeError`]; `out` is left unchanged.
pub fn encode_publish_template(
    out: &mut Vec<u8>,
    topic: &str,
    payload: &[u8],
    qos: QoS,
    retain: bool,
    properties: Option<SentProperties<'_>>,
) -> Result<TemplateOffsets, EncodeError> {
    let properties = properties.as_ref();
    let properties_bytes = SentProperties::encoded_len(properties);
    out.reserve(HEAD_BYTES_MAX + topic.len() + properties_bytes + payload.len());
    let head = put_template_head(out, topic, payload.len(), qos, retain, properties)?;
    out.extend_from_slice(payload);
    Ok(TemplateOffsets { len: head.len + payload.len(), ..head })
}

/// As [`encode_publish_template`], but without the payload, whose size is given in bytes.
///
/// # Errors
/// [`EncodeError`]; `out` is left unchanged.
pub fn encode_publish_head_template(
    out: &mut Vec<u8>,
    topic: &str,
    payload_bytes: usize,
    qos: QoS,
    retain: bool,
    properties: Option<SentProperties<'_>>,
) -> Result<TemplateOffsets, EncodeError> {
    put_template_head(out, topic, payload_bytes, qos, retain, properties.as_ref())
}

#[inline]
fn put_template_head(
    out: &mut Vec<u8>,
    topic: &str,
    payload_bytes: usize,
    qos: QoS,
    retain: bool,
    properties: Option<&SentProperties<'_>>,
) -> Result<TemplateOffsets, EncodeError> {
    let start = out.len();
    let blank = qos.has_packet_identifier().then_some([0, 0]);
    put_head(out, first_byte(qos, false, retain), topic, payload_bytes, blank, properties)?;
    let len = out.len() - start;
    let packet_identifier_at = blank.map(|blank| len - SentProperties::encoded_len(properties) - blank.len());
    let expiry_at =
        properties.and_then(|sent| sent.message.expiry_at().map(|at| len - sent.message.len() + at));
    Ok(TemplateOffsets { len, packet_identifier_at, expiry_at })
}

#[inline]
const fn first_byte(qos: QoS, dup: bool, retain: bool) -> u8 {
    PacketType::Publish.first_byte()
        | qos.bits() << 1
        | if dup && qos.has_packet_identifier() { DUP } else { 0 }
        | if retain { RETAIN } else { 0 }
}

#[inline]
fn put_head(
    out: &mut Vec<u8>,
    first_byte: u8,
    topic: &str,
    payload_bytes: usize,
    packet_identifier: Option<[u8; 2]>,
    properties: Option<&SentProperties<'_>>,
) -> Result<(), EncodeError> {
    let topic_length = field_length(topic.len())?;
    let identifier_bytes = if packet_identifier.is_some() { 2 } else { 0 };
    let head_bytes = 2 + topic.len() + identifier_bytes + SentProperties::encoded_len(properties);
    let remaining_length = payload_bytes.saturating_add(head_bytes);
    put_fixed_header(out, first_byte, remaining_length, topic_length)?;
    out.extend_from_slice(topic.as_bytes());
    if let Some(bytes) = packet_identifier {
        out.extend_from_slice(&bytes);
    }
    if let Some(properties) = properties {
        put_properties(out, properties);
    }
    Ok(())
}

#[inline]
fn put_properties(out: &mut Vec<u8>, properties: &SentProperties<'_>) {
    if properties.len() == 0 {
        return out.push(0);
    }
    out.extend(variable_integer(properties.len()));
    out.extend_from_slice(properties.identifiers);
    properties.message.parts().into_iter().for_each(|part| out.extend_from_slice(part));
}

#[cfg(test)]
#[path = "publish_tests.rs"]
mod tests;
