//! A registry's records of the devices that connect through issuers and authenticators.

use std::collections::BTreeSet;

use imbl::OrdMap;
use smol_str::SmolStr;

use crate::domain::device_type::DeviceType;
use crate::domain::external_credential::IdentitySource;
use crate::domain::id::DeviceId;
use crate::domain::labels::Labels;
use crate::domain::timestamp::Timestamp;

/// The external identity that a device belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalOwner {
    /// The issuer or authenticator.
    pub source: IdentitySource,
    /// The name that the source uses. The device may have been renamed since.
    pub name: SmolStr,
    /// Whether the device was created at its first connection, rather than by an operator.
    pub is_created: bool,
}

/// The record of one device.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExternalRecord {
    /// `None` for a device that was only ever adopted.
    pub owner: Option<ExternalOwner>,
    /// The labels that an authenticator set last time. They are removed when its answer no longer has them.
    pub label_keys: BTreeSet<SmolStr>,
    /// The labels that were copied from claims, from format 5 on. Topic rules ignore a label of the device while it has
    /// the value listed here.
    pub copied_labels: Labels,
    /// Whether an empty `copied_labels` means that there are no copies. Format 4 did not list them, and only format 6
    /// sets this.
    pub lists_all_copies: bool,
}

/// The records of one registry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct ExternalTable {
    pub(in crate::domain::catalog) records: OrdMap<DeviceId, ExternalRecord>,
    /// Rate limiter state: when each source has its full per-minute allowance of new devices again. Each type has
    /// its own allowance, so that people who sign up cannot keep devices out.
    pub(in crate::domain::catalog) rested_at: OrdMap<(IdentitySource, DeviceType), Timestamp>,
    /// Derived from the owners in `records`.
    pub(in crate::domain::catalog) by_name: OrdMap<SmolStr, DeviceId>,
}

impl ExternalTable {
    pub(in crate::domain::catalog) fn put(&mut self, device: DeviceId, record: ExternalRecord) {
        self.remove(&device);
        if let Some(owner) = &record.owner {
            self.by_name.insert(owner.name.clone(), device.clone());
        }
        self.records.insert(device, record);
    }

    /// Returns the name that the device's owner used.
    pub(in crate::domain::catalog) fn remove(&mut self, device: &DeviceId) -> Option<SmolStr> {
        let name = self.records.remove(device)?.owner?.name;
        self.by_name.remove(&name);
        Some(name)
    }
}
