//! Finds the operations that removed a registry, device, broker or credential. The index is derived from the operation
//! history, and has entries only for operations with a [`Removal`].

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use sha2::{Digest as _, Sha256};

use super::operation::{Operation, OperationMetadata, Removal};
use crate::domain::credential::CertificateDigest;
use crate::domain::id::{FolderId, PasswordId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// A truncated SHA-256 of a search key, which needs much less memory than the key's strings. Every search key includes
/// the folder, so a search never finds an operation of another folder. Tombstones store keys, so they must not change.
pub(in crate::domain::catalog) type RemovalKey = [u8; 16];

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct RemovalIndex {
    /// Sorted by search key, then newest first. The digest of the operation's ID makes each entry unique.
    by_key: OrdMap<IndexEntry, Arc<Operation>>,
    /// The certificates whose latest removal in a folder was the deletion of a device, by the device's registry.
    /// Deleting the registry therefore needs no walk of the history. No set is empty.
    of_deleted_devices: OrdMap<(FolderId, RegistryId), OrdSet<CertificateDigest>>,
}

type IndexEntry = (RemovalKey, Reverse<Timestamp>, RemovalKey);

impl RemovalIndex {
    pub(in crate::domain::catalog) fn insert(&mut self, operation: &Arc<Operation>) {
        let Some(removal) = operation.response.removal() else { return };
        self.unlist_certificates(removal);
        for entry in entries(operation, removal) {
            self.by_key.insert(entry, Arc::clone(operation));
        }
        self.list_certificates(removal);
    }

    pub(super) fn remove(&mut self, operation: &Operation) {
        let Some(removal) = operation.response.removal() else { return };
        self.unlist_certificates(removal);
        for entry in entries(operation, removal) {
            self.by_key.remove(&entry);
        }
        self.list_certificates(removal);
    }

    /// The certificates that were last removed by deleting a device of this registry.
    pub(super) fn of_deleted_devices(
        &self,
        folder: &FolderId,
        registry: &RegistryId,
    ) -> Option<&OrdSet<CertificateDigest>> {
        self.of_deleted_devices.get(&(folder.clone(), registry.clone()))
    }

    fn list_certificates(&mut self, removal: &Removal) {
        for digest in &removal.certificates {
            if let Some(registry) = self.registry_of_deleted_device(&removal.folder_id, digest) {
                self.of_deleted_devices.entry(registry).or_default().insert(*digest);
            }
        }
    }

    fn unlist_certificates(&mut self, removal: &Removal) {
        for digest in &removal.certificates {
            if let Some(registry) = self.registry_of_deleted_device(&removal.folder_id, digest)
                && let Some(digests) = self.of_deleted_devices.get_mut(&registry)
            {
                digests.remove(digest);
                if digests.is_empty() {
                    self.of_deleted_devices.remove(&registry);
                }
            }
        }
    }

    fn registry_of_deleted_device(
        &self,
        folder: &FolderId,
        digest: &CertificateDigest,
    ) -> Option<(FolderId, RegistryId)> {
        let (latest, removal) = self.find(certificate_key(folder, digest)).next()?;
        let (registry, _) = removal.registry.as_ref()?;
        matches!(latest.metadata, OperationMetadata::DeleteDevice { .. })
            .then(|| (folder.clone(), registry.clone()))
    }

    pub(in crate::domain::catalog) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The operations with this key, newest first.
    pub(super) fn find(&self, key: RemovalKey) -> impl Iterator<Item = (&Operation, &Removal)> {
        let first: IndexEntry = (key, Reverse(Timestamp::from_nanoseconds(u64::MAX)), [0; 16]);
        let found = self.by_key.range(first..).take_while(move |(entry, _)| entry.0 == key);
        found.filter_map(|(_, operation)| Some((operation.as_ref(), operation.response.removal()?)))
    }
}

fn entries(operation: &Operation, removal: &Removal) -> Vec<IndexEntry> {
    let registry = removal.registry.as_ref().map(|(id, name)| (id.as_str(), name.as_str()));
    let mut keys = owner_keys(&removal.folder_id, operation.metadata.entity_id(), &removal.name, registry);
    keys.extend(removal.certificates.iter().map(|digest| certificate_key(&removal.folder_id, digest)));
    let id = key_of(&[operation.id.as_str().as_bytes()]);
    keys.into_iter().map(|key| (key, Reverse(operation.created_at), id)).collect()
}

/// One key for each way in which a fleet file can identify an entity. `registry` is the ID and name of a device's
/// registry. A registry that is deleted and created again keeps only its name, and a renamed one only its ID.
pub(super) fn owner_keys(
    folder: &FolderId,
    id: &str,
    name: &str,
    registry: Option<(&str, &str)>,
) -> Vec<RemovalKey> {
    let key = |kind: &str, scope: &str, value: &str| {
        key_of(&[kind, folder.as_str(), scope, value].map(str::as_bytes))
    };
    let mut keys = vec![key("id", "", id)];
    match registry {
        _ if name.is_empty() => {}
        None => keys.push(key("name", "", name)),
        Some((registry_id, registry_name)) => {
            keys.push(key("registry ID", registry_id, name));
            keys.extend((!registry_name.is_empty()).then(|| key("registry name", registry_name, name)));
        }
    }
    keys
}

pub(super) fn certificate_key(folder: &FolderId, digest: &CertificateDigest) -> RemovalKey {
    key_of(&["certificate".as_bytes(), folder.as_str().as_bytes(), digest.as_slice()])
}

/// `owner` is one of the [`owner_keys`].
pub(super) fn password_key(owner: &RemovalKey, id: &PasswordId) -> RemovalKey {
    key_of(&["password".as_bytes(), owner.as_slice(), id.as_str().as_bytes()])
}

fn key_of(parts: &[&[u8]]) -> RemovalKey {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    let digest: [u8; 32] = hasher.finalize().into();
    *digest.first_chunk().expect("a digest has 32 bytes")
}
