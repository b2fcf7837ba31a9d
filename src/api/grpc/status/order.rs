//! The sort orders of `ListDevices`.

use std::collections::BinaryHeap;
use std::sync::Arc;

use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::hex;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::list_device_summaries_request::Order;
use rookery_thresholds::Threshold;
use sha2::{Digest as _, Sha256};
use smol_str::{SmolStr, format_smolstr};

/// Two names and two IDs would not fit into a page token, so a hash replaces the rest of a longer registry ID.
const REGISTRY_ID_PREFIX: usize = 32;
/// How many devices [`DeviceOrder::sorted`] selects in one pass over all.
const SORTED_AT_ONCE: Threshold = Threshold::new(50_000, 3);

/// The values that determine a device's place in a listing. An order leaves the values that it ignores empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SortValues {
    pub name: SmolStr,
    pub id: SmolStr,
    pub registry_name: SmolStr,
    /// Keeps registries with equal names apart.
    pub registry_id: SmolStr,
    pub is_online: bool,
    /// 0 if the device has never connected.
    pub since_ns: u64,
}

/// An order with its direction. Every order breaks ties by name and then by ID.
#[derive(Debug, Clone, Copy)]
pub struct DeviceOrder {
    pub by: Order,
    pub is_descending: bool,
}

impl DeviceOrder {
    pub fn of(request: &pb::ListDeviceSummariesRequest) -> Self {
        let by = if request.count_by.is_empty() { request.order() } else { Order::Unspecified };
        Self { by, is_descending: request.descending && !matches!(by, Order::Unspecified | Order::Latest) }
    }

    pub fn values(self, catalog: &Catalog, device: &Device) -> SortValues {
        let mut values =
            SortValues { name: device.name.clone(), id: device.id.as_str().into(), ..SortValues::default() };
        match self.by {
            Order::Unspecified | Order::Natural => {}
            Order::Registry => {
                let registry = catalog.registry(device.registry_id.as_str());
                values.registry_name = registry.map(|it| it.attributes.name.clone()).unwrap_or_default();
                values.registry_id = abbreviated(device.registry_id.as_str());
            }
            Order::Latest | Order::Presence => {
                let online_since = catalog.online_since(device);
                values.is_online = self.by == Order::Presence && online_since.is_some();
                values.since_ns =
                    online_since.or_else(|| catalog.offline_since(device)).map_or(0, |it| it.nanoseconds);
            }
        }
        values
    }

    /// The first `count` devices that sort after `after`, in order.
    pub fn first<'a>(
        self,
        catalog: &Catalog,
        devices: &[&'a Arc<Device>],
        after: Option<&SortValues>,
        count: usize,
    ) -> Vec<&'a Arc<Device>> {
        let (mut start, mut key) = (Vec::new(), Vec::new());
        if let Some(after) = after {
            self.write_key(after, &mut start);
        }
        let mut first: BinaryHeap<(Vec<u8>, usize)> = BinaryHeap::new();
        for (position, device) in devices.iter().enumerate() {
            self.write_key(&self.values(catalog, device), &mut key);
            if after.is_some() && key <= start {
                continue;
            }
            if first.len() < count {
                first.push((key.clone(), position));
            } else if let Some(mut last) = first.peek_mut().filter(|last| key < last.0) {
                std::mem::swap(&mut last.0, &mut key);
                last.1 = position;
            }
        }
        first.into_sorted_vec().into_iter().map(|(_, position)| devices[position]).collect()
    }

    /// The devices that sort after `after`, in order. Sorts only as far as the caller iterates.
    pub fn sorted<'a>(
        self,
        catalog: &'a Catalog,
        devices: Vec<&'a Arc<Device>>,
        mut after: Option<SortValues>,
    ) -> impl Iterator<Item = &'a Arc<Device>> {
        let next_batch = move || {
            let batch = self.first(catalog, &devices, after.as_ref(), SORTED_AT_ONCE.get());
            after = Some(self.values(catalog, batch.last()?));
            Some(batch)
        };
        std::iter::from_fn(next_batch).flatten()
    }

    /// Replaces `key` with bytes that compare in this order. A zero ends each text, so no key is a prefix of another.
    fn write_key(self, values: &SortValues, key: &mut Vec<u8>) {
        key.clear();
        match self.by {
            Order::Unspecified => {}
            Order::Natural => push_natural(key, &values.name),
            Order::Registry => {
                push_natural(key, &values.registry_name);
                push_text(key, &values.registry_id);
                push_natural(key, &values.name);
            }
            Order::Latest | Order::Presence => {
                key.push(u8::from(!values.is_online));
                key.extend((!values.since_ns).to_be_bytes());
            }
        }
        push_text(key, &values.name);
        push_text(key, &values.id);
        if self.is_descending {
            key.iter_mut().for_each(|byte| *byte = !*byte);
        }
    }
}

pub(super) fn abbreviated(registry_id: &str) -> SmolStr {
    match registry_id.split_at_checked(REGISTRY_ID_PREFIX) {
        None | Some((_, "")) => registry_id.into(),
        Some((prefix, rest)) => format_smolstr!("{prefix}{}", hex::encode(&Sha256::digest(rest)[..4])),
    }
}

fn push_text(key: &mut Vec<u8>, text: &str) {
    key.extend_from_slice(text.as_bytes());
    key.push(0);
}

/// Appends a case-insensitive key for natural order. Each number is prefixed with its length, so 2 sorts before 10.
fn push_natural(key: &mut Vec<u8>, name: &str) {
    for run in name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
        if run[0].is_ascii_digit() {
            let digits = &run[run.iter().take_while(|digit| **digit == b'0').count()..];
            key.extend([b'0', u8::try_from(digits.len()).unwrap_or(u8::MAX)].iter().chain(digits));
        } else {
            key.extend(run.iter().map(u8::to_ascii_lowercase));
        }
    }
    key.push(0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_in_natural_order() {
        let names = ["", "7", "meter", "meter-0", "Meter-2", "meter-003", "meter-10", "meter-10a", "pump-1"];
        for is_descending in [false, true] {
            let keys = names.map(|name| {
                let (values, mut key) =
                    (SortValues { name: name.into(), ..SortValues::default() }, Vec::new());
                DeviceOrder { by: Order::Natural, is_descending }.write_key(&values, &mut key);
                key
            });
            assert!(keys.is_sorted_by(|one, other| if is_descending { one > other } else { one < other }));
        }
    }
}
