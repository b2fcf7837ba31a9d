//! Enforces folder quotas and the fairness rule for the resources that the catalog holds.

use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::state::Catalog;
use crate::domain::fairness::{
    Competitors, FolderQuotas, Holding, QuotaChanges, SharedResource, is_contended,
};
use crate::domain::id::{BrokerId, DeviceId, FolderId, RegistryId};
use crate::domain::principal::SpaceId;

/// The maximum number of folders with quotas.
const FOLDERS_WITH_QUOTAS_MAX: u64 = 10_000;

impl Catalog {
    /// The folder of a registry or broker.
    pub fn folder_of_space(&self, space: &SpaceId) -> Option<&FolderId> {
        match space {
            SpaceId::Registry(id) => self.registries.get(id).map(|it| &it.attributes.folder_id),
            SpaceId::Broker(id) => self.brokers.get(id).map(|it| &it.attributes.folder_id),
        }
    }

    /// The space of a device's registry.
    pub fn space_of_device(&self, device: &DeviceId) -> Option<SpaceId> {
        self.devices.get(device).map(|it| SpaceId::Registry(it.registry_id.clone()))
    }

    /// All registries and brokers with their folders.
    pub fn all_spaces(&self) -> impl Iterator<Item = (&FolderId, SpaceId)> {
        let registries =
            self.registries.values().map(|it| (&it.attributes.folder_id, SpaceId::Registry(it.id.clone())));
        registries
            .chain(self.brokers.values().map(|it| (&it.attributes.folder_id, SpaceId::Broker(it.id.clone()))))
    }

    /// The registries and brokers of a folder.
    pub fn spaces_in(&self, folder: &FolderId) -> impl Iterator<Item = SpaceId> {
        let registries = self.index.registries_by_folder.of(folder.as_str());
        let brokers = self.index.brokers_by_folder.of(folder.as_str());
        registries
            .map(|(_, id)| SpaceId::Registry(RegistryId::new(id)))
            .chain(brokers.map(|(_, id)| SpaceId::Broker(BrokerId::new(id))))
    }

    /// Whether other spaces exist in this folder and in other folders.
    pub fn competitors(&self, folder: &FolderId) -> Competitors {
        let listings = [&self.index.registries_by_folder, &self.index.brokers_by_folder];
        Competitors {
            in_folder: self.spaces_in(folder).nth(1).is_some(),
            in_other_folders: listings.iter().any(|listing| listing.has_other_than(folder.as_str())),
        }
    }

    /// The folders that have quotas.
    pub fn folder_quotas(&self) -> impl Iterator<Item = (&FolderId, &FolderQuotas)> {
        self.usage.quotas.iter()
    }

    /// A folder's quota for one resource.
    pub fn folder_quota(&self, folder: &FolderId, resource: SharedResource) -> Option<u64> {
        self.usage.quotas.get(folder)?.get(&resource).copied()
    }

    /// How much of a resource a space uses. Queues count as 0, because only their partitions know their size.
    pub fn used_by(&self, space: &SpaceId, resource: SharedResource) -> u64 {
        match resource {
            SharedResource::StoredBytes => {
                self.usage.stored_bytes.of_space(space)
                    + self.revocations.usage().of_space(space)
                    + self.alarm_bytes(|it| it.of_space(space))
            }
            SharedResource::QueueBytes => 0,
            SharedResource::CommandBytes => self.usage.pending_command_bytes.of_space(space),
            SharedResource::Outputs => self.outputs_of(space).count() as u64,
            SharedResource::Connections => self.sessions_of_space_count(space),
            SharedResource::PersistentSessions => self.persistent_sessions_of_space_count(space),
        }
    }

    /// How much of a resource a space and its folder use.
    pub fn holding(&self, folder: &FolderId, space: &SpaceId, resource: SharedResource) -> Holding {
        match resource {
            SharedResource::StoredBytes => Holding {
                space: self.used_by(space, resource),
                folder: self.usage.stored_bytes.of_folder(folder)
                    + self.revocations.usage().of_folder(folder)
                    + self.alarm_bytes(|it| it.of_folder(folder)),
            },
            SharedResource::CommandBytes => self.usage.pending_command_bytes.holding(folder, space),
            _ => Holding {
                space: self.used_by(space, resource),
                folder: self.spaces_in(folder).map(|it| self.used_by(&it, resource)).sum(),
            },
        }
    }

    /// The total use and the cluster-wide quota of a resource. `None` if nodes limit the resource instead.
    pub fn total_and_limit(&self, resource: SharedResource) -> Option<(u64, u64)> {
        match resource {
            SharedResource::StoredBytes => Some((self.messages.bytes, self.limits.permanent_bytes_max)),
            SharedResource::CommandBytes => Some((self.mailboxes.open.bytes, self.limits.command_bytes_max)),
            SharedResource::Outputs => Some((self.outputs.by_id.len() as u64, self.limits.outputs_max)),
            SharedResource::QueueBytes | SharedResource::Connections | SharedResource::PersistentSessions => {
                None
            }
        }
    }

    /// Whether the quotas and the fair share allow the stored messages of a space to grow by `bytes`.
    pub fn has_room_for_messages(&self, space: &SpaceId, bytes: u64) -> bool {
        self.messages.bytes + bytes <= self.limits.permanent_bytes_max
            && self.check_share(space, SharedResource::StoredBytes, bytes).is_ok()
    }

    /// Checks that a space may take `growth` more of a resource. A change that adds nothing always passes, so a user
    /// above a limit can still replace and delete.
    pub(in crate::domain::catalog) fn check_share(
        &self,
        space: &SpaceId,
        resource: SharedResource,
        growth: u64,
    ) -> Result<(), Rejection> {
        if growth == 0 || !self.has(Gate::FAIR_SHARES) {
            return Ok(());
        }
        let contended =
            self.total_and_limit(resource).filter(|(total, max)| is_contended(total + growth, *max));
        if contended.is_none() && self.usage.quotas.is_empty() {
            return Ok(());
        }
        let Some(folder) = self.folder_of_space(space) else { return Ok(()) };
        let holding = || self.holding(folder, space, resource).plus(growth);
        if let Some(max) = self.folder_quota(folder, resource)
            && holding().folder > max
        {
            return Err(Rejection::TooMany { limit: Limit::FolderQuota(resource), max });
        }
        if let Some((total, max)) = contended
            && max.saturating_sub(total + growth) < self.competitors(folder).reserve(holding())
        {
            return Err(Rejection::TooMany { limit: Limit::FairShare(resource), max });
        }
        Ok(())
    }

    pub(in crate::domain::catalog) fn change_quotas(
        &mut self,
        folder: FolderId,
        changes: QuotaChanges,
    ) -> Result<(), Rejection> {
        let mut quotas = self.usage.quotas.get(&folder).cloned().unwrap_or_default();
        let is_new = quotas.is_empty();
        for (resource, quota) in changes {
            match quota {
                Some(quota) => quotas.insert(resource, quota),
                None => quotas.remove(&resource),
            };
        }
        if quotas.is_empty() {
            self.usage.quotas.remove(&folder);
        } else if is_new && self.usage.quotas.len() as u64 >= FOLDERS_WITH_QUOTAS_MAX {
            return Err(Rejection::TooMany { limit: Limit::FoldersWithQuotas, max: FOLDERS_WITH_QUOTAS_MAX });
        } else {
            self.usage.quotas.insert(folder, quotas);
        }
        Ok(())
    }
}
