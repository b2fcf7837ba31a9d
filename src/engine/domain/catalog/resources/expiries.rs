//! Queries about the expiry of device certificates, and the upkeep of their [index](super::expiry_index).

use std::sync::Arc;

use super::expiry_index::{DeviceExpiries, ExpiryBasis};
use super::held_credentials::Credentials;
use crate::domain::catalog::entity::{Device, Owner, Registry, RegistryStatus};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::certificate_expiry::CertificateExpiry;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// The expiry of the device's certificate that expires last, among those whose expiry is known.
    pub fn certificate_expiry(&self, device: &Device) -> Option<CertificateExpiry> {
        self.expiries_of(device).map(|it| it.latest)
    }

    fn expiries_of(&self, device: &Device) -> Option<DeviceExpiries> {
        DeviceExpiries::of(&self.devices.record(device.id.as_str())?.credentials)
    }

    /// All nodes must agree during an upgrade, because a rollout can select devices by `certificate_expiring`.
    fn expiry_basis(&self) -> ExpiryBasis {
        if self.has(Gate::EXPIRY_OF_USED_CERTIFICATE) { ExpiryBasis::InUse } else { ExpiryBasis::Latest }
    }

    /// Whether [`Self::expiring_certificate_count`] includes this device.
    pub fn has_expiring_certificate(&self, device: &Device, now: Timestamp) -> bool {
        self.registries.get(&device.registry_id).is_some_and(|it| it.status == RegistryStatus::Active)
            && self
                .indexed_expiry(device)
                .and_then(|it| it.by(self.expiry_basis()))
                .is_some_and(|expiry| expiry.is_expiring(now))
    }

    /// The number of enabled devices whose certificate in use [is expiring](CertificateExpiry::is_expiring).
    pub fn expiring_certificate_count(&self, registry: &Registry, now: Timestamp) -> u64 {
        self.index.expiries.expiring_count(registry, self.expiry_basis(), now)
    }

    /// The next time at which the last certificate of an enabled device expires, in seconds since 1970.
    pub fn next_certificate_expiry_s(&self, registry: &Registry, now: Timestamp) -> Option<u64> {
        self.index.expiries.next_expiry_s(registry, now)
    }

    /// Changes an owner's certificates, and updates the index. `None` if the owner does not exist.
    pub(super) fn change_certificates<T>(
        &mut self,
        owner: &Owner,
        change: impl FnOnce(&mut Credentials) -> T,
    ) -> Option<T> {
        let Some(device) = self.devices.get(owner.id()).map(Arc::clone) else {
            return self.change_credentials(owner, change);
        };
        self.uncount_expiry(&device);
        let result = self.change_credentials(owner, change);
        self.count_expiry(&device);
        result
    }

    /// Updates the index for a device that is stored, or that replaces `before`.
    pub(super) fn recount_expiry(&mut self, before: Option<&Device>, device: &Device) {
        match before {
            Some(before) if before.is_disabled == device.is_disabled => {}
            Some(before) if device.is_disabled => self.uncount_expiry(before),
            _ => self.count_expiry(device),
        }
    }

    fn count_expiry(&mut self, device: &Device) {
        if let Some(expiry) = self.indexed_expiry(device) {
            self.index.expiries.add(&device.registry_id, expiry);
        }
    }

    pub(super) fn uncount_expiry(&mut self, device: &Device) {
        if let Some(expiry) = self.indexed_expiry(device) {
            self.index.expiries.remove(&device.registry_id, expiry);
        }
    }

    fn indexed_expiry(&self, device: &Device) -> Option<DeviceExpiries> {
        if device.is_disabled { None } else { self.expiries_of(device) }
    }
}
