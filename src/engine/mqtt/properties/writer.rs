//! Encodes MQTT 5 properties and their length prefix.

use crate::mqtt::encode_error::EncodeError;
use crate::mqtt::field::{FIELD_BYTES_MAX, field_length, put_field};
use crate::mqtt::frame::variable_integer;
use crate::mqtt::property_identifier::{PropertyIdentifier, PropertyType};

/// Appends a property whose value is an integer.
pub(in crate::mqtt) fn put_number(out: &mut Vec<u8>, property: PropertyIdentifier, value: u32) {
    out.push(property as u8);
    let [_, _, high, low] = value.to_be_bytes();
    match property.kind() {
        PropertyType::Byte => out.push(low),
        PropertyType::TwoBytes => out.extend_from_slice(&[high, low]),
        PropertyType::Variable => out.extend(variable_integer(value as usize)),
        _ => out.extend_from_slice(&value.to_be_bytes()),
    }
}

/// As [`put_number`], unless there is no value.
pub(in crate::mqtt) fn put_optional(
    out: &mut Vec<u8>,
    property: PropertyIdentifier,
    value: Option<impl Into<u32>>,
) {
    if let Some(value) = value {
        put_number(out, property, value.into());
    }
}

/// Appends a property whose value is a string or binary data. On error nothing was appended.
pub(in crate::mqtt) fn put_data(
    out: &mut Vec<u8>,
    property: PropertyIdentifier,
    value: &[u8],
) -> Result<(), EncodeError> {
    field_length(value.len())?;
    out.push(property as u8);
    put_field(out, value)
}

/// Appends a string property, truncated at the first U+0000 (MQTT-1.5.4-2) or at the maximum string length.
pub(in crate::mqtt) fn put_note(out: &mut Vec<u8>, property: PropertyIdentifier, text: &str) {
    let end = text.find('\0').unwrap_or(text.len()).min(FIELD_BYTES_MAX);
    let text = &text[..text.floor_char_boundary(end)];
    put_data(out, property, text.as_bytes()).expect("it was cut to the longest string");
}

/// Inserts the length prefix before the properties in `out[start..]`.
pub(in crate::mqtt) fn prepend_length(out: &mut Vec<u8>, start: usize) {
    let length = variable_integer(out.len() - start);
    out.splice(start..start, length);
}
