//! What a protobuf schema says about a value before any message arrives.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use crate::decode::PayloadDecoder;

/// How many field names an error suggests.
const SUGGESTIONS_MAX: usize = 20;

/// The structure of a decoded value.
#[derive(Debug, Clone)]
pub(crate) enum ValueShape {
    Unknown,
    Scalar,
    Message(MessageDescriptor),
    List(Box<ValueShape>),
    /// A map with any keys, and values of this shape.
    Map(Box<ValueShape>),
    /// The `{key, value}` item that `each` makes of a map entry.
    Entry(Box<ValueShape>),
}

impl ValueShape {
    /// The shape of the variable `json`.
    pub fn of_payload(decoder: &PayloadDecoder) -> Self {
        match decoder {
            PayloadDecoder::Protobuf(message) => Self::of_message(message.clone()),
            _ => Self::Unknown,
        }
    }

    /// The decoder replaces most well-known types with the value that they hold.
    fn of_message(message: MessageDescriptor) -> Self {
        match message.full_name().strip_prefix("google.protobuf.") {
            Some("Timestamp") => Self::Scalar,
            Some(_) => Self::Unknown,
            None => Self::Message(message),
        }
    }

    fn of_field(field: &FieldDescriptor) -> Self {
        let single =
            |kind| if let Kind::Message(message) = kind { Self::of_message(message) } else { Self::Scalar };
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                Self::Map(Box::new(single(entry.map_entry_value_field().kind())))
            }
            kind if field.is_list() => Self::List(Box::new(single(kind))),
            kind => single(kind),
        }
    }

    /// The shape of the variable `item`, if `each` has this shape.
    pub fn item(self) -> Self {
        match self {
            Self::List(element) => *element,
            Self::Map(value) => Self::Entry(value),
            _ => Self::Unknown,
        }
    }

    /// The shape at an index, or at a computed key.
    pub(super) fn element(self) -> Self {
        if let Self::List(element) | Self::Map(element) = self { *element } else { Self::Unknown }
    }

    /// The shape of a field, or the reason why no message can have that field.
    pub(super) fn field(self, name: &str) -> Result<Self, String> {
        match (self, name) {
            (Self::Unknown, _) => Ok(Self::Unknown),
            (Self::Map(value), _) | (Self::Entry(value), "value") => Ok(*value),
            (Self::Entry(_), "key") => Ok(Self::Scalar),
            (Self::Entry(_), _) => Err(format!("a map entry has no field {name:?}; use key or value")),
            (Self::Scalar, _) => Err(format!("a scalar or timestamp has no field {name:?}")),
            (Self::List(_), _) => {
                Err(format!("a list has no field {name:?}; use an index such as [0], or `each`"))
            }
            (Self::Message(message), _) => match message.get_field_by_name(name) {
                Some(field) => Ok(Self::of_field(&field)),
                None => Err(unknown_field(&message, name)),
            },
        }
    }
}

fn unknown_field(message: &MessageDescriptor, name: &str) -> String {
    let advice = if let Some(field) = message.get_field_by_json_name(name) {
        format!("use its name in the schema, {:.64}", field.name())
    } else {
        let names: Vec<_> =
            message.fields().take(SUGGESTIONS_MAX).map(|field| format!("{:.64}", field.name())).collect();
        format!("its fields include {}", names.join(", "))
    };
    format!("{} has no field {name:?}; {advice}", message.full_name())
}
