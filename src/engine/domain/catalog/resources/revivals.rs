//! Finds the deleted devices and credentials that a [`Put`] would bring back. These are queries for the API: the state
//! machine applies a put regardless of them. [`super::deletions`] selects those that must stay deleted.

use super::new_credentials::{NewCertificate, NewPassword};
use super::operation::{Operation, OperationMetadata, OperationResponse, Removal};
use super::put_command::{Put, PutEntity, RegistryReference};
use super::removal_index::{certificate_key, owner_keys};
use super::removals::hash_digest;
use crate::domain::catalog::entity::{Owner, Registry, Resource};
use crate::domain::catalog::state::Catalog;
use crate::domain::credential::{CertificateDigest, Fingerprint};
use crate::domain::id::{BrokerId, DeviceId, FolderId, PasswordId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// Maximum number of operations to read for one search key, newest first. A script that recreates a device in a loop
/// can leave any number under its name.
const REMOVALS_READ_MAX: usize = 1_000;

/// Something deleted that a put brings back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Revived {
    /// The device itself. Its credentials are not listed separately.
    Device,
    Certificate(Fingerprint),
    Password(PasswordId),
}

/// The deletions and revocations that concern one put.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Revivals {
    /// What the put brings back, and when each was deleted.
    pub revived: Vec<(Revived, Timestamp)>,
    /// The certificates that provisioning has recorded as revoked.
    pub revoked: Vec<NewCertificate>,
    /// Those of `revoked` that a fleet file pruned, as far as the operation history shows.
    pub pruned: Vec<Fingerprint>,
}

/// The entity that a put creates or updates.
pub(in crate::domain::catalog) struct PutSubject<'a> {
    pub(in crate::domain::catalog) owner: Owner,
    pub(in crate::domain::catalog) name: &'a str,
    pub(in crate::domain::catalog) folder: &'a FolderId,
    /// The registry of a device.
    pub(in crate::domain::catalog) registry: Option<&'a Registry>,
    pub(in crate::domain::catalog) exists: bool,
    /// Whether the put gives no ID, so that an entity with the same name and another ID is its predecessor.
    pub(in crate::domain::catalog) is_by_name: bool,
}

impl Catalog {
    /// Compares a put with the operation history of its folder, and with the revocations of provisioning.
    ///
    /// `started_at` is when the caller began to apply the file. A certificate that was pruned since then is moving to
    /// another entity. The passwords in `generated` have new values, whatever their IDs are.
    pub fn revivals(&self, put: &Put, started_at: Timestamp, generated: &[String]) -> Revivals {
        let mut found = Revivals::default();
        let Some(subject) = self.subject_of(put) else { return found };
        let unregistered = put.credentials.certificates.iter();
        for certificate in unregistered.filter(|it| !self.index.certificates.contains_key(&it.digest)) {
            let last =
                self.operations.removals.find(certificate_key(subject.folder, &certificate.digest)).next();
            if last.is_some_and(|(it, removal)| removal.is_by_prune() && it.created_at >= started_at) {
                continue;
            }
            if subject.registry.is_some_and(|registry| self.is_revoked_in(&registry.id, certificate))
                && !last.is_some_and(|(operation, removal)| self.is_teardown(operation, removal))
                && !self.restorable.contains(subject.folder, &certificate.digest)
            {
                found.revoked.push(certificate.clone());
                if last.is_some_and(|(operation, removal)| self.is_only_pruned(operation, removal)) {
                    found.pruned.push(certificate.fingerprint.clone());
                }
                continue;
            }
            let at = last.map(|(operation, _)| operation.created_at).or_else(|| {
                self.deleted_before_format_7(&subject, |it| {
                    matches!(it, OperationMetadata::DeleteCertificate { fingerprint, .. }
                        if *fingerprint == certificate.fingerprint)
                })
            });
            found.revived.extend(at.map(|at| (Revived::Certificate(certificate.fingerprint.clone()), at)));
        }
        let held = self.passwords_of(&subject.owner).unwrap_or_default();
        let is_added = |password: &&NewPassword| {
            held.iter().all(|it| it.id != password.id)
                && generated.iter().all(|it| it != password.id.as_str())
        };
        let added: Vec<&NewPassword> = put.credentials.passwords.iter().filter(is_added).collect();
        if subject.exists && added.is_empty() {
            return found;
        }
        let removals = self.removals_of(&subject);
        if let Some(at) = self.device_deleted_at(&subject, &removals) {
            found.revived = vec![(Revived::Device, at)];
            return found;
        }
        for password in added {
            let at = self.password_deleted_at(&subject, &removals, password);
            found.revived.extend(at.map(|at| (Revived::Password(password.id.clone()), at)));
        }
        found
    }

    /// The operation that last removed a certificate in a folder, alone or with its owner.
    pub fn last_removal_of(
        &self,
        folder: &FolderId,
        digest: &CertificateDigest,
    ) -> Option<(&Operation, &Removal)> {
        self.operations.removals.find(certificate_key(folder, digest)).next()
    }

    /// Whether a fleet file made this removal, and nobody has explicitly deleted the device since. The earlier
    /// certificates of a stolen device must not look safe to restore.
    pub(super) fn is_only_pruned(&self, operation: &Operation, removal: &Removal) -> bool {
        let keys = owner_keys(&removal.folder_id, operation.metadata.entity_id(), "", None);
        let newest_first =
            keys.into_iter().flat_map(|key| self.operations.removals.find(key)).take(REMOVALS_READ_MAX);
        let mut later = newest_first.take_while(|(it, _)| it.created_at >= operation.created_at);
        (removal.is_by_prune() || removal.is_pruned_device)
            && !later.any(|(it, removed)| {
                matches!(it.metadata, OperationMetadata::DeleteDevice { .. }) && !removed.is_pruned_device
            })
    }

    /// Whether an operation deleted a device whose registry was deleted afterwards. Scripts do this to recreate a
    /// fleet, and would lock out all its devices if their certificates stayed revoked.
    fn is_teardown(&self, operation: &Operation, removal: &Removal) -> bool {
        let registry_deleted_at =
            removal.registry.as_ref().and_then(|(id, _)| self.last_deleted_at(id.as_str()));
        matches!(operation.metadata, OperationMetadata::DeleteDevice { .. })
            && registry_deleted_at >= Some(operation.created_at)
    }

    /// Returns `None` if the registry of a device is missing, or the ID is taken. The put will then be rejected.
    pub(in crate::domain::catalog) fn subject_of<'a>(&'a self, put: &'a Put) -> Option<PutSubject<'a>> {
        let name = put.attributes.name.as_deref().unwrap_or_default();
        let (folder, registry, namesake) = match &put.entity {
            PutEntity::Registry { folder_id, .. } => {
                (folder_id, None, self.registry_by_name(folder_id, name).map(|it| it.id.as_str()))
            }
            PutEntity::Broker { folder_id, .. } => {
                (folder_id, None, self.broker_by_name(folder_id, name).map(|it| it.id.as_str()))
            }
            PutEntity::Device { registry, .. } => {
                let registry: &Registry = match registry {
                    RegistryReference::Id(id) => self.registry(id.as_str())?,
                    RegistryReference::Name(folder, name) => self.registry_by_name(folder, name)?,
                };
                let namesake = self.device_by_name(&registry.id, name).map(|it| it.id.as_str());
                (&registry.attributes.folder_id, Some(registry), namesake)
            }
        };
        let id = put.attributes.id.as_deref().or(namesake).unwrap_or(put.attributes.fresh_id.as_str());
        let owner = match &put.entity {
            PutEntity::Registry { .. } => Owner::Registry(RegistryId::new(id)),
            PutEntity::Device { .. } => Owner::Device(DeviceId::new(id)),
            PutEntity::Broker { .. } => Owner::Broker(BrokerId::new(id)),
        };
        let current_folder = self.folder_of_id(id);
        current_folder.is_none_or(|it| it == folder).then(|| PutSubject {
            owner,
            name,
            folder,
            registry,
            exists: current_folder.is_some(),
            is_by_name: put.attributes.id.is_none(),
        })
    }

    /// The removals from the entity and its predecessors, newest first.
    pub(super) fn removals_of(&self, subject: &PutSubject<'_>) -> Vec<(&Operation, &Removal)> {
        if self.operations.removals.is_empty() {
            return Vec::new();
        }
        let registry = subject.registry.map(|it| (it.id.as_str(), it.attributes.name.as_str()));
        // A namesake that still exists was renamed, and is not a predecessor. The same holds for its registry.
        let is_gone = |id: &str| self.folder_of_id(id) != Some(subject.folder);
        let is_predecessor = |owner: &Owner, removal: &Removal| {
            let is_same_registry = |id: &str| registry.is_some_and(|(own, _)| own == id) || is_gone(id);
            subject.is_by_name
                && owner.resource() == subject.owner.resource()
                && is_gone(owner.id())
                && removal.registry.as_ref().is_none_or(|(id, _)| is_same_registry(id.as_str()))
        };
        let mut found = Vec::new();
        for key in owner_keys(subject.folder, subject.owner.id(), subject.name, registry) {
            for (operation, removal) in self.operations.removals.find(key).take(REMOVALS_READ_MAX) {
                let owner = operation.metadata.listed_under();
                if owner == subject.owner || is_predecessor(&owner, removal) {
                    found.push((operation, removal));
                }
            }
        }
        found.sort_by_key(|(operation, _)| std::cmp::Reverse(operation.created_at));
        found
    }

    fn device_deleted_at(
        &self,
        subject: &PutSubject<'_>,
        removals: &[(&Operation, &Removal)],
    ) -> Option<Timestamp> {
        if subject.exists || subject.owner.resource() != Resource::Device {
            return None;
        }
        let last =
            removals.iter().find(|(it, _)| matches!(it.metadata, OperationMetadata::DeleteDevice { .. }));
        last.map(|(it, _)| it.created_at).or_else(|| self.device_deleted_before_format_7(subject))
    }

    /// Salted hashes cannot be compared, so a deleted password is recognized by its ID. Fleet files rotate passwords
    /// by pruning them and may reuse the IDs, so a pruned password is recognized only by its exact hash.
    fn password_deleted_at(
        &self,
        subject: &PutSubject<'_>,
        removals: &[(&Operation, &Removal)],
        password: &NewPassword,
    ) -> Option<Timestamp> {
        for (operation, removal) in removals {
            if let Some(removed) = removal.passwords.iter().find(|it| it.id == password.id) {
                let is_same = !removal.is_by_prune() || removed.hash_digest == hash_digest(&password.hash);
                return is_same.then_some(operation.created_at);
            }
        }
        self.deleted_before_format_7(
            subject,
            |it| matches!(it, OperationMetadata::DeletePassword { id, .. } if *id == password.id),
        )
    }

    /// When a credential of an existing entity was deleted by an operation without a [`Removal`].
    fn deleted_before_format_7(
        &self,
        subject: &PutSubject<'_>,
        is_deletion: impl Fn(&OperationMetadata) -> bool,
    ) -> Option<Timestamp> {
        if !subject.exists {
            return None;
        }
        let id = subject.owner.id();
        let deletions = self.operations.by_entity.of(id).filter(|it| is_deletion(&it.metadata));
        // An earlier entity with this ID may have been in another folder.
        deletions.last().map(|it| it.created_at).filter(|at| self.last_deleted_at(id) < Some(*at))
    }

    /// Without a [`Removal`], only an earlier operation can show that the ID belonged to a device of this registry.
    pub(super) fn device_deleted_before_format_7(&self, subject: &PutSubject<'_>) -> Option<Timestamp> {
        let (registry, id) = (&subject.registry?.id, subject.owner.id());
        let (mut is_in_registry, mut deleted_at) = (false, None);
        for operation in self.operations.by_entity.of(id) {
            if let OperationResponse::Device(version) = operation.response.public() {
                is_in_registry = version.base().registry_id == *registry;
            } else if is_in_registry && matches!(operation.metadata, OperationMetadata::DeleteDevice { .. }) {
                (is_in_registry, deleted_at) = (false, Some(operation.created_at));
            }
        }
        deleted_at.filter(|at| self.last_deleted_at(registry.as_str()) < Some(*at))
    }
}
