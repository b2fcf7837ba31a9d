//! API responses as a tree of values that preserves field order.

use std::fmt;

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, SerializeOptions};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Error as _, Serialize, SerializeMap as _, Serializer};
use serde_json::value::RawValue;

use crate::error::CliError;

/// A JSON value whose objects keep the field order of the protobuf definition.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    Number(serde_json::Number),
    /// Valid JSON that is printed as it is, such as a number with more digits than any type holds.
    Verbatim(String),
    Text(String),
    List(Vec<Value>),
    Object(Vec<(String, Value)>),
}

/// How fields are spelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    /// As in the protobuf definitions: `created_at`.
    Snake,
    /// As in the REST API: `createdAt`.
    Camel,
}

impl Value {
    /// Converts a message using the standard protobuf JSON mapping, which omits default values.
    pub fn from_message(message: &DynamicMessage, spelling: Spelling) -> Result<Self, CliError> {
        let options = SerializeOptions::new()
            .use_proto_field_name(spelling == Spelling::Snake)
            .skip_default_fields(true);
        let mut text = Vec::new();
        let mut value: Self = message
            .serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options)
            .and_then(|()| serde_json::from_slice(&text))
            .map_err(|error| CliError::Answer(error.to_string()))?;
        value.sort_maps(&message.descriptor());
        Ok(value)
    }

    /// Converts a message for a status report: includes default values, and writes 64-bit integers as numbers.
    pub fn facts(message: &DynamicMessage, spelling: Spelling) -> Result<Self, CliError> {
        let options = SerializeOptions::new()
            .use_proto_field_name(spelling == Spelling::Snake)
            .stringify_64_bit_integers(false)
            .skip_default_fields(false);
        let mut text = Vec::new();
        let mut value: Self = message
            .serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options)
            .and_then(|()| serde_json::from_slice(&text))
            .map_err(|error| CliError::Answer(error.to_string()))?;
        value.sort_maps(&message.descriptor());
        Ok(value)
    }

    /// Like [`Self::facts`], but with `null` for absent fields, such as unset timestamps.
    pub fn facts_with_nulls(message: &DynamicMessage, spelling: Spelling) -> Result<Self, CliError> {
        let (facts, descriptor) = (Self::facts(message, spelling)?, message.descriptor());
        let fields = descriptor.fields().map(|field| {
            let name = if spelling == Spelling::Snake { field.name() } else { field.json_name() };
            (name.to_owned(), facts.get(name).cloned().unwrap_or(Self::Null))
        });
        Ok(Self::Object(fields.collect()))
    }

    /// The number in a field.
    pub fn number(&self, name: &str) -> Option<u64> {
        match self.get(name) {
            Some(Self::Number(number)) => number.as_u64(),
            _ => None,
        }
    }

    /// Sorts protobuf maps by key, so that the output is deterministic.
    fn sort_maps(&mut self, descriptor: &MessageDescriptor) {
        let packed = self.text("@type").rsplit('/').next().unwrap_or_default();
        let packed = descriptor.parent_pool().get_message_by_name(packed);
        let descriptor = packed.as_ref().unwrap_or(descriptor);
        let Self::Object(fields) = self else { return };
        for (name, value) in fields {
            let by_json_name = || descriptor.get_field_by_json_name(name);
            let Some(field) = descriptor.get_field_by_name(name).or_else(by_json_name) else { continue };
            match (value, field.kind()) {
                (Self::Object(entries), _) if field.is_map() => entries.sort_by(|(a, _), (b, _)| a.cmp(b)),
                (Self::List(values), Kind::Message(inner)) => {
                    values.iter_mut().for_each(|value| value.sort_maps(&inner));
                }
                (value, Kind::Message(inner)) => value.sort_maps(&inner),
                _ => {}
            }
        }
    }

    /// The field of an object.
    pub fn get(&self, name: &str) -> Option<&Self> {
        match self {
            Self::Object(fields) => fields.iter().find(|(key, _)| key == name).map(|(_, value)| value),
            _ => None,
        }
    }

    /// The text of a field; empty when it is absent or not text.
    pub fn text(&self, name: &str) -> &str {
        match self.get(name) {
            Some(Self::Text(text)) => text,
            _ => "",
        }
    }

    /// Appends a field to an object.
    pub fn push(&mut self, name: &str, value: Self) {
        if let Self::Object(fields) = self {
            fields.push((name.to_owned(), value));
        }
    }

    /// Replaces the value of an existing field.
    pub fn replace(&mut self, name: &str, value: Self) {
        if let Self::Object(fields) = self
            && let Some((_, known)) = fields.iter_mut().find(|(key, _)| key == name)
        {
            *known = value;
        }
    }

    /// Appends a text field to an object.
    pub fn push_text(&mut self, name: &str, text: &str) {
        self.push(name, Self::Text(text.to_owned()));
    }

    /// Whether it is an object without fields: the result of a deletion.
    pub fn is_empty_object(&self) -> bool {
        matches!(self, Self::Object(fields) if fields.is_empty())
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Number(number) => number.serialize(serializer),
            Self::Verbatim(json) => {
                serde_json::from_str::<&RawValue>(json).map_err(S::Error::custom)?.serialize(serializer)
            }
            Self::Text(text) => serializer.serialize_str(text),
            Self::List(values) => serializer.collect_seq(values),
            Self::Object(fields) => {
                let mut map = serializer.serialize_map(Some(fields.len()))?;
                for (name, value) in fields {
                    map.serialize_entry(name, value)?;
                }
                map.end()
            }
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Number(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Number(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(serde_json::Number::from_f64(value).map_or(Value::Null, Value::Number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = sequence.next_element()? {
            values.push(value);
        }
        Ok(Value::List(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = map.next_entry()? {
            fields.push(field);
        }
        Ok(Value::Object(fields))
    }
}
