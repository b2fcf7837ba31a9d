//! MQTT 5 properties (2.2.2). [`Properties`] holds the ones that are forwarded with a message, which stay encoded from
//! publisher to subscriber. All others are decoded into the fields of their packets.

pub(in crate::mqtt) mod reader;
pub(in crate::mqtt) mod writer;

use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyOwner, PropertyType};
use reader::{PropertyReader, PropertyValue, read_value, skip_value};
use writer::{put_data, put_number};

use crate::mqtt::characters::{is_printable_ascii, is_sendable};
use crate::mqtt::encode_error::EncodeError;
use crate::mqtt::field::{FieldReader, field_length, put_field};
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::violation::Violation;

/// The forwarded properties of a PUBLISH or last will: all except Topic Alias, Subscription Identifier and Will Delay.
/// They keep the sender's encoding and order, without the length prefix.
///
/// There are two slices because an excluded property may be in the middle. Equality ignores where the split is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Properties<'a> {
    parts: [&'a [u8]; 2],
}

impl PartialEq for Properties<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.parts.into_iter().flatten().eq(other.parts.into_iter().flatten())
    }
}

impl Eq for Properties<'_> {}

impl<'a> Properties<'a> {
    /// No properties.
    pub const EMPTY: Self = Self { parts: [&[], &[]] };

    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Length in bytes.
    #[inline]
    pub const fn len(&self) -> usize {
        let [first, second] = self.parts;
        first.len() + second.len()
    }

    /// The encoded bytes. The second part is usually empty.
    #[inline]
    pub const fn parts(&self) -> [&'a [u8]; 2] {
        self.parts
    }

    /// The bytes in one piece.
    pub fn to_vec(&self) -> Vec<u8> {
        self.parts.concat()
    }

    const fn of_parts(before: &'a [u8], after: &'a [u8]) -> Self {
        if before.is_empty() { Self::from_checked(after) } else { Self { parts: [before, after] } }
    }

    /// Wraps bytes that have already been validated.
    #[inline]
    pub const fn from_checked(bytes: &'a [u8]) -> Self {
        Self { parts: [bytes, &[]] }
    }

    /// Validates properties from the API or storage, by the same rules as for a PUBLISH.
    ///
    /// # Errors
    /// The violated rule. Topic Alias and Subscription Identifier are never forwarded, and are not allowed.
    pub fn check(bytes: &'a [u8]) -> Result<Self, Violation> {
        let place = PropertyOwner::packet(PacketType::Publish);
        for property in PropertyReader::new(bytes, place) {
            let (property, value) = property?;
            if Property::new(property, value).is_none() {
                return Err(Violation::PropertyNotAllowed { property, place });
            }
        }
        Ok(Self::from_checked(bytes))
    }

    /// The properties one by one.
    pub fn iter(&self) -> impl Iterator<Item = Property<'a>> + use<'a> {
        self.parts.into_iter().flat_map(values).filter_map(|(property, value)| Property::new(property, value))
    }

    /// Whether every client accepts these properties; see [`Property::is_sendable`].
    #[inline]
    pub fn are_sendable(&self) -> bool {
        self.is_empty()
            || self.parts.into_iter().all(has_plain_texts)
            || self.iter().all(|property| property.is_sendable())
    }

    /// Re-encodes the properties without the unsendable ones; `None` if all are sendable. Used when it is too late to
    /// reject the publisher: for a last will, or a message that an older release accepted.
    #[inline]
    pub fn without_unsendable(&self) -> Option<Vec<u8>> {
        (!self.are_sendable()).then(|| {
            let mut bytes = Vec::new();
            for property in self.iter().filter(Property::is_sendable) {
                property.write(&mut bytes).expect("a property that was read can be written");
            }
            bytes
        })
    }

    /// The Message Expiry Interval in seconds.
    pub fn expiry_s(&self) -> Option<u32> {
        let at = self.expiry_at()?;
        let [first, second] = self.parts;
        let part = if at < first.len() { first.get(at..) } else { second.get(at - first.len()..) };
        part?.first_chunk().map(|bytes| u32::from_be_bytes(*bytes))
    }

    /// The offset of the Message Expiry Interval's four-byte value.
    pub(in crate::mqtt) fn expiry_at(&self) -> Option<usize> {
        let mut start = 0;
        for part in self.parts {
            let mut reader = FieldReader::new(part);
            while !reader.is_empty() {
                let property = PropertyIdentifier::from_byte(reader.byte("property identifier").ok()?)?;
                if property == PropertyIdentifier::MessageExpiry {
                    return Some(start + part.len() - reader.rest().len());
                }
                skip_value(&mut reader, property).ok()?;
            }
            start += part.len();
        }
        None
    }

    /// Appends the properties with the Message Expiry Interval replaced or added. The interval of a stored message
    /// counts down while it is stored (MQTT-3.3.2-6).
    pub fn write_with_expiry(&self, expiry_s: u32, out: &mut Vec<u8>) {
        let start = out.len();
        self.parts.into_iter().for_each(|part| out.extend_from_slice(part));
        let interval = self.expiry_at().and_then(|at| out.get_mut(start + at..)?.first_chunk_mut::<4>());
        match interval {
            Some(interval) => *interval = expiry_s.to_be_bytes(),
            None => put_number(out, PropertyIdentifier::MessageExpiry, expiry_s),
        }
    }
}

/// A property that is forwarded with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property<'a> {
    /// 1 says that the payload is text. This is not verified: a server need not (MQTT 5, 3.3.2.3.2), and it would cost
    /// every message a scan of its payload.
    PayloadFormat(u8),
    /// Seconds after which the message is not delivered any more.
    MessageExpiry(u32),
    /// The payload's content type, as given by the sender.
    ContentType(&'a str),
    /// The topic for the response to this request.
    ResponseTopic(&'a str),
    /// Data that the responder copies into its response.
    CorrelationData(&'a [u8]),
    /// A name and its value; the only property that may occur more than once.
    UserProperty(&'a str, &'a str),
}

impl<'a> Property<'a> {
    fn new(property: PropertyIdentifier, value: PropertyValue<'a>) -> Option<Self> {
        Some(match (property, value) {
            (PropertyIdentifier::PayloadFormat, PropertyValue::Number(format)) => {
                Self::PayloadFormat(u8::from(format != 0))
            }
            (PropertyIdentifier::MessageExpiry, PropertyValue::Number(seconds)) => {
                Self::MessageExpiry(seconds)
            }
            (PropertyIdentifier::ContentType, PropertyValue::Text(text)) => Self::ContentType(text),
            (PropertyIdentifier::ResponseTopic, PropertyValue::Text(topic)) => Self::ResponseTopic(topic),
            (PropertyIdentifier::CorrelationData, PropertyValue::Binary(data)) => Self::CorrelationData(data),
            (PropertyIdentifier::UserProperty, PropertyValue::Pair(name, value)) => {
                Self::UserProperty(name, value)
            }
            _ => return None,
        })
    }

    /// Whether the property's strings are free of characters that make some clients disconnect.
    pub fn is_sendable(&self) -> bool {
        match *self {
            Self::ContentType(text) | Self::ResponseTopic(text) => is_sendable(text),
            Self::UserProperty(name, value) => is_sendable(name) && is_sendable(value),
            Self::PayloadFormat(_) | Self::MessageExpiry(_) | Self::CorrelationData(_) => true,
        }
    }

    /// Appends the property without validating its value; see [`Properties::check`].
    ///
    /// # Errors
    /// [`EncodeError::FieldTooLong`]; `out` is left unchanged.
    pub fn write(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        match *self {
            Self::PayloadFormat(format) => {
                put_number(out, PropertyIdentifier::PayloadFormat, format.into());
                Ok(())
            }
            Self::MessageExpiry(seconds) => {
                put_number(out, PropertyIdentifier::MessageExpiry, seconds);
                Ok(())
            }
            Self::ContentType(text) => put_data(out, PropertyIdentifier::ContentType, text.as_bytes()),
            Self::ResponseTopic(topic) => put_data(out, PropertyIdentifier::ResponseTopic, topic.as_bytes()),
            Self::CorrelationData(data) => put_data(out, PropertyIdentifier::CorrelationData, data),
            Self::UserProperty(name, value) => {
                field_length(value.len())?;
                put_data(out, PropertyIdentifier::UserProperty, name.as_bytes())?;
                put_field(out, value.as_bytes())
            }
        }
    }
}

/// The identifiers of the subscriptions that a message matched, in a PUBLISH of a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionIdentifiers<'a> {
    /// All properties of the packet, if there is an identifier among them.
    properties: &'a [u8],
}

impl<'a> SubscriptionIdentifiers<'a> {
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.properties.is_empty()
    }

    /// The identifiers in the order of the packet.
    pub fn iter(&self) -> impl Iterator<Item = u32> + use<'a> {
        values(self.properties).filter_map(|property| match property {
            (PropertyIdentifier::SubscriptionIdentifier, PropertyValue::Number(identifier)) => {
                Some(identifier)
            }
            _ => None,
        })
    }
}

/// Iterates over properties that have already been validated.
fn values(properties: &[u8]) -> impl Iterator<Item = (PropertyIdentifier, PropertyValue<'_>)> {
    let mut reader = FieldReader::new(properties);
    std::iter::from_fn(move || {
        let property = PropertyIdentifier::from_byte(reader.byte("property identifier").ok()?)?;
        Some((property, read_value(&mut reader, property).ok()?))
    })
}

/// Whether all texts of checked properties are printable ASCII. Much cheaper than decoding them again.
fn has_plain_texts(properties: &[u8]) -> bool {
    let mut reader = FieldReader::new(properties);
    let is_plain = |reader: &mut FieldReader<'_>| reader.binary("text").is_ok_and(is_printable_ascii);
    while let Ok(byte) = reader.byte("property identifier") {
        let passes = PropertyIdentifier::from_byte(byte).is_some_and(|property| match property.kind() {
            PropertyType::Text => is_plain(&mut reader),
            PropertyType::Pair => is_plain(&mut reader) && is_plain(&mut reader),
            _ => skip_value(&mut reader, property).is_ok(),
        });
        if !passes {
            return false;
        }
    }
    true
}

/// The properties of a PUBLISH or a will.
pub(in crate::mqtt) struct MessageProperties<'a> {
    /// The forwarded properties. If a server scatters Subscription Identifiers among them, some remain in the bytes,
    /// and [`Properties::iter`] skips them.
    pub(in crate::mqtt) forwarded: Properties<'a>,
    /// The Topic Alias of a PUBLISH, or the Will Delay Interval of a will.
    pub(in crate::mqtt) alias_or_delay: Option<u32>,
    /// Always empty in a will.
    pub(in crate::mqtt) subscription_identifiers: SubscriptionIdentifiers<'a>,
}

/// Reads the properties of a PUBLISH or a will, their length first.
pub(in crate::mqtt) fn read_message_properties<'a>(
    reader: &mut FieldReader<'a>,
    place: PropertyOwner,
) -> Result<MessageProperties<'a>, Violation> {
    let mut properties = PropertyReader::open(reader, place)?;
    let all = properties.rest();
    let (mut alias_or_delay, mut subscription_identifiers) = (None, SubscriptionIdentifiers::default());
    // The byte range to exclude from the forwarded properties.
    let mut cut = 0..0;
    let mut start = 0;
    while let Some(property) = properties.next() {
        let end = all.len() - properties.rest().len();
        let (property, value) = property?;
        if Property::new(property, value).is_none() {
            if cut.is_empty() {
                cut = start..end;
            } else if cut.end == start {
                cut.end = end;
            }
            match value {
                _ if property == PropertyIdentifier::SubscriptionIdentifier => {
                    subscription_identifiers.properties = all;
                }
                PropertyValue::Number(value) => alias_or_delay = Some(value),
                _ => {}
            }
        }
        start = end;
    }
    let forwarded = Properties::of_parts(&all[..cut.start], &all[cut.end..]);
    Ok(MessageProperties { forwarded, alias_or_delay, subscription_identifiers })
}

#[cfg(test)]
pub(in crate::mqtt) mod tests;
