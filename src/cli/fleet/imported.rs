//! Reconciles an imported registry (one with a `source` key) with the server. The registry may also hold devices from
//! other sources, and from an earlier import of the same source.
//!
//! Before the file is applied, its objects are merged with the server's data from other sources. Anything that an
//! earlier import created and the file no longer has is an error, unless `--prune` deletes it. A changed password
//! replaces the earlier one and does not need `--prune`.

use std::collections::{HashMap, HashSet};

use futures::stream;
use pb::apply_response::Change;
use pb::certificate::Certificate;
use pb::fleet_object::Object as Message;
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::pattern::DeviceAttributes;
use rookery_engine::domain::rule::Rule;
use rookery_engine::verify::certificate::parse_pem;
use rookery_proto::rookery::fleet::v1 as pb;

use super::imported_topics;
use super::read::{FileErrors, FleetFile, Location, Object, PackedMessage, Path};
use super::results::{ApplyResults, ObjectResult};
use crate::client::Client;
use crate::error::CliError;
use crate::output::{counted, note};
use crate::session_settings::GivenSessionSettings;
use crate::source::{ImportSource, PASSWORD_NAME, RIGHTS_LABEL, RULE_NOTE, SOURCE_LABEL, SourcePart};

/// Maximum number of devices to name in an error.
const NAMED_MAX: usize = 10;

/// Old passwords to delete once their replacements are stored.
#[derive(Default)]
pub(super) struct ReplacedPasswords {
    /// For each device: its object index, the password IDs to delete, and the device with the credentials to keep.
    devices: Vec<(usize, Vec<String>, pb::Device)>,
}

/// Compares one registry in the file with its state on the server.
struct SourceComparison<'a> {
    source: &'a ImportSource,
    is_prune: bool,
    errors: &'a mut FileErrors,
    replaced: &'a mut ReplacedPasswords,
}

/// Merges server data into each registry that has a source, and records conflicts as errors in `fleet`.
///
/// # Errors
/// [`CliError`] if the export from the server fails.
pub(super) async fn compare(
    client: &mut Client,
    fleet: &mut FleetFile,
    is_prune: bool,
) -> Result<ReplacedPasswords, CliError> {
    let mut replaced = ReplacedPasswords::default();
    let mut folders: HashMap<String, StoredFolder> = HashMap::new();
    for (position, source) in std::mem::take(&mut fleet.sources) {
        // The server prunes the devices whose label has exactly this name, which a partial list must not cause.
        let suffix =
            if source.name.is_empty() || source.has_all(SourcePart::Devices) { "" } else { " (partial)" };
        fleet.objects[position].source = Some(format!("{}{suffix}", source.name).into());
        let (folder, id, name, is_broker) = match fleet.objects[position].message.other() {
            Some(Message::Registry(it)) => (&it.folder_id, &it.id, &it.name, false),
            Some(Message::Broker(it)) => (&it.folder_id, &it.id, &it.name, true),
            _ => continue,
        };
        let folder = if folder.is_empty() { client.folder_id().await? } else { folder.clone() };
        if !folders.contains_key(&folder) {
            folders.insert(folder.clone(), stored_folder(client, &folder).await?);
        }
        let is_meant =
            |held_id: &str, held_name: &str| if id.is_empty() { held_name == name } else { held_id == id };
        let StoredFolder { registries, brokers } = &folders[&folder];
        if is_broker {
            if !brokers.iter().any(|held| is_meant(&held.id, &held.name)) {
                assume_sessions(&mut fleet.objects[position], source.new_sessions);
            }
            continue;
        }
        let Some((registry, devices)) = registries.iter().find(|(held, _)| is_meant(&held.id, &held.name))
        else {
            assume_sessions(&mut fleet.objects[position], source.new_sessions);
            imported_topics::assume(&mut fleet.objects[position], &source.new_registry);
            continue;
        };
        let objects = &mut fleet.objects[position..];
        imported_topics::keep(&mut objects[0], &source.new_registry, registry);
        let count =
            objects[1..].iter().take_while(|it| matches!(it.message, PackedMessage::Device(_))).count();
        let mut comparison = SourceComparison {
            source: &source,
            is_prune,
            errors: &mut fleet.errors,
            replaced: &mut replaced,
        };
        comparison.registry(&mut objects[..=count], position, registry, devices);
    }
    Ok(replaced)
}

/// Gives a new registry or broker the session settings that its file does not state. An existing one keeps its own,
/// because a lower expiry or limit would delete queued messages.
fn assume_sessions(object: &mut Object, new: GivenSessionSettings) {
    let PackedMessage::Other(message) = &mut object.message else { return };
    let (expiry_s, device_queue, backend_queue) = match &mut **message {
        Message::Registry(it) => (&mut it.session_expiry_s, &mut it.device_queue, &mut it.backend_queue),
        Message::Broker(it) => (&mut it.session_expiry_s, &mut it.device_queue, &mut it.backend_queue),
        _ => return,
    };
    *expiry_s = expiry_s.or(new.expiry_s);
    *device_queue = device_queue.or(new.device_queue);
    *backend_queue = backend_queue.or(new.backend_queue);
}

/// The registries of a folder with their devices, and its brokers.
struct StoredFolder {
    registries: Vec<(pb::Registry, Vec<pb::Device>)>,
    brokers: Vec<pb::Broker>,
}

async fn stored_folder(client: &mut Client, folder: &str) -> Result<StoredFolder, CliError> {
    let mut objects =
        client.export(pb::ExportRequest { folder_id: folder.to_owned(), ..Default::default() }).await?;
    let mut registries: Vec<(pb::Registry, Vec<pb::Device>)> = Vec::new();
    let mut brokers = Vec::new();
    while let Some(object) = objects.message().await.map_err(|status| client.failed(status))? {
        match (object.object, registries.last_mut()) {
            (Some(Message::Registry(registry)), _) => registries.push((registry, Vec::new())),
            (Some(Message::Device(device)), Some((_, devices))) => devices.push(device),
            (Some(Message::Broker(broker)), _) => brokers.push(broker),
            _ => {}
        }
    }
    Ok(StoredFolder { registries, brokers })
}

impl SourceComparison<'_> {
    /// Compares the registry at `position` and its devices.
    fn registry(
        &mut self,
        objects: &mut [Object],
        position: usize,
        held: &pb::Registry,
        devices: &[pb::Device],
    ) {
        let by_id: HashMap<&str, &pb::Device> = devices.iter().map(|it| (it.id.as_str(), it)).collect();
        let by_name: HashMap<&str, &pb::Device> = devices.iter().map(|it| (it.name.as_str(), it)).collect();
        let Some((registry, listed)) = objects.split_first_mut() else { return };
        let mut known = HashSet::new();
        for (position, object) in (position + 1..).zip(listed.iter_mut()) {
            let Some(mut wanted) = object.message.device() else { continue };
            let found = if wanted.id.is_empty() {
                by_name.get(wanted.name.as_str())
            } else {
                by_id.get(wanted.id.as_str())
            };
            if let Some(device) = found {
                known.insert(device.id.as_str());
                // A generated password must go when the source locks its device out.
                let is_generated = |it: &pb::Password| it.id == PASSWORD_NAME;
                object.prune_scope.passwords |=
                    device.passwords.iter().any(is_generated) && !wanted.passwords.iter().any(is_generated);
                if self.is_prune && !object.prune_scope.passwords {
                    object.prune_scope.passwords = spare_other_passwords(self.source, &mut wanted, device);
                }
                self.device(&mut wanted, object.location, position, device, &held.id);
                object.message = PackedMessage::new(Message::Device(wanted));
            }
        }
        let has_all = self.source.has_all(SourcePart::Devices);
        let unlisted = devices.iter().filter(|device| !known.contains(device.id.as_str()));
        let (gone, mut others): (Vec<_>, Vec<_>) =
            unlisted.partition(|device| has_all && source_of(device) == Some(&self.source.name));
        if self.is_prune {
            others.retain(|device| source_of(device).is_some());
        } else if !gone.is_empty() {
            let names: Vec<&str> = gone.iter().take(NAMED_MAX).map(|device| word(device)).collect();
            let rule = format!(
                "the file lacks {} of an earlier import from {:?} ({}{}): use --prune to remove them, or import \
                 with --source NAME if this is a different source",
                counted(gone.len() as u64, "device"),
                self.source.name,
                names.join(", "),
                if gone.len() > NAMED_MAX { ", …" } else { "" },
            );
            self.errors.add(registry.location, &Path::Key(&Path::Root, "source"), rule);
        }
        self.rules(registry, listed, held, &others);
    }

    fn device(
        &mut self,
        wanted: &mut pb::Device,
        location: Location,
        position: usize,
        held: &pb::Device,
        registry_id: &str,
    ) {
        let source = self.source;
        let has_all = source.has_all(SourcePart::Devices);
        // Otherwise an imported user with the name of a service would get a password for that service.
        if !held.r#type.is_empty() && wanted.r#type != held.r#type {
            let rule = format!("{} is a {}, and an import creates only devices", word(held), held.r#type);
            return self.errors.add(location, &Path::Root, rule);
        }
        if let Some(other) = source_of(held).filter(|other| has_all && **other != source.name) {
            let rule =
                format!("{} was imported from {other:?}: a device can have only one source", word(held));
            return self.errors.add(location, &Path::Root, rule);
        }
        // Keep existing labels unless this source owns them. The labels that imported rules select by belong to the
        // source of the device list; all others belong to a source with complete labels.
        let is_stated = |key: &str| match key {
            SOURCE_LABEL | RIGHTS_LABEL => has_all,
            _ => source.has_all(SourcePart::Labels),
        };
        let labels = &mut wanted.labels.get_or_insert_default().pairs;
        for (key, value) in
            held.labels.iter().flat_map(|labels| &labels.pairs).filter(|(key, _)| !is_stated(key))
        {
            labels.entry(key.clone()).or_insert_with(|| value.clone());
        }
        if source.has_all(SourcePart::TopicAliases) {
            wanted.topic_aliases.get_or_insert_default();
        }
        if self.is_prune {
            return;
        }
        let mut lacks = |key: &str, what: &str| {
            let rule = format!(
                "{} has {what} that the source does not have: --prune removes it; to keep it, take `{key}` out of \
                 source.complete",
                word(held)
            );
            self.errors.add(location, &Path::Key(&Path::Root, key), rule);
        };
        let is_wanted = |held: &pb::Certificate| wanted.certificates.iter().any(|it| is_same(it, held));
        if source.has_all(SourcePart::Certificates) && !held.certificates.iter().all(is_wanted) {
            lacks("certificates", "a certificate");
        }
        let has_successor = wanted.passwords.iter().any(|password| source.has_named(&password.id));
        // The IDs of generated passwords, and of passwords imported by release 0.2, do not include the source.
        let is_own = |name: &str| source.has_named(name) || (has_successor && name == PASSWORD_NAME);
        let (earlier, mut passwords): (Vec<_>, Vec<_>) =
            held.passwords.iter().cloned().partition(|it| is_own(&it.id));
        let is_gone = |name: &String| wanted.passwords.iter().all(|password| password.id != *name);
        let earlier: Vec<String> = earlier.into_iter().map(|password| password.id).filter(is_gone).collect();
        if has_successor && !earlier.is_empty() {
            passwords.extend(wanted.passwords.iter().cloned());
            let certificates = held.certificates.iter().chain(&wanted.certificates).cloned().collect();
            let (id, registry_id) = (held.id.clone(), registry_id.to_owned());
            let device = pb::Device { id, registry_id, certificates, passwords, ..pb::Device::default() };
            self.replaced.devices.push((position, earlier, device));
        } else if source.has_all(SourcePart::Passwords) && !earlier.is_empty() {
            lacks("passwords", "a password");
        }
    }

    /// Keeps the existing rules that other devices need. A rule that gives the file's devices extra permissions is an
    /// error, unless `--prune` can remove it without affecting other devices.
    fn rules(
        &mut self,
        registry: &mut Object,
        listed: &[Object],
        held: &pb::Registry,
        others: &[&pb::Device],
    ) {
        let PackedMessage::Other(message) = &mut registry.message else { return };
        let Message::Registry(pb::Registry { rules: Some(wanted), .. }) = &mut **message else { return };
        let listed: Vec<_> = listed.iter().filter_map(|object| object.message.device()).collect();
        let listed = with_labels(listed.iter());
        let others = with_labels(others.iter().copied());
        let stated = wanted.rules.len();
        for (number, message) in (1..).zip(held.rules.iter().flat_map(|list| &list.rules)) {
            if wanted.rules[..stated].contains(message) {
                continue;
            }
            let rule = selection(message);
            let first = |devices: &[(&pb::Device, Labels)]| {
                let mut traits = devices.iter().map(|(it, labels)| DeviceAttributes {
                    device_type: it.r#type.parse().unwrap_or_default(),
                    ..DeviceAttributes::new(&it.id, &it.name, labels)
                });
                traits.position(|device| rule.applies_to(&device))
            };
            match (first(&listed), first(&others)) {
                (_, None) if message.note == RULE_NOTE => {}
                (None, _) => wanted.rules.push(message.clone()),
                (Some(_), None) if self.is_prune => {
                    note(&format!("rule {number} is not in the file, and is removed"))
                }
                (Some(device), _) => {
                    let rule = format!(
                        "rule {number} of the registry gives {} permissions that the file does not: add it to \
                         the file, or remove it with `rookery registry rule remove {number}`",
                        word(listed[device].0)
                    );
                    self.errors.add(registry.location, &Path::Key(&Path::Root, "rules"), rule);
                }
            }
        }
    }
}

impl ReplacedPasswords {
    /// Adds the password deletions to the reported changes.
    pub(super) fn add_to(&self, results: &mut ApplyResults) {
        let known: HashMap<Option<usize>, usize> =
            results.changes.iter().map(|it| it.object).zip(0..).collect();
        for (object, names, device) in &self.devices {
            let details = names.iter().map(|name| format!("password {name} removed"));
            match known.get(&Some(*object)) {
                Some(position) => results.changes[*position].details.extend(details),
                None => {
                    results.unchanged = results.unchanged.saturating_sub(1);
                    results.changes.push(ObjectResult {
                        object: Some(*object),
                        change: Change::Update,
                        details: details.collect(),
                        id: device.id.clone(),
                        name: String::new(),
                        new_passwords: Vec::new(),
                        kind: "device".to_owned(),
                    });
                }
            }
        }
    }

    /// Deletes the old passwords. A pruning call without a registry object deletes only credentials.
    ///
    /// # Errors
    /// [`CliError`]; applying the file again finishes the deletion.
    pub(super) async fn remove(&self, client: &mut Client) -> Result<(), CliError> {
        if self.devices.is_empty() {
            return Ok(());
        }
        let count: usize = self.devices.iter().map(|(_, names, _)| names.len()).sum();
        let (deletions_max, folder_id) =
            (u32::try_from(count).unwrap_or(u32::MAX), client.folder_id().await?);
        let options =
            pb::ApplyOptions { dry_run: false, prune: true, deletions_max, folder_id, ..Default::default() };
        let mut requests = vec![pb::ApplyRequest { options: Some(options), ..pb::ApplyRequest::default() }];
        requests.extend(self.devices.iter().map(|(_, _, device)| pb::ApplyRequest {
            object: Some(pb::FleetObject { object: Some(Message::Device(device.clone())) }),
            ..pb::ApplyRequest::default()
        }));
        let mut answers = client.apply(stream::iter(requests)).await?;
        while let Some(answer) = answers.message().await.map_err(|status| client.failed(status))? {
            if let Some(error) = answer.error {
                let text =
                    format!("a replaced password is still valid ({}); apply the file again", error.message);
                return Err(CliError::NotDone(text));
            }
        }
        Ok(())
    }
}

/// If `wanted` has a password of `source`, adds the stored passwords of other origins, so that pruning removes only the
/// replaced ones. Returns whether it has one.
fn spare_other_passwords(source: &ImportSource, wanted: &mut pb::Device, held: &pb::Device) -> bool {
    if !wanted.passwords.iter().any(|it| source.has_named(&it.id)) {
        return false;
    }
    for password in held.passwords.iter().filter(|it| !source.has_named(&it.id)) {
        if wanted.passwords.iter().all(|it| it.id != password.id) {
            wanted.passwords.push(password.clone());
        }
    }
    true
}

fn word(device: &pb::Device) -> &str {
    if device.name.is_empty() { &device.id } else { &device.name }
}

fn source_of(device: &pb::Device) -> Option<&String> {
    device.labels.as_ref()?.pairs.get(SOURCE_LABEL)
}

fn with_labels<'a>(devices: impl Iterator<Item = &'a pb::Device>) -> Vec<(&'a pb::Device, Labels)> {
    let labels = |device: &pb::Device| {
        let pairs = device.labels.iter().flat_map(|labels| &labels.pairs);
        Labels::from_checked(pairs.map(|(key, value)| (key.into(), value.into())))
    };
    devices.map(|device| (device, labels(device))).collect()
}

/// A rule with only its device selector.
fn selection(rule: &pb::Rule) -> Rule {
    Rule {
        devices: rule.devices.iter().map(|(key, value)| (key.into(), value.into())).collect(),
        ..Rule::default()
    }
}

fn is_same(one: &pb::Certificate, other: &pb::Certificate) -> bool {
    let digest = |certificate: &pb::Certificate| match certificate.certificate.as_ref()? {
        Certificate::Pem(pem) => Some(parse_pem(pem).ok()?.0.sha256.to_vec()),
        Certificate::Sha256(digest) => Some(digest.to_vec()),
    };
    one.certificate == other.certificate || digest(one) == digest(other)
}
