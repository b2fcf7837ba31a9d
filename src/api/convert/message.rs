//! Messages.

use bytes::Bytes;
use rookery_engine::clock;
use rookery_engine::domain::catalog::StoredMessage;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::properties::{Properties, Property};
use rookery_engine::mqtt::qos::QoS;
use rookery_proto::rookery::messages::v1 as pb;

use super::timestamp;
use crate::api::publish::ApiMessage;
use crate::api::validate::FieldViolation;

/// A message to publish.
///
/// # Errors
/// [`FieldViolation`] of the first field that cannot be sent.
pub fn to_publish(message: &pb::Message) -> Result<ApiMessage<'_>, FieldViolation> {
    let qos =
        QoS::from_bits(u8::try_from(message.qos).unwrap_or(u8::MAX)).filter(|qos| *qos <= QoS::AtLeastOnce);
    let qos = qos.ok_or_else(|| {
        FieldViolation::new("message.qos", format_args!("must be 0 or 1 (got {})", message.qos))
    })?;
    let (topic, payload, retain) = (message.topic.as_str(), message.payload.clone(), message.retain);
    Ok(ApiMessage { topic, payload, properties: properties(message)?, qos, retain })
}

/// The properties of a message in the encoding of MQTT 5.
fn properties(message: &pb::Message) -> Result<Bytes, FieldViolation> {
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
        let refused = |rule: &dyn std::fmt::Display| FieldViolation::new(format!("message.{field}"), rule);
        property.write(&mut bytes).map_err(|error| refused(&error))?;
        Properties::check(&bytes[start..]).map_err(|violation| refused(&violation))?;
    }
    Ok(bytes.into())
}

/// The message with its properties; whatever else it has is up to the caller.
pub fn with_properties(properties: Properties<'_>) -> pb::Message {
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

/// A stored message as it is `now`; `None` if it has expired.
pub fn stored(message: &StoredMessage, space: &SpaceId, now: Timestamp) -> Option<pb::Message> {
    let properties = message.properties_at(now)?;
    Some(pb::Message {
        topic: message.topic.to_string(),
        payload: message.payload.clone(),
        qos: message.qos.bits().into(),
        retain: true,
        at: Some(timestamp(message.at)),
        publisher_id: message.holder(space).to_owned(),
        ..with_properties(Properties::from_checked(&properties))
    })
}

/// A message that a session has just received.
pub fn received(publish: &PublishRef<'_>) -> pb::Message {
    pb::Message {
        topic: publish.topic.to_owned(),
        payload: Bytes::copy_from_slice(publish.payload),
        qos: publish.qos.bits().into(),
        retain: publish.retain,
        at: Some(timestamp(clock::now())),
        ..with_properties(publish.properties)
    }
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
        let encoded = to_publish(&message).unwrap().properties;
        let read = with_properties(Properties::from_checked(&encoded));
        assert_eq!(pb::Message { topic: "a".into(), ..read }, message);
        let bare = pb::Message { topic: "a".into(), ..pb::Message::default() };
        assert!(to_publish(&bare).unwrap().properties.is_empty());
        let wildcard = pb::Message { response_topic: "a/#".into(), ..message };
        assert!(to_publish(&wildcard).is_err());
    }
}
