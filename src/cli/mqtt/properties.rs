//! MQTT 5 properties for `rookery mqtt` and `rookery message`. Both commands use the API's field names.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, Value as Field};
use rookery_engine::message_properties;
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::properties::SubscriptionIdentifiers;
use rookery_proto::rookery::messages::v1 as pb;

use crate::arguments::mqtt::PropertyArguments;
use crate::client::descriptors;
use crate::error::CliError;
use crate::output::value::{Spelling, Value};

/// The flag for each field of a message.
const FLAGS: [(&str, &str); 5] = [
    ("content_type", "--content-type"),
    ("response_topic", "--response-topic"),
    ("correlation_data", "--correlation-data"),
    ("user_properties", "--user-property"),
    ("expires_in_s", "--expiry"),
];

/// Fields that hold bytes.
const BYTES: [&str; 3] = ["payload", "correlation_data", "correlationData"];

impl PropertyArguments {
    /// The first property flag that is set. All of these flags require MQTT 5.
    pub fn first(&self) -> Option<&'static str> {
        let given = [
            self.content_type.is_some(),
            self.response_topic.is_some(),
            self.correlation_data.is_some(),
            !self.user_properties.is_empty(),
            self.expiry.is_some(),
        ];
        FLAGS.iter().zip(given).find(|(_, given)| *given).map(|((_, flag), _)| *flag)
    }

    /// A message of the API with these properties and nothing else.
    pub fn message(&self) -> pb::Message {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let pair =
            |(name, value): &(String, String)| pb::UserProperty { name: name.clone(), value: value.clone() };
        pb::Message {
            content_type: text(&self.content_type),
            response_topic: text(&self.response_topic),
            correlation_data: text(&self.correlation_data).into(),
            user_properties: self.user_properties.iter().map(pair).collect(),
            expires_in_s: self.expiry.unwrap_or(0),
            ..pb::Message::default()
        }
    }

    /// Encodes the properties in the MQTT 5 wire format.
    ///
    /// # Errors
    /// If a value is invalid. The error names its flag.
    pub fn encode(&self) -> Result<Bytes, CliError> {
        let message = self.message();
        message_properties::encode(&message).map_err(|violation| {
            let flag = FLAGS.iter().find(|(field, _)| *field == violation.field);
            CliError::Mqtt(format!("{}: {}", flag.map_or("the message", |(_, flag)| flag), violation.rule))
        })
    }
}

/// A received message's retain flag, properties and subscription identifiers as output fields, omitting unset ones.
pub fn received(
    publish: &PublishRef<'_>,
    identifiers: SubscriptionIdentifiers<'_>,
    spelling: Spelling,
) -> Result<Vec<(String, Value)>, CliError> {
    if !publish.retain && publish.properties.is_empty() && identifiers.is_empty() {
        return Ok(Vec::new());
    }
    let message = pb::Message { retain: publish.retain, ..message_properties::decode(publish.properties) };
    let mut object = object(&dynamic(&message)?, spelling)?;
    if !identifiers.is_empty() {
        let name = match spelling {
            Spelling::Snake => "subscription_identifiers",
            Spelling::Camel => "subscriptionIdentifiers",
        };
        object.push(name, Value::List(identifiers.iter().map(|it| Value::Number(it.into())).collect()));
    }
    match object {
        Value::Object(fields) => Ok(fields),
        _ => Ok(Vec::new()),
    }
}

/// Converts an API message to a [`DynamicMessage`].
pub fn dynamic(message: &pb::Message) -> Result<DynamicMessage, CliError> {
    static TYPE: LazyLock<MessageDescriptor> =
        LazyLock::new(|| descriptors::message("rookery.messages.v1.Message").expect("the API has messages"));
    let bytes = message.encode_to_vec();
    DynamicMessage::decode(TYPE.clone(), &bytes[..]).map_err(|error| CliError::Answer(error.to_string()))
}

/// Converts a message for output. Byte fields are text if valid UTF-8, or else Base64 with a `_base64` name suffix.
pub fn object(message: &DynamicMessage, spelling: Spelling) -> Result<Value, CliError> {
    let mut object = Value::from_message(message, spelling)?;
    let Value::Object(fields) = &mut object else { return Ok(object) };
    for (name, value) in fields.iter_mut().filter(|(name, _)| BYTES.contains(&name.as_str())) {
        let Value::Text(encoded) = value else { continue };
        match STANDARD.decode(&*encoded).map(String::from_utf8) {
            Ok(Ok(text)) => *encoded = text,
            _ if spelling == Spelling::Camel => name.push_str("Base64"),
            _ => name.push_str("_base64"),
        }
    }
    Ok(object)
}

/// The payload of a message of the API.
pub fn payload(message: &DynamicMessage) -> Vec<u8> {
    let payload = message.get_field_by_name("payload");
    payload.as_deref().and_then(Field::as_bytes).map(|bytes| bytes.to_vec()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use rookery_engine::mqtt::properties::Properties;

    use super::*;

    fn arguments() -> PropertyArguments {
        PropertyArguments {
            response_topic: Some("answers/1".into()),
            correlation_data: Some("7".into()),
            user_properties: vec![("a".into(), "x=y".into()), ("a".into(), String::new())],
            expiry: Some(60),
            ..PropertyArguments::default()
        }
    }

    #[test]
    fn what_is_sent_is_shown_under_the_same_names() {
        let encoded = arguments().encode().unwrap();
        let properties = Properties::check(&encoded).unwrap();
        let publish = PublishRef { retain: true, properties, ..PublishRef::default() };
        let shown = received(&publish, SubscriptionIdentifiers::default(), Spelling::Snake).unwrap();
        let expected = r#"{"retain":true,"response_topic":"answers/1","correlation_data":"7","user_properties":[{"name":"a","value":"x=y"},{"name":"a"}],"expires_in_s":60}"#;
        assert_eq!(serde_json::to_string(&Value::Object(shown)).unwrap(), expected);
        let bare = received(&PublishRef::default(), SubscriptionIdentifiers::default(), Spelling::Snake);
        assert_eq!(bare.unwrap(), []);
    }

    #[test]
    fn binary_fields_get_a_base64_suffix() {
        let message = pb::Message { correlation_data: Bytes::from_static(b"\xff"), ..pb::Message::default() };
        let message = dynamic(&message).unwrap();
        assert_eq!(object(&message, Spelling::Snake).unwrap().text("correlation_data_base64"), "/w==");
        assert_eq!(object(&message, Spelling::Camel).unwrap().text("correlationDataBase64"), "/w==");
    }

    #[test]
    fn a_value_that_cannot_be_sent_is_named_by_its_flag() {
        assert_eq!(arguments().first(), Some("--response-topic"));
        assert_eq!(PropertyArguments::default().first(), None);
        let wildcard =
            PropertyArguments { response_topic: Some("a/#".into()), ..PropertyArguments::default() };
        let error = wildcard.encode().unwrap_err().to_string();
        assert!(error.contains("--response-topic"), "{error}");
        let long =
            PropertyArguments { content_type: Some("x".repeat(70_000)), ..PropertyArguments::default() };
        let error = long.encode().unwrap_err().to_string();
        assert!(error.contains("--content-type"), "{error}");
    }
}
