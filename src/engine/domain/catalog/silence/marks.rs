//! Marks devices as silent, and unmarks them.
//!
//! The leader searches a view for the devices that need a step, and proposes only their IDs. The catalog decides again
//! with the same function, so a stale or repeated proposal is harmless, and a new leader needs no handover.

use std::sync::Arc;

use super::silence_change::SilenceChange;
use crate::domain::catalog::entity::{Device, RegistryStatus};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::outgoing::lifecycle::LifecycleSource;
use crate::domain::catalog::queues::spool_table::SPOOL_BYTES_MAX;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::lifecycle::{LifecycleKind, SilenceDetails};
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

/// A step whose event would be queued waits while the spool is larger than this. Unlike other lifecycle events, these
/// can be repeated later, so they leave the room to messages.
const STEP_SPOOL_BYTES_MAX: u64 = SPOOL_BYTES_MAX / 2;

#[derive(Clone, Copy)]
enum SilenceStep {
    Mark { threshold_s: u32 },
    Unmark { has_reported: bool },
}

impl Catalog {
    /// Whether a device's latest event about silence is `silent`.
    pub fn is_silent(&self, device: &DeviceId) -> bool {
        self.silence.has_marks()
            && self.devices.get(device).is_some_and(|it| self.silence.mark(&it.registry_id, device).is_some())
    }

    /// The number of a registry's silent devices, in constant time.
    pub fn silent_devices(&self, registry: &RegistryId) -> usize {
        self.silence.marks_of(registry)
    }

    /// Whether [`Self::devices_to_review`] can find anything.
    pub fn has_silence_to_review(&self) -> bool {
        self.listening_clock().is_some() || self.silence.has_marks()
    }

    /// The devices that should be unmarked, and then those that should be marked. Visits every device of the registries
    /// with a threshold, so call this on a view.
    pub fn devices_to_review(&self) -> Vec<DeviceId> {
        let marked = self.silence.marks().filter_map(|(id, _)| self.devices.get(id));
        let watched =
            self.silence.watching.keys().flat_map(|id| self.index.devices_by_registry.of(id.as_str()));
        let unmarked = watched.filter(|device| self.silence.mark(&device.registry_id, &device.id).is_none());
        let due = marked.chain(unmarked).filter(|device| {
            self.silence_step(device).is_some() && !self.waits_for_spool(&device.registry_id)
        });
        due.map(|device| device.id.clone()).collect()
    }

    pub(in crate::domain::catalog) fn change_silence(
        &mut self,
        change: SilenceChange,
        events: &mut Vec<Event>,
    ) {
        match change {
            SilenceChange::Listened { term, since_previous_ms } => self.add_round(term, since_previous_ms),
            SilenceChange::Review { at, devices } => {
                for id in &devices {
                    self.review(id, at, events);
                }
            }
        }
    }

    /// Notes a report of a device that may be silent. The next review emits the event.
    pub(in crate::domain::catalog) fn note_report(&mut self, registry: &RegistryId, device: &DeviceId) {
        if self.silence.mark(registry, device) == Some(false) {
            self.silence.set_mark(registry, device, true);
        }
    }

    fn silence_step(&self, device: &Device) -> Option<SilenceStep> {
        let is_active = |id| self.registries.get(id).is_some_and(|it| it.status == RegistryStatus::Active);
        let threshold_s = self
            .silence_threshold_s(device)
            .filter(|_| !device.is_disabled && is_active(&device.registry_id));
        if let Some(has_reported) = self.silence.mark(&device.registry_id, &device.id) {
            return (has_reported || threshold_s.is_none()).then_some(SilenceStep::Unmark { has_reported });
        }
        let threshold_s = threshold_s?;
        // A device that has never connected has no timer.
        let start =
            self.devices.activity(&device.id)?.heard.max(*self.silence.watching.get(&device.registry_id)?);
        self.silence.clock.is_overdue(start, threshold_s).then_some(SilenceStep::Mark { threshold_s })
    }

    fn waits_for_spool(&self, registry: &RegistryId) -> bool {
        self.spool.bytes > STEP_SPOOL_BYTES_MAX && self.queues_lifecycle(&SpaceId::Registry(registry.clone()))
    }

    fn review(&mut self, id: &DeviceId, at: Timestamp, events: &mut Vec<Event>) {
        let Some(device) = self.devices.get(id).map(Arc::clone) else { return };
        let Some(step) = self.silence_step(&device) else { return };
        let registry = &device.registry_id;
        if self.waits_for_spool(registry) {
            return;
        }
        let last_report = self.monitoring(id).and_then(|record| record.last_pub_activity_time);
        let mut details = SilenceDetails { last_report, threshold_s: None, has_reported: None };
        let kind = match step {
            SilenceStep::Mark { threshold_s } => {
                self.silence.set_mark(registry, id, false);
                details.threshold_s = Some(threshold_s);
                LifecycleKind::Silent
            }
            SilenceStep::Unmark { has_reported } => {
                self.silence.remove_mark(registry, id);
                details.has_reported = Some(has_reported);
                LifecycleKind::Resumed
            }
        };
        self.note_lifecycle((registry, id), kind, Some(at), Some(LifecycleSource::Silence(details)), events);
    }
}
