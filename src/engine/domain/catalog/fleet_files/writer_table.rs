//! The last writer of each part of the fleet, and the files that have written to each registry or broker.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;

use super::file_id::FileId;
use super::stated_settings::StatedSettings;
use crate::domain::hex;
use crate::domain::timestamp::Timestamp;

/// The scope of the parts that belong to no registry, device or broker. Any other scope is the ID of one.
pub const CLUSTER_SCOPE: &str = "";
/// The most outside changes of one device, and of any other scope. The oldest makes room.
pub(super) const DEVICE_CHANGES_MAX: usize = 128;
pub(super) const SCOPE_CHANGES_MAX: usize = 8192;
/// The most files of one scope. The one that changed least recently makes room, and its items then have no writer.
const FILES_MAX: usize = 64;
/// The bytes of a digest that name a part. Their hex digits fit into an inline string.
const DIGEST_BYTES: usize = 11;

/// The order is that of the stored parts, so add new kinds at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartKind {
    Name,
    Description,
    Disabled,
    Label,
    Alias,
    Setting,
    Certificate,
    Password,
    Rule,
    Output,
    Authority,
    Issuer,
    Authenticator,
    /// The lock-out of a CA.
    LockOut,
    /// The serial numbers that a CA has revoked.
    Revocations,
}

impl PartKind {
    /// Whether parts of this kind are in the [`CLUSTER_SCOPE`]. A CA is, so that its removal outlasts its registry.
    pub fn is_global(self) -> bool {
        self >= Self::Authority
    }

    /// Whether a part of this kind is an object of its own, which stays with the file that created it.
    pub(super) fn is_object(self) -> bool {
        matches!(self, Self::Output | Self::Issuer | Self::Authenticator)
    }

    /// Whether removing a part of this kind is a deletion, and not a change of a value.
    pub(super) fn is_item(self) -> bool {
        self >= Self::Certificate
    }
}

/// The smallest thing that has a writer: a key, an entry of a map, or an item of a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FleetPart {
    pub kind: PartKind,
    /// Empty if the scope has only one part of the kind.
    pub name: SmolStr,
}

impl FleetPart {
    pub(super) const DISABLED: Self = Self::only(PartKind::Disabled);
    /// Stands for the labels whose outside changes were dropped.
    pub(super) const OTHER_LABELS: Self = Self::only(PartKind::Label);

    pub fn new(kind: PartKind, name: &str) -> Self {
        Self { kind, name: name.into() }
    }

    /// The part for a certificate or a CA's key with this digest.
    pub fn of_digest(kind: PartKind, digest: &[u8; 32]) -> Self {
        Self::new(kind, &hex::encode(&digest[..DIGEST_BYTES]))
    }

    pub(super) const fn only(kind: PartKind) -> Self {
        Self { kind, name: SmolStr::new_static("") }
    }

    /// A rule has no identity apart from its text.
    pub(super) fn of_rule(text: &str) -> Self {
        Self::of_digest(PartKind::Rule, &Sha256::digest(text.as_bytes()).into())
    }
}

/// A change that no fleet file has made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OutsideChange {
    /// Orders the outside changes of the cluster, even if the clocks of its nodes differ. It is at least the time in
    /// nanoseconds, so that a restored cluster does not use a revision again.
    pub revision: u64,
    /// Zero if unknown.
    pub at: Timestamp,
    pub is_deletion: bool,
}

/// Who has written a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PartWriter {
    /// The last file that wrote the part.
    pub file: FileId,
    /// The latest change since then.
    pub outside: Option<OutsideChange>,
}

/// The parts of one scope whose writer is not the default, sorted. The default is the file that created a device, and
/// no writer for any other scope.
pub type PartWriters = Vec<(FleetPart, PartWriter)>;

/// A file that has been applied to a scope.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KnownFile {
    pub id: FileId,
    /// The base name, or the name of an import's source.
    pub name: SmolStr,
    /// The keys of the file's first and latest entries.
    pub first_keys: BTreeSet<SmolStr>,
    pub keys: BTreeSet<SmolStr>,
    /// The writers of the devices, outputs, issuers and authenticators that the file has listed.
    pub listed_writers: BTreeSet<FileId>,
}

/// What a registry, a broker or the cluster knows of its files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScopeFiles {
    /// The latest change comes last.
    pub files: Vec<KnownFile>,
    /// The values that settings had before a file stated them.
    pub earlier: StatedSettings,
    /// The revision of the latest outside change of the scope or of its devices.
    pub revision: u64,
}

impl ScopeFiles {
    pub(super) fn store(&mut self, file: KnownFile) {
        self.files.retain(|it| it.id != file.id);
        self.files.push(file);
        if self.files.len() > FILES_MAX {
            self.files.remove(0);
        }
    }
}

/// One snapshot record of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriterItem {
    /// Those of the first and the latest outside change.
    Revisions(u64, u64),
    Parts(SmolStr, Arc<PartWriters>),
    Files(SmolStr, Arc<ScopeFiles>),
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct WriterTable {
    /// The revision of the latest outside change.
    pub(super) revision: u64,
    /// The revision of the first one, which tells this cluster and its restored copies from all others.
    pub(super) first_revision: u64,
    /// No list is empty.
    parts: OrdMap<SmolStr, Arc<PartWriters>>,
    files: OrdMap<SmolStr, Arc<ScopeFiles>>,
    part_count: usize,
}

/// The writer of `part` among sorted parts.
pub(super) fn find(parts: &[(FleetPart, PartWriter)], part: &FleetPart) -> Option<PartWriter> {
    parts.binary_search_by(|(known, _)| known.cmp(part)).ok().map(|position| parts[position].1)
}

impl WriterTable {
    pub(super) fn parts_of(&self, scope: &str) -> &[(FleetPart, PartWriter)] {
        self.parts.get(scope).map_or(&[], |parts| parts.as_slice())
    }

    /// A global part is found through any scope, here and in the methods below.
    pub(super) fn get(&self, scope: &str, part: &FleetPart) -> Option<PartWriter> {
        find(self.parts_of(if part.kind.is_global() { CLUSTER_SCOPE } else { scope }), part)
    }

    pub(in crate::domain::catalog) fn is_disabled_outside(&self, scope: &str) -> bool {
        self.get(scope, &FleetPart::DISABLED).is_some_and(|it| it.outside.is_some())
    }

    /// `None` returns the part to its default writer.
    pub(super) fn set(&mut self, scope: &str, part: FleetPart, writer: Option<PartWriter>) {
        if self.get(scope, &part) == writer {
            return;
        }
        let scope = if part.kind.is_global() { CLUSTER_SCOPE } else { scope };
        let parts = Arc::make_mut(self.parts.entry(scope.into()).or_default());
        self.part_count -= parts.len();
        match (parts.binary_search_by(|(known, _)| known.cmp(&part)), writer) {
            (Ok(position), Some(writer)) => parts[position].1 = writer,
            (Ok(position), None) => drop(parts.remove(position)),
            (Err(position), Some(writer)) => {
                parts.reserve_exact(1);
                parts.insert(position, (part, writer));
            }
            (Err(_), None) => {}
        }
        self.part_count += parts.len();
        if parts.is_empty() {
            self.parts.remove(scope);
        }
    }

    /// Drops the oldest outside changes of a scope beyond `count_max`. If a label's is among them, all labels without a
    /// writer of their own count as changed outside.
    pub(super) fn limit(&mut self, scope: &str, count_max: usize) {
        if self.parts_of(scope).len() <= count_max {
            return;
        }
        let named = self.parts_of(scope).iter().filter(|(part, _)| !part.name.is_empty());
        let mut changes: Vec<_> = named.filter(|(_, it)| it.outside.is_some()).cloned().collect();
        changes.sort_by_key(|(_, it)| it.outside.map(|change| change.revision));
        changes.truncate(changes.len().saturating_sub(count_max));
        for (part, writer) in changes {
            if part.kind == PartKind::Label {
                self.set(scope, FleetPart::OTHER_LABELS, Some(writer));
            }
            self.set(scope, part, None);
        }
    }

    pub(super) fn files_of(&self, scope: &str) -> Option<&ScopeFiles> {
        self.files.get(scope).map(Arc::as_ref)
    }

    pub(super) fn file(&self, scope: &str, id: FileId) -> Option<&KnownFile> {
        self.files_of(scope)?.files.iter().find(|it| it.id == id)
    }

    pub(super) fn files_mut(&mut self, scope: &str) -> &mut ScopeFiles {
        Arc::make_mut(self.files.entry(scope.into()).or_default())
    }

    /// Forgets a deleted registry, device or broker.
    pub(in crate::domain::catalog) fn remove(&mut self, scope: &str) {
        self.part_count -= self.parts.remove(scope).map_or(0, |parts| parts.len());
        self.files.remove(scope);
    }

    pub(in crate::domain::catalog) fn scope_count(&self) -> usize {
        self.parts.len() + self.files.len()
    }

    pub(in crate::domain::catalog) fn memory_bytes(&self) -> u64 {
        const SCOPE_BYTES: usize = 110;
        const FILE_BYTES: usize = 800;
        let files: usize = self.files.values().map(|it| 1 + it.files.len()).sum();
        let parts = self.part_count * size_of::<(FleetPart, PartWriter)>();
        (self.parts.len() * SCOPE_BYTES + parts + files * FILE_BYTES) as u64
    }

    pub(in crate::domain::catalog) fn items(&self) -> impl Iterator<Item = WriterItem> {
        let parts = self.parts.iter().map(|(scope, it)| WriterItem::Parts(scope.clone(), Arc::clone(it)));
        let files = self.files.iter().map(|(scope, it)| WriterItem::Files(scope.clone(), Arc::clone(it)));
        (self.revision > 0)
            .then_some(WriterItem::Revisions(self.first_revision, self.revision))
            .into_iter()
            .chain(parts)
            .chain(files)
    }

    pub(in crate::domain::catalog) fn insert(&mut self, item: WriterItem) {
        match item {
            WriterItem::Revisions(first, latest) => (self.first_revision, self.revision) = (first, latest),
            WriterItem::Parts(_, parts) if parts.is_empty() => {}
            WriterItem::Parts(scope, parts) => {
                self.part_count += parts.len();
                self.part_count -= self.parts.insert(scope, parts).map_or(0, |before| before.len());
            }
            WriterItem::Files(scope, files) => drop(self.files.insert(scope, files)),
        }
    }
}
