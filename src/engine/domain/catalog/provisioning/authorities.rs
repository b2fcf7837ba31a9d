//! Looks up and validates the CAs of registries, and restores provisioning state from snapshots.

use super::provisioning_table::ProvisioningItem;
use crate::domain::authority::{AUTHORITIES_MAX, Authority};
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::state::Catalog;
use crate::domain::id::RegistryId;

impl Catalog {
    /// The CAs of a registry, sorted by name.
    pub fn authorities_of(&self, registry: &RegistryId) -> &[Authority] {
        self.provisioning.get(registry).map_or(&[], |it| &it.authorities)
    }

    /// The CAs of all registries.
    pub fn all_authorities(&self) -> impl Iterator<Item = (&RegistryId, &Authority)> {
        self.provisioning.by_key.iter().filter_map(|(key, registry)| {
            Some((registry, self.authorities_of(registry).iter().find(|it| it.key_digest == *key)?))
        })
    }

    /// The CAs whose subject has this digest. A match proves nothing, because any certificate can claim any issuer.
    pub fn authorities_named(&self, subject: [u8; 32]) -> impl Iterator<Item = (&RegistryId, &Authority)> {
        let later = self.provisioning.by_subject.range((subject, RegistryId::new(""))..);
        let registries = later.take_while(move |(known, _)| *known == subject).map(|(_, registry)| registry);
        let all = registries.flat_map(|id| self.authorities_of(id).iter().map(move |it| (id, it)));
        all.filter(move |(_, authority)| authority.subject_digest == subject)
    }

    /// Validates the complete list of a registry's CAs.
    pub(in crate::domain::catalog) fn check_authorities(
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
            let elsewhere = self.provisioning.by_key.get(key_digest).filter(|holder| *holder != registry);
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
        self.provisioning.replace(registry, all);
        Ok(())
    }

    /// Restores provisioning state from a snapshot.
    pub(in crate::domain::catalog) fn insert_provisioning(
        &mut self,
        registry: &RegistryId,
        item: ProvisioningItem,
    ) -> Result<(), Rejection> {
        match (item, self.provisioning.get_mut(registry)) {
            // This state can outlive its registry, so do not check that the registry exists.
            (ProvisioningItem::Authorities(all), None) if all.is_empty() => {
                self.provisioning.replace(registry, all)
            }
            (ProvisioningItem::Authorities(all), None) => return self.set_authorities(registry, all),
            (ProvisioningItem::Name(name, record), Some(known)) if !known.names.contains_key(&name) => {
                known.put_name(name, record);
            }
            (ProvisioningItem::Retired(identity), Some(known)) => drop(known.retired.insert(identity)),
            (ProvisioningItem::Stripped(device), Some(known)) => drop(known.stripped.insert(device)),
            (ProvisioningItem::Key(key), Some(known)) => drop(known.keys.insert(key)),
            (ProvisioningItem::External(device, record), Some(known)) => known.external.put(device, record),
            (ProvisioningItem::ExternalRate(source, device_type, at), Some(known)) => {
                known.external.rested_at.insert((source, device_type), at);
            }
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
