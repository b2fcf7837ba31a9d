//! Fields that gRPC carries as JSON text and REST as that JSON itself. They are never parsed here, so their numbers
//! keep their digits.

use std::collections::BTreeMap;

use prost_reflect::{FieldDescriptor, MessageDescriptor};
use serde_json::value::{RawValue, to_raw_value};

const DOCUMENTS: [&str; 4] = [
    "rookery.devices.v1.Twin.config",
    "rookery.devices.v1.Twin.state",
    "rookery.devices.v1.Twin.difference",
    "rookery.devices.v1.UpdateTwinRequest.config",
];

/// Whether it is one of these fields.
pub fn is_document(field: &FieldDescriptor) -> bool {
    DOCUMENTS.contains(&field.full_name())
}

/// Whether a message has one.
pub fn has_documents(message: &MessageDescriptor) -> bool {
    message.package_name() == "rookery.devices.v1" && message.fields().any(|field| is_document(&field))
}

/// A body with its documents as texts; `None` if it has none, or is no JSON object.
pub fn quoted(message: &MessageDescriptor, json: &str) -> Option<String> {
    changed(message, json, |document| to_raw_value(document.get()).ok())
}

/// The reverse, for an answer.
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
