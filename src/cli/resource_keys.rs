//! Converts the settings of outputs, issuers and authenticators between fleet file keys and API messages. The keys are
//! the protobuf field names.

use std::path::Path;

use prost::Name;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use rookery_engine::input::file;
use rookery_engine::verify::jwks::KeySet;
use serde_json::{Value as Json, json};

use crate::client::descriptors;
use crate::error::CliError;
use crate::output::value::{Spelling, Value};

/// Fields that the server fills in.
pub const NO_KEYS: [&str; 6] = ["space_id", "id", "space_name", "created_at", "status", "discard"];

/// The protobuf descriptor of `M`.
pub fn definition<M: Name>() -> MessageDescriptor {
    descriptors::message(&M::full_name()).expect("the API defines its messages")
}

/// Builds a message from its JSON form.
///
/// # Errors
/// If the JSON does not match the descriptor.
pub fn from_json<M: Name + Default>(keys: Json) -> Result<M, String> {
    let message = DynamicMessage::deserialize(definition::<M>(), keys).map_err(|error| error.to_string())?;
    message.transcode_to().map_err(|error| error.to_string())
}

/// Converts a message to an output value, omitting unset fields.
///
/// # Errors
/// If a value cannot be represented in JSON.
pub fn to_value<M: Name>(keys: &M) -> Result<Value, CliError> {
    let mut message = DynamicMessage::new(definition::<M>());
    message.transcode_from(keys).map_err(|error| CliError::Answer(error.to_string()))?;
    Value::from_message(&message, Spelling::Snake)
}

/// The value of `jwks` from a file. It is parsed here, so that a private key is never sent to the server.
///
/// # Errors
/// If the file cannot be read, or is not a set of public keys.
pub fn jwks_from_file(path: &Path) -> std::io::Result<Json> {
    let keys = KeySet::parse_static(&file::text(path)?).map_err(file::invalid)?;
    Ok(json!({ "json": keys.to_json() }))
}
