//! Fleet files: from texts to objects for the server, with the position of every mistake.
//!
//! [`yaml`], [`json`] and [`table`] make a tree of [`node`]s that know their [`location`]; here the tree becomes
//! [`Object`]s. What can be known without the server is checked here, by the rules of the domain, so that all mistakes
//! are reported at once.

mod credentials;
mod rules;
mod table;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::path::{Path as FilePath, PathBuf};

use pb::fleet_object::Object as Message;
use rookery_engine::domain::alias;
use rookery_engine::domain::id::{self, DeviceId};
use rookery_engine::domain::labels::{LABELS_MAX, Labels};
use rookery_engine::domain::name::{check_description, check_name};
use rookery_engine::input::file;
use rookery_proto::rookery::fleet::v1 as pb;

pub use self::credentials::{PasswordLocation, PasswordReference};
pub use crate::tree::location::{Location, Mistakes, Path};
use crate::tree::node::{self, Fields, Node};
use crate::tree::{json, yaml};

/// Longest file, in bytes: half a million devices with certificates.
const FILE_BYTES_MAX: u64 = 512 * 1024 * 1024;

const FILE_KEYS: [&str; 3] = ["registries", "brokers", "outputs"];
const REGISTRY_KEYS: [&str; 14] = [
    "id",
    "name",
    "folder",
    "description",
    "labels",
    "created_at",
    "disabled",
    "log",
    "rules",
    "certificates",
    "passwords",
    "devices",
    "devices_from",
    "refused_publish",
];
const DEVICE_KEYS: [&str; 8] =
    ["id", "name", "description", "labels", "topic_aliases", "certificates", "passwords", "created_at"];
const BROKER_KEYS: [&str; 11] = [
    "id",
    "name",
    "folder",
    "description",
    "labels",
    "created_at",
    "log",
    "certificates",
    "passwords",
    "retained",
    "refused_publish",
];
const LOG_KEYS: [&str; 4] = ["level", "off", "group", "folder"];
const LOG_LEVELS: [&str; 6] = ["trace", "debug", "info", "warn", "error", "fatal"];

/// Fields that the server may refuse, whose positions are therefore kept.
const BLAMED: [&str; 6] = ["id", "name", "topic_aliases", "certificates", "passwords", "log"];

/// A registry, device or broker of a file.
#[derive(Debug)]
pub struct Object {
    /// Where it begins.
    pub location: Location,
    /// What it is called: `device plant-7/pump-1`.
    pub title: String,
    /// What the server is sent; hashes of passwords may be missing.
    pub message: pb::FleetObject,
    /// Where its fields are.
    fields: Vec<(&'static str, Location)>,
    /// Passwords without a hash.
    pub passwords: Vec<PasswordReference>,
}

impl Object {
    /// The position of a field, or of the object.
    pub fn location_of(&self, field: &str) -> Location {
        self.fields.iter().find(|(known, _)| *known == field).map_or(self.location, |(_, location)| *location)
    }
}

/// What all files say, in an order in which each device follows its registry.
#[derive(Debug, Default)]
pub struct FleetFile {
    /// The objects.
    pub objects: Vec<Object>,
    /// What is wrong.
    pub mistakes: Mistakes,
    /// The position of each identity, by the kind and scope of the name, and the name.
    known: HashMap<(String, String), Location>,
}

/// What registries, devices and brokers have in common.
struct EntityFields {
    location: Location,
    fields: Vec<(&'static str, Location)>,
    id: String,
    name: String,
    description: Option<String>,
    labels: Option<pb::Pairs>,
    created_at: Option<prost_types::Timestamp>,
    certificates: Vec<pb::Certificate>,
    passwords: Vec<pb::Password>,
    sources: Vec<PasswordReference>,
}

impl EntityFields {
    /// Its name, or its id if it has none.
    fn word(&self) -> &str {
        if self.name.is_empty() { &self.id } else { &self.name }
    }
}

/// Reads a file, a folder (all `*.yaml` in it) or standard input (`-`).
///
/// # Errors
/// If the path itself cannot be read. What is wrong with its content is among the mistakes.
pub fn read(path: &FilePath) -> io::Result<FleetFile> {
    let mut fleet = FleetFile::default();
    if path.to_str() == Some("-") {
        let text = file::decoded_long(io::stdin().lock(), FILE_BYTES_MAX)?;
        fleet.take_file("standard input", FilePath::new(""), &text);
        return Ok(fleet);
    }
    let path = file::expand(path);
    if is_of_devices(&path) {
        return Err(file::invalid("has devices only: a registry in a fleet file names it in devices_from"));
    }
    if !path.is_dir() {
        let text = file::long_text(&path, FILE_BYTES_MAX)?;
        fleet.take_file(&path.display().to_string(), path.parent().unwrap_or(FilePath::new("")), &text);
        return Ok(fleet);
    }
    let is_meant = |path: &PathBuf| path.extension().is_some_and(|end| end == "yaml" || end == "yml");
    let entries = std::fs::read_dir(&path)?.map(|entry| entry.map(|entry| entry.path()));
    let mut files: Vec<PathBuf> =
        entries.collect::<io::Result<Vec<_>>>()?.into_iter().filter(is_meant).collect();
    files.sort();
    if files.is_empty() {
        return Err(file::invalid("has no *.yaml"));
    }
    for file in files {
        let text = file::long_text(&file, FILE_BYTES_MAX)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", file.display())))?;
        fleet.take_file(&file.display().to_string(), &path, &text);
    }
    Ok(fleet)
}

/// Whether a file has a form in which only devices can be written.
fn is_of_devices(path: &FilePath) -> bool {
    let end = path.extension().and_then(|end| end.to_str()).unwrap_or_default();
    ["csv", "tsv", "jsonl", "ndjson"].iter().any(|form| end.eq_ignore_ascii_case(form))
}

impl FleetFile {
    /// Reads a whole file; paths in it are relative to `directory`.
    fn take_file(&mut self, name: &str, directory: &FilePath, text: &str) {
        let file = self.mistakes.open(name.to_owned());
        let is_json = text.trim_start().starts_with('{');
        let documents = match is_json {
            true => json::read(text, file, &mut self.mistakes).into_iter().collect(),
            false => yaml::read(text, file, &mut self.mistakes),
        };
        if documents.is_empty() && self.mistakes.count() == 0 {
            self.mistakes.add(Location { file, line: 0, column: 0 }, &Path::Root, "is empty");
        }
        for document in documents {
            let mut fields = document.into_fields(&FILE_KEYS, &Path::Root, &mut self.mistakes);
            for (key, location) in fields.locations(&["outputs"]) {
                self.mistakes.add(location, &Path::Key(&Path::Root, key), "is not known to this release yet");
            }
            let path = Path::Key(&Path::Root, "registries");
            let registries = fields.take("registries").map(|node| node.into_list(&path, &mut self.mistakes));
            for (index, node) in registries.unwrap_or_default().into_iter().enumerate() {
                self.registry(node, directory, &Path::Index(&path, index));
            }
            let path = Path::Key(&Path::Root, "brokers");
            let brokers = fields.take("brokers").map(|node| node.into_list(&path, &mut self.mistakes));
            for (index, node) in brokers.unwrap_or_default().into_iter().enumerate() {
                self.broker(node, directory, &Path::Index(&path, index));
            }
        }
    }

    fn registry(&mut self, node: Node, directory: &FilePath, path: &Path<'_>) {
        let mut fields = node.into_fields(&REGISTRY_KEYS, path, &mut self.mistakes);
        let common = self.common(&mut fields, directory, path);
        let folder_id = self.text(&mut fields, "folder", path).unwrap_or_default();
        let log = self.log(&mut fields, path);
        let refused_publish = self.refused_publish(&mut fields, path).unwrap_or_default().into();
        let disabled = fields.take("disabled");
        let disabled =
            disabled.and_then(|node| node.into_flag(&Path::Key(path, "disabled"), &mut self.mistakes));
        let rules = fields.take("rules");
        let rules = rules.map(|node| rules::rules(node, &Path::Key(path, "rules"), &mut self.mistakes));
        let word = common.word().to_owned();
        self.check_unique(&common, format!("registry in folder {folder_id:?}"), path);
        let EntityFields { location, fields: locations, sources, .. } = common;
        let message = Message::Registry(pb::Registry {
            id: common.id,
            folder_id,
            name: common.name,
            description: common.description,
            labels: common.labels,
            certificates: common.certificates,
            passwords: common.passwords,
            created_at: common.created_at,
            disabled,
            log,
            refused_publish,
            rules: rules.map(|rules| pb::RuleList { rules }),
        });
        self.push(location, format!("registry {word}"), locations, message, sources);

        let scope = format!("device of {location:?}");
        let devices = Path::Key(path, "devices");
        let nodes = fields
            .take("devices")
            .map(|node| node.into_list(&devices, &mut self.mistakes))
            .unwrap_or_default();
        for (index, node) in nodes.into_iter().enumerate() {
            self.device(node, directory, &Path::Index(&devices, index), &word, &scope);
        }
        let from = Path::Key(path, "devices_from");
        let nodes = fields
            .take("devices_from")
            .map(|node| node.into_list(&from, &mut self.mistakes))
            .unwrap_or_default();
        for (index, node) in nodes.into_iter().enumerate() {
            let path = Path::Index(&from, index);
            let location = node.location;
            let Some(file) = node.into_text(&path, &mut self.mistakes) else { continue };
            let file = directory.join(file);
            if let Err(error) = self.devices_from(&file, &word, &scope) {
                self.mistakes.add(location, &path, format!("cannot read {}: {error}", file.display()));
            }
        }
    }

    /// Devices of a file of their own: a table, one per line in JSON, or a list.
    fn devices_from(&mut self, path: &FilePath, registry: &str, scope: &str) -> io::Result<()> {
        let text = file::long_text(path, FILE_BYTES_MAX)?;
        let file = self.mistakes.open(path.display().to_string());
        let end = path.extension().and_then(|end| end.to_str()).unwrap_or_default().to_ascii_lowercase();
        let mistakes = &mut self.mistakes;
        let nodes = match end.as_str() {
            "csv" | "tsv" | "txt" => table::read(&text, file, mistakes),
            "jsonl" | "ndjson" => json::read_lines(&text, file, mistakes),
            "json" => json::read(&text, file, mistakes)
                .map(|node| node.into_list(&Path::Root, mistakes))
                .unwrap_or_default(),
            "yaml" | "yml" => {
                let documents = yaml::read(&text, file, mistakes);
                documents.into_iter().flat_map(|node| node.into_list(&Path::Root, mistakes)).collect()
            }
            _ => return Err(file::invalid("its name must end in .csv, .tsv, .jsonl, .json or .yaml")),
        };
        let directory = path.parent().unwrap_or(FilePath::new(""));
        for node in nodes {
            self.device(node, directory, &Path::Root, registry, scope);
        }
        Ok(())
    }

    fn device(&mut self, node: Node, directory: &FilePath, path: &Path<'_>, registry: &str, scope: &str) {
        let mut fields = node.into_fields(&DEVICE_KEYS, path, &mut self.mistakes);
        let common = self.common(&mut fields, directory, path);
        let topic_aliases = fields.take("topic_aliases").map(|node| {
            let path = Path::Key(path, "topic_aliases");
            self.aliases(node, &common.id, &path)
        });
        self.check_unique(&common, scope.to_owned(), path);
        let title = format!("device {registry}/{}", common.word());
        let EntityFields { location, fields: locations, sources, .. } = common;
        let message = Message::Device(pb::Device {
            id: common.id,
            registry_id: String::new(),
            name: common.name,
            description: common.description,
            labels: common.labels,
            topic_aliases,
            certificates: common.certificates,
            passwords: common.passwords,
            created_at: common.created_at,
        });
        self.push(location, title, locations, message, sources);
    }

    fn broker(&mut self, node: Node, directory: &FilePath, path: &Path<'_>) {
        let mut fields = node.into_fields(&BROKER_KEYS, path, &mut self.mistakes);
        let common = self.common(&mut fields, directory, path);
        let folder_id = self.text(&mut fields, "folder", path).unwrap_or_default();
        let log = self.log(&mut fields, path);
        let refused_publish = self.refused_publish(&mut fields, path).unwrap_or_default().into();
        let retained = fields.take("retained");
        let retained =
            retained.and_then(|node| node.into_flag(&Path::Key(path, "retained"), &mut self.mistakes));
        self.check_unique(&common, format!("broker in folder {folder_id:?}"), path);
        let title = format!("broker {}", common.word());
        let EntityFields { location, fields: locations, sources, .. } = common;
        let message = Message::Broker(pb::Broker {
            id: common.id,
            folder_id,
            name: common.name,
            description: common.description,
            labels: common.labels,
            certificates: common.certificates,
            passwords: common.passwords,
            created_at: common.created_at,
            log,
            retained,
            refused_publish,
        });
        self.push(location, title, locations, message, sources);
    }

    fn push(
        &mut self,
        location: Location,
        title: String,
        fields: Vec<(&'static str, Location)>,
        message: Message,
        passwords: Vec<PasswordReference>,
    ) {
        let message = pb::FleetObject { object: Some(message) };
        self.objects.push(Object { location, title, message, fields, passwords });
    }

    fn common(&mut self, fields: &mut Fields, directory: &FilePath, path: &Path<'_>) -> EntityFields {
        let (location, locations) = (fields.location, fields.locations(&BLAMED));
        let location_of = |key: &str| {
            locations.iter().find(|(known, _)| *known == key).map_or(location, |(_, location)| *location)
        };
        let id = self.text(fields, "id", path).unwrap_or_default();
        let name = self.text(fields, "name", path).unwrap_or_default();
        let description = self.text(fields, "description", path);
        let checks = [
            ("id", if id.is_empty() { None } else { id::check(&id).err().map(|error| error.to_string()) }),
            ("name", check_name(&name).err().map(|error| error.to_string())),
            (
                "description",
                description.as_deref().and_then(|text| Some(check_description(text).err()?.to_string())),
            ),
        ];
        for (key, rule) in checks {
            if let Some(rule) = rule {
                self.mistakes.add(location_of(key), &Path::Key(path, key), rule);
            }
        }
        if id.is_empty() && name.is_empty() {
            self.mistakes.add(location, path, "needs a name or an id");
        }
        let labels = fields.take("labels").map(|node| self.labels(node, &Path::Key(path, "labels")));
        let created_at = fields.take("created_at").and_then(|node| {
            let (location, path) = (node.location, Path::Key(path, "created_at"));
            let time = node.into_text(&path, &mut self.mistakes)?.parse();
            let rule = "must be a time such as 2026-03-24T09:55:21Z";
            time.map_err(|_| self.mistakes.add(location, &path, rule)).ok()
        });
        let certificates = fields.take("certificates").map(|node| {
            credentials::certificates(node, directory, &Path::Key(path, "certificates"), &mut self.mistakes)
        });
        let passwords = fields.take("passwords").map(|node| {
            credentials::passwords(node, directory, &Path::Key(path, "passwords"), &mut self.mistakes)
        });
        let (passwords, sources) = passwords.unwrap_or_default();
        let certificates = certificates.unwrap_or_default();
        EntityFields {
            location,
            fields: locations,
            id,
            name,
            description,
            labels,
            created_at,
            certificates,
            passwords,
            sources,
        }
    }

    fn text(&mut self, fields: &mut Fields, key: &str, path: &Path<'_>) -> Option<String> {
        fields.take(key)?.into_text(&Path::Key(path, key), &mut self.mistakes)
    }

    fn pairs(&mut self, node: Node, path: &Path<'_>) -> Vec<(Location, String, String)> {
        let entries = node.into_entries(path, &mut self.mistakes).into_iter();
        let pairs = entries.filter_map(|(key, node)| {
            let value = match node.content {
                node::Content::Nothing => String::new(),
                _ => node.into_text(&Path::Key(path, &key.text), &mut self.mistakes)?,
            };
            Some((key.location, key.text, value))
        });
        pairs.collect()
    }

    fn labels(&mut self, node: Node, path: &Path<'_>) -> pb::Pairs {
        let location = node.location;
        let pairs = self.pairs(node, path);
        for (location, key, value) in &pairs {
            if let Err(error) = Labels::parse([(key, value)]) {
                self.mistakes.add(*location, path, error);
            }
        }
        let pairs: HashMap<String, String> = pairs.into_iter().map(|(_, key, value)| (key, value)).collect();
        if pairs.len() > LABELS_MAX {
            let rule = format!("must have at most {} entries", LABELS_MAX);
            self.mistakes.add(location, path, rule);
        }
        pb::Pairs { pairs }
    }

    fn aliases(&mut self, node: Node, id: &str, path: &Path<'_>) -> pb::Pairs {
        let location = node.location;
        // If the file gives no id, the device can only be named by `{id}`, or by an id that the server knows.
        let device = DeviceId::new(if id.is_empty() { "{id}" } else { id });
        let pairs = self.pairs(node, path);
        for (location, alias, target) in &pairs {
            let checked = alias::validate_alias(alias);
            let checked = match id.is_empty() && !target.contains(alias::ID_PLACEHOLDER) {
                true => checked,
                false => checked.and_then(|()| alias::resolve_target(target, &device).map(drop)),
            };
            if let Err(error) = checked {
                self.mistakes.add(*location, path, error);
            }
        }
        if pairs.len() > alias::ALIASES_PER_DEVICE_MAX {
            let rule =
                format!("must have at most {} entries (got {})", alias::ALIASES_PER_DEVICE_MAX, pairs.len());
            self.mistakes.add(location, path, rule);
        }
        pb::Pairs { pairs: pairs.into_iter().map(|(_, alias, target)| (alias, target)).collect() }
    }

    fn refused_publish(&mut self, fields: &mut Fields, path: &Path<'_>) -> Option<pb::RefusedPublish> {
        let (node, path) = (fields.take("refused_publish")?, Path::Key(path, "refused_publish"));
        let location = node.location;
        match node.into_text(&path, &mut self.mistakes)?.to_ascii_lowercase().as_str() {
            "disconnect" => Some(pb::RefusedPublish::Disconnect),
            "drop" => Some(pb::RefusedPublish::Drop),
            _ => {
                self.mistakes.add(location, &path, "must be disconnect or drop");
                None
            }
        }
    }

    fn log(&mut self, fields: &mut Fields, path: &Path<'_>) -> Option<pb::LogOptions> {
        let path = Path::Key(path, "log");
        let mut fields = fields.take("log")?.into_fields(&LOG_KEYS, &path, &mut self.mistakes);
        let location = fields.location;
        let level = self.text(&mut fields, "level", &path).map(|level| level.to_ascii_lowercase());
        let number = level.as_ref().and_then(|level| LOG_LEVELS.iter().position(|known| known == level));
        if level.is_some() && number.is_none() {
            self.mistakes.add(
                location,
                &Path::Key(&path, "level"),
                format!("must be one of {}", LOG_LEVELS.join(", ")),
            );
        }
        let disabled =
            fields.take("off").and_then(|node| node.into_flag(&Path::Key(&path, "off"), &mut self.mistakes));
        let group = self.text(&mut fields, "group", &path).map(pb::log_options::Destination::LogGroupId);
        let folder = self.text(&mut fields, "folder", &path).map(pb::log_options::Destination::FolderId);
        if group.is_some() && folder.is_some() {
            self.mistakes.add(location, &path, "may have only one of group, folder");
        }
        Some(pb::LogOptions {
            disabled: disabled.unwrap_or_default(),
            destination: group.or(folder),
            // The levels of the API begin with 1.
            min_level: number.and_then(|number| i32::try_from(number + 1).ok()).unwrap_or_default(),
        })
    }

    /// A second object with the same name would silently overwrite the first.
    fn check_unique(&mut self, common: &EntityFields, scope: String, path: &Path<'_>) {
        let identities = [("id", "id".to_owned(), &common.id), ("name", scope, &common.name)];
        for (key, scope, text) in identities.into_iter().filter(|(_, _, text)| !text.is_empty()) {
            let location =
                common.fields.iter().find(|(known, _)| *known == key).map_or(common.location, |(_, at)| *at);
            if let Some(first) = self.known.insert((scope, text.clone()), location) {
                let rule = format!("{text:?} is taken by {}", self.mistakes.show(first));
                self.mistakes.add(location, &Path::Key(path, key), rule);
            }
        }
    }
}
