//! The CAs of each registry, and the names and certificates that were provisioned through them.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::external_table::{ExternalRecord, ExternalTable};
use crate::domain::authority::{Applicant, Authority};
use crate::domain::catalog::entity::Device;
use crate::domain::credential::CertificateDigest;
use crate::domain::device_naming::FieldValues;
use crate::domain::device_type::DeviceType;
use crate::domain::external_credential::IdentitySource;
use crate::domain::external_identity::ExternalApplicant;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// A registry's CAs, as declared in a fleet file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutAuthorities {
    /// The complete list.
    pub list: Vec<Authority>,
    /// Whether the caller may add and change CAs. Otherwise the caller may only remove them.
    pub may_add: bool,
}

/// The device that was provisioned for a name in a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provisioned {
    /// The device, which may have been renamed since.
    pub device: DeviceId,
    /// The most recently provisioned certificate, which may have been removed since.
    pub certificate: CertificateDigest,
    /// Whether provisioning created the device.
    pub is_created: bool,
    /// The certificate fields that identify the machine. Empty if it was provisioned before format 4.
    pub identifiers: FieldValues,
}

/// The provisioning state of one device name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NameRecord {
    /// The start of validity of the latest certificate. Replaced certificates start earlier, so they need no record.
    pub not_before_s: Option<i64>,
    pub provisioned: Option<Provisioned>,
    /// Whether a device with this name was deleted, and the name has not been unblocked.
    pub is_blocked: bool,
}

/// Certificates and names that provisioning rejects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProvisioningBlocks {
    /// By [`crate::domain::authority::identity`].
    pub certificates: Vec<CertificateDigest>,
    pub names: Vec<SmolStr>,
    /// Names with their [`NameRecord::not_before_s`].
    pub dates: Vec<(SmolStr, i64)>,
}

/// One snapshot record of [`Provisioning`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProvisioningItem {
    /// The registry's CAs. Always the first item of a registry.
    Authorities(Vec<Authority>),
    /// A device name from a certificate.
    Name(SmolStr, NameRecord),
    /// A removed certificate.
    Retired(CertificateDigest),
    /// A device from which a credential was removed.
    Stripped(DeviceId),
    /// The key digest of a current or former CA of the registry.
    Key([u8; 32]),
    /// A device that connects through an issuer or authenticator.
    External(DeviceId, ExternalRecord),
    /// The state of the rate limit of an issuer or authenticator.
    ExternalRate(IdentitySource, DeviceType, Timestamp),
}

/// The provisioning state of one registry. It outlives the last CA, so that adding the CA again does not readmit
/// revoked devices. Apart from existing devices, it grows only when operators delete devices or credentials. Nothing is
/// evicted, because that would undo a revocation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct Provisioning {
    /// Sorted by name.
    pub(in crate::domain::catalog) authorities: Vec<Authority>,
    pub(in crate::domain::catalog) names: OrdMap<SmolStr, NameRecord>,
    /// Removed certificates, by [`crate::domain::authority::identity`].
    pub(super) retired: OrdSet<CertificateDigest>,
    pub(super) stripped: OrdSet<DeviceId>,
    /// The key digests of current and former CAs.
    pub(in crate::domain::catalog) keys: OrdSet<[u8; 32]>,
    pub(in crate::domain::catalog) external: ExternalTable,
    /// Derived from `names`.
    pub(super) name_of_device: OrdMap<DeviceId, SmolStr>,
}

impl Provisioning {
    pub(super) fn put_name(&mut self, name: SmolStr, record: NameRecord) {
        if let Some(provisioned) = &record.provisioned {
            self.name_of_device.insert(provisioned.device.clone(), name.clone());
        }
        self.names.insert(name, record);
    }

    /// The records that deleting a device removes or blocks.
    pub(in crate::domain::catalog) fn items_of(&self, device: &Device) -> Vec<ProvisioningItem> {
        let external = self.external.records.get(&device.id);
        let of_owner = external.and_then(|it| it.owner.as_ref()).map(|it| &it.name);
        let names = self.name_of_device.get(&device.id).into_iter().chain([&device.name]).chain(of_owner);
        names
            .filter(|name| !name.is_empty())
            .map(|name| {
                ProvisioningItem::Name(name.clone(), self.names.get(name).cloned().unwrap_or_default())
            })
            .chain(self.stripped.contains(&device.id).then(|| ProvisioningItem::Stripped(device.id.clone())))
            .chain(external.map(|it| ProvisioningItem::External(device.id.clone(), it.clone())))
            .collect()
    }

    /// Puts back one of [`Self::items_of`], unless another device has taken the name meanwhile.
    pub(in crate::domain::catalog) fn restore(&mut self, item: ProvisioningItem) {
        match item {
            ProvisioningItem::Name(name, record) if self.names.get(&name).is_some_and(|it| it.is_blocked) => {
                self.put_name(name, record)
            }
            ProvisioningItem::Stripped(device) => drop(self.stripped.insert(device)),
            ProvisioningItem::External(device, record)
                if record.owner.as_ref().is_none_or(|it| !self.external.by_name.contains_key(&it.name)) =>
            {
                self.external.put(device, record)
            }
            _ => {}
        }
    }

    /// Does not touch a name that belongs to a provisioned device.
    pub(super) fn block(&mut self, blocks: ProvisioningBlocks) {
        self.retired.extend(blocks.certificates);
        for name in blocks.names {
            let record = self.names.entry(name).or_default();
            record.is_blocked |= record.provisioned.is_none();
        }
        for (name, not_before_s) in blocks.dates {
            let record = self.names.entry(name).or_default();
            if record.provisioned.is_none() {
                record.not_before_s = record.not_before_s.max(Some(not_before_s));
            }
        }
    }

    fn items(&self) -> impl Iterator<Item = ProvisioningItem> {
        std::iter::once(ProvisioningItem::Authorities(self.authorities.clone()))
            .chain(
                self.names.iter().map(|(name, record)| ProvisioningItem::Name(name.clone(), record.clone())),
            )
            .chain(self.retired.iter().copied().map(ProvisioningItem::Retired))
            .chain(self.stripped.iter().cloned().map(ProvisioningItem::Stripped))
            .chain(self.keys.iter().copied().map(ProvisioningItem::Key))
            .chain(
                self.external
                    .records
                    .iter()
                    .map(|(id, it)| ProvisioningItem::External(id.clone(), it.clone())),
            )
            .chain(
                self.external
                    .rested_at
                    .iter()
                    .map(|((source, it), at)| ProvisioningItem::ExternalRate(source.clone(), *it, *at)),
            )
    }
}

/// All registries that have had a CA or a device with an external identity.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct ProvisioningTable {
    by_registry: OrdMap<RegistryId, Arc<Provisioning>>,
    pub(super) by_subject: OrdSet<([u8; 32], RegistryId)>,
    pub(super) by_key: OrdMap<[u8; 32], RegistryId>,
}

impl ProvisioningTable {
    pub(in crate::domain::catalog) fn get(&self, registry: &RegistryId) -> Option<&Provisioning> {
        self.by_registry.get(registry).map(Arc::as_ref)
    }

    pub(in crate::domain::catalog) fn get_mut(&mut self, registry: &RegistryId) -> Option<&mut Provisioning> {
        self.by_registry.get_mut(registry).map(Arc::make_mut)
    }

    pub(in crate::domain::catalog) fn get_or_insert(&mut self, registry: &RegistryId) -> &mut Provisioning {
        Arc::make_mut(self.by_registry.entry(registry.clone()).or_default())
    }

    pub(in crate::domain::catalog) fn items(&self) -> impl Iterator<Item = (&RegistryId, ProvisioningItem)> {
        self.by_registry.iter().flat_map(|(registry, it)| it.items().map(move |item| (registry, item)))
    }

    /// The estimated memory of all names and revocations.
    pub(in crate::domain::catalog) fn memory_bytes(&self) -> u64 {
        const NAME_BYTES: usize = 400;
        const REVOCATION_BYTES: usize = 70;
        let of_registry = |it: &Arc<Provisioning>| {
            (it.names.len() + it.external.records.len()) * NAME_BYTES
                + (it.retired.len() + it.stripped.len()) * REVOCATION_BYTES
        };
        self.by_registry.values().map(of_registry).sum::<usize>() as u64
    }

    /// Replaces a registry's CAs with an already validated list.
    pub(in crate::domain::catalog) fn replace(
        &mut self,
        registry: &RegistryId,
        mut authorities: Vec<Authority>,
    ) {
        authorities.sort_by(|one, other| one.name.cmp(&other.name));
        let known = Arc::make_mut(self.by_registry.entry(registry.clone()).or_default());
        for old in std::mem::replace(&mut known.authorities, authorities) {
            self.by_subject.remove(&(old.subject_digest, registry.clone()));
            self.by_key.remove(&old.key_digest);
        }
        for new in &known.authorities {
            known.keys.insert(new.key_digest);
            self.by_subject.insert((new.subject_digest, registry.clone()));
            self.by_key.insert(new.key_digest, registry.clone());
        }
    }

    /// Sets `strict` on CAs, by their key digests. Skips those that an operator has removed or given a value meanwhile.
    pub(in crate::domain::catalog) fn decide_strictness(&mut self, decisions: &[([u8; 32], bool)]) {
        for (key, is_strict) in decisions {
            let registry = self.by_key.get(key).cloned();
            let Some(known) = registry.and_then(|registry| self.get_mut(&registry)) else { continue };
            for authority in known.authorities.iter_mut().filter(|it| it.key_digest == *key) {
                authority.strict.get_or_insert(*is_strict);
            }
        }
    }

    /// The registries that have or had the CA with this key. Only their revocations apply to the CA's certificates.
    /// Otherwise an editor could lock out the devices of another folder.
    pub(super) fn of_key(&self, key: [u8; 32]) -> impl Iterator<Item = &Provisioning> {
        self.by_registry.values().map(Arc::as_ref).filter(move |known| known.keys.contains(&key))
    }

    /// The blocked names of a registry, and the removed certificates that its CAs reject.
    pub(super) fn blocks_of(&self, registry: &RegistryId) -> (Vec<SmolStr>, BTreeSet<CertificateDigest>) {
        let Some(known) = self.get(registry) else { return Default::default() };
        let names = known.names.iter().filter(|(_, it)| it.is_blocked).map(|(name, _)| name.clone());
        let holders = known.authorities.iter().flat_map(|it| self.of_key(it.key_digest)).chain([known]);
        (names.collect(), holders.flat_map(|it| &it.retired).copied().collect())
    }

    /// The names for which the registry's CAs have provisioned a certificate, in any registry. A name may repeat.
    pub(super) fn dated_names(&self, registry: &RegistryId) -> impl Iterator<Item = (&SmolStr, i64)> {
        let known = self.get(registry);
        let authorities = known.into_iter().flat_map(|it| &it.authorities);
        let holders = authorities.flat_map(move |it| self.of_key(it.key_digest)).chain(known);
        holders.flat_map(|it| &it.names).filter_map(|(name, record)| Some((name, record.not_before_s?)))
    }

    /// Removes a deleted registry, but keeps its revocations in case another registry adds the same CA.
    pub(in crate::domain::catalog) fn remove(&mut self, registry: &RegistryId) {
        let Some(Provisioning { names, retired, keys, .. }) = self.get(registry).cloned() else { return };
        self.replace(registry, Vec::new());
        if retired.is_empty() {
            self.by_registry.remove(registry);
            return;
        }
        let provisioned = names.into_iter().filter(|(_, record)| record.not_before_s.is_some());
        let names =
            provisioned.map(|(name, record)| (name, NameRecord { is_blocked: false, ..record })).collect();
        self.by_registry.insert(
            registry.clone(),
            Arc::new(Provisioning { names, retired, keys, ..Provisioning::default() }),
        );
    }
}

/// A change to a registry's provisioning state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProvisioningChange {
    /// Adds a CA.
    Add(Box<Authority>),
    /// Removes the CA with this name.
    Remove(SmolStr),
    /// Lets the name of a deleted device be provisioned again.
    Unblock(SmolStr),
    /// Adds the blocks of an export. The registry may not exist yet. From format 11 on.
    Block(ProvisioningBlocks),
    /// Adds a client's certificate to its device, unless the certificate is already registered.
    Admit(Box<Applicant>),
    /// Links or creates the device of an external identity, and updates its labels.
    AdmitExternal(Box<ExternalApplicant>),
}
