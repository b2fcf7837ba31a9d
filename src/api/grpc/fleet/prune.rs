//! Decides what `prune` removes: only kinds of items that the file lists, so that a file with a registry's outputs does
//! not delete its devices.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use rookery_engine::domain::catalog::{Catalog, Device, PageRequest, PrunableKind, Put, PutEntity};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::principal::SpaceId;
use rookery_proto::rookery::fleet::v1 as pb;
use smol_str::SmolStr;

/// The registries, brokers and devices that a call has applied.
#[derive(Default)]
pub(super) struct ListedItems {
    /// By the ID of the registry or broker.
    scopes: HashMap<SmolStr, Option<pb::PruneScope>>,
    /// The registries of `devices`.
    with_devices: HashSet<RegistryId>,
    devices: HashSet<SmolStr>,
}

impl ListedItems {
    /// Records an applied object.
    pub fn add(
        &mut self,
        entity: &PutEntity,
        id: &SmolStr,
        scope: Option<pb::PruneScope>,
        catalog: &Catalog,
    ) {
        if matches!(entity, PutEntity::Device { .. }) {
            self.devices.insert(id.clone());
            self.with_devices.extend(catalog.device(id).map(|it| it.registry_id.clone()));
        } else {
            self.scopes.insert(id.clone(), scope);
        }
    }

    /// Whether the file lists all outputs of a space; `None` if the caller has not said.
    pub fn lists_outputs(&self, space: &SpaceId) -> Option<bool> {
        Some(self.scopes.get(space.as_str())?.as_ref()?.outputs)
    }

    /// The unlisted devices of the registries whose devices the file lists. Visits every device of those.
    pub fn surplus_devices(&self, catalog: &Catalog) -> Vec<Arc<Device>> {
        let all = PageRequest::first(usize::MAX);
        let registries = self.scopes.iter().filter_map(|(id, scope)| {
            let id = &catalog.registry(id)?.id;
            scope.map_or_else(|| self.with_devices.contains(id), |it| it.devices).then_some(id)
        });
        let devices = registries.flat_map(|registry| catalog.devices_of_registry(registry, &all).items);
        // Keep devices that a CA, an issuer or an authenticator created, because fleet files do not list them.
        let is_provisioned = |device: &Device| {
            catalog.provisioned(&device.id).is_some_and(|it| it.is_created)
                || catalog.external_owner(&device.id).is_some_and(|it| it.is_created)
        };
        devices.filter(|it| !self.devices.contains(it.id.as_str()) && !is_provisioned(it)).collect()
    }
}

/// Limits a pruning put to the kinds of credentials that its object lists.
pub(super) fn limit_credentials(put: &mut Put, scope: Option<pb::PruneScope>, omits_passwords: bool) {
    let (is_device, credentials) = (matches!(put.entity, PutEntity::Device { .. }), &mut put.credentials);
    let (certificates, passwords) = match scope {
        _ if !credentials.is_all => return,
        Some(scope) => (scope.certificates, scope.passwords),
        None if is_device => (true, true),
        None => (!credentials.certificates.is_empty(), !credentials.passwords.is_empty()),
    };
    match (certificates, passwords && !omits_passwords) {
        (true, true) => {}
        (true, false) => credentials.kept_kind = Some(PrunableKind::Passwords),
        (false, true) => credentials.kept_kind = Some(PrunableKind::Certificates),
        (false, false) => credentials.is_all = false,
    }
}
