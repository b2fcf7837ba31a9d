//! Reads the stored messages and the devices that the [`RuleEntry`] of a subscriber covers.

use std::ops::Bound;
use std::sync::Arc;

use crate::domain::address::{CanonicalTopic, DEVICES, MONITORING};
use crate::domain::catalog::entity::StoredMessage;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::kind::Kind;
use crate::domain::pattern::{named_kind, split_at_device};
use crate::domain::principal::SpaceId;
use crate::domain::resolve::TopicOptions;
use crate::domain::rule_selection::{RuleEntry, select_filter};
use crate::domain::session::Session;

impl RuleEntry {
    /// Whether the entry is about `state` or `config`, the built-in topics that have stored messages.
    pub(super) fn reads_permanent(&self) -> bool {
        named_kind(&self.pattern).is_some_and(Kind::is_permanent)
    }
}

impl Catalog {
    /// What the rules let a device or application receive through one filter.
    pub(super) fn entries_of(
        &self,
        session: &Session,
        filter: &str,
        options: TopicOptions,
    ) -> Vec<RuleEntry> {
        let names = self.with_client(session.credential.labels(), session.client_id_value());
        select_filter(&session.principal, filter, &names, options).into_entries().collect()
    }

    /// The first stored message after the topic `after` that the entry may cover. The caller must still check
    /// [`RuleEntry::admits`], so the result does not depend on the progress of the label index.
    pub(super) fn candidate_after(
        &self,
        registry: &RegistryId,
        entry: &RuleEntry,
        after: &str,
    ) -> Option<Arc<StoredMessage>> {
        let space = SpaceId::Registry(registry.clone());
        if let (Some(condition), Some((DEVICES, "+", rest))) =
            (&entry.condition, split_at_device(&entry.pattern))
        {
            let from = match split_at_device(after) {
                Some((DEVICES, device, _)) => format!("{device}/"),
                _ if after < DEVICES => String::new(),
                _ => return None,
            };
            if let Some(mut holders) = self.index.labels.holders(registry, condition, &from) {
                return holders
                    .find_map(|id| self.stored_after(&space, &format!("{DEVICES}/{id}{rest}"), after));
            }
        }
        self.stored_after(&space, &entry.pattern, after)
    }

    /// Up to `max` stored messages of built-in topics that an application may read through a filter, in topic order.
    /// Call this on a view of the catalog.
    pub fn stored_for_application(
        &self,
        session: &Session,
        filter: &str,
        options: TopicOptions,
        max: usize,
    ) -> Vec<Arc<StoredMessage>> {
        let SpaceId::Registry(registry) = &session.principal.space() else { return Vec::new() };
        let mut found = Vec::new();
        for entry in self.entries_of(session, filter, options).iter().filter(|entry| entry.reads_permanent())
        {
            let next = |after: &str| self.candidate_after(registry, entry, after);
            let candidates = std::iter::successors(next(""), |last| next(&last.topic));
            found.extend(candidates.filter(|it| entry.admits(&it.topic, registry, self)).take(max));
            found.sort_by(|one, other| one.topic.cmp(&other.topic));
            found.dedup_by(|one, other| one.topic == other.topic);
            found.truncate(max);
        }
        found
    }

    /// Up to `max` devices whose monitoring topic an application may read through a filter. Call this on a view of the
    /// catalog.
    pub fn monitored_by_application(
        &self,
        session: &Session,
        filter: &str,
        options: TopicOptions,
        max: usize,
    ) -> Vec<DeviceId> {
        let SpaceId::Registry(registry) = &session.principal.space() else { return Vec::new() };
        let mut found: Vec<DeviceId> = Vec::new();
        for entry in self.entries_of(session, filter, options) {
            let Some((MONITORING, level, _)) = split_at_device(&entry.pattern) else { continue };
            let holders = entry.condition.as_ref().and_then(|it| self.index.labels.holders(registry, it, ""));
            let candidates: Box<dyn Iterator<Item = &str>> = match holders {
                _ if level != "+" => Box::new(std::iter::once(level)),
                Some(holders) => Box::new(holders),
                None => Box::new(self.monitored_devices(registry).map(DeviceId::as_str)),
            };
            let devices = candidates.filter_map(|id| self.device_of_registry(registry, id));
            let readable = devices.filter(|device| {
                !device.device_type.is_application()
                    && entry.admits(CanonicalTopic::monitoring(&device.id).as_str(), registry, self)
            });
            found.extend(readable.map(|device| device.id.clone()).take(max));
            found.sort_unstable();
            found.dedup();
            found.truncate(max);
        }
        found
    }

    /// The devices of a registry that have a monitoring topic, oldest first.
    pub fn monitored_devices<'a>(
        &'a self,
        registry: &RegistryId,
    ) -> impl Iterator<Item = &'a DeviceId> + use<'a> {
        let all = self.index.devices_by_registry.starting(registry.as_str(), Bound::Unbounded);
        let devices = all.filter(|device| !device.device_type.is_application());
        devices.map(|device| &device.id).take(self.device_count(registry) as usize)
    }
}
