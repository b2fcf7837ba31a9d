//! Converts the twins, patches and alarm fields that are JSON strings in gRPC but embedded JSON in REST. They are
//! handled as raw text, so numbers keep their precision.

use std::borrow::Cow;
use std::collections::BTreeMap;

use prost_reflect::{FieldDescriptor, MessageDescriptor};
use rookery_engine::domain::json_text;

const DOCUMENTS: [&str; 9] = [
    "rookery.devices.v1.Alarm.fields",
    "rookery.devices.v1.RollbackRolloutRequest.config",
    "rookery.devices.v1.RolloutRestore.config",
    "rookery.devices.v1.RolloutSpec.config",
    "rookery.devices.v1.Twin.config",
    "rookery.devices.v1.Twin.state",
    "rookery.devices.v1.Twin.difference",
    "rookery.devices.v1.UpdateTwinRequest.config",
    "rookery.outputs.v1.PreviewChange.fields",
];

/// Whether the field holds a JSON document.
pub fn is_document(field: &FieldDescriptor) -> bool {
    DOCUMENTS.contains(&field.full_name())
}

/// Whether the message, or a message in it, has a document field.
pub fn has_documents(message: &MessageDescriptor) -> bool {
    matches!(message.package_name(), "rookery.devices.v1" | "rookery.outputs.v1")
        && message
            .fields()
            .any(|field| is_document(&field) || field.kind().as_message().is_some_and(has_documents))
}

/// Turns the documents in a request body into strings. `None` if the message type has no documents, or the body is not
/// a JSON object.
pub fn quoted(message: &MessageDescriptor, json: &str) -> Option<String> {
    changed(message, json, &|document| serde_json::to_string(document).ok())
}

/// Turns the document strings in a response into embedded JSON.
pub fn unquoted(message: &MessageDescriptor, json: &str) -> Option<String> {
    changed(message, json, &|text| {
        let document: String = serde_json::from_str(text).ok()?;
        json_text::checked(&document).ok().map(str::to_owned)
    })
}

fn changed(
    message: &MessageDescriptor,
    json: &str,
    change: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    let members = has_documents(message).then(|| json_text::members(json).ok())??;
    let mut fields: BTreeMap<String, Cow<'_, str>> =
        members.into_iter().map(|(key, value)| (key, Cow::Borrowed(value))).collect();
    for field in message.fields() {
        let Some(value) = fields.get_mut(field.json_name()) else { continue };
        if is_document(&field) {
            *value = Cow::Owned(change(value)?);
        } else if let Some(inner) = field.kind().as_message().filter(|inner| has_documents(inner)) {
            // A value of the wrong type stays as it is, so that the parser reports it.
            let nested = |text: &str| changed(inner, text, change).unwrap_or_else(|| text.to_owned());
            let text = match json_text::items(value) {
                Ok(items) => format!("[{}]", items.into_iter().map(nested).collect::<Vec<_>>().join(",")),
                Err(_) => nested(value),
            };
            *value = Cow::Owned(text);
        }
    }
    Some(json_text::object(fields))
}
