//! Publishes the messages that a bridge receives. They are acknowledged to the remote broker only afterwards.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rookery_egress::failure::SendFailure;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::placement::home_of_topic;
use rookery_engine::domain::queue::QueuedMessage;
use rookery_engine::domain::queue::command::QueueCommand;
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::properties::Properties;

use super::response_topic;
use crate::dead_letters::{self, NotPublished};
use crate::definition::target::MqttKeys;
use crate::health::OutputHealth;
use crate::host::OutputHost;
use crate::loops::BridgeTrail;

/// This side of a bridge.
pub(super) struct LocalSide {
    pub host: Arc<OutputHost>,
    pub output: Arc<Output>,
    pub health: Arc<OutputHealth>,
    /// The ID of the output, with which the bridge tags messages.
    pub via: String,
}

impl LocalSide {
    /// The message to publish locally. `None` if it has already passed through this bridge, or if the persistent
    /// session delivered it for a filter that has since been removed.
    pub fn local(&self, keys: &MqttKeys, packet: &PublishRef<'_>) -> Option<QueuedMessage> {
        let message = self.wanted(keys, packet);
        self.health.discarded.fetch_add(message.is_none().into(), Ordering::Relaxed);
        message
    }

    fn wanted(&self, keys: &MqttKeys, packet: &PublishRef<'_>) -> Option<QueuedMessage> {
        let name = keys.local_topic(packet.topic)?;
        let properties = packet.properties.to_vec();
        let properties =
            response_topic::inbound(keys, &self.output.space, &self.output.intake, &name, &properties);
        let trail = BridgeTrail::of(Properties::from_checked(&properties), packet.payload);
        (!trail.has_passed(&self.via)).then(|| {
            let (name, payload) = (Bytes::from(name), Bytes::copy_from_slice(packet.payload));
            let message = QueuedMessage::new(
                clock::now(),
                name,
                packet.qos,
                trail.stamped(&self.via, packet.payload),
                payload,
            );
            QueuedMessage { retain: packet.retain, ..message }
        })
    }

    /// Succeeds when the message is published, or is a dead letter.
    pub async fn publish(&self, message: QueuedMessage) -> Result<(), SendFailure> {
        let Self { host, output, health, .. } = self;
        let not_now = |why: &str| {
            SendFailure::not_ready("send", format_args!("received messages cannot be published now: {why}"))
        };
        let error = match dead_letters::publish(host, &output.space, &message).await {
            Ok(()) => {
                health.received.fetch_add(1, Ordering::Relaxed);
                return Ok(());
            }
            Err(NotPublished::NotNow(why) | NotPublished::Conflict(why)) => return Err(not_now(&why)),
            Err(NotPublished::Refused(why)) => format!("received, and not published: {why}"),
        };
        let environment = &host.environment;
        let partition = home_of_topic(&message.topic, environment.catalog.read(Catalog::partition_count));
        let letter =
            dead_letters::letter(&environment.enveloped(message, &output.space.owner()), &error, true);
        let append = vec![QueueCommand::Append(vec![output.dead_letters()], letter)];
        let is_kept = host.submit(partition, environment.lease.epoch().unwrap_or_default(), append).await;
        is_kept.then(|| health.note_dead(1)).ok_or_else(|| not_now("the node has lost its cluster"))
    }
}
