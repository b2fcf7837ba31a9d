//! Sends monitoring messages to applications, with the device's name and whether the device is online or silent.
//!
//! Each node builds the messages for its own applications, from its own catalog. An application thus has a single
//! sender, so a delayed message from another node cannot overwrite a newer status. Other nodes only supply activity
//! times, by forwarding the backend's message.

use std::time::Duration;

use actix::prelude::{AsyncContext as _, Context};
use rookery_thresholds::Threshold;

use super::SpaceActor;
use crate::actors::message::OutgoingMessage;
use crate::actors::message::route::{Remote, Route};
use crate::actors::routing::{fan_out, lookup};
use crate::domain::address::CanonicalTopic;
use crate::domain::id::DeviceId;
use crate::domain::names::Names as _;
use crate::domain::placement::home_of_topic;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;

/// After this many devices, the actor pauses so that a mass disconnect does not stall the thread's connections.
const DEVICES_PER_TURN: Threshold = Threshold::new(500, 2);
const TURN_INTERVAL: Duration = Duration::from_millis(2);

/// Selects the member of a shared subscription. All messages about a device go to one member, and so stay in order.
fn turn_of(topic: &CanonicalTopic) -> usize {
    home_of_topic(topic.as_str().as_bytes(), u16::MAX).into()
}

impl SpaceActor {
    fn presence_route(&self, topic: &CanonicalTopic) -> Route {
        self.services.catalog.read(|catalog| lookup::presence_route(&self.space, topic, catalog))
    }

    /// Passes a device's activity on to the nodes whose applications subscribe to it. Other nodes are added to `route`,
    /// the route of the backend's message.
    pub(super) fn share_activity(&self, device: &DeviceId, route: &mut Route) {
        let readers = self.presence_route(&route.topic);
        if readers.is_empty() {
            return;
        }
        self.space.presence.note_activity(device, &self.record(device));
        let turn = turn_of(&route.topic);
        let of_members = readers.groups.iter().filter_map(|it| it.group.member_at(turn).node_id);
        let mut remotes = std::mem::take(&mut route.remotes).into_vec();
        for node_id in readers.remotes.iter().map(|it| it.node_id).chain(of_members) {
            if let Err(position) = remotes.binary_search_by_key(&node_id, |it| it.node_id) {
                remotes.insert(position, Remote::new(node_id, QoS::AtMostOnce.into()));
            }
        }
        route.remotes = remotes.into();
    }

    /// The current payload for applications. `None` if the registry has no such device, or the ID is an application's.
    pub(super) fn presence_payload(&self, id: &DeviceId) -> Option<String> {
        let (registry, mut record) = (self.registry_id()?, self.record(id));
        self.space.presence.merge_into(id, &mut record);
        self.services.catalog.read(|catalog| {
            let device =
                catalog.device(id.as_str()).filter(|_| catalog.device_in_registry(registry, id.as_str()))?;
            Some(record.to_json_with(registry, id, Some(catalog.presence(device))))
        })
    }

    /// Runs on each tick, and sends the due messages unless those of an earlier tick are still being sent.
    pub(super) fn flush_presence(&mut self, context: &mut Context<Self>) {
        if self.unsent_presence.is_empty() {
            self.unsent_presence = self.space.presence.take_due();
            self.send_presence(context);
        }
    }

    fn send_presence(&mut self, context: &mut Context<Self>) {
        for _ in 0..DEVICES_PER_TURN.get() {
            let Some(device) = self.unsent_presence.pop_first() else { break };
            let route = self.presence_route(&CanonicalTopic::monitoring(&device));
            if !(route.names.is_empty() && route.groups.is_empty())
                && let Some(json) = self.presence_payload(&device)
            {
                let message = OutgoingMessage::new(json.as_bytes(), Properties::EMPTY, QoS::AtMostOnce);
                fan_out::deliver_own_copy(
                    &self.services.dispatcher.shards,
                    &route,
                    &message,
                    turn_of(&route.topic),
                    None,
                );
            }
        }
        if !self.unsent_presence.is_empty() {
            context.run_later(TURN_INTERVAL, Self::send_presence);
        }
    }
}
