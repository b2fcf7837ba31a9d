//! The keys that limit what `apply` changes: the kinds that an entry lists, `kept_labels` and `revocations`.

use std::path::Path as FilePath;

use rookery_engine::domain::labels::Labels;
use rookery_proto::rookery::fleet::v1 as pb;

use super::FleetFile;
use super::keys::KeyReader;
use crate::resource_keys;
use crate::source::{ImportSource, SourcePart};
use crate::tree::location::Path;
use crate::tree::node::Fields;

/// A device that YAML or JSON lists has only the listed credentials. Otherwise removing its last password from the file
/// would have no effect.
pub(super) const OF_DEVICE: pb::PruneScope =
    pb::PruneScope { devices: false, outputs: false, certificates: true, passwords: true };

/// The kinds whose key an entry has, even without a value. Call this before the keys are taken.
pub(super) fn listed_kinds(fields: &Fields) -> pb::PruneScope {
    let has = |keys: &'static [&'static str]| !fields.locations(keys).is_empty();
    pb::PruneScope {
        devices: has(&["devices", "devices_from"]),
        outputs: has(&["outputs"]),
        certificates: has(&["certificates"]),
        passwords: has(&["passwords"]),
    }
}

/// The kinds of credentials that an import lists in full for its devices.
pub(super) fn of_imported_device(source: &ImportSource) -> pb::PruneScope {
    pb::PruneScope {
        certificates: source.has_all(SourcePart::Certificates),
        passwords: source.has_all(SourcePart::Passwords),
        ..OF_DEVICE
    }
}

impl FleetFile {
    pub(super) fn kept_labels(&mut self, registry: &mut Fields, path: &Path<'_>) -> Option<pb::LabelKeys> {
        let (node, path) = (registry.take("kept_labels")?, Path::Key(path, "kept_labels"));
        let location = node.location;
        let nodes = node.into_list(&path, &mut self.errors);
        let mut keys: Vec<_> =
            nodes.into_iter().filter_map(|it| it.into_text(&path, &mut self.errors)).collect();
        if let Err(error) = Labels::parse(keys.iter().map(|key| (key, ""))) {
            self.errors.add(location, &path, error);
            keys.clear();
        }
        Some(pb::LabelKeys { keys })
    }

    /// The server validates the values.
    pub(super) fn revocations(&mut self, registry: &mut Fields, path: &Path<'_>) -> Box<[pb::Revocations]> {
        let (path, errors) = (Path::Key(path, "revocations"), &mut self.errors);
        let nodes = registry.take("revocations").map(|it| it.into_list(&path, errors)).unwrap_or_default();
        let parts = nodes.into_iter().enumerate().filter_map(|(index, node)| {
            let (location, path) = (node.location, Path::Index(&path, index));
            let (keys, _) =
                KeyReader::new(FilePath::new(""), true, errors).read::<pb::Revocations>(node, &path);
            resource_keys::from_json(keys).map_err(|error| errors.add(location, &path, error)).ok()
        });
        parts.collect()
    }
}
