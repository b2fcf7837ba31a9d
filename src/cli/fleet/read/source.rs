//! The key `source` of a registry or broker, which `rookery import` writes.

use super::sessions;
use crate::registry_settings::RegistrySettings;
use crate::source::{ImportSource, SourcePart};
use crate::tree::location::{FileErrors, Path};
use crate::tree::node::Node;

const SOURCE_KEYS: [&str; 3] = ["name", "complete", "new_registry"];
const NEW_REGISTRY_KEYS: [&str; 5] = [
    "reject_expired_certificates",
    "disconnect_expired_certificates",
    "private_monitoring",
    "strict_topics",
    "sessions_per_device",
];
const SESSION_KEYS: [&str; 3] = ["session_expiry", "device_queue", "backend_queue"];

/// Parses the `source` map of a broker.
pub(super) fn of_broker(node: Node, path: &Path<'_>, errors: &mut FileErrors) -> ImportSource {
    let mut source = ImportSource::default();
    if let Some(node) = node.into_fields(&["new_broker"], path, errors).take("new_broker") {
        let path = Path::Key(path, "new_broker");
        source.new_sessions =
            sessions::settings(&mut node.into_fields(&SESSION_KEYS, &path, errors), &path, errors);
    }
    source
}

/// Parses the `source` map of a registry.
pub(super) fn source(node: Node, path: &Path<'_>, errors: &mut FileErrors) -> ImportSource {
    let location = node.location;
    let mut fields = node.into_fields(&SOURCE_KEYS, path, errors);
    let name = fields.take("name").and_then(|node| node.into_text(&Path::Key(path, "name"), errors));
    let mut source = ImportSource { name: name.unwrap_or_default(), ..ImportSource::default() };
    if !ImportSource::is_name(&source.name) {
        errors.add(location, &Path::Key(path, "name"), ImportSource::NAME_RULE);
    }
    if let Some(node) = fields.take("new_registry") {
        let path = Path::Key(path, "new_registry");
        let mut settings = node.into_fields(&[&NEW_REGISTRY_KEYS[..], &SESSION_KEYS].concat(), &path, errors);
        source.new_sessions = sessions::settings(&mut settings, &path, errors);
        let sessions_per_device = sessions::per_device(&mut settings, &path, errors);
        let mut flag =
            |key| settings.take(key).and_then(|node| node.into_flag(&Path::Key(&path, key), errors));
        source.new_registry = RegistrySettings {
            reject_expired_certificates: flag("reject_expired_certificates"),
            disconnect_expired_certificates: flag("disconnect_expired_certificates"),
            private_monitoring: flag("private_monitoring"),
            strict_topics: flag("strict_topics"),
            sessions_per_device,
            ..RegistrySettings::default()
        };
    }
    let path = Path::Key(path, "complete");
    for node in fields.take("complete").map(|node| node.into_list(&path, errors)).unwrap_or_default() {
        let location = node.location;
        let Some(word) = node.into_text(&path, errors) else { continue };
        match SourcePart::ALL.into_iter().find(|part| part.as_str() == word) {
            Some(part) => source.complete.push(part),
            None => {
                let known = SourcePart::ALL.map(SourcePart::as_str).join(", ");
                errors.add(location, &path, format!("may have {known}"));
            }
        }
    }
    source
}
