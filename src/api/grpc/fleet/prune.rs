//! Collects what a call lists, and selects what `prune` removes: only kinds of items that the file lists or has
//! written, so that a file with a registry's outputs does not delete its devices.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use rookery_engine::domain::catalog::{
    Catalog, Device, FileId, FileListing, FileWrite, MergeOptions, PageRequest, PrunableKind, Put, PutEntity,
    UnlistedFate,
};
use rookery_engine::domain::principal::SpaceId;
use rookery_proto::rookery::fleet::v1 as pb;
use smol_str::SmolStr;

use super::request::ObjectOptions;
use super::superseded::registry_of;

/// The label with which `rookery import` marks its devices. It also tells the sources of older releases apart.
const SOURCE_LABEL: &str = "import-source";
/// The most entries by which the issuers and authenticators of a file are recognized.
const ENTRY_KEYS_MAX: usize = 16;

/// The registries, brokers and devices that a call has applied.
#[derive(Default)]
pub(super) struct ListedItems {
    /// By the ID of the registry or broker.
    spaces: HashMap<SmolStr, ListedSpace>,
    devices: HashSet<SmolStr>,
    /// The devices that keep their name, although the file gives them another.
    not_renamed: HashSet<SmolStr>,
}

struct ListedSpace {
    listing: FileListing,
    scope: Option<pb::PruneScope>,
    source: Option<String>,
    has_devices: bool,
}

impl ListedItems {
    pub fn add_space(&mut self, id: &SmolStr, merge: MergeOptions, options: &ObjectOptions) {
        let (listing, source) =
            (FileListing::new(id.clone(), merge), options.entry.as_ref().and_then(|it| it.source.clone()));
        self.spaces.insert(
            id.clone(),
            ListedSpace { listing, scope: options.prune_scope, source, has_devices: false },
        );
    }

    /// Records an applied device that belongs to the file `owner`. Returns whether the record of this file changes.
    pub fn add_device(&mut self, id: &SmolStr, owner: FileId, catalog: &Catalog) -> bool {
        self.devices.insert(id.clone());
        let space = catalog.device(id).and_then(|it| self.spaces.get_mut(it.registry_id.as_str()));
        space.is_some_and(|space| {
            space.has_devices = true;
            space.listing.note(catalog, owner)
        })
    }

    /// As [`Self::add_device`], for a missing device that was skipped. The file is not empty because of that.
    pub fn add_skipped(&mut self, put: &Put, owner: FileId, catalog: &Catalog) -> bool {
        let space = registry_of(put, catalog).and_then(|id| self.spaces.get_mut(id.as_str()));
        space.is_some_and(|it| it.listing.note(catalog, owner))
    }

    /// As [`Self::add_device`], for an output.
    pub fn add_output(&mut self, space: &SpaceId, owner: FileId, catalog: &Catalog) -> bool {
        self.spaces.get_mut(space.as_str()).is_some_and(|it| it.listing.note(catalog, owner))
    }

    pub fn add_not_renamed(&mut self, id: &SmolStr) {
        self.not_renamed.insert(id.clone());
    }

    pub fn is_not_renamed(&self, id: &str) -> bool {
        self.not_renamed.contains(id)
    }

    pub fn has_device(&self, id: &str) -> bool {
        self.devices.contains(id)
    }

    pub fn listing(&self, space: &str) -> Option<&FileListing> {
        self.spaces.get(space).map(|it| &it.listing)
    }

    /// The `flags` of a device or output, with the file of its registry or broker.
    pub fn options_in(&self, space: &str, flags: &MergeOptions) -> MergeOptions {
        let Some(entry) = self.listing(space).map(|it| &it.options) else { return flags.clone() };
        MergeOptions {
            file: entry.file.clone(),
            is_import: entry.is_import,
            seen: entry.seen,
            ..flags.clone()
        }
    }

    pub fn options_of_device(&self, put: &Put, flags: &MergeOptions, catalog: &Catalog) -> MergeOptions {
        self.options_in(registry_of(put, catalog).map_or("", |id| id.as_str()), flags)
    }

    /// Keys that a file has in common only with itself, and the latest outside change that it has seen.
    pub fn entries(&self) -> (BTreeSet<SmolStr>, Option<u64>) {
        let key =
            |(id, it): (&SmolStr, &ListedSpace)| format!("{id} {}", it.listing.options.file_id().0).into();
        let keys: BTreeSet<SmolStr> = self.spaces.iter().map(key).collect();
        let seen = self.spaces.values().filter_map(|it| it.listing.options.seen).max();
        (keys.into_iter().take(ENTRY_KEYS_MAX).collect(), seen)
    }

    /// The new records of the file.
    pub fn writes(&self, catalog: &Catalog) -> Vec<FileWrite> {
        self.spaces.values().map(|it| it.listing.write(catalog)).filter(FileWrite::records_anything).collect()
    }

    /// Whether the file lists all outputs of a space; `None` if the caller has not said.
    pub fn lists_outputs(&self, space: &SpaceId) -> Option<bool> {
        Some(self.spaces.get(space.as_str())?.scope?.outputs)
    }

    /// The unlisted devices to remove or to report. Visits every device of the registries that may have some.
    pub fn surplus_devices(&self, catalog: &Catalog) -> Vec<(Arc<Device>, UnlistedFate)> {
        // Fleet files do not list the devices that a CA, an issuer or an authenticator created.
        let is_provisioned = |device: &Device| {
            catalog.provisioned(&device.id).is_some_and(|it| it.is_created)
                || catalog.external_owner(&device.id).is_some_and(|it| it.is_created)
        };
        let mut surplus = Vec::new();
        for (id, space) in &self.spaces {
            let is_listed_kind = space.scope.map_or(space.has_devices, |it| it.devices);
            let registry =
                catalog.registry(id).filter(|_| is_listed_kind || space.listing.may_have_omitted_devices());
            let all =
                registry.map(|it| catalog.devices_of_registry(&it.id, &PageRequest::first(usize::MAX)).items);
            for device in
                all.into_iter().flatten().filter(|it| !self.has_device(it.id.as_str()) && !is_provisioned(it))
            {
                let fate = match space.source.as_deref().zip(device.labels.get(SOURCE_LABEL)) {
                    Some((own, source)) if own == source => UnlistedFate::Remove,
                    Some(_) => UnlistedFate::Ignore,
                    None => space.listing.fate_of_device(catalog, &device, is_listed_kind),
                };
                surplus.extend((fate != UnlistedFate::Ignore).then_some((device, fate)));
            }
        }
        surplus
    }
}

/// Limits a pruning put to the kinds of credentials that its object lists.
pub(super) fn limit_credentials(put: &mut Put, scope: Option<pb::PruneScope>, omits_passwords: bool) {
    let (is_device, credentials) = (matches!(put.entity, PutEntity::Device { .. }), &mut put.credentials);
    let (certificates, passwords) = match scope {
        _ if !credentials.is_all => return,
        Some(scope) => (scope.certificates, scope.passwords),
        None if is_device => (true, true),
        None => (!credentials.certificates.is_empty(), !credentials.passwords.is_empty()),
    };
    match (certificates, passwords && !omits_passwords) {
        (true, true) => {}
        (true, false) => credentials.kept_kind = Some(PrunableKind::Passwords),
        (false, true) => credentials.kept_kind = Some(PrunableKind::Certificates),
        (false, false) => credentials.is_all = false,
    }
}
