//! Read-only queries for resources and credentials. Each result comes from one consistent state.

use std::ops::Bound;
use std::sync::Arc;

use smol_str::SmolStr;

use super::listing::{ALL, Listing};
use super::merge::merge_by_key;
use super::orders::DevicesByName;
use super::page::{Page, PageRequest, PageToken};
use super::record_index::{RecordIndex, RecordOrder};
use crate::domain::catalog::entity::{Broker, Device, Export, Owner, Registry, RegistryStatus, Resource};
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::resources::device_table::DeviceRecord;
use crate::domain::catalog::resources::operation::Operation;
use crate::domain::catalog::state::{Catalog, NameScope, not_found};
use crate::domain::credential::{Certificate, CertificateDigest, Fingerprint, Password};
use crate::domain::id::{DeviceId, FolderId, OperationId, RegistryId, TokenId};
use crate::domain::log_options::LogOptions;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::principal::Principal;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiToken, TokenHash};

/// The owner of a presented certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateMatch {
    pub principal: Principal,
    /// The certificate's identifier in the API.
    pub fingerprint: Fingerprint,
}

/// The data needed to check a username and password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login<'a> {
    /// The entity whose ID is the username.
    pub principal: Principal,
    /// Any one of these passwords is accepted.
    pub passwords: &'a [Password],
}

/// Why a known principal must not have a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The principal's registry is disabled (U-D3).
    #[error("registry is disabled")]
    RegistryDisabled,
    #[error("device is disabled")]
    DeviceDisabled,
    #[error("entity no longer exists")]
    Deleted,
}

impl Catalog {
    /// The registry with this ID.
    pub fn registry(&self, id: &str) -> Option<&Arc<Registry>> {
        self.registries.get(id)
    }

    /// The device with this ID.
    pub fn device(&self, id: &str) -> Option<&Arc<Device>> {
        self.devices.get(id)
    }

    /// The broker with this ID.
    pub fn broker(&self, id: &str) -> Option<&Arc<Broker>> {
        self.brokers.get(id)
    }

    /// The entity's name; empty if it has no name or no longer exists.
    pub fn name_of(&self, principal: &Principal) -> &str {
        let name = match principal {
            Principal::Registry(id) => self.registry(id.as_str()).map(|registry| &registry.attributes.name),
            Principal::Device { device, .. } => self.device(device.as_str()).map(|device| &device.name),
            Principal::Broker(id) => self.broker(id.as_str()).map(|broker| &broker.attributes.name),
        };
        name.map_or("", |name| name.as_str())
    }

    /// The folder of a registry, a broker or a device's registry; `None` if the registry or broker no longer exists.
    pub fn folder_of(&self, principal: &Principal) -> Option<&FolderId> {
        match principal.space() {
            SpaceId::Registry(id) => {
                self.registry(id.as_str()).map(|registry| &registry.attributes.folder_id)
            }
            SpaceId::Broker(id) => self.broker(id.as_str()).map(|broker| &broker.attributes.folder_id),
        }
    }

    /// The folder of the registry, device or broker with this ID.
    pub fn folder_of_id(&self, id: &str) -> Option<&FolderId> {
        self.folder_of(&self.principal(id)?)
    }

    /// The log options of a registry or broker, or of the registry of a device; `None` if no entity has this ID.
    pub fn log_options_of(&self, id: &str) -> Option<&LogOptions> {
        match self.principal(id)?.space() {
            SpaceId::Registry(id) => {
                self.registry(id.as_str()).map(|registry| &registry.attributes.log_options)
            }
            SpaceId::Broker(id) => self.broker(id.as_str()).map(|broker| &broker.attributes.log_options),
        }
    }

    /// The operation with this ID, unless it has expired or was evicted (U-D6).
    pub fn operation(&self, id: &OperationId) -> Option<&Arc<Operation>> {
        self.operations.get(id.as_str())
    }

    /// The token with this ID.
    pub fn token(&self, id: &TokenId) -> Option<&Arc<ApiToken>> {
        self.tokens.get(id)
    }

    /// The token whose secret has this hash.
    pub fn token_by_hash(&self, hash: &TokenHash) -> Option<&Arc<ApiToken>> {
        self.tokens.get(self.index.tokens_by_hash.get(hash)?)
    }

    /// When a device was last seen; `None` if never.
    pub fn monitoring(&self, device: &DeviceId) -> Option<MonitoringRecord> {
        self.devices.activity(device).map(|activity| activity.record())
    }

    /// Every registry, sorted by ID.
    pub fn all_registries(&self) -> impl Iterator<Item = &Arc<Registry>> {
        self.registries.values()
    }

    /// Every broker, sorted by ID.
    pub fn all_brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// The number of registries, devices and brokers, as quotas count them: devices include applications.
    pub fn counts(&self) -> (usize, usize, usize) {
        (self.registries.len(), self.devices.len(), self.brokers.len())
    }

    /// How many devices a registry has, without applications.
    pub fn device_count(&self, registry: &RegistryId) -> u64 {
        self.index.device_counts.get(registry).copied().unwrap_or_default() - self.application_count(registry)
    }

    /// Looks up a registry by name in a folder. An empty name never matches.
    pub fn registry_by_name(&self, folder: &FolderId, name: &str) -> Option<&Arc<Registry>> {
        self.registry(self.named(NameScope::Registries(folder.clone()), name)?)
    }

    /// Looks up a device by name in a registry. An empty name never matches.
    pub fn device_by_name(&self, registry: &RegistryId, name: &str) -> Option<&Arc<Device>> {
        self.index.devices_by_name.get(DevicesByName::name_key(registry.as_str(), name))
    }

    /// The devices of a registry that have no name, by ID. Visits at most one other device.
    pub fn unnamed_devices<'a>(
        &'a self,
        registry: &RegistryId,
    ) -> impl Iterator<Item = &'a Arc<Device>> + use<'a> {
        self.index.devices_by_name.of(registry.as_str()).take_while(|device| device.name.is_empty())
    }

    /// Looks up a broker by name in a folder. An empty name never matches.
    pub fn broker_by_name(&self, folder: &FolderId, name: &str) -> Option<&Arc<Broker>> {
        self.broker(self.named(NameScope::Brokers(folder.clone()), name)?)
    }

    /// The IDs of all devices, registries, brokers and tokens that have this name. Scans all names: call this on a
    /// clone of the catalog, outside the lock.
    pub fn ids_named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let entities = self.index.names.iter().filter(move |((_, known), _)| known == name);
        let tokens = self.tokens.values().filter(move |token| !name.is_empty() && token.name == name);
        let devices = self.registries.keys().filter_map(move |registry| self.device_by_name(registry, name));
        entities
            .map(|(_, id)| id.as_str())
            .chain(devices.map(|device| device.id.as_str()))
            .chain(tokens.map(|token| token.id.as_str()))
    }

    fn named(&self, scope: NameScope, name: &str) -> Option<&SmolStr> {
        self.index.names.get(&(scope, SmolStr::new(name)))
    }

    /// The registries of a folder, by creation time then ID.
    pub fn registries_of_folder(&self, folder: &FolderId, page: &PageRequest) -> Page<Arc<Registry>> {
        list(&self.index.registries_by_folder, folder.as_str(), page, |id| self.registry(id))
    }

    /// The brokers of a folder, by creation time then ID.
    pub fn brokers_of_folder(&self, folder: &FolderId, page: &PageRequest) -> Page<Arc<Broker>> {
        list(&self.index.brokers_by_folder, folder.as_str(), page, |id| self.broker(id))
    }

    /// The devices of a registry, by creation time then ID.
    pub fn devices_of_registry(&self, registry: &RegistryId, page: &PageRequest) -> Page<Arc<Device>> {
        collect_page(listed(&self.index.devices_by_registry, registry.as_str(), page), page.size)
    }

    /// The devices of all registries of a folder, by creation time then ID.
    pub fn devices_of_folder(&self, folder: &FolderId, page: &PageRequest) -> Page<Arc<Device>> {
        // Devices are too numerous for a second index by folder, so merge the lists of the folder's registries.
        let registries = self.index.registries_by_folder.of(folder.as_str());
        let lists = registries.map(|(_, registry)| listed(&self.index.devices_by_registry, registry, page));
        collect_page(merge_by_key(lists, |&(at, id, _)| (at, id)), page.size)
    }

    /// The operations of a registry, device or broker, oldest first. They remain after the entity is deleted.
    pub fn operations_of(&self, owner: &Owner, page: &PageRequest) -> Page<Arc<Operation>> {
        collect_page(listed(&self.operations.by_entity, owner.id(), page), page.size)
    }

    /// All tokens, by creation time then ID.
    pub fn tokens(&self, page: &PageRequest) -> Page<Arc<ApiToken>> {
        list(&self.index.tokens_by_time, ALL, page, |id| self.tokens.get(id))
    }

    /// The certificates of an entity, in the order in which they were added.
    ///
    /// # Errors
    /// [`Rejection::NotFound`] if there is no such entity.
    pub fn certificates_of(&self, owner: &Owner) -> Result<&[Arc<Certificate>], Rejection> {
        self.check_exists(owner)?;
        Ok(self.credentials_of(owner).map(|held| &*held.certificates).unwrap_or_default())
    }

    /// The passwords of an entity, in the order in which they were added.
    ///
    /// # Errors
    /// [`Rejection::NotFound`] if there is no such entity.
    pub fn passwords_of(&self, owner: &Owner) -> Result<&[Password], Rejection> {
        self.check_exists(owner)?;
        Ok(self.credentials_of(owner).map(|held| &*held.passwords).unwrap_or_default())
    }

    /// The data stream export of a registry, if it has one.
    ///
    /// # Errors
    /// [`Rejection::NotFound`] if there is no such registry.
    pub fn export_of(&self, registry: &RegistryId) -> Result<Option<&Arc<Export>>, Rejection> {
        self.existing_registry(registry)?;
        let id = self.index.export_of_registry.get(registry);
        Ok(id.and_then(|id| self.exports.get(id)))
    }

    /// The entity that a certificate belongs to (U-A5).
    pub fn by_certificate(&self, digest: &CertificateDigest) -> Option<CertificateMatch> {
        let owner = self.index.certificates.get(digest)?;
        let principal = self.principal(owner.id())?;
        let certificates = &self.credentials_of(&owner)?.certificates;
        let certificate = certificates.iter().find(|certificate| certificate.digest == *digest)?;
        Some(CertificateMatch { principal, fingerprint: certificate.fingerprint.clone() })
    }

    /// Looks up an entity and its passwords by username (U-A7).
    pub fn login(&self, id: &str) -> Option<Login<'_>> {
        if let Some(DeviceRecord { device, credentials, .. }) = self.devices.record(id) {
            let principal =
                Principal::Device { device: device.id.clone(), registry: device.registry_id.clone() };
            return Some(Login { principal, passwords: &credentials.passwords });
        }
        let principal = self.principal(id)?;
        let held = self.credentials_of(&owner_of(&principal));
        let passwords = held.map(|held| &*held.passwords).unwrap_or_default();
        Some(Login { principal, passwords })
    }

    /// Whether a principal may have sessions now.
    ///
    /// # Errors
    /// [`Refused`] with the reason.
    pub fn admits(&self, principal: &Principal) -> Result<(), Refused> {
        let registry = match principal {
            Principal::Broker(id) => {
                return self.brokers.get(id).map(|_| ()).ok_or(Refused::Deleted);
            }
            Principal::Device { device, registry } => {
                let device = self.device_of_registry(registry, device.as_str()).ok_or(Refused::Deleted)?;
                if device.is_disabled {
                    return Err(Refused::DeviceDisabled);
                }
                registry
            }
            Principal::Registry(id) => id,
        };
        match self.registries.get(registry).map(|registry| registry.status) {
            Some(RegistryStatus::Active) => Ok(()),
            Some(RegistryStatus::Disabled) => Err(Refused::RegistryDisabled),
            None => Err(Refused::Deleted),
        }
    }

    /// The device with this ID.
    ///
    /// # Errors
    /// [`Rejection::NotFound`].
    pub fn require_device(&self, id: &str) -> Result<&Arc<Device>, Rejection> {
        self.device(id).ok_or_else(|| not_found(Resource::Device, id))
    }

    /// The registry with this ID.
    ///
    /// # Errors
    /// [`Rejection::NotFound`].
    pub fn require_registry(&self, id: &str) -> Result<&Arc<Registry>, Rejection> {
        self.registry(id).ok_or_else(|| not_found(Resource::Registry, id))
    }

    /// The broker with this ID.
    ///
    /// # Errors
    /// [`Rejection::NotFound`].
    pub fn require_broker(&self, id: &str) -> Result<&Arc<Broker>, Rejection> {
        self.broker(id).ok_or_else(|| not_found(Resource::Broker, id))
    }
}

/// The entity of a principal, as the owner of its credentials.
pub(in crate::domain::catalog) fn owner_of(principal: &Principal) -> Owner {
    match principal {
        Principal::Registry(id) => Owner::Registry(id.clone()),
        Principal::Device { device, .. } => Owner::Device(device.clone()),
        Principal::Broker(id) => Owner::Broker(id.clone()),
    }
}

/// One page of the resources of `container`, after the token's position.
fn list<'a, T: 'a>(
    listing: &'a Listing,
    container: &str,
    page: &PageRequest,
    get: impl Fn(&'a str) -> Option<&'a Arc<T>>,
) -> Page<Arc<T>> {
    collect_page(
        listing.page(container, page).filter_map(|(at, id)| Some((at, id.as_str(), get(id)?))),
        page.size,
    )
}

fn collect_page<'a, T: 'a>(
    mut resources: impl Iterator<Item = (Timestamp, &'a str, &'a Arc<T>)>,
    size: usize,
) -> Page<Arc<T>> {
    let mut items = Vec::new();
    let mut last = None;
    for (at, id, resource) in resources.by_ref().take(size) {
        items.push(Arc::clone(resource));
        last = Some((at, id));
    }
    let more = resources.next().is_some();
    let next = last.filter(|_| more).map(|(at, id)| PageToken::new(at, id));
    Page { items, next }
}

/// The records from the start of the requested page to the end of the container, with their times and IDs.
fn listed<'a, O: RecordOrder>(
    index: &'a RecordIndex<O>,
    container: &str,
    page: &PageRequest,
) -> impl Iterator<Item = (Timestamp, &'a str, &'a Arc<O::Record>)> + use<'a, O> {
    let after = page.after.as_ref().map(|token| (token.created_at, token.id.as_str()));
    index.starting(container, after.map_or(Bound::Unbounded, Bound::Excluded)).map(|record| {
        let (_, at, id) = O::key(record);
        (at, id, record)
    })
}
