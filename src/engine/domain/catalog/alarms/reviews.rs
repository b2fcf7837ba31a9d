//! Notes which devices a rule must evaluate again, because the rule or the device has changed.
//!
//! The requests are replicated, so that a new leader finishes exactly the reviews that are due. They are numbered, so
//! that a finished review does not cancel a request that came while it ran.

use std::ops::Bound;
use std::sync::Arc;

use super::rule_alarms::DueReview;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::entity::{Device, StoredMessage};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::DeviceId;
use crate::domain::kind::Kind;
use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::twin;

impl Output {
    /// Whether this is a rule that a review could find anything for. Without readings, it can only check the scope.
    fn needs_reviews(&self) -> bool {
        self.alarm.is_some()
            && !self.is_paused
            && (self.intake.has_reviewable_topics() || self.mentions("\"when\""))
    }

    /// False only if no setting has this text. That is much cheaper than parsing the definition for each change.
    fn mentions(&self, text: &str) -> bool {
        self.definition.contains(text)
    }
}

impl Catalog {
    /// Call this after an output was created, edited or resumed.
    pub(in crate::domain::catalog) fn request_full_review(&mut self, id: QueueId) {
        if self.has(Gate::ALARM_KEYS)
            && let Some(rule) = self.outputs.by_id.get(&id).filter(|it| it.needs_reviews()).cloned()
            && let Some(alarms) = self.alarms_to_change(&rule)
        {
            alarms.request_reviews(u64::MAX);
        }
    }

    /// Call this after each change of an existing device.
    pub(in crate::domain::catalog) fn review_changed_device(&mut self, before: &Device, device: &Device) {
        if !before.is_same_for_alarms(device) {
            self.request_device_review(device, |_| true);
        }
    }

    /// Call this after a message was stored or cleared.
    pub(in crate::domain::catalog) fn review_changed_config(&mut self, topic: &CanonicalTopic) {
        if topic.kind() == Some(Kind::Config)
            && self.has_outputs()
            && let Some(device) = topic.device().and_then(|id| self.devices.get(id)).cloned()
            && topic.as_str() == twin::topic(&device.id, Kind::Config, "")
        {
            self.request_device_review(&device, |rule| rule.mentions("config"));
        }
    }

    fn request_device_review(&mut self, device: &Device, is_affected: impl Fn(&Output) -> bool) {
        if !self.has(Gate::ALARM_KEYS) || device.is_disabled || device.device_type.is_application() {
            return;
        }
        let space = SpaceId::Registry(device.registry_id.clone());
        let rules: Vec<_> =
            self.outputs_of(&space).filter(|it| it.needs_reviews() && is_affected(it)).cloned().collect();
        for rule in rules {
            if let Some(alarms) = self.alarms_to_change(&rule) {
                alarms.request_review_of(&device.id);
            }
        }
    }

    /// The devices of a partition that `due` asks for, after the device `last`. The order depends only on `due`.
    pub fn devices_to_review_for<'a>(
        &'a self,
        rule: &Output,
        (partition, due): (u16, &'a DueReview),
        last: Option<&Device>,
    ) -> Box<dyn Iterator<Item = &'a Arc<Device>> + 'a> {
        let Some(alarms) = self.alarms_of_rule(rule) else { return Box::new(std::iter::empty()) };
        let registry = &alarms.head.registry;
        let after = (
            last.map_or(Bound::Unbounded, |it| Bound::Excluded(it.id.clone())),
            Bound::<DeviceId>::Unbounded,
        );
        let is_own = move |id: &DeviceId| alarms.partition_of(id) == partition;
        let existing = move |id: &DeviceId| self.devices.get(id).filter(|it| it.registry_id == *registry);
        if due.all.is_none() {
            Box::new(due.devices.range(after).filter_map(move |(id, _)| existing(id)))
        } else if rule.intake.has_reviewable_topics() {
            let devices = self.devices_after(registry, last.map(|it| (it.created_at, it.id.as_str())));
            Box::new(devices.filter(move |device| is_own(&device.id)))
        } else {
            let ids = alarms.devices.range(after).map(|(id, _)| id);
            Box::new(ids.filter(move |id| is_own(id)).filter_map(existing))
        }
    }

    /// The stored states of a device, including expired ones.
    pub fn states_of(&self, device: &Device) -> Vec<Arc<StoredMessage>> {
        let (space, filter) =
            (SpaceId::Registry(device.registry_id.clone()), twin::topic(&device.id, Kind::State, "#"));
        self.stored_messages_after(&space, &filter, "").collect()
    }
}

impl Device {
    /// Whether a change of the device needs no review.
    pub fn is_same_for_alarms(&self, other: &Self) -> bool {
        self.name == other.name && self.labels == other.labels && self.is_disabled == other.is_disabled
    }
}
