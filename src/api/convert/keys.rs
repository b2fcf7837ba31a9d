//! Converts between protobuf messages and JSON with the same field names, for settings that `rookery-outputs` and
//! `rookery-identity` validate.

use prost::Name;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::Value as Json;

use crate::api::validate::{self, FieldViolation};

fn descriptor<M: Name>() -> MessageDescriptor {
    validate::descriptors().get_message_by_name(&M::full_name()).expect("the API defines its messages")
}

/// Serializes the fields that are set.
///
/// # Errors
/// If a value cannot be represented in JSON, such as a number that is not finite.
pub fn to_json<M: Name>(keys: &M) -> Result<Json, FieldViolation> {
    let field = M::NAME.to_ascii_lowercase();
    let mut message = DynamicMessage::new(descriptor::<M>());
    message.transcode_from(keys).map_err(|error| FieldViolation::new(field.as_str(), error))?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    let json = message.serialize_with_options(serde_json::value::Serializer, &options);
    json.map_err(|error| FieldViolation::new(field.as_str(), error))
}

/// Parses JSON settings into a message. Ignores unknown fields from later releases.
pub fn from_json<M: Name + Default>(keys: &str) -> M {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut json = serde_json::Deserializer::from_str(keys);
    let message = DynamicMessage::deserialize_with_options(descriptor::<M>(), &mut json, &options).ok();
    message.and_then(|message| message.transcode_to().ok()).unwrap_or_default()
}
