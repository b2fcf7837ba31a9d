//! Recognizes a fleet file, and decides which unlisted objects it prunes.
//!
//! Only removals depend on this, so a wrong guess never undoes a revocation.

use std::collections::BTreeSet;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;

use super::file_id::FileId;
use super::file_write::FileWrite;
use super::merge_options::{MergeOptions, UnappliedPart};
use super::part_merge::left_to;
use super::stated_settings::{FleetSetting, StatedSettings};
use super::writer_table::{FleetPart, KnownFile, PartWriter};
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::resources::put_command::{Put, PutEntity};
use crate::domain::catalog::state::Catalog;

impl Put {
    /// The keys of the entry for a registry or broker, apart from its identity and the lists that a put cannot show.
    pub fn stated_keys(&self) -> BTreeSet<SmolStr> {
        let (attributes, settings) = (&self.attributes, StatedSettings::of_put(self));
        let mut keys =
            vec![("description", attributes.description.is_some()), ("labels", attributes.labels.is_some())];
        keys.extend(FleetSetting::all().map(|it| (it.key(), settings.text(it).is_some())));
        if let PutEntity::Registry { disabled, rules, authorities, .. } = &self.entity {
            keys.extend([
                ("disabled", disabled.is_some()),
                ("rules", rules.is_some()),
                ("authorities", authorities.is_some()),
            ]);
        }
        keys.into_iter().filter(|(_, is_stated)| *is_stated).map(|(key, _)| key.into()).collect()
    }
}

impl Catalog {
    /// The record of the file with this name and these keys; `None` without a name, or before the cluster records
    /// writers. Unrelated files often have one name, such as that of standard input, so they must also share a key.
    pub fn recognize_file(&self, scope: &str, name: &str, keys: BTreeSet<SmolStr>) -> Option<Arc<KnownFile>> {
        if name.is_empty() || !self.has(Gate::WRITERS) {
            return None;
        }
        let namesakes =
            self.writers.files_of(scope).into_iter().flat_map(|it| &it.files).filter(|it| it.name == name);
        let shared = |it: &KnownFile| {
            keys.iter().filter(|key| it.keys.contains(*key) || it.first_keys.contains(*key)).count()
        };
        let is_match = |it: &&KnownFile| {
            shared(it) > 0 || it.first_keys.is_empty() && (keys.is_empty() || it.keys.is_empty())
        };
        let file = namesakes
            .filter(is_match)
            .max_by_key(|it| (it.keys == keys, shared(it)))
            .cloned()
            .unwrap_or_else(|| {
                let mut hasher = Sha256::new();
                for text in keys.iter().map(SmolStr::as_str).chain([name]) {
                    hasher.update(text);
                    hasher.update([0]);
                }
                let digest: [u8; 32] = hasher.finalize().into();
                let id = FileId(u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]).max(1));
                KnownFile { id, name: name.into(), first_keys: keys.clone(), ..KnownFile::default() }
            });
        Some(Arc::new(KnownFile { keys, ..file }))
    }

    /// The ID of the registry or broker of a put, even if the put creates it.
    pub fn scope_of(&self, put: &Put) -> Option<SmolStr> {
        self.subject_of(put).map(|subject| subject.owner.id().into())
    }
}

/// What `--prune` does with an object that the file does not list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnlistedFate {
    Remove,
    /// The object stays, and is reported.
    Leave(Box<UnappliedPart>),
    /// The object is of a kind that the file has never managed.
    Ignore,
}

/// The objects that one call lists in a registry, in a broker, or as issuers and authenticators.
#[derive(Debug, Clone)]
pub struct FileListing {
    scope: SmolStr,
    /// Those of the entry for the scope.
    pub options: MergeOptions,
    listed_writers: BTreeSet<FileId>,
}

impl FileListing {
    pub fn new(scope: SmolStr, options: MergeOptions) -> Self {
        let listed_writers = options.file.as_ref().map(|it| it.listed_writers.clone()).unwrap_or_default();
        Self { scope, options, listed_writers }
    }

    /// Notes that the file lists an object of `owner`. Returns whether the file's record has to change.
    pub fn note(&mut self, catalog: &Catalog, owner: FileId) -> bool {
        let count = self.listed_writers.len();
        if self.options.file.is_some() && !self.listed_writers.contains(&owner) {
            // The file may take over what it lists.
            self.listed_writers.extend([self.known(catalog, owner), self.options.file_id()]);
        }
        self.listed_writers.len() > count
    }

    /// The objects of a forgotten file have no writer.
    fn known(&self, catalog: &Catalog, id: FileId) -> FileId {
        let is_known = id == self.options.file_id() || catalog.writers.file(&self.scope, id).is_some();
        if is_known { id } else { FileId::NONE }
    }

    /// The new record of the file, if it has changed. Call this after the last listed object.
    pub fn write(&self, catalog: &Catalog) -> FileWrite {
        let listed_writers = self.listed_writers.iter().map(|id| self.known(catalog, *id)).collect();
        let file = self.options.file.as_deref().map(|file| KnownFile { listed_writers, ..file.clone() });
        let file = file.filter(|file| catalog.writers.file(&self.scope, file.id) != Some(file));
        FileWrite { scope: self.scope.clone(), file, ..FileWrite::default() }
    }

    /// Whether the file may have devices to remove or to report, although its entry has no key for them.
    pub fn may_have_omitted_devices(&self) -> bool {
        self.options.resets() && self.listed_writers.contains(&self.options.file_id())
    }

    /// `is_listed_kind` says whether the entry has a key for devices.
    pub fn fate_of_device(&self, catalog: &Catalog, device: &Device, is_listed_kind: bool) -> UnlistedFate {
        match self.fate(catalog, PartWriter { file: device.file, outside: None }, is_listed_kind) {
            UnlistedFate::Remove if !is_listed_kind && !self.options.has_introduced("devices") => {
                UnlistedFate::Leave(Box::new(left_without_key("", "devices")))
            }
            fate => fate,
        }
    }

    /// As [`Self::fate_of_device`], for an output, issuer or authenticator.
    pub fn fate_of_object(&self, catalog: &Catalog, part: &FleetPart, is_listed_kind: bool) -> UnlistedFate {
        self.fate(catalog, catalog.writers.get(&self.scope, part).unwrap_or_default(), is_listed_kind)
    }

    /// Files that list objects of the same writer manage one fleet, as a renamed file and its predecessor do. A file
    /// that has never listed anything can only mean all objects.
    fn fate(&self, catalog: &Catalog, writer: PartWriter, is_listed_kind: bool) -> UnlistedFate {
        let own = self.options.file_id();
        if !is_listed_kind {
            let is_own = self.options.resets() && writer == PartWriter { file: own, outside: None };
            return if is_own { UnlistedFate::Remove } else { UnlistedFate::Ignore };
        }
        let is_related = |other: &KnownFile| {
            other.id == own
                || self.listed_writers.contains(&other.id)
                || other
                    .listed_writers
                    .iter()
                    .any(|id| *id == own || self.listed_writers.contains(&self.known(catalog, *id)))
        };
        match catalog.writers.file(&self.scope, writer.file) {
            Some(other) if !self.listed_writers.is_empty() && !is_related(other) => {
                UnlistedFate::Leave(Box::new(left_to(&other.name, "")))
            }
            _ => UnlistedFate::Remove,
        }
    }
}

/// The report of a device or credential that stays although its file now omits the whole key.
pub(super) fn left_without_key(title: &str, key: &str) -> UnappliedPart {
    UnappliedPart::left(
        title,
        format!("the file has no key `{key}` anymore; give it an empty one to remove all"),
    )
}
