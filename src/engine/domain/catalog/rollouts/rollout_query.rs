//! Reads rollouts, and the facts about devices that the leader needs to run them.

use std::ops::Bound;
use std::sync::Arc;

use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::entity::{Device, Resource};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::connection_event::End;
use crate::domain::id::RegistryId;
use crate::domain::names::Names as _;
use crate::domain::principal::Principal;
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::rollout::health::BlamelessEnd;
use crate::domain::rollout::progress::Rollout;
use crate::domain::session::Session;
use crate::domain::subscription::split_shared;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// The rollouts of a registry, oldest first.
    pub fn rollouts_of(&self, registry: &RegistryId) -> &[Arc<Rollout>] {
        self.rollouts.of(registry)
    }

    /// Looks up a rollout by its name.
    pub fn rollout(&self, registry: &RegistryId, name: &str) -> Option<&Arc<Rollout>> {
        self.rollouts.of(registry).iter().rfind(|rollout| rollout.name == name)
    }

    /// As [`Self::rollout`].
    ///
    /// # Errors
    /// [`Rejection::NotFound`] for the registry or the rollout.
    pub fn require_rollout(&self, registry: &RegistryId, name: &str) -> Result<&Arc<Rollout>, Rejection> {
        self.require_registry(registry.as_str())?;
        self.rollout(registry, name).ok_or_else(|| not_found(Resource::Rollout, name))
    }

    /// The running and paused rollouts of all registries.
    pub fn unfinished_rollouts(&self) -> impl Iterator<Item = &Arc<Rollout>> {
        let all = self.rollouts.busy_registries.iter().flat_map(|registry| self.rollouts.of(registry));
        all.filter(|rollout| !rollout.state.is_finished())
    }

    /// Whether a registry has a running or paused rollout.
    pub fn has_unfinished_rollout(&self, registry: &RegistryId) -> bool {
        self.rollouts.busy_registries.contains(registry)
    }

    /// The number of records in all rollouts, which `quotas.rollout_records_max` limits.
    pub fn rollout_record_count(&self) -> u64 {
        self.rollouts.records.total()
    }

    /// The devices of a registry that follow the device with the creation time and ID `last`, oldest first.
    pub fn devices_after<'a>(
        &'a self,
        registry: &RegistryId,
        last: Option<(Timestamp, &str)>,
    ) -> impl Iterator<Item = &'a Arc<Device>> + use<'a> {
        self.index
            .devices_by_registry
            .starting(registry.as_str(), last.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// The open connections of a device, without live views.
    pub fn connections_of<'a>(&'a self, device: &Device) -> impl Iterator<Item = &'a Arc<Session>> + use<'a> {
        let principal = Principal::Device { device: device.id.clone(), registry: device.registry_id.clone() };
        let sessions = self.sessions.of_entity(&principal).into_iter().filter_map(|id| self.sessions.get(id));
        sessions.filter(|session| !session.is_view())
    }

    /// Tells the leader's rollouts that a connection has ended, if the device is not to blame.
    pub(in crate::domain::catalog) fn note_end_for_rollouts(
        &self,
        session: &Arc<Session>,
        reason: End,
        events: &mut Vec<Event>,
    ) {
        if let Principal::Device { registry, .. } = &session.principal
            && self.has_unfinished_rollout(registry)
            && !session.is_view()
            && let Some(end) = BlamelessEnd::of(reason)
        {
            events.push(Event::DeviceLeft { session: Arc::clone(session), end });
        }
    }

    /// Whether a device's connection has a subscription that matches one of the device's canonical topics.
    pub fn subscribes_to(&self, connection: &Session, topic: &str, options: TopicOptions) -> bool {
        self.subscriber_of(connection.id).is_some_and(|it| self.has_subscription_to(it, topic, options))
    }

    /// As [`Self::subscribes_to`], for the session that holds the subscriptions. That session may have ended.
    pub fn has_subscription_to(&self, subscriber: &Session, topic: &str, options: TopicOptions) -> bool {
        let Principal::Device { device, registry } = &subscriber.principal else { return false };
        let Ok(topic) = CanonicalTopic::parse(topic, registry) else { return false };
        let aliases = self.aliases_of(device);
        subscriber.subscriptions.iter().any(|(filter, _)| {
            let filter = split_shared(filter).map_or(filter, |(_, filter)| filter);
            resolve::in_effect(&subscriber.principal, filter, self, options).is_some_and(|interest| {
                interest.delivered_names(&topic, &aliases).into_iter().next().is_some()
            })
        })
    }
}
