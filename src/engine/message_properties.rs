//! Converts MQTT 5 properties to and from the fields of the API's `Message`, which the API and the CLI both use.

use bytes::Bytes;
use rookery_proto::rookery::messages::v1 as pb;

use crate::mqtt::properties::{Properties, Property};

/// A field of a message that cannot be sent as a property.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {rule}")]
pub struct InvalidProperty {
    /// Name of the field.
    pub field: &'static str,
    /// The rule that the field violates.
    pub rule: String,
}

/// Encodes a message's fields as MQTT 5 properties.
///
/// # Errors
/// The first field that cannot be sent.
pub fn encode(message: &pb::Message) -> Result<Bytes, InvalidProperty> {
    let text = |text: &str| !text.is_empty();
    let single = [
        ("is_text", message.is_text.then_some(Property::PayloadFormat(1))),
        ("expires_in_s", (message.expires_in_s > 0).then_some(Property::MessageExpiry(message.expires_in_s))),
        ("content_type", text(&message.content_type).then_some(Property::ContentType(&message.content_type))),
        (
            "response_topic",
            text(&message.response_topic).then_some(Property::ResponseTopic(&message.response_topic)),
        ),
        (
            "correlation_data",
            (!message.correlation_data.is_empty())
                .then_some(Property::CorrelationData(&message.correlation_data)),
        ),
    ];
    let single = single.into_iter().filter_map(|(field, property)| Some((field, property?)));
    let own = message.user_properties.iter();
    let own = own.map(|pair| ("user_properties", Property::UserProperty(&pair.name, &pair.value)));
    let mut bytes = Vec::new();
    for (field, property) in single.chain(own) {
        let start = bytes.len();
        let refused = |rule: &dyn std::fmt::Display| InvalidProperty { field, rule: rule.to_string() };
        property.write(&mut bytes).map_err(|error| refused(&error))?;
        Properties::check(&bytes[start..]).map_err(|violation| refused(&violation))?;
        if !property.is_sendable() {
            return Err(refused(&"must have no control character and no non-character"));
        }
    }
    Ok(bytes.into())
}

/// Decodes properties into an otherwise empty message.
pub fn decode(properties: Properties<'_>) -> pb::Message {
    let mut message = pb::Message::default();
    for property in properties.iter() {
        match property {
            Property::PayloadFormat(format) => message.is_text = format == 1,
            Property::MessageExpiry(seconds) => message.expires_in_s = seconds,
            Property::ContentType(text) => text.clone_into(&mut message.content_type),
            Property::ResponseTopic(topic) => topic.clone_into(&mut message.response_topic),
            Property::CorrelationData(data) => message.correlation_data = Bytes::copy_from_slice(data),
            Property::UserProperty(name, value) => message
                .user_properties
                .push(pb::UserProperty { name: name.to_owned(), value: value.to_owned() }),
        }
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_travel_through_their_encoding() {
        let pair = |name: &str| pb::UserProperty { name: name.into(), value: "v".into() };
        let message = pb::Message {
            topic: "a".into(),
            content_type: "text/plain".into(),
            response_topic: "answers/1".into(),
            correlation_data: Bytes::from_static(b"\x00\xff"),
            user_properties: vec![pair("n"), pair("n")],
            expires_in_s: 60,
            is_text: true,
            ..pb::Message::default()
        };
        let encoded = encode(&message).unwrap();
        let read = decode(Properties::from_checked(&encoded));
        assert_eq!(pb::Message { topic: "a".into(), ..read }, message);
        let bare = pb::Message { topic: "a".into(), ..pb::Message::default() };
        assert!(encode(&bare).unwrap().is_empty());
        let wildcard = pb::Message { response_topic: "a/#".into(), ..message };
        assert_eq!(encode(&wildcard).unwrap_err().field, "response_topic");
    }
}
