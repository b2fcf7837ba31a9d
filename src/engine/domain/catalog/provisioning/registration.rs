//! Just-in-time provisioning: admits a client whose certificate is unknown, but signed by a trusted CA.

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;

use super::provisioning_table::{
    NameRecord, Provisioned, Provisioning, ProvisioningBlocks, ProvisioningChange,
};
use crate::domain::authority::{Applicant, Authority, ProvisioningError, identity};
use crate::domain::catalog::command::CreateDevice;
use crate::domain::catalog::entity::{Device, Owner, RegistryStatus, Resource, TopicAliases};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::queries::page::PageRequest;
use crate::domain::catalog::rejection::{Limit, NotAdmitted, Rejection};
use crate::domain::catalog::resources::credentials::new_certificate;
use crate::domain::catalog::resources::new_credentials::{NewCertificate, NewCredentials};
use crate::domain::catalog::resources::operation::{Operation, OperationMetadata};
use crate::domain::catalog::resources::registries::check_count;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::credential::Certificate;
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// The changes needed to provision an [`Applicant`].
struct Admission {
    /// The device and its new certificate.
    provisioned: Provisioned,
    /// Whether the device must be created.
    is_new: bool,
    /// The certificate being renewed, if the device still has it.
    replaced: Option<Arc<Certificate>>,
    /// The index of the CA in the registry's list.
    authority: usize,
    /// The CA's new [`Authority::rested_at`].
    rested_at: Timestamp,
}

impl Catalog {
    /// Checks an applicant before the command is proposed, so that a rejected client needs no log entry.
    ///
    /// # Errors
    /// [`Rejection`], the same as if the command were applied.
    pub fn check_applicant(&self, registry: &RegistryId, applicant: &Applicant) -> Result<(), Rejection> {
        self.plan_admission(registry, applicant).map(drop)
    }

    /// The provisioning record of a device, if it was provisioned through a CA.
    pub fn provisioned(&self, device: &DeviceId) -> Option<&Provisioned> {
        let known = self.provisioning.get(&self.devices.get(device)?.registry_id)?;
        known.names.get(known.name_of_device.get(device)?)?.provisioned.as_ref()
    }

    /// The registry's record for a device name from a certificate.
    pub fn name_record(&self, registry: &RegistryId, name: &str) -> Option<&NameRecord> {
        self.provisioning.get(registry)?.names.get(name)
    }

    /// The blocks that an export of the registry carries. They omit the certificates that its devices have, so that
    /// the export can register those. This may visit every device of the registry, so call it on a view.
    pub fn provisioning_blocks(&self, registry: &RegistryId) -> ProvisioningBlocks {
        let (names, mut certificates) = self.provisioning.blocks_of(registry);
        if !certificates.is_empty() {
            for device in self.devices_of_registry(registry, &PageRequest::first(usize::MAX)).items {
                for held in self.certificates_of(&Owner::Device(device.id.clone())).unwrap_or_default() {
                    certificates.remove(&held.digest);
                    certificates.remove(&identity(held));
                }
            }
        }
        // A device that has a credential admits no unknown certificate of its name anyway.
        let has_credential = |name: &str| {
            let device = self.device_by_name(registry, name);
            device.is_some_and(|it| self.credentials_of(&Owner::Device(it.id.clone())).is_some())
        };
        let mut dates = BTreeMap::new();
        for (name, not_before_s) in self.provisioning.dated_names(registry) {
            if !has_credential(name.as_str()) {
                let latest = dates.entry(name.clone()).or_insert(not_before_s);
                *latest = not_before_s.max(*latest);
            }
        }
        let (certificates, dates) = (certificates.into_iter().collect(), dates.into_iter().collect());
        ProvisioningBlocks { certificates, names, dates }
    }

    /// The blocks that a registry lacks. A name that it has a record of was unblocked or provisioned, and stays so.
    pub fn missing_blocks(&self, registry: &RegistryId, blocks: &ProvisioningBlocks) -> ProvisioningBlocks {
        let mut missing = blocks.clone();
        if let Some(known) =
            self.provisioning.get(registry).filter(|_| self.registries.contains_key(registry))
        {
            let holders: Vec<_> = known
                .authorities
                .iter()
                .flat_map(|it| self.provisioning.of_key(it.key_digest))
                .chain([known])
                .collect();
            missing.certificates.retain(|digest| holders.iter().all(|it| !it.retired.contains(digest)));
            missing.names.retain(|name| !known.names.contains_key(name));
            missing.dates.retain(|(name, at)| {
                known.names.get(name).is_none_or(|it| it.provisioned.is_none() && it.not_before_s < Some(*at))
            });
        }
        missing
    }

    /// Whether a certificate was revoked in this registry, or in another one that has or had one of its CAs.
    pub(in crate::domain::catalog) fn is_revoked_in(
        &self,
        registry: &RegistryId,
        certificate: &NewCertificate,
    ) -> bool {
        let Some(known) = self.provisioning.get(registry).filter(|it| !it.keys.is_empty()) else {
            return false;
        };
        let marks =
            [certificate.digest, identity(&new_certificate(Timestamp::default(), certificate.clone()))];
        let is_retired = |holder: &Provisioning| marks.iter().any(|mark| holder.retired.contains(mark));
        if known.authorities.is_empty() {
            // The records may be those of a deleted registry with the same ID, in another folder.
            return is_retired(known) && self.last_deleted_at(registry.as_str()).is_none();
        }
        known.authorities.iter().any(|it| self.provisioning.of_key(it.key_digest).any(is_retired))
    }

    pub(in crate::domain::catalog) fn change_provisioning(
        &mut self,
        registry: &RegistryId,
        change: ProvisioningChange,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        match change {
            ProvisioningChange::Add(authority) => {
                let all = self.authorities_of(registry).iter().cloned().chain([*authority]);
                self.set_authorities(registry, all.collect())
            }
            ProvisioningChange::Remove(name) => {
                self.existing_registry(registry)?;
                let mut all = self.authorities_of(registry).to_vec();
                let place = all.iter().position(|authority| authority.name == name);
                all.remove(place.ok_or_else(|| not_found(Resource::Authority, &name))?);
                self.set_authorities(registry, all)
            }
            ProvisioningChange::Unblock(name) if self.is_deleted_name(registry, &name) => {
                self.provisioning.get_or_insert(registry).put_name(name, NameRecord::default());
                Ok(())
            }
            ProvisioningChange::Unblock(name) => {
                self.existing_registry(registry)?;
                let record = self.provisioning.get_mut(registry).and_then(|known| known.names.get_mut(&name));
                let record = record.filter(|record| record.is_blocked);
                record.ok_or_else(|| not_found(Resource::BlockedName, &name))?.is_blocked = false;
                Ok(())
            }
            ProvisioningChange::Block(blocks) => {
                self.provisioning.get_or_insert(registry).block(blocks);
                Ok(())
            }
            ProvisioningChange::Admit(applicant) => self.admit(registry, *applicant, events),
            ProvisioningChange::AdmitExternal(applicant) => self.admit_external(registry, *applicant, events),
        }
    }

    /// Returns `None` if the certificate is already registered, because another node provisioned it first.
    fn plan_admission(
        &self,
        registry: &RegistryId,
        applicant: &Applicant,
    ) -> Result<Option<Admission>, Rejection> {
        if self.index.certificates.contains_key(&applicant.certificate.digest) {
            return Ok(None);
        }
        let all = self.authorities_of(registry);
        let authority = all.iter().position(|authority| authority.key_digest == applicant.key_digest);
        let authority = authority.ok_or(ProvisioningError::NoAuthority)?;
        if self.existing_registry(registry)?.status == RegistryStatus::Disabled {
            return Err(NotAdmitted::RegistryDisabled.into());
        }
        let lineage = self.revocations.lineage(&applicant.key_digest);
        if self.revocations.is_locked_out(&applicant.key_digest)
            || applicant.serial_number.is_some_and(|number| lineage.rejects(number))
        {
            return Err(ProvisioningError::Revoked.into());
        }
        let device = self.device_of_applicant(registry, &all[authority], applicant)?;
        match device {
            Some(device) if device.is_disabled => return Err(NotAdmitted::DeviceDisabled.into()),
            Some(_) => {}
            None if !all[authority].admits_any => return Err(ProvisioningError::NotListed.into()),
            None => {
                self.check_id_is_free(applicant.fresh_id.as_str())?;
                check_count(self.devices.len(), self.limits.devices_max, Limit::Devices)?;
            }
        }
        let now_s = applicant.certificate.created_at.seconds().cast_signed();
        if lineage.is_outdated(now_s) {
            return Err(ProvisioningError::CrlOutdated.into());
        }
        let id = device.map_or(&applicant.fresh_id, |device| &device.id);
        let (before, held) = (self.provisioned(id), self.certificates_of(&Owner::Device(id.clone())));
        let held = held.unwrap_or_default();
        let renewed = before.map(|it| it.certificate).or(applicant.registered.as_ref().map(|it| it.digest));
        let replaced = held.iter().find(|held| renewed == Some(held.digest));
        let (kept, max) =
            (held.len() - usize::from(replaced.is_some()), self.limits.certificates_per_entity_max);
        check_count(kept, Some(max), Limit::CertificatesPerEntity)?;
        let rested_at = all[authority].charge_rate_limit(applicant.certificate.created_at);
        Ok(Some(Admission {
            provisioned: Provisioned {
                device: id.clone(),
                certificate: applicant.certificate.digest,
                is_created: before.map_or(device.is_none(), |before| before.is_created),
                identifiers: applicant.identifiers.clone(),
            },
            is_new: device.is_none(),
            replaced: replaced.cloned(),
            authority,
            rested_at: rested_at.ok_or(ProvisioningError::TooFast)?,
        }))
    }

    /// The existing device to add the certificate to; `None` if no device has the name.
    fn device_of_applicant(
        &self,
        registry: &RegistryId,
        authority: &Authority,
        applicant: &Applicant,
    ) -> Result<Option<&Arc<Device>>, ProvisioningError> {
        let known = self.provisioning.get(registry).ok_or(ProvisioningError::NoAuthority)?;
        let record = known.names.get(&applicant.name).cloned().unwrap_or_default();
        if record.is_blocked || self.is_deleted_name(registry, &applicant.name) {
            return Err(ProvisioningError::Blocked);
        }
        let marks = [applicant.certificate.digest, identity(&applicant.certificate)];
        let holders = || self.provisioning.of_key(applicant.key_digest);
        if holders().any(|holder| marks.iter().any(|mark| holder.retired.contains(mark)))
            || self.is_deleted_certificate(registry, &applicant.certificate.digest)
        {
            return Err(ProvisioningError::Removed);
        }
        let begins = Some(applicant.not_before_s);
        if let Some(provisioned) = &record.provisioned {
            if applicant.is_other_machine(provisioned.certificate, &provisioned.identifiers) {
                return Err(ProvisioningError::OtherMachine);
            }
            let is_renewal = begins > record.not_before_s;
            return is_renewal
                .then(|| self.devices.get(&provisioned.device))
                .ok_or(ProvisioningError::NameTaken);
        }
        let listed = self.device_by_name(registry, &applicant.name);
        // A CA never provisions an application, or a certificate with the name of a service could claim that service.
        if listed.is_some_and(|it| it.device_type.is_application()) {
            return Err(ProvisioningError::NameTaken);
        }
        if let Some(device) = listed
            && (known.stripped.contains(&device.id) || self.has_or_had_credential(&device.id))
        {
            self.check_registered_renewal(&device.id, authority, applicant)?;
        }
        let mut records = holders().filter_map(|holder| holder.names.get(&applicant.name));
        if records.any(|record| begins < record.not_before_s) {
            Err(ProvisioningError::Removed)
        } else {
            Ok(listed)
        }
    }

    /// Checks that an applicant renews a certificate that was registered manually or imported.
    fn check_registered_renewal(
        &self,
        device: &DeviceId,
        authority: &Authority,
        applicant: &Applicant,
    ) -> Result<(), ProvisioningError> {
        let owner = Owner::Device(device.clone());
        // The option or the certificate may have been removed since the proposal. A device that was provisioned under
        // another name renews under that name only, because a device has at most one name record.
        let registered = applicant.registered.as_ref().filter(|it| {
            authority.renews_registered()
                && self.index.certificates.get(&it.digest).as_ref() == Some(&owner)
                && self.provisioned(device).is_none()
        });
        let registered = registered.ok_or(ProvisioningError::NameTaken)?;
        // Only the operation history knows of a deletion from before the registry had a CA.
        let is_deletion = |metadata: &OperationMetadata| {
            matches!(metadata, OperationMetadata::DeleteCertificate { fingerprint, .. }
                if *fingerprint == applicant.certificate.fingerprint)
        };
        let operations = self.operations_of(&owner, &PageRequest::first(usize::MAX)).items;
        let is_pruned = |operation: &Operation| {
            operation
                .response
                .removal()
                .is_some_and(|it| it.certificates.contains(&applicant.certificate.digest))
        };
        if operations.iter().any(|operation| is_deletion(&operation.metadata) || is_pruned(operation)) {
            Err(ProvisioningError::Removed)
        } else if applicant.is_other_machine(registered.digest, &registered.identifiers) {
            Err(ProvisioningError::OtherMachine)
        } else if applicant.not_before_s <= registered.not_before_s {
            Err(ProvisioningError::NameTaken)
        } else {
            Ok(())
        }
    }

    /// Whether a device has a credential, or its history shows that it had one before the registry had a CA.
    fn has_or_had_credential(&self, device: &DeviceId) -> bool {
        let owner = Owner::Device(device.clone());
        let is_removal = |metadata: &OperationMetadata| {
            matches!(
                metadata,
                OperationMetadata::DeleteCertificate { .. } | OperationMetadata::DeletePassword { .. }
            )
        };
        let operations = || self.operations_of(&owner, &PageRequest::first(usize::MAX)).items;
        self.credentials_of(&owner).is_some()
            || self.external_owner(device).is_some()
            || self.monitoring(device).is_some_and(|seen| seen.last_auth_time.is_some())
            || operations().iter().any(|operation| is_removal(&operation.metadata))
    }

    fn admit(
        &mut self,
        registry: &RegistryId,
        applicant: Applicant,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        let Some(admission) = self.plan_admission(registry, &applicant)? else { return Ok(()) };
        let Admission { provisioned, is_new, replaced, authority, rested_at } = admission;
        // A fleet file still lists the registered certificate, and must not bring it back with a deleted device.
        let retired = replaced.as_deref().filter(|_| applicant.registered.is_some()).map(identity);
        let Applicant { certificate, not_before_s, name, .. } = applicant;
        if is_new {
            let device = CreateDevice {
                device_type: DeviceType::Device,
                id: provisioned.device.clone(),
                registry_id: registry.clone(),
                name: name.clone(),
                description: SmolStr::default(),
                labels: self.authorities_of(registry)[authority].labels.clone(),
                topic_aliases: TopicAliases::new(),
                credentials: NewCredentials::default(),
            };
            self.create_device(certificate.created_at, device, events)?;
        }
        let owner = Owner::Device(provisioned.device.clone());
        if let Some(replaced) = replaced {
            self.take_out_certificate(&owner, &replaced.fingerprint, events)?;
        }
        self.insert_certificate(&owner, Arc::new(certificate));
        let known = self.provisioning.get_mut(registry).expect("the registry has an authority");
        known.authorities[authority].rested_at = rested_at;
        known.retired.extend(retired);
        let record = NameRecord {
            not_before_s: Some(not_before_s),
            provisioned: Some(provisioned),
            is_blocked: false,
        };
        known.put_name(name, record);
        Ok(())
    }

    /// Records that an operator removed a password or this certificate, so that provisioning cannot undo the
    /// revocation.
    pub(in crate::domain::catalog) fn note_removal(
        &mut self,
        owner: &Owner,
        certificate: Option<&Certificate>,
    ) {
        let Some(device) = self.devices.get(owner.id()) else { return };
        if let Some(known) = self.provisioning.get_mut(&device.registry_id) {
            known.stripped.insert(device.id.clone());
            known.retired.extend(certificate.map(identity));
        }
    }

    /// Prevents the device's certificates from being provisioned again, under any name or signature. The device itself
    /// can still use them.
    pub(in crate::domain::catalog) fn retire_certificates(&mut self, device: &Device) {
        let Some(known) = self.provisioning.get_mut(&device.registry_id) else { return };
        let held = self.devices.record(device.id.as_str()).map(|record| &record.credentials);
        known.retired.extend(held.into_iter().flat_map(|held| &held.certificates).map(|it| identity(it)));
    }

    /// Blocks the certificates and names of a device that is being deleted, so that provisioning cannot recreate it.
    pub(in crate::domain::catalog) fn block_device(&mut self, device: &Device) {
        if self.admits_external_devices(&device.registry_id) {
            self.provisioning.get_or_insert(&device.registry_id);
        }
        self.retire_certificates(device);
        let Some(known) = self.provisioning.get_mut(&device.registry_id) else { return };
        known.stripped.remove(&device.id);
        let names = known.name_of_device.remove(&device.id).into_iter().chain([device.name.clone()]);
        for name in names.chain(known.external.remove(&device.id)).filter(|name| !name.is_empty()) {
            let record = known.names.entry(name).or_default();
            record.provisioned.take_if(|provisioned| provisioned.device == device.id);
            // Do not block a name that still belongs to another provisioned device, which was renamed.
            record.is_blocked = record.provisioned.is_none();
        }
    }
}
