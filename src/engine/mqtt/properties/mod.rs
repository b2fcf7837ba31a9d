//! Properties of MQTT 5 (2.2.2). [`Properties`] are those that travel with a message: they stay in their encoding from
//! the sender to its subscribers. All others are read from and written to the fields of their packets.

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

/// What travels with a message, in MQTT 5's encoding and the sender's order, without the length in front: the
/// properties of a PUBLISH or a will except Topic Alias, Subscription Identifier and Will Delay. Two slices, because
/// the one that does not travel may be in the middle; equal ones have the same bytes, wherever they are cut.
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

    /// Whether there are none.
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

    /// The bytes; the second part is mostly empty.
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

    /// Of bytes that were checked when they came in.
    #[inline]
    pub const fn from_checked(bytes: &'a [u8]) -> Self {
        Self { parts: [bytes, &[]] }
    }

    /// Checks bytes from elsewhere (API, storage) by the same rules as those of a PUBLISH.
    ///
    /// # Errors
    /// The rule that they break; Topic Alias and Subscription Identifier do not travel and are not allowed.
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

    /// Whether every client takes them all: see [`Property::is_sendable`].
    #[inline]
    pub fn are_sendable(&self) -> bool {
        self.is_empty()
            || self.parts.into_iter().all(has_plain_texts)
            || self.iter().all(|property| property.is_sendable())
    }

    /// The bytes of those that every client takes, if there are others. For a message whose publisher cannot be refused
    /// any more: a will, or what an older release has accepted.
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

    /// Where the four bytes of the Message Expiry Interval are.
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

    /// Appends the same with another Message Expiry Interval, or with one if there was none: for what was stored, whose
    /// interval counts down while it waits (MQTT-3.3.2-6).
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

/// A property that travels with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property<'a> {
    /// 1 says that the payload is text. This is not verified: a server need not (MQTT 5, 3.3.2.3.2), and it would cost
    /// every message a scan of its payload.
    PayloadFormat(u8),
    /// Seconds after which the message is not delivered any more.
    MessageExpiry(u32),
    /// What the payload is, in the words of the sender.
    ContentType(&'a str),
    /// Topic for the answer to this request.
    ResponseTopic(&'a str),
    /// What the answer repeats.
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

    /// Whether its texts are free of the characters at which clients hang up.
    pub fn is_sendable(&self) -> bool {
        match *self {
            Self::ContentType(text) | Self::ResponseTopic(text) => is_sendable(text),
            Self::UserProperty(name, value) => is_sendable(name) && is_sendable(value),
            Self::PayloadFormat(_) | Self::MessageExpiry(_) | Self::CorrelationData(_) => true,
        }
    }

    /// Appends the property. Whether its value is allowed is for [`Properties::check`] to say.
    ///
    /// # Errors
    /// [`EncodeError::FieldTooLong`]; nothing was appended then.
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
    /// Whether there are none.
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

/// Properties that were checked before.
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
    /// Those that travel. If a server puts Subscription Identifiers at several positions between them, some stay there,
    /// and [`Properties::iter`] leaves them out.
    pub(in crate::mqtt) travelling: Properties<'a>,
    /// The Topic Alias of a PUBLISH, or the Will Delay Interval of a will.
    pub(in crate::mqtt) staying: Option<u32>,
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
    let (mut staying, mut subscription_identifiers) = (None, SubscriptionIdentifiers::default());
    // What is between the travelling ones.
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
                PropertyValue::Number(value) => staying = Some(value),
                _ => {}
            }
        }
        start = end;
    }
    let travelling = Properties::of_parts(&all[..cut.start], &all[cut.end..]);
    Ok(MessageProperties { travelling, staying, subscription_identifiers })
}

#[cfg(test)]
pub(in crate::mqtt) mod tests;
