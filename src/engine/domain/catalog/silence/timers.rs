//! Advances the listening clock, and restarts the timers that run on that clock.

use super::silence_table::SilenceItem;
use crate::domain::catalog::entity::{Device, Registry, RegistryStatus};
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::listening_clock::ListeningClock;

impl Catalog {
    /// The listening clock, while any registry has a threshold.
    pub fn listening_clock(&self) -> Option<ListeningClock> {
        (!self.silence.watching.is_empty()).then_some(self.silence.clock)
    }

    /// After how many seconds without a report a device is silent; `None` if never.
    pub fn silence_threshold_s(&self, device: &Device) -> Option<u32> {
        let registry = self.registries.get(&device.registry_id)?;
        registry.silent_after().threshold_s(&device.labels).filter(|_| !device.device_type.is_application())
    }

    pub(super) fn add_round(&mut self, term: u64, since_previous_ms: Option<u32>) {
        if term == self.stamp.term && self.listening_clock().is_some() {
            self.silence.clock.add_round(since_previous_ms);
        }
    }

    /// A node's epoch has ended, and with it the reports that the node had not stored yet.
    pub(in crate::domain::catalog) fn note_lost_reports(&mut self) {
        if self.listening_clock().is_some() {
            self.silence.clock.note_fault();
        }
    }

    /// Restarts the timers of a registry's devices if the registry has another setting, or has been enabled.
    pub(in crate::domain::catalog) fn update_registry_timers(
        &mut self,
        before: Option<&Registry>,
        after: &Registry,
    ) {
        let table = &mut self.silence;
        if after.silent_after().is_off() {
            table.watching.remove(&after.id);
            return;
        }
        if table.watching.is_empty() {
            table.clock.start();
        }
        let restarts = |before: &Registry| {
            before.silent_after() != after.silent_after()
                || before.status == RegistryStatus::Disabled && after.status == RegistryStatus::Active
        };
        if before.is_none_or(restarts) {
            table.watching.insert(after.id.clone(), table.clock.now());
        }
    }

    /// Restarts a device's timer if the device has another threshold, or has been enabled.
    pub(in crate::domain::catalog) fn update_device_timer(&mut self, before: &Device, after: &Device) {
        let is_enabled = before.is_disabled && !after.is_disabled;
        if self.silence.watching.contains_key(&after.registry_id)
            && (is_enabled || self.silence_threshold_s(before) != self.silence_threshold_s(after))
        {
            let now = self.silence.clock.now();
            self.devices.change(&after.id, |record| {
                if let Some(activity) = &mut record.activity {
                    activity.heard = now;
                }
            });
        }
    }

    /// Restores an item from a snapshot.
    pub(in crate::domain::catalog) fn insert_silence_item(
        &mut self,
        item: SilenceItem,
    ) -> Result<(), Rejection> {
        match item {
            SilenceItem::Clock(clock) => self.silence.clock = clock,
            SilenceItem::Restart { registry, at } => {
                self.existing_registry(&registry)?;
                self.silence.watching.insert(registry, at);
            }
            SilenceItem::Mark { device, has_reported } => {
                let registry = self.existing_device(&device)?.registry_id.clone();
                self.silence.set_mark(&registry, &device, has_reported);
            }
        }
        Ok(())
    }
}
