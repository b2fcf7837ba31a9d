//! Parses fleet files into API objects, and records the position of every error.
//!
//! [`files`] and [`table`] build a tree of nodes with positions, which this file converts to [`Object`]s. Checks that
//! need no server run here, using the domain's rules. An object with invalid values is still sent without them, so that
//! the server's dry run finds the remaining errors in the same run.
//!
//! [`credentials`] parses certificates and passwords, [`source`] import metadata, [`rules`] topic rules, [`sessions`]
//! persistent session settings, and [`authorities`] CAs. [`outputs`] and [`identities`] (issuers and authenticators)
//! share the parser in [`keys`]. [`log`] parses `log` and `refused_publish`, and [`scope`] the keys that limit
//! changes. Parsed objects are [`packed`].

mod authorities;
mod credentials;
mod files;
mod identities;
mod keys;
mod log;
mod outputs;
mod packed;
mod rules;
mod scope;
mod sessions;
mod source;
mod table;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::Path as FilePath;

use pb::fleet_object::Object as Message;
use rookery_engine::domain::alias;
use rookery_engine::domain::id::{self, DeviceId};
use rookery_engine::domain::labels::{LABELS_MAX, Labels};
use rookery_engine::domain::name::{check_description, check_name};
use rookery_engine::domain::recent_messages::KeptMessages;
use rookery_engine::domain::topic_settings::TopicSettings;
use rookery_engine::input::document::TextEncoding;
use rookery_engine::store::Feature;
use rookery_proto::rookery::fleet::v1 as pb;

pub use self::credentials::{PasswordLocation, PasswordReference};
pub use self::files::{read, read_without_secrets};
pub use self::packed::PackedMessage;
use crate::period;
use crate::source::{ImportSource, SourcePart};
pub use crate::tree::location::{FileErrors, Location, Path};
use crate::tree::node::{self, Fields, Node};

const REGISTRY_KEYS: [&str; 33] = [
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
    "reject_expired_certificates",
    "disconnect_expired_certificates",
    "private_monitoring",
    "strict_topics",
    "silent_after",
    "sessions_per_device",
    "recent_messages",
    "refused_publish",
    "session_expiry",
    "device_queue",
    "backend_queue",
    "mailbox",
    "support_commands",
    "authorities",
    "revocations",
    "kept_labels",
    "omits_passwords",
    "seen",
    "source",
    "outputs",
];
const DEVICE_KEYS: [&str; 10] = [
    "id",
    "name",
    "type",
    "description",
    "labels",
    "topic_aliases",
    "certificates",
    "passwords",
    "created_at",
    "disabled",
];
const BROKER_KEYS: [&str; 17] = [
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
    "session_expiry",
    "device_queue",
    "backend_queue",
    "seen",
    "source",
    "outputs",
];

/// Fields whose positions are kept after parsing, because later errors may refer to them.
const LOCATED_FIELDS: [&str; 15] = [
    "id",
    "name",
    "folder",
    "description",
    "labels",
    "created_at",
    "topic_aliases",
    "certificates",
    "passwords",
    "log",
    "rules",
    "mailbox",
    "authorities",
    "revocations",
    "disabled",
];

/// A registry, device, broker, output, issuer or authenticator of a file.
#[derive(Debug)]
pub struct Object {
    /// The object's start position in the file.
    pub location: Location,
    /// Display name, such as `device plant-7/pump-1`.
    pub title: String,
    /// The API message. Password hashes may still be missing.
    pub message: PackedMessage,
    /// Positions of the fields of a registry, device or broker.
    fields: Vec<(&'static str, Location)>,
    /// Positions of the settings of an output, issuer or authenticator.
    keys: keys::KeyLocations,
    /// Passwords without a hash.
    pub passwords: Vec<PasswordReference>,
    /// The kinds of items that `--prune` may remove.
    pub prune_scope: pb::PruneScope,
    pub flags: ObjectFlags,
    /// The name of the source, for a registry or broker of an import.
    pub source: Option<Box<str>>,
    /// The revocations of a registry.
    pub revocations: Box<[pb::Revocations]>,
}

/// The fields of `ApplyRequest` that allow something for one object.
#[derive(Debug, Default, Clone, Copy)]
#[allow(clippy::struct_excessive_bools, reason = "each is an independent flag")]
pub struct ObjectFlags {
    pub restore_revoked: bool,
    pub overwrite: bool,
    pub new_passwords: bool,
    pub enables: bool,
}

impl Object {
    /// An object without field positions, such as one that is not in any file.
    pub fn unlisted(location: Location, title: String, message: Message) -> Self {
        Self {
            location,
            title,
            message: PackedMessage::new(message),
            fields: Vec::new(),
            keys: Vec::new(),
            passwords: Vec::new(),
            prune_scope: pb::PruneScope::default(),
            flags: ObjectFlags::default(),
            source: None,
            revocations: Box::default(),
        }
    }

    /// The position of a field, or of the object.
    pub fn location_of(&self, field: &str) -> Location {
        let field = match field {
            "folder_id" => "folder",
            "mailbox_s" => "mailbox",
            _ if field.starts_with("authorities") => "authorities",
            _ => field,
        };
        let own = self.fields.iter().find(|(known, _)| *known == field).map(|(_, location)| *location);
        own.or_else(|| keys::nearest(&self.keys, field)).unwrap_or(self.location)
    }
}

/// The parsed contents of all files.
#[derive(Debug, Default)]
pub struct FleetFile {
    /// Each device follows its registry.
    pub objects: Vec<Object>,
    /// The registries and brokers that have a `source`, by their position among the objects.
    pub sources: Vec<(usize, ImportSource)>,
    /// Whether any file has the key `issuers`.
    pub lists_issuers: bool,
    /// Whether any file has the key `authenticators`.
    pub lists_authenticators: bool,
    /// What the files use that a server of the previous release would silently ignore.
    pub features: Vec<Feature>,
    /// The errors and notes found so far.
    pub errors: FileErrors,
    /// Positions of the IDs and names seen so far, by scope and value, for detecting duplicates.
    known: HashMap<String, HashMap<Box<str>, Location>>,
    /// How many registries were read.
    registries: usize,
    /// The encoding of files that are neither UTF-8 nor UTF-16.
    encoding: Option<TextEncoding>,
    /// Whether the secrets of outputs stay unread.
    skips_secrets: bool,
}

/// The registry or broker that devices and outputs belong to.
#[derive(Clone)]
struct Parent {
    /// The name, or the ID if there is no name.
    word: String,
    /// The scope in which device names must be unique.
    scope: String,
    is_identified: bool,
    /// What `--prune` may remove from a device.
    device_scope: pb::PruneScope,
    /// Whether the devices are rows of a table.
    is_table: bool,
}

/// Fields shared by registries, devices and brokers.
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
    /// Whether the ID and name are valid. If not, the object is not sent to the server.
    is_identified: bool,
}

impl EntityFields {
    /// The name, or the ID if there is no name.
    fn word(&self) -> &str {
        if self.name.is_empty() { &self.id } else { &self.name }
    }
}

impl FleetFile {
    fn registry(&mut self, node: Node, directory: &FilePath, path: &Path<'_>) {
        let mut fields = node.into_fields(&REGISTRY_KEYS, path, &mut self.errors);
        let mut prune_scope = scope::listed_kinds(&fields);
        let mut common = self.common(&mut fields, directory, path);
        let folder_id = self.text(&mut fields, "folder", path).unwrap_or_default();
        let log = self.log(&mut fields, path);
        let refused_publish = self.refused_publish(&mut fields, path).unwrap_or_default().into();
        let sessions = sessions::settings(&mut fields, path, &mut self.errors);
        let mailbox_s = sessions::value(&mut fields, "mailbox", path, &mut self.errors, period::mailbox);
        let support_commands = sessions::support_commands(&mut fields, path, &mut self.errors);
        let allows_commands = support_commands.as_ref().is_some_and(|it| !it.filters.is_empty());
        self.features.extend(allows_commands.then_some(Feature::SUPPORT_COMMANDS));
        let kept = sessions::value(
            &mut fields,
            "recent_messages",
            path,
            &mut self.errors,
            str::parse::<KeptMessages>,
        );
        self.features.extend((kept > Some(KeptMessages::None)).then_some(Feature::RECENT_MESSAGES));
        let authorities = self.authorities(&mut fields, directory, path);
        let disabled = self.flag(&mut fields, "disabled", path);
        let strict_topics = self.flag(&mut fields, "strict_topics", path);
        let source = fields
            .take("source")
            .map(|node| source::source(node, &Path::Key(path, "source"), &mut self.errors));
        // If the key is omitted, only the server knows the setting, and it checks the rules again.
        let topics =
            TopicSettings { strict_topics: strict_topics != Some(false), ..TopicSettings::default() };
        let rules = rules::rules(&mut fields, topics, path, &mut self.errors);
        prune_scope.devices |= source.as_ref().is_some_and(|it| it.has_all(SourcePart::Devices));
        let device_scope = source.as_ref().map_or(scope::OF_DEVICE, scope::of_imported_device);
        self.sources.extend(source.map(|source| (self.objects.len(), source)));
        let word = common.word().to_owned();
        self.check_unique(&mut common, format!("registry in folder {folder_id:?}"), path);
        let EntityFields { location, fields: locations, sources, is_identified, .. } = common;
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
            session_expiry_s: sessions.expiry_s,
            device_queue: sessions.device_queue,
            backend_queue: sessions.backend_queue,
            mailbox_s,
            support_commands,
            reject_expired_certificates: self.flag(&mut fields, "reject_expired_certificates", path),
            disconnect_expired_certificates: self.flag(&mut fields, "disconnect_expired_certificates", path),
            kept_labels: self.kept_labels(&mut fields, path),
            omits_passwords: self.flag(&mut fields, "omits_passwords", path) == Some(true),
            private_monitoring: self.flag(&mut fields, "private_monitoring", path),
            strict_topics,
            silent_after: sessions::silent_after(&mut fields, path, &mut self.errors),
            sessions_per_device: sessions::per_device(&mut fields, path, &mut self.errors),
            recent_messages: kept.map(|kept| kept.as_str().to_owned()),
            rules: rules.map(|rules| pb::RuleList { rules }),
            seen: self.text(&mut fields, "seen", path).unwrap_or_default(),
            authorities,
        });
        let revocations = self.revocations(&mut fields, path);
        let object = Object::unlisted(location, format!("registry {word}"), message);
        let object = Object { fields: locations, passwords: sources, prune_scope, revocations, ..object };
        self.objects.extend(is_identified.then_some(object));

        self.registries += 1;
        let scope = format!("device of registry {}", self.registries);
        let parent = Parent { word, scope, is_identified, device_scope, is_table: false };
        self.outputs(&mut fields, directory, path, &parent);
        self.devices(&mut fields, directory, path, &parent);
    }

    fn outputs(&mut self, fields: &mut Fields, directory: &FilePath, path: &Path<'_>, parent: &Parent) {
        let (path, skips_secrets) = (Path::Key(path, "outputs"), self.skips_secrets);
        let Some(node) = fields.take("outputs") else { return };
        for (location, output, keys) in
            outputs::outputs(node, directory, skips_secrets, &path, &mut self.errors)
        {
            let title = format!("output {}/{}", parent.word, output.name);
            let object = Object { keys, ..Object::unlisted(location, title, Message::Output(output)) };
            self.objects.extend(parent.is_identified.then_some(object));
        }
    }

    /// Parses a registry's `devices`, then its `devices_from` files.
    fn devices(&mut self, fields: &mut Fields, directory: &FilePath, path: &Path<'_>, parent: &Parent) {
        let devices = Path::Key(path, "devices");
        let nodes =
            fields.take("devices").map(|node| node.into_list(&devices, &mut self.errors)).unwrap_or_default();
        for (index, node) in nodes.into_iter().enumerate() {
            self.device(node, directory, &Path::Index(&devices, index), parent);
        }
        let from = Path::Key(path, "devices_from");
        let nodes = fields
            .take("devices_from")
            .map(|node| node.into_list(&from, &mut self.errors))
            .unwrap_or_default();
        for (index, node) in nodes.into_iter().enumerate() {
            let path = Path::Index(&from, index);
            let location = node.location;
            let Some(file) = node.into_text(&path, &mut self.errors) else { continue };
            let file = directory.join(file);
            if let Err(error) = self.take_devices(&file, parent) {
                self.errors.add(location, &path, format!("cannot read {}: {error}", file.display()));
            }
        }
    }

    fn device(&mut self, node: Node, directory: &FilePath, path: &Path<'_>, parent: &Parent) {
        let mut fields = node.into_fields(&DEVICE_KEYS, path, &mut self.errors);
        let mut common = self.common(&mut fields, directory, path);
        let topic_aliases = fields.take("topic_aliases").map(|node| {
            let path = Path::Key(path, "topic_aliases");
            self.aliases(node, &common.id, &path)
        });
        let mut disabled = self.flag(&mut fields, "disabled", path);
        // An inventory may not know why a device is disabled, so the server decides whether a row enables it.
        let enables = disabled.take_if(|is_disabled| parent.is_table && !*is_disabled).is_some();
        let flags = ObjectFlags { enables, ..ObjectFlags::default() };
        let device_type = rules::device_type(&mut fields, path, &mut self.errors);
        self.check_unique(&mut common, parent.scope.clone(), path);
        let title = format!("device {}/{}", parent.word, common.word());
        let EntityFields { location, fields: locations, sources, is_identified, .. } = common;
        let message = Message::Device(pb::Device {
            id: common.id,
            registry_id: String::new(),
            r#type: device_type,
            name: common.name,
            description: common.description,
            labels: common.labels,
            topic_aliases,
            certificates: common.certificates,
            passwords: common.passwords,
            created_at: common.created_at,
            disabled,
        });
        if is_identified && parent.is_identified {
            let (object, prune_scope) = (Object::unlisted(location, title, message), parent.device_scope);
            self.objects.push(Object { fields: locations, passwords: sources, prune_scope, flags, ..object });
        }
    }

    fn broker(&mut self, node: Node, directory: &FilePath, path: &Path<'_>) {
        let mut fields = node.into_fields(&BROKER_KEYS, path, &mut self.errors);
        let prune_scope = scope::listed_kinds(&fields);
        let source = fields
            .take("source")
            .map(|it| source::of_broker(it, &Path::Key(path, "source"), &mut self.errors));
        self.sources.extend(source.map(|source| (self.objects.len(), source)));
        let mut common = self.common(&mut fields, directory, path);
        let folder_id = self.text(&mut fields, "folder", path).unwrap_or_default();
        let log = self.log(&mut fields, path);
        let refused_publish = self.refused_publish(&mut fields, path).unwrap_or_default().into();
        let sessions = sessions::settings(&mut fields, path, &mut self.errors);
        let retained = fields.take("retained");
        let retained =
            retained.and_then(|node| node.into_flag(&Path::Key(path, "retained"), &mut self.errors));
        self.check_unique(&mut common, format!("broker in folder {folder_id:?}"), path);
        let title = format!("broker {}", common.word());
        let parent = Parent {
            word: common.word().to_owned(),
            scope: String::new(),
            is_identified: common.is_identified,
            device_scope: scope::OF_DEVICE,
            is_table: false,
        };
        let EntityFields { location, fields: locations, sources, is_identified, .. } = common;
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
            seen: self.text(&mut fields, "seen", path).unwrap_or_default(),
            refused_publish,
            session_expiry_s: sessions.expiry_s,
            device_queue: sessions.device_queue,
            backend_queue: sessions.backend_queue,
        });
        let object = Object::unlisted(location, title, message);
        let object = Object { fields: locations, passwords: sources, prune_scope, ..object };
        self.objects.extend(is_identified.then_some(object));
        self.outputs(&mut fields, directory, path, &parent);
    }

    fn common(&mut self, fields: &mut Fields, directory: &FilePath, path: &Path<'_>) -> EntityFields {
        let (location, locations) = (fields.location, fields.locations(&LOCATED_FIELDS));
        let location_of = |key: &str| {
            locations.iter().find(|(known, _)| *known == key).map_or(location, |(_, location)| *location)
        };
        let known = self.errors.count();
        let id = self.text(fields, "id", path).unwrap_or_default();
        let name = self.text(fields, "name", path).unwrap_or_default();
        if let Some(error) = id::check(&id).err().filter(|_| !id.is_empty()) {
            self.errors.add_value(location_of("id"), &Path::Key(path, "id"), error, &id);
        }
        if let Err(error) = check_name(&name) {
            self.errors.add_value(location_of("name"), &Path::Key(path, "name"), error, &name);
        }
        if id.is_empty() && name.is_empty() {
            self.errors.add(location, path, "needs a name or an ID");
        }
        let is_identified = self.errors.count() == known;
        let description = self.text(fields, "description", path).filter(|text| {
            let path = Path::Key(path, "description");
            check_description(text)
                .map_err(|error| self.errors.add(location_of("description"), &path, error))
                .is_ok()
        });
        let labels = fields.take("labels").map(|node| self.labels(node, &Path::Key(path, "labels")));
        let created_at = sessions::value(fields, "created_at", path, &mut self.errors, |text| {
            text.parse().map_err(|_| "must be a time such as 2026-03-24T09:55:21Z")
        });
        let certificates = fields.take("certificates").map(|node| {
            credentials::certificates(node, directory, &Path::Key(path, "certificates"), &mut self.errors)
        });
        let passwords = fields.take("passwords").map(|node| {
            credentials::passwords(node, directory, &Path::Key(path, "passwords"), &mut self.errors)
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
            is_identified,
        }
    }

    fn text(&mut self, fields: &mut Fields, key: &str, path: &Path<'_>) -> Option<String> {
        fields.take(key)?.into_text(&Path::Key(path, key), &mut self.errors)
    }

    fn flag(&mut self, fields: &mut Fields, key: &str, path: &Path<'_>) -> Option<bool> {
        fields.take(key)?.into_flag(&Path::Key(path, key), &mut self.errors)
    }

    fn pairs(&mut self, node: Node, path: &Path<'_>) -> Vec<(Location, String, String)> {
        let entries = node.into_entries(path, &mut self.errors).into_iter();
        let pairs = entries.filter_map(|(key, node)| {
            let value = match node.content {
                node::Content::Nothing => String::new(),
                _ => node.into_text(&Path::Key(path, &key.text), &mut self.errors)?,
            };
            Some((key.location, key.text, value))
        });
        pairs.collect()
    }

    fn labels(&mut self, node: Node, path: &Path<'_>) -> pb::Pairs {
        let location = node.location;
        let mut pairs = self.pairs(node, path);
        pairs.retain(|(location, key, value)| {
            Labels::parse([(key, value)]).map_err(|error| self.errors.add(*location, path, error)).is_ok()
        });
        let mut pairs: HashMap<String, String> =
            pairs.into_iter().map(|(_, key, value)| (key, value)).collect();
        if pairs.len() > LABELS_MAX {
            let rule = format!("must have at most {} entries", LABELS_MAX);
            self.errors.add(location, path, rule);
            pairs.clear();
        }
        pb::Pairs { pairs }
    }

    fn aliases(&mut self, node: Node, id: &str, path: &Path<'_>) -> pb::Pairs {
        let location = node.location;
        // Without an ID in the file, only targets with `{id}` can be checked here. The server checks the rest.
        let device = DeviceId::new(if id.is_empty() { "{id}" } else { id });
        let mut pairs = self.pairs(node, path);
        pairs.retain(|(location, alias, target)| {
            let checked = alias::validate_alias(alias);
            let value = if checked.is_ok() { target } else { alias };
            let checked = match id.is_empty() && !target.contains(alias::ID_PLACEHOLDER) {
                true => checked,
                false => checked.and_then(|()| alias::resolve_target(target, &device).map(drop)),
            };
            checked.map_err(|error| self.errors.add_value(*location, path, error, value)).is_ok()
        });
        if pairs.len() > alias::ALIASES_PER_DEVICE_MAX {
            let rule =
                format!("must have at most {} entries (got {})", alias::ALIASES_PER_DEVICE_MAX, pairs.len());
            self.errors.add(location, path, rule);
            pairs.clear();
        }
        pb::Pairs { pairs: pairs.into_iter().map(|(_, alias, target)| (alias, target)).collect() }
    }

    /// Reports duplicate IDs and names, because the second object would silently overwrite the first.
    fn check_unique(&mut self, common: &mut EntityFields, scope: String, path: &Path<'_>) {
        let identities = [("id", "id".to_owned(), &common.id), ("name", scope, &common.name)];
        for (key, scope, text) in identities.into_iter().filter(|(_, _, text)| !text.is_empty()) {
            let location =
                common.fields.iter().find(|(known, _)| *known == key).map_or(common.location, |(_, at)| *at);
            if let Some(first) = self.known.entry(scope).or_default().insert(text.as_str().into(), location) {
                let rule = format!("{text:?} is taken by {}", self.errors.show(first));
                self.errors.add(location, &Path::Key(path, key), rule);
                common.is_identified = false;
            }
        }
    }
}
