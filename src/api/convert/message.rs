//! Converts MQTT messages to and from the API's `Message`.

use bytes::Bytes;
use rookery_engine::actors::message::author;
use rookery_engine::clock;
use rookery_engine::domain::catalog::StoredMessage;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::message_properties;
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::properties::Properties;
use rookery_engine::mqtt::qos::QoS;
use rookery_proto::rookery::messages::v1 as pb;

use super::timestamp;
use crate::api::publish::ApiMessage;
use crate::api::validate::FieldViolation;

/// Validates and converts a message to publish.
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
    let properties = message_properties::encode(message)
        .map_err(|error| FieldViolation::new(format!("message.{}", error.field), error.rule))?;
    Ok(ApiMessage { topic, payload, properties, qos, retain })
}

/// Converts a stored message, with its remaining expiry at `now`; `None` if it has expired.
pub fn stored(message: &StoredMessage, space: &SpaceId, now: Timestamp) -> Option<pb::Message> {
    let properties = message.properties_at(now)?;
    Some(pb::Message {
        topic: message.topic.to_string(),
        payload: message.payload.clone(),
        qos: message.qos.bits().into(),
        retain: true,
        at: Some(timestamp(message.at)),
        publisher_id: message.holder(space).to_owned(),
        ..message_properties::decode(Properties::from_checked(&properties))
    })
}

/// Converts a queued message.
pub fn queued(message: QueuedMessage) -> pb::Message {
    pb::Message {
        topic: String::from_utf8_lossy(&message.topic).into_owned(),
        qos: message.qos.bits().into(),
        retain: message.retain,
        at: Some(timestamp(message.at)),
        payload: message.payload,
        ..message_properties::decode(Properties::from_checked(&message.properties))
    }
}

/// Converts a PUBLISH that a live view has just received.
pub fn received(publish: &PublishRef<'_>) -> pb::Message {
    let mut properties = message_properties::decode(publish.properties);
    properties.user_properties.retain(|property| !author::is_marked(&property.name));
    if let Some(author) = author::decode(publish.properties) {
        (properties.publisher_id, properties.client_id) = (author.login.into(), author.client_id.into());
    }
    pb::Message {
        topic: publish.topic.to_owned(),
        payload: Bytes::copy_from_slice(publish.payload),
        qos: publish.qos.bits().into(),
        retain: publish.retain,
        at: Some(timestamp(clock::now())),
        ..properties
    }
}
