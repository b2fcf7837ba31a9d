//! Finds the devices that went offline last. The console's overview polls this list, so it must not sort the fleet.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};
use std::sync::Arc;

use super::device_search::{DeviceSearch, FoundDevices};
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_type::DeviceType;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// The first page of offline devices, latest first, and then by name and ID. Reads one time per device, so call
    /// this on a clone of the catalog.
    ///
    /// Returns `None` if the search needs the directory, or is faster with it: if the search has a text, matches only a
    /// minority of the fleet, includes applications, or would list devices that never connected.
    pub fn recently_offline(&self, search: &DeviceSearch) -> Option<FoundDevices> {
        let registries: HashSet<_> =
            self.registries.values().filter(|it| search.covers(it)).map(|it| &it.id).collect();
        let has_applications = || registries.iter().any(|id| self.application_count(id) > 0);
        if search.device_type.map_or_else(has_applications, DeviceType::is_application) {
            return None;
        }
        let offline =
            registries.iter().map(|id| self.device_count(id).saturating_sub(self.devices_online(id)));
        let total = offline.sum::<u64>() as usize;
        if search.is_online != Some(false) || !search.text.is_empty() || total < self.devices.len() / 2 {
            return None;
        }
        let times = self.devices.activities().filter_map(|(id, it)| Some((it.record().offline_since()?, id)));
        let mut times: BinaryHeap<_> = times.collect();
        let mut found: Vec<(Reverse<Timestamp>, &Arc<Device>)> = Vec::new();
        while let Some((at, id)) = times.pop() {
            let is_tied = found.last().is_some_and(|(last, _)| last.0 == at);
            if found.len() >= search.size && !is_tied {
                break;
            }
            let device = self
                .devices
                .get(id)
                .filter(|it| registries.contains(&it.registry_id) && !it.device_type.is_application());
            found.extend(device.filter(|it| self.online_since(it).is_none()).map(|it| (Reverse(at), it)));
        }
        found.sort_unstable_by_key(|&(at, device)| (at, &device.name, &device.id));
        let devices: Vec<_> = found.into_iter().take(search.size).map(|(_, it)| Arc::clone(it)).collect();
        (devices.len() == search.size.min(total)).then_some(FoundDevices { devices, next: None, total })
    }
}
