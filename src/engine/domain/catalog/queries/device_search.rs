//! Text search over device names, IDs and labels.
//!
//! A search field sends several queries per second, and tens of thousands of devices are scattered in memory. The
//! searchable text is therefore copied into one contiguous buffer, which is reused until a device changes. A search
//! that needs no total instead reads the catalog from its cursor on, and stops when the page is full.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use smol_str::SmolStr;

use super::merge::merge_by_key;
use super::orders::{DevicesByAge, DevicesByName};
use super::record_index::RecordIndex;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::entity::{Device, Registry};
use crate::domain::catalog::state::Catalog;

use crate::domain::external_identity::device_name;
use crate::domain::id::{self, DeviceId, RegistryId};
use crate::domain::imported_label::replacement;
use crate::domain::principal::Principal;

use crate::domain::device_type::DeviceType;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiAction, ApiToken};

/// Search criteria and pagination. An unset criterion matches all devices.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeviceSearch {
    pub registry: Option<RegistryId>,
    /// Case-insensitive search terms, separated by spaces or commas. `key=value` matches a whole label, `key=` a whole
    /// key and `=value` a whole value. Any other term must occur in the device's name, its ID or one of its labels.
    /// A value may be in double quotes, and matches the label that an import makes of exactly that text.
    /// The subject of an external identity matches the name that is derived from it.
    pub text: SmolStr,
    /// Whether a term must have [`GENERATED_ID_PART_MIN`] characters to match a generated ID.
    pub skips_short_id_matches: bool,
    pub device_type: Option<DeviceType>,
    /// Selects only online or only offline devices.
    pub is_online: Option<bool>,
    /// Maximum number of devices.
    pub size: usize,
    /// The end of the previous page.
    pub after: Option<DevicePosition>,
    /// Restricts the search to folders that this token may read.
    pub reader: Option<Arc<ApiToken>>,
}

impl DeviceSearch {
    /// Whether the search covers the registry, and its reader may read the registry.
    pub fn covers(&self, registry: &Registry) -> bool {
        let folder = &registry.attributes.folder_id;
        self.registry.as_ref().is_none_or(|id| *id == registry.id)
            && self.reader.as_ref().is_none_or(|token| token.allows_in(folder, ApiAction::Read))
    }

    /// The matching devices among those with these IDs, without pagination. Visits no other device.
    pub fn among(&self, ids: &[String], catalog: &Catalog) -> Vec<Arc<Device>> {
        let ids: BTreeSet<&str> = ids.iter().map(String::as_str).collect();
        let mut matches = self.matcher(catalog);
        ids.into_iter()
            .filter_map(|id| catalog.device(id))
            .filter(|device| catalog.registry(device.registry_id.as_str()).is_some_and(|it| self.covers(it)))
            .filter(|device| !self.text.trim().contains(SEPARATOR) && matches(device))
            .cloned()
            .collect()
    }

    /// Whether the lower-case text of one device matches every term.
    fn contains_all(&self, text: &str, terms: &[Vec<String>]) -> bool {
        let contains = |part: &String| {
            let is_short = self.skips_short_id_matches && part.len() < GENERATED_ID_PART_MIN;
            text.contains(part.as_str())
                && (!is_short
                    || around_generated_id(text)
                        .is_none_or(|rest| rest.iter().any(|it| it.contains(part.as_str()))))
        };
        terms.iter().all(|term| term.iter().any(contains))
    }

    /// Tests a device's type, text and presence.
    fn matcher<'a>(&'a self, catalog: &'a Catalog) -> impl FnMut(&Device) -> bool + 'a {
        let text = self.text.trim();
        let (terms, mut buffer) = (patterns(text), String::new());
        let mut has_terms = move |device: &Device| {
            buffer.clear();
            append_text(&mut buffer, device);
            buffer.make_ascii_lowercase();
            self.contains_all(&buffer, &terms)
        };
        move |device: &Device| {
            self.device_type.is_none_or(|wanted| device.device_type == wanted)
                && (text.is_empty() || has_terms(device))
                && self.is_online.is_none_or(|wanted| catalog.online_since(device).is_some() == wanted)
        }
    }
}

/// One page of devices, by name, then ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundDevices {
    pub devices: Vec<Arc<Device>>,
    /// The end of this page, if another page follows.
    pub next: Option<DevicePosition>,
    /// The number of matching devices on all pages.
    pub total: usize,
}

/// A pagination cursor, which stays valid if its device is deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DevicePosition {
    pub name: SmolStr,
    pub id: SmolStr,
}

impl DevicePosition {
    fn of(device: &Device) -> Self {
        Self { name: device.name.clone(), id: device.id.as_str().into() }
    }
}

/// Five random characters follow the common prefix, so a part this long rarely matches by chance. The console builds
/// the conditions of rollouts with the same number.
const GENERATED_ID_PART_MIN: usize = 8;

/// Terminates each name, ID and label in the search text. These values cannot contain it.
const SEPARATOR: char = '\n';

/// Appends the searchable text of a device.
fn append_text(text: &mut String, device: &Device) {
    text.extend([device.name.as_str(), "\n", device.id.as_str(), "\n"]);
    device.labels.iter().for_each(|(key, value)| text.extend([key, "=", value, "\n"]));
}

/// The name and the labels in a device's text, if the ID between them is generated.
fn around_generated_id(text: &str) -> Option<[&str; 2]> {
    let (name, rest) = text.split_once(SEPARATOR)?;
    let (id, labels) = rest.split_at(rest.find(SEPARATOR)?);
    id::is_generated(id).then_some([name, labels])
}

/// Converts each search term to substrings, one of which a device's text must contain.
fn patterns(text: &str) -> Vec<Vec<String>> {
    let text = text.replace(" = ", "=");
    let mut is_quoted = false;
    let terms = text.split(|character: char| {
        is_quoted ^= character == '"';
        !is_quoted && matches!(character, ' ' | '\t' | ',')
    });
    terms.filter(|term| !term.is_empty()).map(alternatives).collect()
}

/// A value that cannot be stored as it is stands for the label that an import makes of it, or for the name that is
/// derived from it as a subject. A subject can contain `=`, so the whole term may be one too.
fn alternatives(term: &str) -> Vec<String> {
    let as_label = |value: &str| replacement(value).unwrap_or_else(|| value.to_owned());
    let as_name = |subject: &str| device_name(subject).to_string();
    let mut all = vec![pattern(term, as_label), pattern(term, as_name), as_name(unquoted(term))];
    all.iter_mut().for_each(|it| it.make_ascii_lowercase());
    all.dedup();
    all
}

fn pattern(term: &str, stored_form: impl Fn(&str) -> String) -> String {
    match term.split_once('=') {
        None => stored_form(unquoted(term)),
        Some(("", "")) => term.to_owned(),
        Some(("", value)) => format!("={}{SEPARATOR}", stored_form(unquoted(value))),
        // Labels follow the ID, so the separator before a key belongs to the same device.
        Some((_, "")) => format!("{SEPARATOR}{term}"),
        Some((key, value)) => format!("{SEPARATOR}{key}={}{SEPARATOR}", stored_form(unquoted(value))),
    }
}

fn unquoted(value: &str) -> &str {
    let inner = value.strip_circumfix('"', '"');
    inner.filter(|it| !it.is_empty()).unwrap_or(value)
}

/// The search index: all devices, sorted by name and then ID.
#[derive(Debug)]
pub struct DeviceDirectory {
    /// The devices that the index was built from. Unlike the catalog's table, these do not change when a device wakes.
    devices: RecordIndex<DevicesByAge>,
    entries: Vec<DirectoryEntry>,
    /// The names, IDs and labels of all devices, in lower case.
    text: String,
    positions: HashMap<DeviceId, usize>,
    registries: HashMap<RegistryId, usize>,
}

#[derive(Debug)]
struct DirectoryEntry {
    device: Arc<Device>,
    /// The registry's number in [`DeviceDirectory::registries`].
    registry: usize,
    /// The end offset of this device in [`DeviceDirectory::text`].
    text_end: usize,
}

impl DeviceDirectory {
    /// Builds the index. Takes tens of milliseconds for tens of thousands of devices.
    pub fn new(catalog: &Catalog) -> Self {
        let mut sorted: Vec<&Arc<Device>> = catalog.index.devices_by_registry.iter().collect();
        sorted.sort_unstable_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
        let (mut text, mut registries) = (String::new(), HashMap::new());
        let entry = |device: &Arc<Device>| {
            append_text(&mut text, device);
            let next_number = registries.len();
            let registry = *registries.entry(device.registry_id.clone()).or_insert(next_number);
            DirectoryEntry { device: Arc::clone(device), registry, text_end: text.len() }
        };
        let entries: Vec<DirectoryEntry> = sorted.into_iter().map(entry).collect();
        let positions =
            entries.iter().enumerate().map(|(position, entry)| (entry.device.id.clone(), position));
        let positions = positions.collect();
        // The text is ASCII, so changing its case preserves the offsets.
        text.make_ascii_lowercase();
        Self { devices: catalog.index.devices_by_registry.clone(), entries, text, positions, registries }
    }

    /// Whether the index is up to date with the catalog's devices.
    pub fn is_of(&self, catalog: &Catalog) -> bool {
        self.devices.ptr_eq(&catalog.index.devices_by_registry)
    }

    /// Runs a search. `catalog` supplies the online status and the folders.
    pub fn search(&self, search: &DeviceSearch, catalog: &Catalog) -> FoundDevices {
        let online = search.is_online.map(|wanted| (wanted, self.online(catalog)));
        let registry = search.registry.as_ref().map(|id| self.registries.get(id));
        let readable = search.reader.as_ref().and_then(|token| self.readable(token, catalog));
        let fits = |position: &usize| {
            registry.is_none_or(|wanted| wanted == Some(&self.entries[*position].registry))
                && readable.as_ref().is_none_or(|readable| readable[self.entries[*position].registry])
                && search
                    .device_type
                    .is_none_or(|wanted| self.entries[*position].device.device_type == wanted)
                && online.as_ref().is_none_or(|(wanted, online)| online[*position] == *wanted)
        };
        let start = search.after.as_ref().map_or(0, |after| {
            let is_before = |entry: &DirectoryEntry| {
                (entry.device.name.as_str(), entry.device.id.as_str()) <= (&after.name, &after.id)
            };
            self.entries.partition_point(is_before)
        });
        let (mut page, mut total) = (Vec::new(), 0);
        let mut found = |position: usize| {
            total += 1;
            // One device more than the page size shows whether there is another page.
            if position >= start && page.len() <= search.size {
                page.push(Arc::clone(&self.entries[position].device));
            }
        };
        let text = search.text.trim();
        let terms = patterns(text);
        match terms.first() {
            _ if text.contains(SEPARATOR) => {}
            None => (0..self.entries.len()).filter(fits).for_each(&mut found),
            Some(first) => {
                // The index may have found the first term only in a generated ID.
                let others = if search.skips_short_id_matches { &terms[..] } else { &terms[1..] };
                let has_others = |position: &usize| search.contains_all(self.text_of(*position), others);
                let mut positions: Vec<usize> =
                    first.iter().flat_map(|part| self.positions_of(part)).collect();
                positions.sort_unstable();
                positions.dedup();
                positions.into_iter().filter(fits).filter(has_others).for_each(&mut found);
            }
        }
        let has_more = page.len() > search.size;
        page.truncate(search.size);
        let next = page.last().filter(|_| has_more).map(|last| DevicePosition::of(last));
        FoundDevices { devices: page, next, total }
    }

    fn text_of(&self, position: usize) -> &str {
        let start = position.checked_sub(1).map_or(0, |before| self.entries[before].text_end);
        &self.text[start..self.entries[position].text_end]
    }

    /// The positions of the devices whose text contains `part`, in order.
    fn positions_of<'a>(&'a self, part: &'a str) -> impl Iterator<Item = usize> + 'a {
        let (mut position, mut from) = (0, 0);
        std::iter::from_fn(move || {
            let at = from + self.text[from..].find(part)?;
            while self.entries[position].text_end <= at {
                position += 1;
            }
            // One match of a device is enough.
            from = self.entries[position].text_end;
            Some(position)
        })
    }

    /// For each registry, by its number, whether a token may read its devices; `None` if it may read all.
    fn readable(&self, token: &ApiToken, catalog: &Catalog) -> Option<Vec<bool>> {
        if token.allows(ApiAction::Read) {
            return None;
        }
        let mut readable = vec![false; self.registries.len()];
        for (id, number) in &self.registries {
            let registry = catalog.registry(id.as_str());
            readable[*number] =
                registry.is_some_and(|it| token.allows_in(&it.attributes.folder_id, ApiAction::Read));
        }
        Some(readable)
    }

    /// Whether each device is online, by position. Live views do not count.
    fn online(&self, catalog: &Catalog) -> Vec<bool> {
        let mut online = vec![false; self.entries.len()];
        let devices = catalog.sessions.iter().filter(|session| !session.is_view());
        for device in devices.filter_map(|session| session.principal.device()) {
            if let Some(position) = self.positions.get(device) {
                online[*position] = true;
            }
        }
        online
    }
}

impl Catalog {
    /// The matching devices after the search's cursor, by name and then ID. Needs no [`DeviceDirectory`], and reads
    /// only as far as the caller iterates.
    pub fn matching_devices<'a>(&'a self, search: &'a DeviceSearch) -> impl Iterator<Item = &'a Arc<Device>> {
        let after = search.after.as_ref().map(|after| (after.name.as_str(), after.id.as_str()));
        // Another device may have the cursor's name and a higher ID.
        let start =
            after.map_or(Bound::Unbounded, |(name, id)| Bound::Included(DevicesByName::position(name, id)));
        let text = search.text.trim();
        let registries =
            self.registries.values().filter(move |it| !text.contains(SEPARATOR) && search.covers(it));
        let lists = registries.map(move |it| self.index.devices_by_name.starting(it.id.as_str(), start));
        let key =
            |device: &&'a Arc<Device>| -> (&'a str, &'a str) { (device.name.as_str(), device.id.as_str()) };
        let mut matches = search.matcher(self);
        merge_by_key(lists, key)
            .skip_while(move |device| Some(key(device)) <= after)
            .filter(move |device| matches(device))
    }

    /// When the device's oldest open connection began. Live views do not count.
    pub fn online_since(&self, device: &Device) -> Option<Timestamp> {
        let principal = Principal::Device { device: device.id.clone(), registry: device.registry_id.clone() };
        let sessions = self.sessions.of_entity(&principal).into_iter().filter_map(|id| self.sessions.get(id));
        sessions.filter(|session| !session.is_view()).map(|session| session.opened_at).min()
    }

    /// The number of online devices in a registry. Applications and live views do not count.
    pub fn devices_online(&self, registry: &RegistryId) -> u64 {
        self.sessions.devices_online(registry)
    }

    /// The topic filters that a device's connections subscribe to.
    pub fn filters_of(&self, device: &Device) -> Vec<String> {
        let principal = Principal::Device { device: device.id.clone(), registry: device.registry_id.clone() };
        let sessions =
            self.sessions.of_entity(&principal).into_iter().filter_map(|id| self.subscriber_of(id));
        sessions
            .filter(|session| !session.is_view())
            .flat_map(|session| session.subscriptions.iter().map(|(filter, _)| filter.to_owned()))
            .collect()
    }

    /// The later of the device's last activity and its last disconnect.
    pub fn offline_since(&self, device: &Device) -> Option<Timestamp> {
        self.monitoring(&device.id)?.offline_since()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `site=Malmö` did not find the devices that were imported with that value.
    #[test]
    fn a_value_matches_its_imported_label() {
        let patterns = |text| patterns(text).into_iter().map(|mut term| term.remove(0)).collect::<Vec<_>>();
        let expected = ["\nsite=malm-b2878c30134a04eb\n", "malm-b2878c30134a04eb", "=riga\n", "pump"];
        assert_eq!(patterns("Site=Malmö, Malmö =\"Riga\" Pump"), expected);
        let riga_nord = replacement("Riga, Nord").unwrap();
        assert_eq!(patterns("site=\"Riga, Nord\" a"), [format!("\nsite={riga_nord}\n"), "a".to_owned()]);
    }
}
