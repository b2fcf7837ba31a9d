//! Tells the deletions that a fleet file must not undo from the removals that it may undo: those of an earlier
//! `--prune`, and those that tore a registry or broker down.
//!
//! The latest removal of an item decides. The operation history has the recent ones, and a deletion leaves tombstones
//! when its operation goes.

use super::operation::{Operation, OperationMetadata, Removal};
use super::put_command::Put;
use super::removal_index::{RemovalKey, certificate_key, owner_keys, password_key};
use super::revivals::{PutSubject, Revivals, Revived};
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::credential::CertificateDigest;
use crate::domain::id::PasswordId;
use crate::domain::timestamp::Timestamp;

/// A device counts as the content of a deleted registry if it was deleted at most this long before the registry.
const TEARDOWN_S: u64 = 24 * 60 * 60;

/// The items of a put that were deleted explicitly, each with the time if that is known.
pub type Deletions = Vec<(Revived, Option<Timestamp>)>;

impl Catalog {
    /// The items of `put` that must stay deleted. `found` is the result of [`Self::revivals`] for `put` and
    /// `generated`. A deleted device stands for its credentials.
    pub fn deletions(&self, put: &Put, found: &Revivals, generated: &[String]) -> Deletions {
        let Some(subject) = self.subject_of(put) else { return Deletions::new() };
        if *found == Revivals::default() && !self.tombstones.has_any_in(subject.folder) {
            return Deletions::new();
        }
        let held = self.passwords_of(&subject.owner).unwrap_or_default();
        let passwords = put.credentials.passwords.iter().map(|it| &it.id);
        let passwords: Vec<_> = passwords
            .filter(|id| held.iter().all(|it| it.id != **id) && generated.iter().all(|it| it != id.as_str()))
            .collect();
        let is_unaffected = subject.exists && passwords.is_empty();
        let removals = if is_unaffected { Vec::new() } else { self.removals_of(&subject) };
        if let Some(at) = self.deletion_of_device(&subject, &removals) {
            return vec![(Revived::Device, Some(at))];
        }
        // Operations before format 7 have no removal, and recorded only explicit deletions.
        let without_removal = |item: &Revived| found.revived.iter().find(|it| it.0 == *item).map(|it| it.1);
        let mut deletions = Deletions::new();
        let certificates = put.credentials.certificates.iter();
        for certificate in certificates.filter(|it| !self.index.certificates.contains_key(&it.digest)) {
            let item = Revived::Certificate(certificate.fingerprint.clone());
            let key = certificate_key(subject.folder, &certificate.digest);
            let at = match self.operations.removals.find(key).next() {
                Some(latest) => self.explicit_at(latest),
                None => self.tombstones.get(subject.folder, &key).or_else(|| without_removal(&item)),
            };
            let is_revoked =
                found.revoked.contains(certificate) && !found.pruned.contains(&certificate.fingerprint);
            deletions.extend((at.is_some() || is_revoked).then_some((item, at)));
        }
        for id in passwords {
            let item = Revived::Password(id.clone());
            let at = match removals.iter().find(|(_, it)| it.passwords.iter().any(|it| it.id == *id)) {
                Some(latest) => self.explicit_at(*latest),
                None => self.tombstone_of(&subject, Some(id)).or_else(|| without_removal(&item)),
            };
            deletions.extend(at.map(|at| (item, Some(at))));
        }
        deletions
    }

    /// How many tombstones full folders have dropped since this node loaded the catalog.
    pub fn dropped_tombstones(&self) -> u64 {
        self.tombstones.dropped
    }

    fn deletion_of_device(
        &self,
        subject: &PutSubject<'_>,
        removals: &[(&Operation, &Removal)],
    ) -> Option<Timestamp> {
        if subject.exists || subject.owner.resource() != Resource::Device {
            return None;
        }
        match removals.iter().find(|(it, _)| matches!(it.metadata, OperationMetadata::DeleteDevice { .. })) {
            Some(latest) => self.explicit_at(*latest),
            None => self.tombstone_of(subject, None).or_else(|| self.device_deleted_before_format_7(subject)),
        }
    }

    /// The tombstone of a device, or of a password of any entity.
    fn tombstone_of(&self, subject: &PutSubject<'_>, password: Option<&PasswordId>) -> Option<Timestamp> {
        let name = if subject.is_by_name { subject.name } else { "" };
        let registry = subject.registry.map(|it| (it.id.as_str(), it.attributes.name.as_str()));
        let keys = owner_keys(subject.folder, subject.owner.id(), name, registry).into_iter();
        keys.map(|key| password.map_or(key, |id| password_key(&key, id)))
            .filter_map(|key| self.tombstones.get(subject.folder, &key))
            .max()
    }

    /// The time of a removal, unless a fleet file may undo it.
    fn explicit_at(&self, (operation, removal): (&Operation, &Removal)) -> Option<Timestamp> {
        let is_explicit = match operation.metadata {
            OperationMetadata::DeleteRegistry { .. } | OperationMetadata::DeleteBroker { .. } => false,
            OperationMetadata::DeleteDevice { .. } => {
                !removal.is_pruned_device && !self.went_with_registry(operation.created_at, removal)
            }
            _ => !removal.is_by_prune(),
        };
        is_explicit.then_some(operation.created_at)
    }

    /// Whether a device that was deleted at `at` was deleted in order to delete its registry.
    fn went_with_registry(&self, at: Timestamp, removal: &Removal) -> bool {
        let Some((registry, _)) = &removal.registry else { return false };
        let operations = self.operations.by_entity.of(registry.as_str());
        let deletions =
            operations.filter(|it| matches!(it.metadata, OperationMetadata::DeleteRegistry { .. }));
        match deletions.map(|it| it.created_at).filter(|later| *later >= at).min() {
            Some(later) => later <= at.plus_seconds(TEARDOWN_S),
            // Later updates of a new registry with the same ID may have displaced the deletion.
            None => removal.certificates.iter().any(|it| self.restorable.contains(&removal.folder_id, it)),
        }
    }

    /// Keeps what a fleet file needs to know of an operation that is about to leave the history.
    pub(super) fn record_tombstones(&mut self, operation: &Operation) {
        let Some(removal) = operation.response.removal().filter(|_| self.has(Gate::TOMBSTONES)) else {
            return;
        };
        let (folder, at) = (&removal.folder_id, operation.created_at);
        let is_explicit = self.explicit_at((operation, removal)).is_some();
        for key in tombstone_keys(operation, removal) {
            match is_explicit {
                true => self.tombstones.insert(folder, key, at),
                false => self.tombstones.remove_up_to(folder, key, at),
            }
        }
        // Provisioning has retired these certificates, and cannot tell them from deleted ones.
        let has_provisioning =
            removal.registry.as_ref().is_some_and(|(id, _)| self.provisioning.get(id).is_some());
        if has_provisioning && self.is_only_pruned(operation, removal) {
            let is_latest = |digest: &&CertificateDigest| {
                let latest = self.operations.removals.find(certificate_key(folder, digest)).next();
                !self.index.certificates.contains_key(*digest)
                    && latest.is_some_and(|it| it.0.id == operation.id)
            };
            let pruned: Vec<_> = removal.certificates.iter().filter(is_latest).copied().collect();
            pruned.into_iter().for_each(|digest| self.restorable.insert(folder.clone(), digest));
        }
    }
}

/// One key for each way in which a fleet file can list what an operation removed.
fn tombstone_keys(operation: &Operation, removal: &Removal) -> Vec<RemovalKey> {
    let registry = removal.registry.as_ref().map(|(id, name)| (id.as_str(), name.as_str()));
    let owner = owner_keys(&removal.folder_id, operation.metadata.entity_id(), &removal.name, registry);
    let mut keys: Vec<_> =
        removal.certificates.iter().map(|it| certificate_key(&removal.folder_id, it)).collect();
    keys.extend(removal.passwords.iter().flat_map(|it| owner.iter().map(|key| password_key(key, &it.id))));
    if matches!(operation.metadata, OperationMetadata::DeleteDevice { .. }) {
        keys.extend(owner);
    }
    keys
}
