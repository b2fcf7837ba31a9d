//! The state behind silent devices, except each device's own timer, which is stored with its activity.

use imbl::OrdMap;

use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::listening_clock::{ListeningClock, Reading};

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct SilenceTable {
    pub(in crate::domain::catalog) clock: ListeningClock,
    /// The registries with a threshold, and when their setting was changed or they were enabled.
    pub(in crate::domain::catalog) watching: OrdMap<RegistryId, Reading>,
    /// The silent devices, and whether each has reported since it was marked. No inner map is empty.
    marks: OrdMap<RegistryId, OrdMap<DeviceId, bool>>,
}

/// One item of a [`SilenceTable`] in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SilenceItem {
    Clock(ListeningClock),
    /// When the timers of a registry's devices were restarted.
    Restart {
        registry: RegistryId,
        at: Reading,
    },
    Mark {
        device: DeviceId,
        has_reported: bool,
    },
}

impl SilenceTable {
    /// Whether a silent device has reported since it was marked; `None` if the device is not silent.
    pub(super) fn mark(&self, registry: &RegistryId, device: &DeviceId) -> Option<bool> {
        self.marks.get(registry)?.get(device).copied()
    }

    pub(super) fn set_mark(&mut self, registry: &RegistryId, device: &DeviceId, has_reported: bool) {
        self.marks.entry(registry.clone()).or_default().insert(device.clone(), has_reported);
    }

    pub(in crate::domain::catalog) fn remove_mark(&mut self, registry: &RegistryId, device: &DeviceId) {
        let Some(marks) = self.marks.get_mut(registry) else { return };
        marks.remove(device);
        if marks.is_empty() {
            self.marks.remove(registry);
        }
    }

    pub(super) fn marks_of(&self, registry: &RegistryId) -> usize {
        self.marks.get(registry).map_or(0, OrdMap::len)
    }

    pub(super) fn has_marks(&self) -> bool {
        !self.marks.is_empty()
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = (&DeviceId, bool)> {
        self.marks.values().flatten().map(|(device, has_reported)| (device, *has_reported))
    }

    /// Empty for a cluster that has never had a threshold.
    pub(in crate::domain::catalog) fn items(&self) -> impl Iterator<Item = SilenceItem> {
        let clock = (self.clock != ListeningClock::default()).then_some(SilenceItem::Clock(self.clock));
        let restarts = self.watching.iter().filter(|(_, at)| **at > 0);
        let restarts =
            restarts.map(|(registry, at)| SilenceItem::Restart { registry: registry.clone(), at: *at });
        let marks = self
            .marks()
            .map(|(device, has_reported)| SilenceItem::Mark { device: device.clone(), has_reported });
        clock.into_iter().chain(restarts).chain(marks)
    }

    /// The table of a cluster that is restored from a backup: the marks stay, and all timers restart.
    pub(in crate::domain::catalog) fn after_restore(&self) -> Self {
        Self { clock: self.clock.after_restore(), ..self.clone() }
    }
}
