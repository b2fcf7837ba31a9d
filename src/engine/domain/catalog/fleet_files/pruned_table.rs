//! What a fleet file has pruned but does not contain, kept so that a revert can bring it back.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::writer_table::PartWriters;
use crate::domain::catalog::entity::{Device, StoredMessage};
use crate::domain::catalog::provisioning::provisioning_table::ProvisioningItem;
use crate::domain::credential::{Certificate, CertificateDigest, Password};
use crate::domain::id::{FolderId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// How long an entry is kept.
pub(super) const PRUNED_KEPT_S: u64 = 30 * 86_400;
/// The size of all entries. The oldest entry of the largest folder makes room.
const PRUNED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The most expired entries that one command removes.
const EXPIRED_AT_ONCE: usize = 64;

/// The pruned passwords of a registry, device or broker, and the device itself if it was pruned too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrunedOwner {
    pub id: SmolStr,
    pub folder: FolderId,
    /// The time of the latest prune.
    pub at: Timestamp,
    /// Each with the time at which it was pruned.
    pub passwords: Vec<(Password, Timestamp)>,
    pub device: Option<PrunedDevice>,
}

/// A device as it was when a fleet file pruned it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrunedDevice {
    pub device: Arc<Device>,
    pub writers: PartWriters,
    /// The digests of all its certificates.
    pub certificates: Vec<CertificateDigest>,
    /// The certificate that a CA has provisioned, which no file lists.
    pub provisioned: Option<Arc<Certificate>>,
    pub provisioning: Vec<ProvisioningItem>,
    /// The stored messages of its own topics, such as the twin.
    pub messages: Vec<Arc<StoredMessage>>,
}

impl PrunedOwner {
    /// The estimated memory. It decides what is evicted, so the result must never change.
    fn counted_bytes(&self) -> u64 {
        let passwords: usize = self.passwords.iter().map(|(it, _)| 100 + it.hash.len()).sum();
        let device = self.device.as_ref().map_or(0, |it| {
            let Device { description, labels, topic_aliases, .. } = &*it.device;
            let messages: usize =
                it.messages.iter().map(|it| 200 + it.payload.len() + it.properties.len()).sum();
            let items =
                it.writers.len() + it.certificates.len() + it.provisioning.len() + topic_aliases.len();
            let certificate = 1500 * usize::from(it.provisioned.is_some());
            400 + description.len() + labels.packed_bytes() + 150 * items + certificate + messages
        });
        (300 + passwords + device) as u64
    }

    fn name_key(&self) -> Option<(RegistryId, SmolStr)> {
        let device = &self.device.as_ref()?.device;
        (!device.name.is_empty()).then(|| (device.registry_id.clone(), device.name.clone()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct PrunedTable {
    by_id: OrdMap<SmolStr, Arc<PrunedOwner>>,
    /// This and the following fields are derived from `by_id`.
    by_name: OrdMap<(RegistryId, SmolStr), SmolStr>,
    by_time: OrdSet<(Timestamp, SmolStr)>,
    by_folder: OrdSet<(FolderId, Timestamp, SmolStr)>,
    folder_bytes: OrdMap<FolderId, u64>,
    pub(in crate::domain::catalog) bytes: u64,
}

impl PrunedTable {
    pub(super) fn get(&self, id: &str) -> Option<&Arc<PrunedOwner>> {
        self.by_id.get(id)
    }

    pub(super) fn by_name(&self, registry: &RegistryId, name: &str) -> Option<&Arc<PrunedOwner>> {
        self.get(self.by_name.get(&(registry.clone(), name.into()))?)
    }

    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = &Arc<PrunedOwner>> {
        self.by_id.values()
    }

    pub(in crate::domain::catalog) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Replaces the entries with the same ID or the same device name.
    pub(in crate::domain::catalog) fn insert(&mut self, pruned: Arc<PrunedOwner>) {
        self.remove(&pruned.id);
        if let Some(key) = pruned.name_key() {
            if let Some(namesake) = self.by_name.get(&key).cloned() {
                self.remove(&namesake);
            }
            self.by_name.insert(key, pruned.id.clone());
        }
        self.by_time.insert((pruned.at, pruned.id.clone()));
        self.by_folder.insert((pruned.folder.clone(), pruned.at, pruned.id.clone()));
        *self.folder_bytes.entry(pruned.folder.clone()).or_default() += pruned.counted_bytes();
        self.bytes += pruned.counted_bytes();
        self.by_id.insert(pruned.id.clone(), pruned);
        while self.bytes > PRUNED_BYTES_MAX
            && let Some(id) = self.oldest_of_largest_folder()
        {
            self.remove(&id);
        }
    }

    fn oldest_of_largest_folder(&self) -> Option<SmolStr> {
        let (folder, _) = self.folder_bytes.iter().max_by_key(|(_, bytes)| **bytes)?;
        let first = (folder.clone(), Timestamp::default(), SmolStr::default());
        self.by_folder.range(first..).next().map(|(_, _, id)| id.clone())
    }

    pub(in crate::domain::catalog) fn remove(&mut self, id: &str) {
        let Some(pruned) = self.by_id.remove(id) else { return };
        if let Some(key) = pruned.name_key() {
            self.by_name.remove(&key);
        }
        self.by_time.remove(&(pruned.at, pruned.id.clone()));
        self.by_folder.remove(&(pruned.folder.clone(), pruned.at, pruned.id.clone()));
        self.bytes -= pruned.counted_bytes();
        let of_folder = self.folder_bytes.entry(pruned.folder.clone()).or_default();
        *of_folder -= pruned.counted_bytes();
        if *of_folder == 0 {
            self.folder_bytes.remove(&pruned.folder);
        }
    }

    /// Forgets the pruned predecessors of a device that is created or deleted.
    pub(in crate::domain::catalog) fn remove_namesakes(&mut self, device: &Device) {
        if self.by_id.is_empty() {
            return;
        }
        self.remove(device.id.as_str());
        if let Some(id) = self.by_name(&device.registry_id, &device.name).map(|it| it.id.clone()) {
            self.remove(&id);
        }
    }

    /// Removes a bounded number of the entries that have expired by `now`.
    pub(in crate::domain::catalog) fn expire(&mut self, now: Timestamp) {
        for _ in 0..EXPIRED_AT_ONCE {
            match self.by_time.get_min().cloned() {
                Some((at, id)) if at.plus_seconds(PRUNED_KEPT_S) < now => self.remove(&id),
                _ => break,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::PasswordId;

    #[test]
    fn a_large_prune_displaces_only_the_oldest_entries_of_its_own_folder() {
        let hash: Arc<str> = "x".repeat(1024 * 1024).into();
        let mut table = PrunedTable::default();
        for (number, folder) in (0..100).zip(std::iter::once("small").chain(std::iter::repeat("large"))) {
            let at = Timestamp::from_nanoseconds(number);
            let password = Password { id: PasswordId::new("main"), hash: Arc::clone(&hash), created_at: at };
            let (id, folder) = (number.to_string().into(), FolderId::new(folder));
            table.insert(Arc::new(PrunedOwner {
                id,
                folder,
                at,
                passwords: vec![(password, at)],
                device: None,
            }));
        }
        assert_eq!(["0", "1", "99"].map(|id| table.get(id).is_some()), [true, false, true]);
        assert!(table.bytes <= PRUNED_BYTES_MAX);
        table.expire(Timestamp::default().plus_seconds(PRUNED_KEPT_S + 1));
        assert_eq!(table, PrunedTable::default());
    }
}
