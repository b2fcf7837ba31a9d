//! Renders a sample message with an output's settings, without sending it.

use bytes::Bytes;
use rookery_egress::error::{InvalidKey, require};
use rookery_engine::actors::publisher::PublisherError;
use rookery_engine::clock;
use rookery_engine::domain::address::{CanonicalTopic, DEVICES, LIFECYCLE};
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::queue::envelope::{MessageIdGenerator, MessageIdSource};
use rookery_engine::domain::resolve::{self, PublishRefusal};
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::mqtt::topic::validate_topic_name;
use rookery_proto::rookery::outputs::v1::{PreviewChild, PreviewMessage, PreviewResponse};
use serde_json::Value as Json;

use crate::alarm_preview::{check_sequence, run_sequence};
use crate::definition::Definition;
use crate::definition::child::ChildKeys;
use crate::definition::secret_url::fill_origin;
use crate::definition::split::take_secrets;
use crate::definition::target::TargetKeys;
use crate::gateways::ChildObstacle;
use crate::record::{OutputRecord, Renderer};

/// How many previews a node computes at once; further ones wait. Each can use a whole budget.
pub(crate) const PREVIEWS_MAX: usize = 2;
/// The largest payload that a node can be configured to accept.
const PAYLOAD_BYTES_MAX: usize = 4 << 20;

/// The placeholder device ID for `$me/device` topics.
const SOME_DEVICE: &str = "DEVICE";

/// A sample message, and the output settings to apply to it.
pub struct PreviewInput {
    /// The registry or broker that owns the output. It need not exist.
    pub space: SpaceId,
    /// The output's settings.
    pub keys: Json,
    /// The topic as a client would publish it. A device's name may replace its ID.
    pub topic: String,
    /// Encoded MQTT 5 properties.
    pub properties: Bytes,
    pub payload: Bytes,
    /// For an alarm rule, several messages instead of `payload`.
    pub sequence: Vec<PreviewMessage>,
    /// The name or ID of the publisher; may be empty.
    pub publisher: String,
    /// The client ID of the publisher.
    pub client_id: String,
    /// Whether it is a retained message.
    pub retained: bool,
}

pub(crate) fn preview(catalog: &Catalog, question: PreviewInput) -> Result<PreviewResponse, InvalidKey> {
    let PreviewInput {
        space,
        mut keys,
        topic,
        properties,
        payload,
        sequence,
        publisher,
        client_id,
        retained,
    } = question;
    if payload.len() + sequence.iter().map(|it| it.payload.len()).sum::<usize>() > PAYLOAD_BYTES_MAX {
        return Err(InvalidKey::new("payload", format!("must have at most {PAYLOAD_BYTES_MAX} bytes")));
    }
    let given = take_secrets(&mut keys)?;
    fill_origin(&mut keys, &given, &Json::Null)?;
    let definition = Definition::read(&keys, &space)?;
    if !sequence.is_empty() {
        require(definition.alarm.is_some(), "sequence", "is for the target alarm")?;
        check_sequence(&sequence, &payload)?;
    }
    let publisher = publishing_device(catalog, &space, &publisher)?;
    let (topic, owner) = canonical(catalog, &space, &topic, publisher.as_ref())?;
    if owner.is_some() && publisher.is_some() && owner != publisher {
        return Err(InvalidKey::new("publisher", "must be the device that the topic belongs to"));
    }
    let device = publisher.or(owner);
    if !catalog.takes(&space, &definition.intake, &topic) {
        let skipped = format!("the output does not take the topic {topic}");
        return Ok(PreviewResponse { skipped, ..PreviewResponse::default() });
    }
    let name = Bytes::copy_from_slice(topic.as_str().as_bytes());
    let message = QueuedMessage::new(clock::now(), name, QoS::AtLeastOnce, properties, payload);
    let message =
        message.enveloped(&MessageIdGenerator::default(), MessageIdSource::Node(1), device.as_ref());
    let message = QueuedMessage { retain: retained, ..message.with_client_id(&client_id) };
    let setting_warnings =
        definition.setting_warnings(catalog, &space).iter().map(ToString::to_string).collect();
    let renderer = Renderer::for_preview(definition, space.clone());
    let response = match &renderer.definition.alarm {
        Some(alarm) => run_sequence(catalog, (&renderer, alarm.rule), &message, &sequence),
        None => render(catalog, &renderer, &space, &message),
    };
    Ok(PreviewResponse { setting_warnings, ..response })
}

fn render(
    catalog: &Catalog,
    renderer: &Renderer,
    space: &SpaceId,
    message: &QueuedMessage,
) -> PreviewResponse {
    let made = match renderer.render(message, catalog) {
        Ok(made) => made,
        Err(error) => return PreviewResponse { error: error.to_string(), ..PreviewResponse::default() },
    };
    let mut response = PreviewResponse {
        skipped: if made.records.is_empty() { made.skipped } else { "" }.to_owned(),
        missing_keys: made.missing_keys.into_iter().collect(),
        ..PreviewResponse::default()
    };
    for record in &made.records {
        let checked = match &renderer.definition.target {
            TargetKeys::Child(keys) => child(catalog, space, keys, message, record)
                .map(|child| response.children.push(child))
                .map_err(|error| record.child_error(&error)),
            TargetKeys::Republish(_) => {
                republished_topic(catalog, space, record).map(|topic| response.topics.push(topic))
            }
            _ => Ok(()),
        };
        match checked {
            Ok(()) => response.records.push(String::from_utf8_lossy(&record.body).into_owned()),
            Err(error) if response.error.is_empty() => response.error = error,
            Err(_) => {}
        }
    }
    response
}

/// The child of a record, or the error for its dead letter.
fn child(
    catalog: &Catalog,
    space: &SpaceId,
    keys: &ChildKeys,
    message: &QueuedMessage,
    record: &OutputRecord,
) -> Result<PreviewChild, String> {
    let ignored = match keys.via.child_of(catalog, &RegistryId::new(space.as_str()), message, record) {
        Ok(_) if keys.merge => record.patch().map(|_| String::new())?,
        Ok(_) => String::new(),
        Err(ChildObstacle::Invalid(error)) => return Err(error),
        Err(obstacle) => obstacle.to_string(),
    };
    Ok(PreviewChild { name: record.destination().unwrap_or_default().to_owned(), ignored })
}

/// The topic of a record, or the error for its dead letter.
fn republished_topic(catalog: &Catalog, space: &SpaceId, record: &OutputRecord) -> Result<String, String> {
    if let Some(error) = &record.error {
        return Err(error.clone());
    }
    let topic = record.destination().unwrap_or_default();
    match resolve::canonical(&space.owner(), topic, catalog) {
        Ok(resolved) if resolved.is_custom() => Ok(topic.to_owned()),
        Ok(_) => Err(record.topic_error(PublisherError::NotCustom)),
        // The registry's first rule may be in a fleet file that has not been applied yet, so this is only a warning.
        Err(PublishRefusal::UnknownName) if !topic.starts_with('$') => Ok(topic.to_owned()),
        Err(refusal) => Err(record.topic_error(refusal)),
    }
}

/// The device with this name or ID. `None` if no publisher is given, or it is the registry or broker itself.
fn publishing_device(catalog: &Catalog, space: &SpaceId, text: &str) -> Result<Option<DeviceId>, InvalidKey> {
    if text.is_empty() {
        return Ok(None);
    }
    if let Some(publisher) = catalog.principal(text).filter(|it| it.space() == *space) {
        return Ok(publisher.device().cloned());
    }
    if let SpaceId::Registry(registry) = space
        && let Some(device) = catalog.device_by_name(registry, text)
    {
        return Ok(Some(device.id.clone()));
    }
    Err(InvalidKey::new(
        "publisher",
        format!("must be an existing device of the output's registry (got {text:?})"),
    ))
}

/// The canonical topic, and its device if no other device may publish to it.
fn canonical(
    catalog: &Catalog,
    space: &SpaceId,
    text: &str,
    publisher: Option<&DeviceId>,
) -> Result<(CanonicalTopic, Option<DeviceId>), InvalidKey> {
    validate_topic_name(text).map_err(|error| InvalidKey::new("topic", error))?;
    let own_id = publisher.map_or(SOME_DEVICE, DeviceId::as_str);
    let text = text
        .strip_prefix("$me/device/")
        .map_or_else(|| text.to_owned(), |rest| format!("{DEVICES}/{own_id}/{rest}"));
    let mut levels: Vec<&str> = text.splitn(3, '/').collect();
    if let (SpaceId::Registry(registry), [DEVICES | LIFECYCLE, device, _]) = (space, &mut levels[..])
        && let Some(named) = catalog.resolve_device(registry, device)
    {
        *device = named.id.as_str();
    }
    if let [LIFECYCLE, device, kind] = levels[..] {
        return Ok((CanonicalTopic::lifecycle(&DeviceId::new(device), kind), Some(DeviceId::new(device))));
    }
    let topic = match resolve::canonical(&space.owner(), &levels.join("/"), catalog) {
        Ok(topic) => topic,
        // Accept any custom topic: the rule that allows it may be in a fleet file that has not been applied yet.
        Err(_) if !text.starts_with('$') => CanonicalTopic::custom(&text),
        Err(refusal) => return Err(InvalidKey::new("topic", refusal)),
    };
    let device = topic.device().filter(|_| topic.kind().is_some_and(Kind::is_from_device)).cloned();
    Ok((topic, device))
}
