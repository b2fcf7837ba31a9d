//! Admission of external identities: which device a client may use, and when its session ends.

use std::collections::HashMap;
use std::sync::Arc;

use super::external_table::{ExternalOwner, ExternalRecord};
use crate::domain::authority::{ProvisioningError, charge_provisioning_rate};
use crate::domain::catalog::command::{AttributesPatch, CreateDevice, UpdateDevice};
use crate::domain::catalog::entity::{Device, Owner, RegistryStatus, TopicAliases};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::{Limit, NotAdmitted, Rejection};
use crate::domain::catalog::resources::new_credentials::NewCredentials;
use crate::domain::catalog::resources::registries::check_count;
use crate::domain::catalog::state::Catalog;
use crate::domain::credential::CredentialReference;
use crate::domain::device_type::DeviceType;
use crate::domain::external_credential::{ExternalCredential, IdentitySource};
use crate::domain::external_identity::{ExternalApplicant, authenticator_credential, binding_credential};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::identity::{BoundIdentity, DeviceAdmission, MqttBinding};
use crate::domain::label_source::LabelSource;
use crate::domain::labels::Labels;
use crate::domain::session::CloseCause;
use crate::domain::timestamp::Timestamp;

/// The changes needed to admit an [`ExternalApplicant`].
#[derive(Debug)]
pub struct ExternalPlan {
    /// The device that the client connects as.
    pub device: DeviceId,
    /// All labels of the device afterwards.
    pub labels: Labels,
    /// Whether the client needs `adopt: true`.
    pub is_adopted: bool,
    /// Whether anything changes. If not, no log entry is needed.
    pub is_change: bool,
    pub device_type: DeviceType,
    record: ExternalRecord,
    /// The state of the source's rate limit afterwards, if the device is created.
    rested_at: Option<Timestamp>,
}

fn device_admission(binding: &MqttBinding) -> Option<&DeviceAdmission> {
    match &binding.identity {
        BoundIdentity::Device { admission, .. } => Some(admission),
        BoundIdentity::Registry(_) | BoundIdentity::Broker(_) => None,
    }
}

impl Catalog {
    /// Whether any issuer's tokens may connect over MQTT.
    pub fn accepts_jwts(&self) -> bool {
        self.has_identity_sources() && self.issuers().any(|issuer| !issuer.mqtt.is_empty())
    }

    /// Whether an issuer or authenticator admits devices of this registry.
    pub fn admits_external_devices(&self, registry: &RegistryId) -> bool {
        let of_issuers = self.issuers().flat_map(|issuer| &issuer.mqtt).filter_map(device_admission);
        let of_authenticators = self.authenticators().map(|authenticator| &authenticator.admission);
        of_issuers.chain(of_authenticators).any(|admission| admission.registry == *registry)
    }

    /// Whether an issuer admits the backend of the registry or broker with this ID.
    pub fn admits_external_backend(&self, id: &str) -> bool {
        let mut bindings = self.issuers().flat_map(|issuer| &issuer.mqtt);
        bindings.any(|binding| device_admission(binding).is_none() && binding.identity.space().as_str() == id)
    }

    /// The external identity that a device belongs to.
    pub fn external_owner(&self, device: &DeviceId) -> Option<&ExternalOwner> {
        self.external_record(device)?.owner.as_ref()
    }

    pub(super) fn external_record(&self, device: &DeviceId) -> Option<&ExternalRecord> {
        self.provisioning.get(&self.devices.get(device)?.registry_id)?.external.records.get(device)
    }

    /// The device that issuers and authenticators mean by a name, even if it has been renamed.
    pub fn external_device(&self, registry: &RegistryId, name: &str) -> Option<&Arc<Device>> {
        match self.provisioning.get(registry).and_then(|known| known.external.by_name.get(name)) {
            Some(id) => self.devices.get(id),
            None => self.device_by_name(registry, name),
        }
    }

    /// The settings behind a credential: `Ok(None)` for a backend, and an error if the binding is gone or changed.
    pub(in crate::domain::catalog) fn admission_of(
        &self,
        credential: &ExternalCredential,
    ) -> Result<Option<&DeviceAdmission>, NotAdmitted> {
        let digest = credential.binding_digest;
        let found = match &credential.source {
            IdentitySource::Issuer(url) => self.issuer_by_url(url).and_then(|issuer| {
                let mut bindings = issuer.mqtt.iter();
                bindings
                    .find(|it| binding_credential(issuer, it).binding_digest == digest)
                    .map(device_admission)
            }),
            IdentitySource::Authenticator(name) => self
                .authenticator(name)
                .filter(|it| authenticator_credential(it).binding_digest == digest)
                .map(|it| Some(&it.admission)),
        };
        found
            .filter(|admission| !credential.is_adopted || admission.is_some_and(|it| it.adopts))
            .ok_or(NotAdmitted::CredentialRemoved)
    }

    /// Ends the sessions whose binding or authenticator was removed or changed. Persistent sessions stay.
    pub(super) fn end_unbound_sessions(&mut self, events: &mut Vec<Event>) {
        // A whole fleet shares a few bindings, so each is checked once.
        let mut is_unbound = HashMap::new();
        let unbound = self.sessions.iter().filter(|session| match &session.credential {
            CredentialReference::External(credential) => *is_unbound
                .entry((&credential.source, credential.binding_digest, credential.is_adopted))
                .or_insert_with(|| self.admission_of(credential).is_err()),
            _ => false,
        });
        let mut ids: Vec<_> = unbound.map(|session| session.id).collect();
        ids.sort_unstable();
        for id in ids {
            self.end_session(id, CloseCause::Revoked, None, events);
        }
    }

    /// Checks an applicant and plans its admission, without changing anything.
    ///
    /// # Errors
    /// [`Rejection`], as when the command is applied.
    pub fn plan_external(
        &self,
        registry: &RegistryId,
        applicant: &ExternalApplicant,
    ) -> Result<ExternalPlan, Rejection> {
        let ExternalApplicant { credential, device: claimed, .. } = applicant;
        let admission = self.admission_of(credential)?.filter(|admission| admission.registry == *registry);
        let admission = admission.ok_or(NotAdmitted::CredentialRemoved)?;
        if self.existing_registry(registry)?.status == RegistryStatus::Disabled {
            return Err(NotAdmitted::RegistryDisabled.into());
        }
        let unlinked =
            self.provisioning.get(registry).filter(|it| !it.external.by_name.contains_key(&claimed.name));
        if unlinked.and_then(|known| known.names.get(&claimed.name)).is_some_and(|name| name.is_blocked) {
            return Err(ProvisioningError::Blocked.into());
        }
        let device = self.external_device(registry, &claimed.name);
        if device.is_none() && self.is_deleted_name(registry, &claimed.name) {
            return Err(ProvisioningError::Blocked.into());
        }
        // Otherwise a device's token that carries the name of a service would get the permissions of that service.
        if device.is_some_and(|device| device.device_type != admission.device_type) {
            return Err(ProvisioningError::NameTaken.into());
        }
        let own = ExternalOwner {
            source: credential.source.clone(),
            name: claimed.name.clone(),
            is_created: device.is_none(),
        };
        let ((owner, is_adopted), rested_at) = match device {
            Some(device) => (self.next_owner(&device.id, own, admission.adopts)?, None),
            None => ((Some(own), false), Some(self.check_creation(admission, applicant)?)),
        };
        if device.is_some_and(|device| device.is_disabled) {
            return Err(NotAdmitted::DeviceDisabled.into());
        }

        let before = device.and_then(|device| self.external_record(&device.id)).cloned().unwrap_or_default();
        let mut record = ExternalRecord { owner, ..before.clone() };
        let mut edits = claimed.labels.clone();
        if matches!(credential.source, IdentitySource::Authenticator(_)) {
            let current =
                edits.iter().filter(|(_, value)| value.is_some()).map(|(key, _)| key.clone()).collect();
            for key in std::mem::replace(&mut record.label_keys, current) {
                edits.entry(key).or_default();
            }
        }
        if let Some(device) = device {
            self.protect_condition_labels(device, &mut record, &mut edits);
        }
        let no_labels = Labels::default();
        let current = device.map_or(&no_labels, |device| &device.labels);
        if credential.labels != LabelSource::Device {
            self.track_copied_labels(registry, current, (&before, is_adopted), &mut record, &mut edits);
        }
        let labels = current.edited(&edits)?;
        Ok(ExternalPlan {
            device: device.map_or(&applicant.fresh_id, |device| &device.id).clone(),
            is_change: record != before || device.is_none_or(|device| device.labels != labels),
            labels,
            device_type: admission.device_type,
            is_adopted,
            record,
            rested_at,
        })
    }

    /// The owner of an existing device after `own` connects, and whether that is an adoption.
    ///
    /// Adoption leaves the owner in place, so that the old and the new way of connecting both work during a migration.
    /// A device gets a new owner only if its current owner's issuer or authenticator no longer exists.
    fn next_owner(
        &self,
        device: &DeviceId,
        own: ExternalOwner,
        adopts: bool,
    ) -> Result<(Option<ExternalOwner>, bool), ProvisioningError> {
        let has_credentials = self.credentials_of(&Owner::Device(device.clone())).is_some()
            || self.provisioned(device).is_some();
        let exists = |source: &IdentitySource| match source {
            IdentitySource::Issuer(url) => self.issuer_by_url(url).is_some(),
            IdentitySource::Authenticator(name) => self.authenticator(name).is_some(),
        };
        let is_own = |owner: &ExternalOwner| owner.source == own.source && owner.name == own.name;
        match self.external_owner(device) {
            Some(owner) if is_own(owner) && (owner.is_created || !has_credentials) => {
                Ok((Some(owner.clone()), false))
            }
            Some(owner) if !has_credentials && !exists(&owner.source) && (adopts || !owner.is_created) => {
                Ok((Some(ExternalOwner { is_created: owner.is_created, ..own }), false))
            }
            None if !has_credentials => Ok((Some(own), false)),
            owner if adopts => Ok((owner.cloned(), true)),
            _ => Err(ProvisioningError::NameTaken),
        }
    }

    /// Returns the state of the source's rate limit after one more device.
    fn check_creation(
        &self,
        admission: &DeviceAdmission,
        applicant: &ExternalApplicant,
    ) -> Result<Timestamp, Rejection> {
        if !admission.admits_any {
            return Err(ProvisioningError::NotListed.into());
        }
        check_count(self.devices.len(), self.limits.devices_max, Limit::Devices)?;
        let known = self.provisioning.get(&admission.registry);
        let limiter = (applicant.credential.source.clone(), admission.device_type);
        let rested_at = known.and_then(|known| known.external.rested_at.get(&limiter));
        charge_provisioning_rate(rested_at.copied().unwrap_or_default(), admission.per_minute, applicant.at)
            .ok_or_else(|| ProvisioningError::TooFast.into())
    }

    pub(super) fn admit_external(
        &mut self,
        registry: &RegistryId,
        applicant: ExternalApplicant,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        let ExternalPlan { device: id, labels, record, device_type, rested_at, .. } =
            self.plan_external(registry, &applicant)?;
        if let Some(rested_at) = rested_at {
            let device = CreateDevice {
                device_type,
                id: id.clone(),
                registry_id: registry.clone(),
                name: applicant.device.name,
                description: applicant.device.description,
                labels,
                topic_aliases: TopicAliases::new(),
                credentials: NewCredentials::default(),
            };
            self.create_device(applicant.at, device, events)?;
            self.provisioning
                .get_or_insert(registry)
                .external
                .rested_at
                .insert((applicant.credential.source, device_type), rested_at);
        } else {
            let attributes = AttributesPatch { labels: Some(labels), ..AttributesPatch::default() };
            self.update_device(
                UpdateDevice { id: id.clone(), attributes, topic_aliases: None, disabled: None },
                events,
            )?;
            if self.external_record(&id).is_some_and(|before| before.copied_labels != record.copied_labels) {
                events.push(Event::RightsChanged { registry: registry.clone(), device: Some(id.clone()) });
            }
        }
        self.provisioning.get_or_insert(registry).external.put(id, record);
        Ok(())
    }
}
