//! The filters of each device's topics or aliases. A device usually has a few, which are
//! [packed](crate::domain::packed) into one row. A lookup reads the row in place.

use std::collections::BTreeMap;

use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::filters::FilterIndex;
use super::matches::Matches;
use super::subscribers::Subscriber;
use crate::domain::id::DeviceId;
use crate::domain::packed::{Pack, PageTree, pack_slice, unpack_str};
use crate::domain::subscription::Grant;
use crate::mqtt::topic::levels_match;

/// A device whose row would be longer gets a [`FilterIndex`], and keeps it until its last filter is removed.
const ROW_BYTES_MAX: Threshold = Threshold::new(256, 32);

/// One subscriber of one filter in a row.
struct RowEntry<'a, K> {
    filter: &'a str,
    subscriber: Subscriber<K>,
    granted: Grant,
}

/// No device is in both maps, and none has an empty entry.
#[derive(Debug)]
pub(super) struct DeviceFilters<K> {
    rows: PageTree,
    large: BTreeMap<DeviceId, FilterIndex<K>>,
    /// The memory of the levels in `large`.
    pub(super) level_bytes: usize,
}

impl<K> Default for DeviceFilters<K> {
    fn default() -> Self {
        Self { rows: PageTree::default(), large: BTreeMap::new(), level_bytes: 0 }
    }
}

impl<K: Copy + Ord + Pack> DeviceFilters<K> {
    /// Adds a subscriber to some filters of a device, or replaces its grant. Returns whether it is new to any.
    pub(super) fn insert<'f>(
        &mut self,
        device: &DeviceId,
        filters: impl Iterator<Item = &'f SmolStr>,
        subscriber: Subscriber<K>,
        granted: Grant,
    ) -> bool {
        if let Some(index) = self.large.get_mut(device) {
            return index.counted_in(&mut self.level_bytes, |index| {
                filters.filter(|filter| index.insert(filter, subscriber, granted)).count() > 0
            });
        }
        let mut entries = Vec::from_iter(self.row(device));
        let count = entries.len();
        for filter in filters {
            entries.retain(|it| it.subscriber != subscriber || it.filter != filter.as_str());
            entries.push(RowEntry { filter: filter.as_str(), subscriber, granted });
        }
        let (is_new, row) = (entries.len() > count, pack(&entries));
        if row.len() <= ROW_BYTES_MAX.get() {
            self.rows.insert(key(device), &row);
            return is_new;
        }
        let mut index = FilterIndex::default();
        for RowEntry { filter, subscriber, granted } in entries {
            index.insert(&SmolStr::new(filter), subscriber, granted);
        }
        self.level_bytes += index.level_bytes();
        self.large.insert(device.clone(), index);
        self.rows.remove(key(device));
        is_new
    }

    /// Removes a subscriber from some filters of a device. Returns whether any had the subscriber.
    pub(super) fn remove<'f>(
        &mut self,
        device: &DeviceId,
        filters: impl Iterator<Item = &'f SmolStr>,
        subscriber: Subscriber<K>,
    ) -> bool {
        if let Some(index) = self.large.get_mut(device) {
            let was_there = index.counted_in(&mut self.level_bytes, |index| {
                filters.filter(|filter| index.remove(filter, subscriber)).count() > 0
            });
            if index.is_empty() {
                self.large.remove(device);
            }
            return was_there;
        }
        let mut entries = Vec::from_iter(self.row(device));
        let count = entries.len();
        for filter in filters {
            entries.retain(|it| it.subscriber != subscriber || it.filter != filter.as_str());
        }
        let (was_there, row) = (entries.len() < count, pack(&entries));
        if row.is_empty() {
            self.rows.remove(key(device));
        } else {
            self.rows.insert(key(device), &row);
        }
        was_there
    }

    /// Collects the subscribers of each of the device's filters that matches `name`.
    pub(super) fn collect(&self, device: &DeviceId, name: &str, out: &mut Matches<K>) {
        if let Some(index) = self.large.get(device) {
            return index.visit(name, &mut |set| out.collect(set));
        }
        for entry in self.row(device).filter(|it| levels_match(it.filter, name)) {
            out.collect_one(entry.subscriber, entry.granted);
        }
    }

    fn row<'a>(&'a self, device: &DeviceId) -> impl Iterator<Item = RowEntry<'a, K>> + use<'a, K> {
        let mut bytes = self.rows.get(key(device)).unwrap_or_default();
        std::iter::from_fn(move || {
            (!bytes.is_empty()).then(|| RowEntry {
                filter: unpack_str(&mut bytes),
                subscriber: Subscriber { key: Pack::unpack(&mut bytes), form: Pack::unpack(&mut bytes) },
                granted: Pack::unpack(&mut bytes),
            })
        })
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.rows.len() == 0 && self.large.is_empty()
    }
}

fn key(device: &DeviceId) -> &[u8] {
    device.as_str().as_bytes()
}

fn pack<K: Pack>(entries: &[RowEntry<'_, K>]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(ROW_BYTES_MAX.normal());
    for RowEntry { filter, subscriber: Subscriber { key, form }, granted } in entries {
        pack_slice(filter.as_bytes(), &mut bytes);
        key.pack(&mut bytes);
        form.pack(&mut bytes);
        granted.pack(&mut bytes);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::interest::Form;
    use crate::domain::session::SessionId;
    use crate::domain::subscription::SubscriptionOptions;
    use crate::mqtt::qos::QoS;
    use crate::mqtt::version::Version;

    #[test]
    fn a_device_keeps_its_subscribers_when_it_outgrows_its_row() {
        let _normal = rookery_thresholds::select_on_this_thread(false);
        let (device, filters) = (DeviceId::new("d"), ["commands/#", "config/#"].map(SmolStr::new));
        let subscriber =
            |index| Subscriber { key: SessionId { index, ..SessionId::last_of(0) }, form: Form::PLAIN };
        let grant = |index: u32| {
            let options = SubscriptionOptions { no_local: index & 1 == 1, ..QoS::ExactlyOnce.into() };
            Grant::new(options, if index & 2 == 2 { Version::V5 } else { Version::V3_1_1 })
        };
        let found = |index: &DeviceFilters<SessionId>| {
            let mut out = Matches::new();
            index.collect(&device, "config/a", &mut out);
            out.name_collected(|_| "name".into());
            out.groups.pop().map(|group| group.targets).unwrap_or_default()
        };
        for (count, is_large) in [(4, false), (20, true)] {
            let mut index = DeviceFilters::default();
            for number in 0..count {
                assert!(index.insert(&device, filters.iter(), subscriber(number), QoS::AtMostOnce.into()));
                assert!(!index.insert(&device, filters.iter(), subscriber(number), grant(number)));
            }
            assert_eq!(
                (index.rows.len(), index.large.len()),
                (usize::from(!is_large), usize::from(is_large))
            );
            for number in 0..count {
                assert_eq!(
                    found(&index),
                    Vec::from_iter((number..count).map(|it| (subscriber(it).key, grant(it))))
                );
                assert!(index.remove(&device, filters.iter(), subscriber(number)));
                assert!(!index.remove(&device, filters.iter(), subscriber(number)));
            }
            assert!(index.is_empty());
        }
    }
}
