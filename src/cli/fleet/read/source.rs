//! The key `source` of a registry, which `rookery import` writes.

use crate::registry_settings::RegistrySettings;
use crate::source::{ImportSource, SourcePart};
use crate::tree::location::{FileErrors, Path};
use crate::tree::node::Node;

const SOURCE_KEYS: [&str; 3] = ["name", "complete", "new_registry"];
const NEW_REGISTRY_KEYS: [&str; 4] =
    ["reject_expired_certificates", "disconnect_expired_certificates", "private_monitoring", "strict_topics"];

/// Parses the `source` map.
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
        let mut settings = node.into_fields(&NEW_REGISTRY_KEYS, &path, errors);
        let mut flag =
            |key| settings.take(key).and_then(|node| node.into_flag(&Path::Key(&path, key), errors));
        source.new_registry = RegistrySettings {
            reject_expired_certificates: flag("reject_expired_certificates"),
            disconnect_expired_certificates: flag("disconnect_expired_certificates"),
            private_monitoring: flag("private_monitoring"),
            strict_topics: flag("strict_topics"),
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
