//! Reads the properties of one packet, and checks each of them.

use crate::mqtt::field::FieldReader;
use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyOwner, PropertyType};
use crate::mqtt::violation::Violation;

/// The value of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::mqtt) enum PropertyValue<'a> {
    /// An integer of any size.
    Number(u32),
    /// A string.
    Text(&'a str),
    /// Binary data.
    Binary(&'a [u8]),
    /// Name and value of a user property.
    Pair(&'a str, &'a str),
}

/// Iterates over properties until the first that breaks a rule.
#[derive(Clone, Debug)]
pub(in crate::mqtt) struct PropertyReader<'a> {
    reader: FieldReader<'a>,
    place: PropertyOwner,
    /// The identifiers that have occurred, a bit for each; all are below 64.
    seen: u64,
}

impl<'a> PropertyReader<'a> {
    /// Consumes a length-prefixed block of properties from `reader`.
    pub(in crate::mqtt) fn open(
        reader: &mut FieldReader<'a>,
        place: PropertyOwner,
    ) -> Result<Self, Violation> {
        let length = reader.variable_integer("property length")?;
        Ok(Self::new(reader.bytes(length as usize, "properties")?, place))
    }

    /// As [`Self::open`], for packets that may end before the length of their properties.
    pub(in crate::mqtt) fn open_optional(
        reader: &mut FieldReader<'a>,
        place: PropertyOwner,
    ) -> Result<Self, Violation> {
        if reader.is_empty() { Ok(Self::new(&[], place)) } else { Self::open(reader, place) }
    }

    /// Reads properties without their length.
    pub(in crate::mqtt) const fn new(properties: &'a [u8], place: PropertyOwner) -> Self {
        Self { reader: FieldReader::new(properties), place, seen: 0 }
    }

    /// The bytes that were not read yet.
    pub(in crate::mqtt) const fn rest(&self) -> &'a [u8] {
        self.reader.rest()
    }

    /// Validates the remaining properties.
    pub(in crate::mqtt) fn check(mut self) -> Result<(), Violation> {
        self.try_for_each(|property| property.map(|_| ()))
    }

    fn read(&mut self) -> Result<(PropertyIdentifier, PropertyValue<'a>), Violation> {
        let byte = self.reader.byte("property identifier")?;
        let property =
            PropertyIdentifier::from_byte(byte).ok_or(Violation::PropertyUnknown { identifier: byte })?;
        // A malformed value is reported before a rule that the property breaks.
        let value = read_value(&mut self.reader, property).map_err(|violation| match violation {
            Violation::Truncated { .. } => Violation::PropertyTruncated { property },
            other => other,
        })?;
        if !property.is_allowed_in(self.place) {
            return Err(Violation::PropertyNotAllowed { property, place: self.place });
        }
        let bit = 1_u64 << byte;
        if self.seen & bit != 0 && !property.may_repeat_in(self.place) {
            return Err(Violation::PropertyRepeated { property });
        }
        self.seen |= bit;
        check_value(property, value)?;
        Ok((property, value))
    }
}

impl<'a> Iterator for PropertyReader<'a> {
    type Item = Result<(PropertyIdentifier, PropertyValue<'a>), Violation>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.reader.is_empty() {
            return None;
        }
        let property = self.read();
        if property.is_err() {
            self.reader = FieldReader::new(&[]);
        }
        Some(property)
    }
}

/// Reads the value after an identifier.
pub(super) fn read_value<'a>(
    reader: &mut FieldReader<'a>,
    property: PropertyIdentifier,
) -> Result<PropertyValue<'a>, Violation> {
    let field = property.name();
    Ok(match property.kind() {
        PropertyType::Byte => PropertyValue::Number(reader.byte(field)?.into()),
        PropertyType::TwoBytes => PropertyValue::Number(reader.two_bytes(field)?.into()),
        PropertyType::FourBytes => PropertyValue::Number(reader.four_bytes(field)?),
        PropertyType::Variable => PropertyValue::Number(reader.variable_integer(field)?),
        PropertyType::Text => PropertyValue::Text(reader.string(field)?),
        PropertyType::Binary => PropertyValue::Binary(reader.binary(field)?),
        PropertyType::Pair => PropertyValue::Pair(reader.string(field)?, reader.string(field)?),
    })
}

/// Skips the value after an identifier without checking it.
pub(super) fn skip_value(
    reader: &mut FieldReader<'_>,
    property: PropertyIdentifier,
) -> Result<(), Violation> {
    let field = property.name();
    match property.kind() {
        PropertyType::Byte => reader.bytes(1, field).map(|_| ()),
        PropertyType::TwoBytes => reader.bytes(2, field).map(|_| ()),
        PropertyType::FourBytes => reader.bytes(4, field).map(|_| ()),
        PropertyType::Variable => reader.variable_integer(field).map(|_| ()),
        PropertyType::Text | PropertyType::Binary => reader.binary(field).map(|_| ()),
        PropertyType::Pair => reader.binary(field).and_then(|_| reader.binary(field)).map(|_| ()),
    }
}

fn check_value(property: PropertyIdentifier, value: PropertyValue<'_>) -> Result<(), Violation> {
    match (property, value) {
        (PropertyIdentifier::TopicAlias, PropertyValue::Number(0)) => {
            Err(Violation::TopicAliasInvalid { alias: 0 })
        }
        (_, PropertyValue::Number(value)) if !property.takes(value) => {
            Err(Violation::PropertyValue { property, value })
        }
        (PropertyIdentifier::ResponseTopic, PropertyValue::Text(topic))
            if topic.is_empty() || topic.contains(['+', '#']) =>
        {
            Err(Violation::ResponseTopic)
        }
        _ => Ok(()),
    }
}
