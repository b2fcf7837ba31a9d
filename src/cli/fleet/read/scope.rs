//! The keys that limit what `apply` changes: the kinds that an entry lists, `kept_labels` and `revocations`.

use std::path::Path as FilePath;

use rookery_engine::domain::labels::Labels;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::fleet_object::Object as Message;
use rookery_proto::rookery::outputs::v1::output::Target;

use super::keys::KeyReader;
use super::{FleetFile, Object};
use crate::resource_keys;
use crate::session_settings::GivenSessionSettings;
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

impl Object {
    /// Whether the object states a queue limit of `auto`.
    pub fn has_auto_limit(&self) -> bool {
        let (device_queue, backend_queue) = match self.message.other() {
            Some(Message::Registry(it)) => (it.device_queue, it.backend_queue),
            Some(Message::Broker(it)) => (it.device_queue, it.backend_queue),
            _ => return false,
        };
        GivenSessionSettings { expiry_s: None, device_queue, backend_queue }.has_auto()
    }

    /// Whether the object is an output with the target `alarm`.
    pub fn is_alarm_rule(&self) -> bool {
        matches!(self.message.other(), Some(Message::Output(it)) if matches!(it.target, Some(Target::Alarm(_))))
    }

    /// Whether the object sets `sessions_per_device`.
    pub fn has_session_quota(&self) -> bool {
        matches!(self.message.other(), Some(Message::Registry(it)) if it.sessions_per_device() > 0)
    }

    /// Whether a CA of the object has `continues` or `unrelated`.
    pub fn has_authority_link(&self) -> bool {
        let Some(Message::Registry(registry)) = self.message.other() else { return false };
        let mut entries = registry.authorities.iter().flat_map(|it| &it.authorities);
        entries.any(|it| it.unrelated || !it.continues.is_empty())
    }

    /// Whether the object keeps labels, or is restored by name.
    pub fn has_exceptions(&self) -> bool {
        let Some(Message::Registry(registry)) = self.message.other() else { return self.restores_revoked };
        self.restores_revoked || registry.kept_labels.as_ref().is_some_and(|it| !it.keys.is_empty())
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
