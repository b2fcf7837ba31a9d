//! The keys of an output in a file are the fields of its message in the API, so one definition says what they are.

use std::sync::LazyLock;

use prost::Name as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use rookery_proto::rookery::outputs::v1 as pb;
use serde_json::Value as Json;

use crate::client::descriptors;
use crate::error::CliError;
use crate::output::value::{Spelling, Value};

/// The definition.
pub static OUTPUT: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    descriptors().get_message_by_name(&pb::Output::full_name()).expect("the API defines outputs")
});

/// Fields that the server fills in.
pub const NO_KEYS: [&str; 5] = ["space_id", "id", "space_name", "created_at", "status"];

/// The message with these keys.
///
/// # Errors
/// If they do not fit the definition.
pub fn from_json(keys: Json) -> Result<pb::Output, String> {
    let message = DynamicMessage::deserialize(OUTPUT.clone(), keys).map_err(|error| error.to_string())?;
    message.transcode_to().map_err(|error| error.to_string())
}

/// The keys that are set.
///
/// # Errors
/// If a value has no form in JSON.
pub fn to_value(output: &pb::Output) -> Result<Value, CliError> {
    let mut message = DynamicMessage::new(OUTPUT.clone());
    message.transcode_from(output).map_err(|error| CliError::Answer(error.to_string()))?;
    Value::from_message(&message, Spelling::Snake)
}
