//! The authorities of registries, and what a registry remembers from its first one on.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::entity::Resource;
use super::rejection::{Limit, Rejection};
use super::state::Catalog;
use crate::domain::authority::{AUTHORITIES_MAX, Authority};
use crate::domain::credential::CertificateDigest;
use crate::domain::id::{DeviceId, RegistryId};

/// The authorities that a fleet file gives a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutAuthorities {
    /// All of them.
    pub list: Vec<Authority>,
    /// Whether the caller may add and change them, and not only remove them.
    pub may_add: bool,
}

/// The device that has a common name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Onboarded {
    /// The device, which may have another name by now.
    pub device: DeviceId,
    /// Its last certificate from an authority, which may have been removed.
    pub certificate: CertificateDigest,
    /// Whether an authority has created it.
    pub is_created: bool,
}

/// What has become of a common name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NameRecord {
    /// When its last certificate begins. All that it has replaced begin earlier, so they need no record.
    pub not_before_s: Option<i64>,
    /// Its device.
    pub onboarded: Option<Onboarded>,
    /// Whether a device of this name was deleted, and nobody has unblocked it.
    pub is_blocked: bool,
}

/// A part of [`Onboarding`], as snapshots hold it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OnboardingItem {
    /// The first of a registry.
    Authorities(Vec<Authority>),
    /// A common name.
    Name(SmolStr, NameRecord),
    /// A removed certificate.
    Retired(CertificateDigest),
    /// A device that has lost a credential.
    Stripped(DeviceId),
    /// The digest of the key of an authority that the registry has or had.
    Key([u8; 32]),
}

/// What one registry knows. It stays when the last authority is removed, so that adding that again lets nobody back in.
/// Beyond the devices that exist it grows only with what operators delete, and forgets nothing: that would undo a
/// revocation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Onboarding {
    /// By name.
    pub(super) authorities: Vec<Authority>,
    pub(super) names: OrdMap<SmolStr, NameRecord>,
    /// By [`crate::domain::authority::identity`].
    pub(super) retired: OrdSet<CertificateDigest>,
    pub(super) stripped: OrdSet<DeviceId>,
    /// Of the authorities that it has or had.
    keys: OrdSet<[u8; 32]>,
    /// Derived from `names`.
    pub(super) name_of_device: OrdMap<DeviceId, SmolStr>,
}

impl Onboarding {
    pub(super) fn put_name(&mut self, name: SmolStr, record: NameRecord) {
        if let Some(onboarded) = &record.onboarded {
            self.name_of_device.insert(onboarded.device.clone(), name.clone());
        }
        self.names.insert(name, record);
    }

    fn items(&self) -> impl Iterator<Item = OnboardingItem> {
        std::iter::once(OnboardingItem::Authorities(self.authorities.clone()))
            .chain(self.names.iter().map(|(name, record)| OnboardingItem::Name(name.clone(), record.clone())))
            .chain(self.retired.iter().copied().map(OnboardingItem::Retired))
            .chain(self.stripped.iter().cloned().map(OnboardingItem::Stripped))
            .chain(self.keys.iter().copied().map(OnboardingItem::Key))
    }
}

/// All registries that have had an authority.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct OnboardingTable {
    by_registry: OrdMap<RegistryId, Arc<Onboarding>>,
    by_subject: OrdSet<([u8; 32], RegistryId)>,
    by_key: OrdMap<[u8; 32], RegistryId>,
}

impl OnboardingTable {
    pub(super) fn get(&self, registry: &RegistryId) -> Option<&Onboarding> {
        self.by_registry.get(registry).map(Arc::as_ref)
    }

    pub(super) fn get_mut(&mut self, registry: &RegistryId) -> Option<&mut Onboarding> {
        self.by_registry.get_mut(registry).map(Arc::make_mut)
    }

    pub(super) fn items(&self) -> impl Iterator<Item = (&RegistryId, OnboardingItem)> {
        self.by_registry.iter().flat_map(|(registry, it)| it.items().map(move |item| (registry, item)))
    }

    /// Gives a registry authorities that were checked.
    pub(super) fn replace(&mut self, registry: &RegistryId, mut authorities: Vec<Authority>) {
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

    /// The registries that have or had the authority with this key. What others have removed does not count for its
    /// certificates: their editors could otherwise keep out the devices of another folder.
    pub(super) fn of_key(&self, key: [u8; 32]) -> impl Iterator<Item = &Onboarding> {
        self.by_registry.values().map(Arc::as_ref).filter(move |known| known.keys.contains(&key))
    }

    /// A registry is deleted. Which certificates it has seen go stays, for the next registry of its authorities.
    pub(super) fn remove(&mut self, registry: &RegistryId) {
        let Some(Onboarding { names, retired, keys, .. }) = self.get(registry).cloned() else { return };
        self.replace(registry, Vec::new());
        if retired.is_empty() {
            self.by_registry.remove(registry);
            return;
        }
        let onboarded = names.into_iter().filter(|(_, record)| record.not_before_s.is_some());
        let names =
            onboarded.map(|(name, record)| (name, NameRecord { is_blocked: false, ..record })).collect();
        self.by_registry
            .insert(registry.clone(), Arc::new(Onboarding { names, retired, keys, ..Onboarding::default() }));
    }
}

impl Catalog {
    /// Those of a registry, by name.
    pub fn authorities_of(&self, registry: &RegistryId) -> &[Authority] {
        self.onboarding.get(registry).map_or(&[], |it| &it.authorities)
    }

    /// Those whose subject has this digest. Anybody can write that name into a certificate.
    pub fn authorities_named(&self, subject: [u8; 32]) -> impl Iterator<Item = (&RegistryId, &Authority)> {
        let later = self.onboarding.by_subject.range((subject, RegistryId::new(""))..);
        let registries = later.take_while(move |(known, _)| *known == subject).map(|(_, registry)| registry);
        let all = registries.flat_map(|id| self.authorities_of(id).iter().map(move |it| (id, it)));
        all.filter(move |(_, authority)| authority.subject_digest == subject)
    }

    /// Whether a registry may have exactly these.
    pub(super) fn check_authorities(
        &self,
        registry: &RegistryId,
        all: &[Authority],
    ) -> Result<(), Rejection> {
        if all.len() > AUTHORITIES_MAX {
            return Err(Rejection::TooMany { limit: Limit::Authorities, max: AUTHORITIES_MAX as u64 });
        }
        for (place, Authority { name, key_digest, .. }) in all.iter().enumerate() {
            if all[..place].iter().any(|earlier| earlier.name == *name) {
                return Err(Rejection::AuthorityNameTaken { name: name.clone() });
            }
            let is_twice = all[..place].iter().any(|earlier| earlier.key_digest == *key_digest);
            let elsewhere = self.onboarding.by_key.get(key_digest).filter(|holder| *holder != registry);
            if let Some(holder) = elsewhere.or(is_twice.then_some(registry)) {
                return Err(Rejection::AuthorityTaken { name: name.clone(), registry: holder.clone() });
            }
        }
        Ok(())
    }

    pub(super) fn set_authorities(
        &mut self,
        registry: &RegistryId,
        all: Vec<Authority>,
    ) -> Result<(), Rejection> {
        self.existing_registry(registry)?;
        self.check_authorities(registry, &all)?;
        self.onboarding.replace(registry, all);
        Ok(())
    }

    /// Puts back an item of a snapshot.
    pub(super) fn insert_onboarding(
        &mut self,
        registry: &RegistryId,
        item: OnboardingItem,
    ) -> Result<(), Rejection> {
        match (item, self.onboarding.get_mut(registry)) {
            // Its registry may be deleted.
            (OnboardingItem::Authorities(all), None) if all.is_empty() => {
                self.onboarding.replace(registry, all)
            }
            (OnboardingItem::Authorities(all), None) => return self.set_authorities(registry, all),
            (OnboardingItem::Name(name, record), Some(known)) if !known.names.contains_key(&name) => {
                known.put_name(name, record);
            }
            (OnboardingItem::Retired(identity), Some(known)) => drop(known.retired.insert(identity)),
            (OnboardingItem::Stripped(device), Some(known)) => drop(known.stripped.insert(device)),
            (OnboardingItem::Key(key), Some(known)) => drop(known.keys.insert(key)),
            _ => {
                return Err(Rejection::IdTaken {
                    resource: Resource::Authority,
                    id: registry.as_str().into(),
                });
            }
        }
        Ok(())
    }
}
