//! Identifies Yandex IoT Core objects by their keys, regardless of file layout and nesting. Supports the `yc` output
//! from Yandex's export guide, REST responses, and backups from Yandex support, whose format is not public.

use std::collections::{BTreeMap, BTreeSet};

use rookery_engine::domain::name::check_name;

use crate::import::errors::{FileLine, ImportErrors};
use crate::import::fleet::{ImportedDevice, ImportedSpace};
use crate::import::names::fits;
use crate::tree::node::{Content, Node};

/// The mask that redacts values in documentation and logs.
const MASK: &str = "********";

/// Default list limits of `yc` and the API. A list of exactly this length may be truncated.
const PAGES: [usize; 2] = [1000, 100];

/// The fields of registries, devices and brokers that are imported, or that hold only statistics.
const KNOWN_FIELDS: [&str; 12] = [
    "id",
    "name",
    "description",
    "labels",
    "created_at",
    "folder_id",
    "registry_id",
    "status",
    "log_group_id",
    "log_options",
    "topic_aliases",
    "monitoring_data",
];

/// All objects of an export.
#[derive(Default)]
pub struct YandexExport {
    /// Registries and brokers by ID. They have the same keys, so they are classified later.
    pub spaces: BTreeMap<String, FoundSpace>,
    /// Devices by ID.
    pub devices: BTreeMap<String, FoundDevice>,
    pub certificates: Vec<YandexCertificate>,
    pub aliases: Vec<FoundAlias>,
    /// Password counts, by owner ID.
    pub passwords: BTreeMap<String, usize>,
    /// Data stream exports: registry ID, name and `DATABASE/STREAM`.
    pub streams: Vec<[String; 3]>,
    pub named: References,
    /// Lists that may be cut off, with their length.
    pub cut: Vec<(FileLine, usize)>,
    /// Conflicts between duplicate objects: ID, key, imported value and ignored value.
    pub contradictions: Vec<[String; 4]>,
    /// Positions of unrecognized objects.
    pub unknown: Vec<FileLine>,
    /// The keys of registries, devices and brokers that are not in [`KNOWN_FIELDS`].
    pub unknown_fields: BTreeSet<String>,
    /// The ID and status of each object that could not connect, but is imported as active.
    pub inactive: BTreeSet<[String; 2]>,
}

/// IDs that are known to be registries or brokers, each with the position of the evidence.
#[derive(Default)]
pub struct References {
    pub registries: BTreeMap<String, FileLine>,
    pub brokers: BTreeMap<String, FileLine>,
}

/// A registry or broker.
pub struct FoundSpace {
    pub location: FileLine,
    pub space: ImportedSpace,
    /// The kind suggested by the enclosing list or file name, if any.
    pub is_broker: Option<bool>,
}

/// A device in the export.
pub struct FoundDevice {
    pub location: FileLine,
    /// The registry ID; empty if it must be inferred from the file name.
    pub registry: String,
    /// The name of the file, without its extension.
    pub stem: String,
    pub device: ImportedDevice,
}

/// A certificate in the export.
pub struct YandexCertificate {
    pub location: FileLine,
    /// The owner's ID; empty if it must be inferred from the file name.
    pub owner: String,
    /// The name of the file, without its extension.
    pub stem: String,
    /// May be empty.
    pub pem: String,
    /// May be empty.
    pub fingerprint: String,
}

/// A topic alias in the export.
pub struct FoundAlias {
    /// The device ID.
    pub device: String,
    pub alias: String,
    /// The topic prefix.
    pub target: String,
}

/// Reads the objects of one file.
pub struct ObjectReader<'a> {
    /// Collects the objects found.
    pub export: &'a mut YandexExport,
    pub errors: &'a mut ImportErrors,
    /// The file being read.
    pub location: FileLine,
    /// The file name without its extension.
    pub stem: String,
}

/// The context of an object.
#[derive(Clone, Copy, Default)]
struct Surroundings<'a> {
    /// The key of the enclosing list.
    key: &'a str,
    /// The ID of the enclosing object.
    owner: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ObjectKind {
    Space,
    Device,
    Certificate,
    Password,
    Alias,
    Stream,
    /// A container that may hold Yandex objects.
    Wrapper,
    /// Either a device or a password of a registry.
    Unclear,
}

impl ObjectReader<'_> {
    /// Adds all objects in these documents to the export.
    pub fn read(&mut self, nodes: &[Node]) {
        for node in nodes {
            self.find_masks(node);
            self.visit(node, Surroundings::default());
        }
    }

    fn find_masks(&mut self, node: &Node) {
        if node.as_text().is_some_and(|text| text.contains(MASK)) {
            let message =
                format!("part of the value is masked with {MASK}: use the original export or backup");
            self.errors.add(&self.location.at(node.line()), message);
        }
        node.items()
            .iter()
            .chain(node.fields().iter().map(|(_, value)| value))
            .for_each(|inner| self.find_masks(inner));
    }

    fn visit(&mut self, node: &Node, around: Surroundings<'_>) {
        match &node.content {
            Content::List(items) => {
                let holds_objects =
                    items.iter().any(|item| !matches!(self.kind(item, around), ObjectKind::Wrapper));
                if holds_objects && PAGES.contains(&items.len()) {
                    self.export.cut.push((self.location.at(node.line()), items.len()));
                }
                items.iter().for_each(|item| self.visit(item, around));
            }
            Content::Map(_) => self.visit_object(node, around),
            Content::Word(text) | Content::Text(text) if around.key.contains("certificate") => {
                self.certificate(node.line(), around.owner, text, "");
            }
            // A scalar where objects were expected, such as a list of bare IDs from `jq`.
            Content::Word(_) | Content::Text(_)
                if ["", "devices", "registries", "brokers"].contains(&around.key) =>
            {
                self.export.unknown.push(self.location.at(node.line()));
            }
            _ => {}
        }
    }

    fn visit_object(&mut self, node: &Node, around: Surroundings<'_>) {
        let line = node.line();
        match self.kind(node, around) {
            ObjectKind::Space => self.space(node, around),
            ObjectKind::Device => self.device(node, around),
            ObjectKind::Certificate => {
                let owner = self.owner(node, around.owner);
                self.certificate(line, &owner, node.text("certificate_data"), node.text("fingerprint"));
            }
            ObjectKind::Password => {
                let owner = self.owner(node, around.owner);
                *self.export.passwords.entry(owner).or_default() += 1;
            }
            ObjectKind::Alias => {
                let (alias, target) = (node.text("alias").to_owned(), node.text("topic_prefix").to_owned());
                let device = self.owner(node, around.owner);
                self.export.aliases.push(FoundAlias { device, alias, target });
            }
            ObjectKind::Stream => {
                let registry = self.owner(node, around.owner);
                let stream = format!("{}/{}", node.text("database"), node.text("stream"));
                self.export.streams.push([registry, node.text("name").to_owned(), stream]);
            }
            ObjectKind::Wrapper => {
                let is_leaf = !node.fields().iter().any(|(_, value)| has_objects(value));
                if is_leaf && !node.fields().is_empty() {
                    self.export.unknown.push(self.location.at(line));
                }
                if !node.text("next_page_token").is_empty() {
                    let length = node.fields().iter().map(|(_, value)| value.items().len()).max();
                    self.export.cut.push((self.location.at(line), length.unwrap_or_default()));
                }
                for (key, value) in node.fields() {
                    self.visit(value, Surroundings { key: &key.text, owner: around.owner });
                }
            }
            ObjectKind::Unclear => self.errors.add(
                &self.location.at(line),
                "may be a device or a password of the registry: put it into a file with `devices` or `passwords` in its name",
            ),
        }
    }

    fn kind(&self, node: &Node, around: Surroundings<'_>) -> ObjectKind {
        const DESCRIBED: [&str; 6] =
            ["name", "description", "labels", "status", "topic_aliases", "monitoring_data"];
        // Exclude operations and other Yandex Cloud objects that also have an ID.
        let has_id = !node.text("id").is_empty() && !node.has_any(&["done", "modified_at", "cloud_id"]);
        if node.has_any(&["certificate_data", "fingerprint"]) {
            return ObjectKind::Certificate;
        }
        if node.has_any(&["alias"]) && node.has_any(&["topic_prefix"]) {
            return ObjectKind::Alias;
        }
        if has_id && node.has_any(&["mqtt_topic_filter", "stream", "database"]) {
            return ObjectKind::Stream;
        }
        if !has_id {
            return ObjectKind::Wrapper;
        }
        if node.has_any(&["device_id", "broker_id"]) || self.context_contains(around, "password") {
            return ObjectKind::Password;
        }
        if node.has_any(&["registry_id"]) {
            return match node.has_any(&DESCRIBED) || self.context_contains(around, "device") {
                true => ObjectKind::Device,
                false => ObjectKind::Unclear,
            };
        }
        match self.context_contains(around, "device") && !node.has_any(&["folder_id", "log_options"]) {
            true => ObjectKind::Device,
            false => ObjectKind::Space,
        }
    }

    /// Whether the enclosing list's key, or at the top level the file name, contains `word`.
    fn context_contains(&self, around: Surroundings<'_>, word: &str) -> bool {
        let name = if around.key.is_empty() { self.stem.as_str() } else { around.key };
        name.to_lowercase().contains(word)
    }

    /// Returns the owner ID of a credential, alias or export, and records whether it is a registry or a broker.
    fn owner(&mut self, node: &Node, around: &str) -> String {
        let location = self.location.at(node.line());
        let References { registries, brokers } = &mut self.export.named;
        for (key, named) in
            [("device_id", None), ("registry_id", Some(registries)), ("broker_id", Some(brokers))]
        {
            let id = node.text(key);
            if !id.is_empty() {
                if let Some(named) = named {
                    named.entry(id.to_owned()).or_insert(location);
                }
                return id.to_owned();
            }
        }
        around.to_owned()
    }

    fn certificate(&mut self, line: u64, owner: &str, pem: &str, fingerprint: &str) {
        // Masked values were already reported.
        if pem.contains(MASK) {
            return;
        }
        self.export.certificates.push(YandexCertificate {
            location: self.location.at(line),
            owner: owner.to_owned(),
            stem: self.stem.clone(),
            pem: pem.to_owned(),
            fingerprint: fingerprint.to_owned(),
        });
    }

    /// Adds the certificate from a PEM file.
    pub fn pem(&mut self, text: &str) {
        self.certificate(0, "", text, "");
    }

    fn space(&mut self, node: &Node, around: Surroundings<'_>) {
        let Some(id) = self.id(node) else { return };
        let location = self.location.at(node.line());
        self.note_skipped(node, &id);
        let log = node.get("log_options");
        if node.has_any(&["log_group_id"]) || node.text("status") == "DISABLED" {
            self.export.named.registries.entry(id.clone()).or_insert_with(|| location.clone());
        }
        let space = ImportedSpace {
            id: id.clone(),
            name: self.name(node),
            folder: node.text("folder_id").to_owned(),
            description: node.text("description").to_owned(),
            labels: owned(node.texts("labels")),
            created_at: node.text("created_at").to_owned(),
            disabled: node.text("status") == "DISABLED",
            log_off: log.is_some_and(|log| log.is_true("disabled")),
            log_level: log.map_or("", |log| log.text("min_level")).to_lowercase(),
            log_group: log.unwrap_or(node).text("log_group_id").to_owned(),
            log_folder: log.map_or("", |log| log.text("folder_id")).to_owned(),
            ..ImportedSpace::default()
        };
        let is_broker = self.is_broker(around);
        match self.export.spaces.get_mut(&id) {
            Some(found) => {
                let pairs = [
                    ("name", &mut found.space.name, &space.name),
                    ("folder_id", &mut found.space.folder, &space.folder),
                    ("description", &mut found.space.description, &space.description),
                    ("created_at", &mut found.space.created_at, &space.created_at),
                ];
                merge(&mut self.export.contradictions, &id, pairs);
                found.is_broker = found.is_broker.or(is_broker);
                found.space.disabled |= space.disabled;
                merge_labels(&mut self.export.contradictions, &id, &mut found.space.labels, &space.labels);
            }
            None => {
                self.export.spaces.insert(id.clone(), FoundSpace { location, space, is_broker });
            }
        }
        self.visit_inside(node, &id);
    }

    /// Infers the kind from the nearest list key or path component that mentions either brokers or registries.
    fn is_broker(&self, around: Surroundings<'_>) -> Option<bool> {
        let names = std::iter::once(around.key).chain(self.stem.rsplit('/'));
        names.map(str::to_lowercase).find_map(|name| {
            match (name.contains("broker"), name.contains("regist")) {
                (true, false) => Some(true),
                (false, true) => Some(false),
                _ => None,
            }
        })
    }

    fn device(&mut self, node: &Node, around: Surroundings<'_>) {
        let Some(id) = self.id(node) else { return };
        let location = self.location.at(node.line());
        self.note_skipped(node, &id);
        let registry = match node.text("registry_id") {
            "" => around.owner,
            registry => registry,
        };
        if !registry.is_empty() {
            self.export.named.registries.entry(registry.to_owned()).or_insert_with(|| location.clone());
        }
        let device = ImportedDevice {
            id: id.clone(),
            name: self.name(node),
            description: node.text("description").to_owned(),
            labels: owned(node.texts("labels")),
            topic_aliases: owned(node.texts("topic_aliases")),
            created_at: node.text("created_at").to_owned(),
            is_disabled: node.text("status") == "DISABLED",
            ..ImportedDevice::default()
        };
        match self.export.devices.get_mut(&id) {
            Some(found) => {
                let pairs = [
                    ("registry_id", &mut found.registry, &registry.to_owned()),
                    ("name", &mut found.device.name, &device.name),
                    ("description", &mut found.device.description, &device.description),
                    ("created_at", &mut found.device.created_at, &device.created_at),
                ];
                merge(&mut self.export.contradictions, &id, pairs);
                merge_labels(&mut self.export.contradictions, &id, &mut found.device.labels, &device.labels);
                found.device.is_disabled |= device.is_disabled;
                for (alias, target) in device.topic_aliases {
                    self.export.aliases.push(FoundAlias { device: id.clone(), alias, target });
                }
            }
            None => {
                let (registry, stem) = (registry.to_owned(), self.stem.clone());
                self.export.devices.insert(id.clone(), FoundDevice { location, registry, stem, device });
            }
        }
        self.visit_inside(node, &id);
    }

    /// Notes an object that was being deleted, and the fields that the import does not know.
    fn note_skipped(&mut self, node: &Node, id: &str) {
        let status = node.text("status");
        if status == "DELETING" {
            self.export.inactive.insert([id.to_owned(), status.to_owned()]);
        }
        let known = KNOWN_FIELDS.map(|key| node.get(key));
        for (key, value) in node.fields() {
            let is_known = known.iter().flatten().any(|known| std::ptr::eq(*known, value));
            // Lists are visited, and report their own content.
            if !is_known && !matches!(value.content, Content::List(_) | Content::Nothing) {
                self.export.unknown_fields.insert(key.text.clone());
            }
        }
    }

    /// Visits an object's nested lists, such as a registry's devices or a device's certificates.
    fn visit_inside(&mut self, node: &Node, id: &str) {
        for (key, value) in node.fields().iter().filter(|(_, value)| !value.items().is_empty()) {
            self.visit(value, Surroundings { key: &key.text, owner: id });
        }
    }

    fn id(&mut self, node: &Node) -> Option<String> {
        let id = node.text("id");
        if fits(id) {
            return Some(id.to_owned());
        }
        // Masked values were already reported.
        if !id.contains(MASK) {
            let message = "id must be 1 to 50 letters, digits or ._:@- and start with a letter or digit";
            self.errors.add(&self.location.at(node.line()), format!("{message} (got {id:?})"));
        }
        None
    }

    fn name(&mut self, node: &Node) -> String {
        let name = node.text("name");
        if let Err(error) = check_name(name)
            && !fits(name)
            && !name.contains(MASK)
        {
            self.errors.add(&self.location.at(node.line()), format!("name {error}"));
        }
        name.to_owned()
    }
}

fn has_objects(node: &Node) -> bool {
    !node.fields().is_empty() || node.items().iter().any(has_objects)
}

fn owned<'a>(texts: impl Iterator<Item = (&'a str, &'a str)>) -> BTreeMap<String, String> {
    texts.map(|(key, text)| (key.to_owned(), text.to_owned())).collect()
}

/// [`merge`] for labels.
fn merge_labels(
    contradictions: &mut Vec<[String; 4]>,
    id: &str,
    kept: &mut BTreeMap<String, String>,
    others: &BTreeMap<String, String>,
) {
    for (key, other) in others {
        merge(
            contradictions,
            id,
            [(format!("labels.{key}").as_str(), kept.entry(key.clone()).or_default(), other)],
        );
    }
}

/// Fills empty fields from a duplicate object. On a conflict, keeps the first value and records the difference.
fn merge<const N: usize>(
    contradictions: &mut Vec<[String; 4]>,
    id: &str,
    pairs: [(&str, &mut String, &String); N],
) {
    for (key, kept, other) in pairs {
        if kept.is_empty() {
            kept.clone_from(other);
        } else if !other.is_empty() && kept != other {
            contradictions.push([id.to_owned(), key.to_owned(), kept.clone(), other.clone()]);
        }
    }
}
