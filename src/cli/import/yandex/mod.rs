//! `rookery import yandex`: imports a Yandex IoT Core export, preserving IDs, names, aliases and certificates.
//!
//! [`objects`] identifies the objects in the files, [`certificates`] assigns certificates to their owners, and this
//! file assembles the fleet.

mod certificates;
mod objects;

use std::collections::{BTreeMap, BTreeSet};

use rookery_engine::domain::alias::conflicts;

use self::objects::{FoundAlias, ObjectReader, YandexExport};
use super::errors::ImportErrors;
use super::files::{self, SourceContent};
use super::fleet::{ImportedDevice, ImportedFleet, ImportedRegistry, ImportedSpace};
use super::report::{ImportReport, code, codes};
use crate::arguments::import::{WiderAccess, YandexArguments};
use crate::error::CliError;
use crate::session_settings::GivenSessionSettings;

/// Converts an export to a fleet and an import report.
///
/// # Errors
/// [`CliError`] listing the errors in all files.
pub fn import(arguments: &YandexArguments) -> Result<(ImportedFleet, ImportReport), CliError> {
    let (mut errors, mut export) = (ImportErrors::default(), YandexExport::default());
    let mut report = ImportReport::new("Yandex IoT Core");
    let mut foreign = Vec::new();
    for source in files::read(&arguments.path, arguments.text.encoding, &mut errors)? {
        let location = source.location.clone();
        let mut reader =
            ObjectReader { export: &mut export, errors: &mut errors, location, stem: source.stem };
        match source.content {
            SourceContent::Values(nodes) => reader.read(&nodes),
            SourceContent::Pem(text) => reader.pem(&text),
            SourceContent::Foreign => foreign.push(code(&source.location.file)),
        }
    }
    report_lists(&export, &mut report);
    let mut spaces = spaces(&mut export, arguments, &mut errors, &mut report);
    assign_devices(&mut export, &spaces, &mut errors);
    certificates::assign(&mut export, &mut spaces, &mut errors, &mut report);
    assign_aliases(&mut export, &mut report);
    errors.check()?;
    report_rest(&export, foreign, &mut report);
    keep_sessions_clean(&mut spaces, &mut report);
    let mut fleet = fleet(export, spaces);
    keep_registry_behaviour(&mut fleet, &mut report);
    if fleet.registries.is_empty() && fleet.brokers.is_empty() {
        return Err(CliError::NotDone(format!(
            "{} contains no registry, device or broker: specify the directory with the exported JSON or YAML files",
            arguments.path.display()
        )));
    }
    Ok((fleet, report))
}

/// Registries and brokers by ID.
#[derive(Default)]
struct ImportedSpaces {
    registries: BTreeMap<String, ImportedSpace>,
    brokers: BTreeMap<String, ImportedSpace>,
}

impl ImportedSpaces {
    fn get_mut(&mut self, id: &str) -> Option<&mut ImportedSpace> {
        self.registries.get_mut(id).or_else(|| self.brokers.get_mut(id))
    }
}

/// Classifies registries and brokers: by flags, then by references from other objects, then by list and file names.
fn spaces(
    export: &mut YandexExport,
    arguments: &YandexArguments,
    errors: &mut ImportErrors,
    report: &mut ImportReport,
) -> ImportedSpaces {
    let mut spaces = ImportedSpaces::default();
    for (id, found) in std::mem::take(&mut export.spaces) {
        let named = (export.named.registries.get(&id), export.named.brokers.get(&id));
        let is_broker = match (arguments.registry.contains(&id), arguments.broker.contains(&id), named) {
            (false, true, (Some(registry), _)) => {
                errors.add(registry, format!("{id} is a registry, but --broker says that it is a broker"));
                continue;
            }
            (true, ..) => Some(false),
            (_, true, _) => Some(true),
            (.., (Some(registry), Some(broker))) => {
                errors.add(registry, format!("{id} is a registry here and a broker in {broker}"));
                continue;
            }
            (.., (Some(_), None)) => Some(false),
            (.., (None, Some(_))) => Some(true),
            (.., (None, None)) => found.is_broker,
        };
        match is_broker {
            Some(true) => spaces.brokers.insert(id, found.space),
            Some(false) => spaces.registries.insert(id, found.space),
            None => {
                let message = "may be a registry or a broker, because it has no devices";
                errors.add(
                    &found.location,
                    format!("{id} {message}: specify --registry {id} or --broker {id}"),
                );
                None
            }
        };
    }
    let mut without_name = Vec::new();
    for (id, location) in &export.named.registries {
        if !spaces.registries.contains_key(id) && !spaces.brokers.contains_key(id) {
            without_name.push(format!("{} ({})", code(id), code(&location.to_string())));
            spaces
                .registries
                .insert(id.clone(), ImportedSpace { id: id.clone(), ..ImportedSpace::default() });
        }
    }
    report.missing(
        "Registries that are not in the export",
        "Other objects name them. They are created with their IDs, but without name, folder and labels: add \
         these to `fleet.yaml`.",
        without_name,
    );
    spaces
}

/// Assigns devices without a `registry_id` to the registry in their file name, or else to the only registry.
fn assign_devices(export: &mut YandexExport, spaces: &ImportedSpaces, errors: &mut ImportErrors) {
    let only = match spaces.registries.len() {
        1 => spaces.registries.keys().next(),
        _ => None,
    };
    for found in export.devices.values_mut().filter(|found| found.registry.is_empty()) {
        match id_in(&found.stem, |id| spaces.registries.contains_key(id)).or(only.map(String::as_str)) {
            Some(registry) => registry.clone_into(&mut found.registry),
            None => errors.add(&found.location, "the device has no registry (registry_id)"),
        }
    }
}

/// The last known ID in a file name.
fn id_in(stem: &str, is_known: impl Fn(&str) -> bool) -> Option<&str> {
    stem.rsplit(|character: char| !character.is_ascii_alphanumeric()).find(|word| is_known(word))
}

/// Merges the exported alias lists into the devices. On a conflict, the device's own alias wins.
fn assign_aliases(export: &mut YandexExport, report: &mut ImportReport) {
    let (mut strangers, mut contradictions) = (BTreeSet::new(), Vec::new());
    for FoundAlias { device, alias, target } in std::mem::take(&mut export.aliases) {
        match export.devices.get_mut(&device) {
            None => {
                strangers.insert(device);
            }
            Some(found) => match found.device.topic_aliases.get(&alias) {
                Some(kept) if *kept == target => {}
                Some(kept) => {
                    contradictions.push(format!("{}: {}", code(&device), codes([&*alias, kept, &*target])))
                }
                None => {
                    found.device.topic_aliases.insert(alias, target);
                }
            },
        }
    }
    report.missing(
        "Devices with aliases that are not in the export",
        "These devices appear in an alias list but not in the device list, which may be truncated or older.",
        strangers.iter().map(|id| code(id)).collect(),
    );
    report.missing(
        "Aliases with conflicting targets",
        "Device, alias, imported topic and ignored topic.",
        contradictions,
    );
    let mut conflicting = Vec::new();
    let mut sorted: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for found in export.devices.values() {
        let aliases =
            found.device.topic_aliases.keys().map(|alias| (alias.as_str(), found.device.id.as_str()));
        sorted.entry(&found.registry).or_default().extend(aliases);
    }
    for aliases in sorted.values_mut() {
        aliases.sort_unstable();
        // After sorting, an alias that starts with another comes right after it.
        for pair in aliases.windows(2).filter(|pair| conflicts(pair[0].0, pair[1].0)) {
            let [(first, one), (second, other)] = [pair[0], pair[1]];
            conflicting.push(format!(
                "{} of {}, {} of {}",
                code(first),
                code(one),
                code(second),
                code(other)
            ));
        }
    }
    report.missing(
        "Aliases with overlapping prefixes",
        "The server refuses the second of each pair: remove one from `devices.jsonl`.",
        conflicting,
    );
}

fn report_lists(export: &YandexExport, report: &mut ImportReport) {
    let cut = export
        .cut
        .iter()
        .map(|(location, length)| format!("{}: {length} entries", code(&location.to_string())));
    report.missing(
        "Lists that may be truncated",
        "`yc` ends a list after 1,000 entries unless `--limit` says more, and the API after 100. If the fleet has more, ask the \
         vendor's support for the backup, which it hands out until 2027-01-31, and import that.",
        cut.collect(),
    );
}

fn report_rest(export: &YandexExport, foreign: Vec<String>, report: &mut ImportReport) {
    let contradictions = export.contradictions.iter();
    report.missing(
        "Objects that were found twice with different values",
        "ID, key, imported value and ignored value.",
        contradictions.map(|parts| codes(parts.iter().map(String::as_str))).collect(),
    );
    report.missing(
        "Exports to data streams",
        "They are not taken: give each registry an output instead (docs/integrations/outputs.md). \
         Registry, name and stream of each:",
        export.streams.iter().map(|parts| codes(parts.iter().map(String::as_str))).collect(),
    );
    report.wider(
        WiderAccess::DeletedResources,
        "Objects that were being deleted",
        "Once imported, they can connect. Remove them from the export or the fleet file. ID and status:",
        export.inactive.iter().map(|parts| codes(parts.iter().map(String::as_str))).collect(),
    );
    report.missing(
        "Unrecognized fields",
        "These fields of registries, devices or brokers were skipped. Check whether they matter.",
        export.unknown_fields.iter().map(|key| code(key)).collect(),
    );
    report.missing(
        "Unrecognized objects",
        "These objects were skipped.",
        export.unknown.iter().map(|location| code(&location.to_string())).collect(),
    );
    report.missing(
        "Files that were not read",
        "Only `.json`, `.jsonl`, `.yaml` and `.pem` files are read; unpack archives first.",
        foreign,
    );
    if !export.passwords.is_empty() {
        report.took(format!(
            "no passwords: {} identities had passwords, but Yandex IoT Core does not export them",
            export.passwords.len()
        ));
    }
}

/// Disables persistent sessions, as in Yandex IoT Core: a command delivered days late could be harmful.
fn keep_sessions_clean(spaces: &mut ImportedSpaces, report: &mut ImportReport) {
    for space in spaces.registries.values_mut().chain(spaces.brokers.values_mut()) {
        space.sessions = GivenSessionSettings::expiring(0);
    }
    report.took(
        "no persistent sessions, as in Yandex IoT Core: nothing is queued for offline clients. To enable them, \
         run `rookery registry update NAME --session-expiry 7d`. Backends that share a username then need distinct client IDs"
            .to_owned(),
    );
}

/// Turns off the settings that new registries have on, and that Yandex IoT Core lacks (U-A2, U-T24).
fn keep_registry_behaviour(fleet: &mut ImportedFleet, report: &mut ImportReport) {
    for ImportedRegistry { source, .. } in &mut fleet.registries {
        source.new_registry.reject_expired_certificates = Some(false);
        source.new_registry.private_monitoring = Some(false);
        source.new_registry.strict_topics = Some(false);
    }
    if !fleet.registries.is_empty() {
        report.took(
            "the behaviour of Yandex IoT Core for new registries: devices can read each other's `$monitoring` topics \
             with their IP addresses, expired certificates connect, and built-in topics work without `$`. If your \
             devices do not need one of these, delete its key under `source.new_registry` in `fleet.yaml`"
                .to_owned(),
        );
    }
}

fn fleet(export: YandexExport, spaces: ImportedSpaces) -> ImportedFleet {
    let mut devices: BTreeMap<String, Vec<ImportedDevice>> = BTreeMap::new();
    for found in export.devices.into_values() {
        devices.entry(found.registry).or_default().push(found.device);
    }
    let registries = spaces.registries.into_iter().map(|(id, space)| ImportedRegistry {
        space,
        devices: devices.remove(&id).unwrap_or_default(),
        ..ImportedRegistry::default()
    });
    ImportedFleet { registries: registries.collect(), brokers: spaces.brokers.into_values().collect() }
}

#[cfg(test)]
mod tests;
