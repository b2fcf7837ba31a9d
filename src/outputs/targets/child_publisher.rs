//! Checks a record's gateway, and publishes one message as its child.

use std::sync::Arc;

use bytes::Bytes;
use rookery_engine::actors::publisher::{ExternalMessage, SubmitOptions, SubmittedPublish};
use rookery_engine::clock;
use rookery_engine::domain::address::DEVICES;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::principal::Principal;
use rookery_engine::mqtt::properties::Property;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::observe::recent::entry::{MessageVia, RecentMessage};

use super::contract::BatchEntry;
use super::pipeline::PublishResult;
use crate::dead_letters::{self, NotPublished};
use crate::definition::child::ChildKeys;
use crate::gateways::ChildObstacle;
use crate::health::OutputHealth;
use crate::host::OutputHost;
use crate::record::device_of;

/// The user properties of `child.source_properties`.
const SOURCE_TIME: &str = "rookery-source-time";
const SOURCE_ID: &str = "rookery-source-id";

pub(super) struct ChildPublisher {
    pub host: Arc<OutputHost>,
    pub health: Arc<OutputHealth>,
    pub registry: RegistryId,
    pub keys: ChildKeys,
}

impl ChildPublisher {
    /// The child of a record, or `None` if the record is ignored. `catalog` must be current, because a child can be
    /// moved or disabled while its record waits for a retry.
    pub fn child_of(&self, catalog: &Catalog, entry: &BatchEntry<'_>) -> PublishResult<DeviceId> {
        match self.keys.via.child_of(catalog, &self.registry, entry.message, entry.record) {
            Ok(child) => Ok(Some(child.id.clone())),
            Err(ChildObstacle::Invalid(error)) => Err(error),
            Err(obstacle) => {
                let (name, gateway) =
                    (entry.record.destination().unwrap_or_default(), device_of(entry.message));
                self.health.ignored_names.note(name, &obstacle.to_string(), gateway, clock::now());
                Ok(None)
            }
        }
    }

    pub fn topic_of(&self, child: &DeviceId) -> String {
        format!("{DEVICES}/{child}/{}", self.keys.topic)
    }

    /// Starts to publish a payload that was made from `source`.
    pub async fn submit(
        &self,
        child: &DeviceId,
        payload: Bytes,
        source: &BatchEntry<'_>,
        options: SubmitOptions,
    ) -> Result<SubmittedPublish, NotPublished> {
        let mut properties = Vec::new();
        if self.keys.source_properties {
            for (name, value) in [(SOURCE_TIME, &source.message.at.rfc3339()), (SOURCE_ID, &source.record.id)]
            {
                Property::UserProperty(name, value).write(&mut properties).expect("times and IDs are short");
            }
        }
        let (topic, properties) = (self.topic_of(child), properties.into());
        let message =
            ExternalMessage { topic: &topic, payload, properties, qos: QoS::AtLeastOnce, retain: false };
        let principal = Principal::Device { device: child.clone(), registry: self.registry.clone() };
        let submitted = dead_letters::submit(&self.host, &principal, message.clone(), options).await;
        // After any other error, the record is submitted again.
        if matches!(submitted, Ok(_) | Err(NotPublished::Refused(_))) {
            self.host.environment.record_for(child, message.as_recent(MessageVia::Gateway));
        }
        submitted
    }

    /// Adds to a child's recent messages why its last one was rejected.
    pub fn record_rejection(&self, child: &DeviceId, error: &str) {
        let rejection = error.as_bytes();
        let message = RecentMessage { via: MessageVia::Gateway, rejection, ..RecentMessage::default() };
        self.host.environment.record_for(child, message);
    }
}
