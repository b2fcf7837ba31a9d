//! A cursor over the devices whose monitoring message a session's new subscriptions have yet to receive.
//!
//! It holds one position per subscription, whatever the size of the fleet, and checks permissions at read time.

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;

use crate::domain::address::{CanonicalTopic, MONITORING};
use crate::domain::catalog::state::Catalog;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::interest::Interest;
use crate::domain::label_source::LabelSource;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::pattern::{ClientIdValue, split_at_device};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::rule_selection::{RuleEntry, select_filter};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::topic;

/// The position of one session in the monitoring topics of its registry.
#[derive(Debug, Default)]
pub struct MonitoringReader {
    labels: LabelSource,
    /// The value of `{client_id}`; empty if there is none.
    client_id: SmolStr,
    /// The subscriptions that still have devices to read, by filter.
    cursors: BTreeMap<SmolStr, DeviceCursor>,
}

#[derive(Debug)]
struct DeviceCursor {
    /// Determines the topic names. `None` for an application, which gets canonical names.
    interest: Option<Interest>,
    identifier: Option<u32>,
    /// The parts of the subscription, which are read one after another.
    entries: Vec<RuleEntry>,
    /// The index of the current entry.
    entry: usize,
    /// The creation time and ID of the current device; `None` before an entry's first.
    device: Option<(Timestamp, DeviceId)>,
    /// Whether the current entry goes through all devices by age, rather than through the label index.
    is_scanning: bool,
}

/// A device whose monitoring message is to be sent.
#[derive(Debug)]
pub struct DueDevice {
    pub device: DeviceId,
    /// The topic name that the reader receives.
    pub name: Arc<str>,
    /// The subscription's identifier.
    pub identifier: Option<u32>,
}

impl MonitoringReader {
    /// A reader for a session with these labels and this value of `{client_id}`.
    pub fn new(labels: LabelSource, client_id: ClientIdValue<'_>) -> Self {
        let client_id = if let ClientIdValue::Sent(it) = client_id { it.into() } else { SmolStr::default() };
        Self { labels, client_id, cursors: BTreeMap::new() }
    }

    /// Whether everything was read.
    pub fn is_empty(&self) -> bool {
        self.cursors.is_empty()
    }

    /// Adds a subscription if it covers monitoring topics. An unfinished one with the same filter restarts.
    pub fn add(
        &mut self,
        catalog: &Catalog,
        reader: &Principal,
        filter: &SmolStr,
        identifier: Option<u32>,
        options: TopicOptions,
    ) {
        let (interest, mut entries): (_, Vec<RuleEntry>) = if catalog.type_of(reader).is_application() {
            let names = catalog.with_client(&self.labels, ClientIdValue::Sent(&self.client_id));
            (None, select_filter(reader, filter, &names, options).into_entries().collect())
        } else {
            let Some(interest) = resolve::in_effect(reader, filter, catalog, options) else { return };
            let entry = |it: String| RuleEntry { pattern: it.into(), condition: None, exceptions: None };
            let entries = interest.canonical_filters().map(entry).collect();
            (Some(interest), entries)
        };
        entries.retain(|it| it.pattern.starts_with(MONITORING));
        if !entries.is_empty() {
            let cursor =
                DeviceCursor { interest, identifier, entries, entry: 0, device: None, is_scanning: false };
            self.cursors.insert(filter.clone(), cursor);
        }
    }

    /// Stops reading for a removed subscription.
    pub fn remove(&mut self, filter: &str) {
        self.cursors.remove(filter);
    }

    /// Peeks at the next device. Returns `None` if it was deleted or must be skipped.
    pub fn look(&self, catalog: &Catalog, reader: &Principal) -> Option<DueDevice> {
        let (SpaceId::Registry(registry), (_, cursor)) = (reader.space(), self.cursors.first_key_value()?)
        else {
            return None;
        };
        let (_, id) = cursor.device.as_ref()?;
        catalog.device_of_registry(&registry, id.as_str()).filter(|it| !it.device_type.is_application())?;
        let topic = CanonicalTopic::monitoring(id);
        let covers = |it: &RuleEntry| {
            topic::matches(&it.pattern, topic.as_str()) && it.admits(topic.as_str(), &registry, catalog)
        };
        // Where entries overlap, the first one sends the message.
        if cursor.entries.iter().position(covers) != Some(cursor.entry)
            || !catalog.may_read(reader, &self.labels, ClientIdValue::Sent(&self.client_id), topic.as_str())
        {
            return None;
        }
        let has_record = || catalog.monitoring(id).is_some_and(|it| it != MonitoringRecord::default());
        let name = match &cursor.interest {
            None => topic.shared(),
            // A wildcard leaves out the devices that have never connected (U-T23).
            Some(_) if cursor.is_scanning && !has_record() => return None,
            Some(interest) => interest.delivered_names(&topic, &[]).into_iter().next()?,
        };
        Some(DueDevice { device: id.clone(), name, identifier: cursor.identifier })
    }

    /// Advances past the next device.
    pub fn advance(&mut self, catalog: &Catalog, reader: &Principal) {
        let Some(mut first) = self.cursors.first_entry() else { return };
        let cursor = first.get_mut();
        cursor.device = match reader.space() {
            SpaceId::Registry(registry) => cursor.next_device(catalog, &registry),
            SpaceId::Broker(_) => None,
        };
        if cursor.device.is_none() {
            (cursor.entry, cursor.is_scanning) = (cursor.entry + 1, false);
            if cursor.entry == cursor.entries.len() {
                first.remove();
            }
        }
    }
}

impl DeviceCursor {
    fn next_device(&mut self, catalog: &Catalog, registry: &RegistryId) -> Option<(Timestamp, DeviceId)> {
        let entry = &self.entries[self.entry];
        let key_of =
            |id: &str| catalog.device_of_registry(registry, id).map(|it| (it.created_at, it.id.clone()));
        let (_, level, _) = split_at_device(&entry.pattern)?;
        if level != "+" {
            return key_of(level).filter(|_| self.device.is_none());
        }
        if !self.is_scanning {
            // The index sorts by `ID/`, and `0` follows `/` in ASCII.
            let from = self.device.as_ref().map_or_else(String::new, |(_, id)| format!("{id}0"));
            let holders =
                entry.condition.as_ref().and_then(|it| catalog.index.labels.holders(registry, it, &from));
            if let Some(mut holders) = holders {
                return holders.find_map(key_of);
            }
            // A scan has another order, so it starts over if the index has gone meanwhile.
            (self.device, self.is_scanning) = (None, true);
        }
        let last = self.device.as_ref().map(|(at, id)| (*at, id.as_str()));
        let next = catalog.devices_after(registry, last).next()?;
        Some((next.created_at, next.id.clone()))
    }
}
