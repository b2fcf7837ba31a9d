//! Finds the devices that have a label, for the keys that label conditions use. Other registries pay nothing.
//!
//! When a rule brings a new key, the existing devices are indexed in pieces, so that no log entry walks the fleet. The
//! index only speeds up reads of stored messages, and no command depends on it. Its progress is therefore not
//! replicated: a node that loads a snapshot builds the whole index.

use std::collections::BTreeSet;
use std::ops::Bound;

use imbl::{OrdMap, OrdSet};
use smol_str::{SmolStr, format_smolstr};

use crate::domain::catalog::entity::Device;
use crate::domain::catalog::queries::orders::DevicesByAge;
use crate::domain::catalog::queries::record_index::RecordIndex;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::pattern::LabelCondition;
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;

/// Pairs of a label value and a device ID with a trailing slash. The slash makes the IDs sort like their topics, in
/// which `pump-1/` comes before `pump/`.
type Holders = OrdSet<(SmolStr, SmolStr)>;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct LabelIndex {
    by_registry: OrdMap<RegistryId, OrdMap<SmolStr, Holders>>,
    /// The registries that are not fully indexed, each with the last device that was visited.
    unfinished: OrdMap<RegistryId, Option<(Timestamp, DeviceId)>>,
}

fn holder(device: &Device, key: &str) -> Option<(SmolStr, SmolStr)> {
    let value = device.labels.get(key).filter(|_| !device.device_type.is_application())?;
    Some((value.into(), format_smolstr!("{}/", device.id)))
}

impl LabelIndex {
    /// Sets the keys to index for a registry. [`Self::advance`] indexes the existing devices for new keys.
    pub(in crate::domain::catalog) fn set_keys(&mut self, registry: &RegistryId, keys: &BTreeSet<SmolStr>) {
        let before = self.by_registry.remove(registry).unwrap_or_default();
        if keys.is_empty() {
            self.unfinished.remove(registry);
            return;
        }
        if keys.iter().any(|key| !before.contains_key(key)) {
            self.unfinished.insert(registry.clone(), None);
        }
        let after = keys.iter().map(|key| (key.clone(), before.get(key).cloned().unwrap_or_default()));
        self.by_registry.insert(registry.clone(), after.collect());
    }

    /// Records a new, changed or deleted device.
    pub(in crate::domain::catalog) fn replace(&mut self, before: Option<&Device>, after: Option<&Device>) {
        let Some(registry) = before.or(after).map(|device| &device.registry_id) else { return };
        let Some(known) = self.by_registry.get(registry) else { return };
        for key in known.keys().cloned().collect::<Vec<_>>() {
            let holders = self.by_registry.get_mut(registry).and_then(|keys| keys.get_mut(&key));
            let holders = holders.expect("the key was just listed");
            if let Some(old) = before.and_then(|device| holder(device, &key)) {
                holders.remove(&old);
            }
            holders.extend(after.and_then(|device| holder(device, &key)));
        }
    }

    #[inline]
    pub(in crate::domain::catalog) fn is_finished(&self) -> bool {
        self.unfinished.is_empty()
    }

    pub(in crate::domain::catalog) fn is_finished_for(&self, registry: &RegistryId) -> bool {
        !self.unfinished.contains_key(registry)
    }

    /// Indexes up to `count` more devices.
    pub(in crate::domain::catalog) fn advance(
        &mut self,
        devices: &RecordIndex<DevicesByAge>,
        mut count: usize,
    ) {
        while let Some((registry, last)) = self.unfinished.get_min().cloned() {
            let start =
                last.as_ref().map_or(Bound::Unbounded, |(at, id)| Bound::Excluded((*at, id.as_str())));
            for device in devices.starting(registry.as_str(), start) {
                visits::note();
                self.replace(None, Some(device));
                count = count.saturating_sub(1);
                if count == 0 {
                    self.unfinished.insert(registry, Some((device.created_at, device.id.clone())));
                    return;
                }
            }
            self.unfinished.remove(&registry);
        }
    }

    /// The IDs of the devices that have a label, in the order of their topics, starting with the device level `from`.
    /// The label may be a copy of a claim. `None` while the index is incomplete.
    pub(in crate::domain::catalog) fn holders<'a>(
        &'a self,
        registry: &RegistryId,
        condition: &'a LabelCondition,
        from: &str,
    ) -> Option<impl Iterator<Item = &'a str> + use<'a>> {
        let keys = self.by_registry.get(registry).filter(|_| self.is_finished_for(registry))?;
        let later = keys.get(&condition.key)?.range((condition.value.clone(), SmolStr::new(from))..);
        let same = later.take_while(|(value, _)| *value == condition.value).inspect(|_| visits::note());
        Some(same.map(|(_, id)| id.trim_end_matches('/')))
    }
}
