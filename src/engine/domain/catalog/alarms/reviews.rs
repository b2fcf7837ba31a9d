//! Notes which devices a rule must evaluate again, because the rule or the device has changed.
//!
//! The requests are replicated, so that a new leader finishes exactly the reviews that are due. They are numbered, so
//! that a finished review does not cancel a request that came while it ran.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use rookery_thresholds::Threshold;

use super::rule_alarms::RuleAlarms;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::entity::{Device, StoredMessage};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::DeviceId;
use crate::domain::kind::Kind;
use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;
use crate::domain::queue::copies::each_partition;
use crate::domain::twin;

/// With more changed devices in a partition, the rule reviews all of its devices instead.
const CHANGED_DEVICES_MAX: Threshold = Threshold::new(512, 4);

/// What a rule has yet to review in one partition, each with the number of its latest request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DueReview {
    /// Set if all devices are due.
    pub all: Option<u64>,
    pub devices: OrdMap<DeviceId, u64>,
}

impl DueReview {
    /// The number of the latest request.
    pub fn last_request(&self) -> u64 {
        self.devices.values().copied().chain(self.all).max().unwrap_or_default()
    }
}

impl RuleAlarms {
    pub fn due_review(&self, partition: u16) -> Option<&DueReview> {
        self.reviews.get(&partition)
    }

    /// `partitions` has one bit each.
    pub(super) fn request_reviews(&mut self, partitions: u64) {
        self.head.last_request += 1;
        let due = DueReview { all: Some(self.head.last_request), devices: OrdMap::new() };
        for partition in each_partition(partitions).filter(|it| usize::from(*it) < self.head.marks.len()) {
            self.reviews.insert(partition, due.clone());
        }
    }

    fn request_review_of(&mut self, device: &DeviceId) {
        let partition = self.partition_of(device);
        if self.due_review(partition).is_some_and(|due| due.devices.len() >= CHANGED_DEVICES_MAX.get()) {
            return self.request_reviews(1 << partition);
        }
        self.head.last_request += 1;
        self.reviews.entry(partition).or_default().devices.insert(device.clone(), self.head.last_request);
    }

    pub(super) fn finish_review(&mut self, partition: u16, last_request: u64) {
        let Some(due) = self.reviews.remove(&partition) else { return };
        let all = due.all.filter(|request| *request > last_request);
        let devices: OrdMap<_, _> =
            due.devices.into_iter().filter(|(_, request)| *request > last_request).collect();
        if all.is_some() || !devices.is_empty() {
            self.reviews.insert(partition, DueReview { all, devices });
        }
    }
}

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
