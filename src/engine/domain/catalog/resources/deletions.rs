//! Tells the deletions that a fleet file must not undo from the removals that it may undo: those of an earlier
//! `--prune`, and those that tore a registry or broker down.
//!
//! The latest removal of an item decides. The operation history has the recent ones, and a deletion leaves tombstones
//! when its operation goes.

use smol_str::SmolStr;

use super::new_credentials::{NewCertificate, NewPassword};
use super::operation::{Operation, OperationMetadata, Removal};
use super::put_command::Put;
use super::removal_index::{RemovalKey, certificate_key, owner_keys, password_key};
use super::removals::hash_digest;
use super::revivals::{PutSubject, Revivals, Revived};
use crate::domain::catalog::entity::{Owner, Resource};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::credential::CertificateDigest;
use crate::domain::hex;
use crate::domain::id::{DeviceId, PasswordId, RegistryId};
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
        // `found` misses a deleted hash whose name was used again and pruned.
        let may_add_deleted_hash = || {
            let held = self.passwords_of(&subject.owner).unwrap_or_default();
            put.credentials.passwords.iter().any(|new| held.iter().all(|it| it.id != new.id))
                && !self.removals_of(&subject).is_empty()
        };
        if *found == Revivals::default()
            && !self.tombstones.has_any_in(subject.folder)
            && !may_add_deleted_hash()
        {
            return Deletions::new();
        }
        let deleted_at =
            (!subject.exists).then(|| self.deletion_of_device(&subject, &self.removals_of(&subject)));
        match deleted_at.flatten() {
            Some(at) => vec![(Revived::Device, Some(at))],
            None => self.credential_deletions(put, found, generated),
        }
    }

    /// As [`Self::deletions`], for the credentials alone.
    pub(in crate::domain::catalog) fn credential_deletions(
        &self,
        put: &Put,
        found: &Revivals,
        generated: &[String],
    ) -> Deletions {
        let Some(subject) = self.subject_of(put) else { return Deletions::new() };
        let held = self.passwords_of(&subject.owner).unwrap_or_default();
        let is_added = |new: &&NewPassword| {
            held.iter().all(|it| it.id != new.id) && generated.iter().all(|it| it != new.id.as_str())
        };
        let passwords: Vec<_> = put.credentials.passwords.iter().filter(is_added).collect();
        let removals = if passwords.is_empty() { Vec::new() } else { self.removals_of(&subject) };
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
        for password in passwords {
            let id = &password.id;
            let item = Revived::Password(id.clone());
            let at = match removals.iter().find(|(_, it)| it.passwords.iter().any(|it| it.id == *id)) {
                Some(latest) => self.explicit_at(*latest),
                None => self.tombstone_of(&subject, Some(id)).or_else(|| without_removal(&item)),
            };
            deletions.extend(
                at.or_else(|| self.deletion_of_hash(&subject, &removals, password))
                    .map(|at| (item, Some(at))),
            );
        }
        deletions
    }

    /// When this very hash was deleted. Its name may have been used for another password and pruned since.
    fn deletion_of_hash(
        &self,
        subject: &PutSubject<'_>,
        removals: &[(&Operation, &Removal)],
        password: &NewPassword,
    ) -> Option<Timestamp> {
        let digest = hash_digest(&password.hash);
        match removals.iter().find(|(_, it)| it.passwords.iter().any(|it| it.hash_digest == digest)) {
            Some(latest) => self.explicit_at(*latest),
            None => self.tombstone_of(subject, Some(&hash_id(&digest))),
        }
    }

    /// Whether a put for a deleted device has credentials, and none of them can be the deleted device's. A password in
    /// `generated` must have a new name, or an unchanged file would create the device again, unless `is_vouched`.
    pub(in crate::domain::catalog) fn is_replacement(
        &self,
        put: &Put,
        generated: &[String],
        is_vouched: bool,
    ) -> bool {
        let Some(subject) = self.subject_of(put) else { return false };
        let (removals, listed) = (self.removals_of(&subject), &put.credentials);
        let is_new_certificate = |it: &NewCertificate| {
            let key = certificate_key(subject.folder, &it.digest);
            self.operations.removals.find(key).next().is_none()
                && self.tombstones.get(subject.folder, &key).is_none()
                && !self.restorable.contains(subject.folder, &it.digest)
                && !subject.registry.is_some_and(|registry| self.is_revoked_in(&registry.id, it))
        };
        let is_new_password = |id: &PasswordId| {
            generated.iter().any(|it| it == id.as_str())
                && removals.iter().flat_map(|(_, it)| &it.passwords).all(|it| it.id != *id)
                && self.tombstone_of(&subject, Some(id)).is_none()
        };
        // An operation from before format 7 does not list the credentials that it has deleted.
        let is_described = !removals.is_empty() || self.tombstone_of(&subject, None).is_some();
        is_described
            && listed.certificates.len() + listed.passwords.len() > 0
            && listed.certificates.iter().all(is_new_certificate)
            && (is_vouched || listed.passwords.iter().all(|it| is_new_password(&it.id)))
    }

    /// When a device was pruned from this very registry, if it then had one of these passwords.
    pub(in crate::domain::catalog) fn pruned_with_password(
        &self,
        subject: &PutSubject<'_>,
        ids: &[String],
        now: Timestamp,
    ) -> Option<Timestamp> {
        let registry = subject.registry.filter(|_| !ids.is_empty())?;
        let removals = self.removals_of(subject);
        let (operation, removal) =
            removals.iter().find(|(it, _)| matches!(it.metadata, OperationMetadata::DeleteDevice { .. }))?;
        let is_same_registry = removal.registry.as_ref().is_some_and(|(id, _)| *id == registry.id)
            && self.last_deleted_at(registry.id.as_str()) < Some(operation.created_at);
        let had_one = removal.passwords.iter().any(|it| ids.iter().any(|id| id == it.id.as_str()));
        // An expired operation can leave the history at any moment, so it must not decide.
        let is_current = now <= operation.created_at.plus_seconds(self.limits.operation_retention_s);
        (removal.is_pruned_device && is_same_registry && had_one && is_current)
            .then_some(operation.created_at)
    }

    /// The caller who removed something of a put's entity at this time, while the history has the operation.
    pub fn removed_by(&self, put: &Put, at: Timestamp) -> Option<SmolStr> {
        let removals = self.removals_of(&self.subject_of(put)?);
        removals.iter().find(|(it, _)| it.created_at == at).map(|(it, _)| it.created_by.clone())
    }

    /// Whether a device with this name was deleted while its registry had no CA, issuer or authenticator to block the
    /// name for. Any record of the name is newer, and decides.
    pub(in crate::domain::catalog) fn is_deleted_name(&self, registry: &RegistryId, name: &str) -> bool {
        let Some(registry) = self.registry(registry.as_str()) else { return false };
        let subject = PutSubject {
            owner: Owner::Device(DeviceId::new("")),
            name,
            folder: &registry.attributes.folder_id,
            registry: Some(registry),
            exists: false,
            is_by_name: true,
        };
        self.has(Gate::PROVISIONING_READS_TOMBSTONES)
            && self.name_record(&registry.id, name).is_none()
            && self.device_by_name(&registry.id, name).is_none()
            && self.deletion_of_device(&subject, &self.removals_of(&subject)).is_some()
    }

    /// Whether a certificate was deleted in the folder of a registry, alone or with its owner.
    pub(in crate::domain::catalog) fn is_deleted_certificate(
        &self,
        registry: &RegistryId,
        digest: &CertificateDigest,
    ) -> bool {
        let folder =
            self.folder_of_id(registry.as_str()).filter(|_| self.has(Gate::PROVISIONING_READS_TOMBSTONES));
        folder.is_some_and(|folder| match self.last_removal_of(folder, digest) {
            Some(latest) => self.explicit_at(latest).is_some(),
            None => self.tombstones.get(folder, &certificate_key(folder, digest)).is_some(),
        })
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
        for key in tombstone_keys(operation, removal, self.has(Gate::HASH_TOMBSTONES)) {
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
fn tombstone_keys(operation: &Operation, removal: &Removal, with_hashes: bool) -> Vec<RemovalKey> {
    let registry = removal.registry.as_ref().map(|(id, name)| (id.as_str(), name.as_str()));
    let owner = owner_keys(&removal.folder_id, operation.metadata.entity_id(), &removal.name, registry);
    let mut keys: Vec<_> =
        removal.certificates.iter().map(|it| certificate_key(&removal.folder_id, it)).collect();
    keys.extend(removal.passwords.iter().flat_map(|it| owner.iter().map(|key| password_key(key, &it.id))));
    for password in removal.passwords.iter().filter(|_| with_hashes) {
        keys.extend(owner.iter().map(|key| password_key(key, &hash_id(&password.hash_digest))));
    }
    if matches!(operation.metadata, OperationMetadata::DeleteDevice { .. }) {
        keys.extend(owner);
    }
    keys
}

/// Stands for a password's hash in a tombstone. It is longer than any real ID.
fn hash_id(digest: &[u8; 32]) -> PasswordId {
    PasswordId::new(hex::encode(digest))
}
