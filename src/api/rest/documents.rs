//! Converts the twin fields that are JSON strings in gRPC but embedded JSON in REST. They are handled as raw text, so
//! numbers keep their precision.

use std::collections::BTreeMap;

use prost_reflect::{FieldDescriptor, MessageDescriptor};
use serde_json::value::{RawValue, to_raw_value};

const DOCUMENTS: [&str; 4] = [
    "rookery.devices.v1.Twin.config",
    "rookery.devices.v1.Twin.state",
    "rookery.devices.v1.Twin.difference",
    "rookery.devices.v1.UpdateTwinRequest.config",
];

/// Whether the field holds a JSON document.
pub fn is_document(field: &FieldDescriptor) -> bool {
    DOCUMENTS.contains(&field.full_name())
}

/// Whether the message has a document field.
pub fn has_documents(message: &MessageDescriptor) -> bool {
    message.package_name() == "rookery.devices.v1" && message.fields().any(|field| is_document(&field))
}

/// Turns the documents in a request body into strings. `None` if the message type has no documents, or the body is not
/// a JSON object.
pub fn quoted(message: &MessageDescriptor, json: &str) -> Option<String> {
    changed(message, json, |document| to_raw_value(document.get()).ok())
}

/// Turns the document strings in a response into embedded JSON.
pub fn unquoted(message: &MessageDescriptor, json: &str) -> Option<String> {
    changed(message, json, |text| RawValue::from_string(serde_json::from_str(text.get()).ok()?).ok())
}

fn changed(
    message: &MessageDescriptor,
    json: &str,
    change: impl Fn(&RawValue) -> Option<Box<RawValue>>,
) -> Option<String> {
    let mut fields: BTreeMap<String, Box<RawValue>> =
        has_documents(message).then(|| serde_json::from_str(json).ok())??;
    for field in message.fields().filter(is_document) {
        if let Some(value) = fields.get_mut(field.json_name()) {
            *value = change(value)?;
        }
    }
    serde_json::to_string(&fields).ok()
}
