//! The resources that importers produce, and their serialization as a fleet file.

use std::collections::BTreeMap;

use super::names::digest;
use crate::output::settings::{registry_fields, session_fields};
use crate::output::value::{Spelling, Value};
use crate::session_settings::GivenSessionSettings;
use crate::source::{ImportSource, PASSWORD_DIGITS, PASSWORD_NAME, RULE_NOTE};

/// The result of an import.
#[derive(Debug, Default)]
pub struct ImportedFleet {
    /// Registries with their devices.
    pub registries: Vec<ImportedRegistry>,
    pub brokers: Vec<ImportedSpace>,
}

/// A registry with its devices and topic rules.
#[derive(Debug, Default)]
pub struct ImportedRegistry {
    /// The fields shared with brokers.
    pub space: ImportedSpace,
    /// The source that the devices were imported from.
    pub source: ImportSource,
    /// Whether a forbidden MQTT 3.1.1 publish is dropped instead of closing the connection.
    pub drops_refused: bool,
    /// Topic rules (ACL); `None` if the source does not define permissions.
    pub rules: Option<Vec<ImportedRule>>,
    pub devices: Vec<ImportedDevice>,
}

/// A broker, or the fields of a registry that brokers also have.
#[derive(Debug, Default)]
pub struct ImportedSpace {
    /// Empty to let the server generate an ID.
    pub id: String,
    /// May be empty.
    pub name: String,
    /// Empty for the default.
    pub folder: String,
    /// May be empty.
    pub description: String,
    pub labels: BTreeMap<String, String>,
    /// RFC 3339, or empty.
    pub created_at: String,
    /// Whether connections are refused.
    pub disabled: bool,
    /// Whether the connection log is disabled.
    pub log_off: bool,
    /// The lowest level that is logged, in lower case; empty if it is not given.
    pub log_level: String,
    /// The Yandex log group ID; may be empty.
    pub log_group: String,
    /// The Yandex log folder ID; may be empty.
    pub log_folder: String,
    /// Persistent session settings from the source. They apply only to a new registry or broker.
    pub sessions: GivenSessionSettings,
    /// The backend's certificates.
    pub certificates: Vec<ImportedCertificate>,
    /// The backend's passwords.
    pub passwords: Vec<ImportedPassword>,
}

/// A device with its credentials.
#[derive(Debug, Default, Clone)]
pub struct ImportedDevice {
    /// The ID, which is the MQTT username. Empty to let the server generate one.
    pub id: String,
    /// May be empty if there is an ID.
    pub name: String,
    /// May be empty.
    pub description: String,
    pub labels: BTreeMap<String, String>,
    /// Maps each alias to its topic prefix.
    pub topic_aliases: BTreeMap<String, String>,
    /// RFC 3339, or empty.
    pub created_at: String,
    pub certificates: Vec<ImportedCertificate>,
    pub passwords: Vec<ImportedPassword>,
    /// Whether the device could not connect in the source. Such a device gets no generated password.
    pub is_locked_out: bool,
    /// Whether the source has disabled the device, which keeps its credentials.
    pub is_disabled: bool,
}

/// A certificate's PEM text, or only its digest if the export lacks the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportedCertificate {
    /// The PEM text, with the source's fingerprint if Rookery computes the same one.
    Pem {
        /// The text, byte for byte.
        pem: String,
        /// 40 hex digits, or empty.
        fingerprint: String,
    },
    /// SHA-256 of its DER form, as hex digits.
    Sha256(String),
}

/// An existing or generated password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportedPassword {
    /// The hash of an existing password.
    Hash(String),
    /// `rookery apply` generates the password.
    Generate,
}

/// A topic rule (ACL) for custom topics.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct ImportedRule {
    /// The device selector, with keys such as `id` or `label.KEY`.
    pub devices: BTreeMap<String, String>,
    /// Patterns that the devices may publish to.
    pub publish: Vec<String>,
    /// Patterns that the devices may subscribe to.
    pub subscribe: Vec<String>,
}

impl ImportedDevice {
    pub fn has_credential(&self) -> bool {
        !self.certificates.is_empty() || !self.passwords.is_empty()
    }

    /// The ID and name, omitting empty ones, for the report.
    pub fn title(&self) -> Vec<&str> {
        [self.id.as_str(), self.name.as_str()].into_iter().filter(|text| !text.is_empty()).collect()
    }

    /// The ID, or the name if there is no ID.
    pub fn word(&self) -> &str {
        if self.id.is_empty() { &self.name } else { &self.id }
    }

    /// Whether the device has no credential and should get one.
    pub fn needs_credential(&self) -> bool {
        !self.has_credential() && !self.is_locked_out
    }

    /// One line of `devices.jsonl`.
    pub fn to_value(&self, source: &ImportSource) -> Value {
        let mut fields = WrittenFields::default();
        fields.text("id", &self.id).text("name", &self.name).text("description", &self.description);
        fields.map("labels", &self.labels).map("topic_aliases", &self.topic_aliases);
        fields.text("created_at", &self.created_at).flag("disabled", self.is_disabled);
        fields.credentials(&self.certificates, &self.passwords, source);
        fields.finish()
    }
}

impl ImportedFleet {
    pub fn device_count(&self) -> usize {
        self.registries.iter().map(|registry| registry.devices.len()).sum()
    }

    /// Requests a generated password for each identity that has no credential.
    pub fn generate_passwords(&mut self) {
        for registry in &mut self.registries {
            for device in registry.devices.iter_mut().filter(|device| device.needs_credential()) {
                device.passwords.push(ImportedPassword::Generate);
            }
        }
        let spaces = self.registries.iter_mut().map(|registry| &mut registry.space).chain(&mut self.brokers);
        for space in spaces.filter(|space| !space.has_credential()) {
            space.passwords.push(ImportedPassword::Generate);
        }
    }

    /// `fleet.yaml`. The devices are in files of their own, one for each registry that has any.
    pub fn to_value(&self, devices_file: impl Fn(&ImportedRegistry) -> String) -> Value {
        let registry = |registry: &ImportedRegistry| {
            let mut fields = registry.space.fields(&registry.source);
            let parts = registry.source.complete.iter().map(|part| Value::Text(part.as_str().to_owned()));
            let mut source = WrittenFields::default();
            source.text("name", &registry.source.name).list("complete", parts.collect());
            let mut settings = WrittenFields(registry_fields(&registry.source.new_registry, Spelling::Snake));
            settings.0.extend(session_fields(registry.space.sessions, Spelling::Snake));
            source.object("new_registry", settings);
            fields
                .object("source", source)
                .text("refused_publish", if registry.drops_refused { "drop" } else { "" });
            // Write even an empty list, which removes the rules of an earlier import.
            if let Some(rules) = &registry.rules {
                fields.add("rules", Value::List(rules.iter().map(ImportedRule::to_value).collect()), false);
            }
            if !registry.devices.is_empty() {
                fields.list("devices_from", vec![Value::Text(devices_file(registry))]);
            }
            fields.finish()
        };
        let mut file = WrittenFields::default();
        file.list("registries", self.registries.iter().map(registry).collect());
        let brokers = self.brokers.iter().map(|broker| {
            let (mut fields, mut source) =
                (broker.fields(&ImportSource::default()), WrittenFields::default());
            source.object(
                "new_broker",
                WrittenFields(session_fields(broker.sessions, Spelling::Snake).collect()),
            );
            fields.object("source", source);
            fields.finish()
        });
        file.list("brokers", brokers.collect());
        file.finish()
    }
}

impl ImportedSpace {
    /// The ID, or the name if there is no ID. For a registry from the command line, it needs no quotes in a shell.
    pub fn reference(&self) -> &str {
        if self.id.is_empty() { &self.name } else { &self.id }
    }

    pub fn has_credential(&self) -> bool {
        !self.certificates.is_empty() || !self.passwords.is_empty()
    }

    fn fields(&self, source: &ImportSource) -> WrittenFields {
        let mut fields = WrittenFields::default();
        fields.text("id", &self.id).text("name", &self.name).text("folder", &self.folder);
        fields.text("description", &self.description).map("labels", &self.labels);
        fields.text("created_at", &self.created_at).flag("disabled", self.disabled);
        let mut log = WrittenFields::default();
        log.text("level", &self.log_level).flag("off", self.log_off);
        log.text("group", &self.log_group).text("folder", &self.log_folder);
        fields.object("log", log).credentials(&self.certificates, &self.passwords, source);
        fields
    }
}

impl ImportedRule {
    fn to_value(&self) -> Value {
        let texts = |texts: &[String]| texts.iter().cloned().map(Value::Text).collect();
        let mut fields = WrittenFields::default();
        fields.map("devices", &self.devices).list("publish", texts(&self.publish));
        fields.list("subscribe", texts(&self.subscribe)).text("note", RULE_NOTE);
        fields.finish()
    }
}

impl ImportedCertificate {
    fn to_value(&self) -> Value {
        let mut fields = WrittenFields::default();
        match self {
            Self::Pem { pem, fingerprint } => fields.text("pem", pem).text("fingerprint", fingerprint),
            Self::Sha256(digest) => fields.text("sha256", digest),
        };
        fields.finish()
    }
}

/// Builds an object, omitting empty fields.
#[derive(Default)]
struct WrittenFields(Vec<(String, Value)>);

impl WrittenFields {
    fn add(&mut self, name: &str, value: Value, is_empty: bool) -> &mut Self {
        if !is_empty {
            self.0.push((name.to_owned(), value));
        }
        self
    }

    fn text(&mut self, name: &str, text: &str) -> &mut Self {
        self.add(name, Value::Text(text.to_owned()), text.is_empty())
    }

    fn flag(&mut self, name: &str, is_set: bool) -> &mut Self {
        self.add(name, Value::Bool(true), !is_set)
    }

    fn list(&mut self, name: &str, values: Vec<Value>) -> &mut Self {
        let is_empty = values.is_empty();
        self.add(name, Value::List(values), is_empty)
    }

    fn object(&mut self, name: &str, fields: Self) -> &mut Self {
        let is_empty = fields.0.is_empty();
        self.add(name, fields.finish(), is_empty)
    }

    fn map(&mut self, name: &str, texts: &BTreeMap<String, String>) -> &mut Self {
        let fields = texts.iter().map(|(key, text)| (key.clone(), Value::Text(text.clone())));
        self.object(name, Self(fields.collect()))
    }

    /// Adds the credentials. Password IDs include a digest of the hash, because `apply` never changes an existing ID.
    fn credentials(
        &mut self,
        certificates: &[ImportedCertificate],
        passwords: &[ImportedPassword],
        source: &ImportSource,
    ) -> &mut Self {
        self.list("certificates", certificates.iter().map(ImportedCertificate::to_value).collect());
        let passwords = passwords.iter().map(|password| {
            let mut fields = Self::default();
            let name = match password {
                ImportedPassword::Hash(hash) => {
                    fields.text("hash", hash);
                    source.password_name(&digest(hash, PASSWORD_DIGITS))
                }
                ImportedPassword::Generate => {
                    fields.flag("generate", true);
                    PASSWORD_NAME.to_owned()
                }
            };
            (name, fields.finish())
        });
        self.object("passwords", Self(passwords.collect()))
    }

    fn finish(self) -> Value {
        Value::Object(self.0)
    }
}
