//! Describes what a change is about to remove, for its operation. The earlier operations of an entity cannot serve
//! this purpose: they list no credentials, and expire long before most devices are deleted.

use sha2::{Digest as _, Sha256};

use super::operation::{Operation, OperationMetadata, OperationResponse, Removal, RemovedPassword};
use super::put_result::{Difference, PutResult};
use crate::domain::catalog::command::Change;
use crate::domain::catalog::entity::Owner;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::credential::Fingerprint;
use crate::domain::id::PasswordId;

impl Catalog {
    /// What a change removes if it succeeds.
    pub(in crate::domain::catalog) fn removal_by_change(&self, change: &Change) -> Option<Removal> {
        let whole = |owner: Owner| self.removal_from(&owner, |_| true, |_| true);
        match change {
            Change::DeleteRegistry { id } => whole(Owner::Registry(id.clone())),
            Change::DeleteDevice { id } => whole(Owner::Device(id.clone())),
            Change::PruneDevice { id } => {
                // No revert may bring back a device that an operator has locked out.
                let is_pruned_device = !self.writers.is_disabled_outside(id.as_str());
                whole(Owner::Device(id.clone())).map(|it| Removal { is_pruned_device, ..it })
            }
            Change::DeleteBroker { id } => whole(Owner::Broker(id.clone())),
            Change::DeleteCertificate { owner, fingerprint } => {
                self.removal_from(owner, |held| held == fingerprint, |_| false)
            }
            Change::DeletePassword { owner, id } => self.removal_from(owner, |_| false, |held| held == id),
            _ => None,
        }
    }

    /// The credentials that a planned put prunes.
    pub(super) fn removal_by_put(&self, owner: &Owner, planned: &PutResult) -> Option<Removal> {
        if planned.removals() == 0 {
            return None;
        }
        let found = &planned.differences;
        self.removal_from(
            owner,
            |held| found.contains(&Difference::Certificate { fingerprint: held.clone(), is_added: false }),
            |held| found.contains(&Difference::Password { id: held.clone(), is_added: false }),
        )
    }

    /// If the operation has deleted a registry that leaves revocations behind, records the certificates of its deleted
    /// devices as restorable. Devices whose deletion has already left the history stay revoked.
    pub(super) fn record_teardown(&mut self, operation: &Operation) {
        if let OperationMetadata::DeleteRegistry { id } = &operation.metadata
            && self.has(Gate::TEARDOWN_RECORDS)
            && self.provisioning.get(id).is_some()
            && let Some(Removal { folder_id, .. }) = operation.response.removal()
            && let Some(digests) = self.operations.removals.of_deleted_devices(folder_id, id)
        {
            self.restorable.extend(folder_id.clone(), digests.clone());
        }
    }

    fn removal_from(
        &self,
        owner: &Owner,
        removes_certificate: impl Fn(&Fingerprint) -> bool,
        removes_password: impl Fn(&PasswordId) -> bool,
    ) -> Option<Removal> {
        if !self.has(Gate::REMOVAL_RECORDS) {
            return None;
        }
        let principal = self.principal(owner.id())?;
        let registry = self.device(owner.id()).and_then(|device| self.registry(device.registry_id.as_str()));
        let certificates = self.certificates_of(owner).ok()?.iter();
        let passwords = self.passwords_of(owner).ok()?.iter().filter(|it| removes_password(&it.id));
        Some(Removal {
            folder_id: self.folder_of(&principal)?.clone(),
            name: self.name_of(&principal).into(),
            registry: registry.map(|it| (it.id.clone(), it.attributes.name.clone())),
            certificates: certificates
                .filter(|it| removes_certificate(&it.fingerprint))
                .map(|it| it.digest)
                .collect(),
            passwords: passwords
                .map(|it| RemovedPassword { id: it.id.clone(), hash_digest: hash_digest(&it.hash) })
                .collect(),
            is_pruned_device: false,
            response: OperationResponse::Empty,
        })
    }
}

/// See [`RemovedPassword::hash_digest`].
pub(super) fn hash_digest(hash: &str) -> [u8; 32] {
    Sha256::digest(hash.as_bytes()).into()
}
