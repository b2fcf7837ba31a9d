//! The rules of the target `republish` that rendering, the preview and the target share.
//!
//! A republished message carries a [`BridgeTrail`] tag of its space. No local target takes a message with that tag from
//! the registry or broker, which ends loops and keeps a device's payload from passing as the backend's.

use bytes::Bytes;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::mqtt::properties::{Properties, Property};

use crate::loops::BridgeTrail;

/// An output gets a command without its deadline or status, and so would forward a canceled one.
pub(crate) const NO_COMMANDS: &str = "the target republish takes no commands";

/// The kind that a canonical topic or a filter names; `None` for custom topics and lifecycle events.
pub(crate) fn kind_of(topic: &[u8]) -> Option<Kind> {
    Kind::parse(str::from_utf8(topic).ok()?.strip_prefix('$')?.split('/').nth(2)?)
}

/// The tag of a space. The creation time distinguishes spaces with the same ID in bridged clusters. A cluster ID would
/// not do, because a restore changes it while tagged messages are queued.
pub(crate) fn tag_of(catalog: &Catalog, space: &SpaceId) -> Option<String> {
    let attributes = match space {
        SpaceId::Registry(id) => &catalog.registry(id.as_str())?.attributes,
        SpaceId::Broker(id) => &catalog.broker(id.as_str())?.attributes,
    };
    Some(format!("republish:{}:{:x}", space.as_str(), attributes.created_at.nanoseconds))
}

/// Whether an output of this space has published the message. A device that echoes the tag is still the publisher.
pub(crate) fn is_republished(catalog: &Catalog, space: &SpaceId, message: &QueuedMessage) -> bool {
    let is_from_device = message.envelope.as_ref().is_some_and(|envelope| envelope.device.is_some());
    if is_from_device || message.properties.is_empty() {
        return false;
    }
    let trail = BridgeTrail::of(Properties::from_checked(&message.properties), &message.payload);
    tag_of(catalog, space).is_some_and(|tag| trail.has_passed(&tag))
}

/// Whether the message is a config that is no longer the stored one. Configs from different publishers are queued in
/// different partitions, and so reach an output in any order. A deletion is current while no config is stored.
pub(crate) fn is_outdated_config(catalog: &Catalog, space: &SpaceId, message: &QueuedMessage) -> bool {
    if kind_of(&message.topic) != Some(Kind::Config) {
        return false;
    }
    let stored = catalog.stored_message(space, &String::from_utf8_lossy(&message.topic));
    stored.map_or(!message.payload.is_empty(), |stored| stored.payload != message.payload)
}

/// The properties with which `payload` is republished for a message; `None` if the message has expired.
pub(crate) fn tagged_properties(
    message: &QueuedMessage,
    payload: &[u8],
    tag: &str,
    now: Timestamp,
) -> Option<Bytes> {
    let (original, mut kept) = (message.properties_at(now)?, Vec::new());
    for property in Properties::from_checked(&original).iter().filter(Property::is_sendable) {
        let describes_payload = matches!(property, Property::PayloadFormat(_) | Property::ContentType(_));
        if !describes_payload || message.payload == payload {
            property.write(&mut kept).expect("the property was decoded");
        }
    }
    Some(BridgeTrail::of(Properties::from_checked(&kept), &message.payload).stamped(tag, payload))
}
