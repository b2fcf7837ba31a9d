//! Keeps what a fleet file prunes, and gives it back when the file lists it again.

use std::sync::Arc;

use smol_str::SmolStr;

use super::pruned_table::{PrunedDevice, PrunedOwner};
use super::writer_table::WriterItem;
use crate::domain::catalog::entity::{Device, Owner};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::provisioning::provisioning_table::ProvisioningItem;
use crate::domain::catalog::resources::registries::Changed;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::{DeviceId, PasswordId};
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

/// The size of the stored messages that are kept of one device. An entry must fit into one item of a snapshot.
const MESSAGE_BYTES_MAX: usize = 1024 * 1024;
/// The most pruned passwords of one registry, device or broker. The oldest makes room.
const PASSWORDS_MAX: usize = 16;

impl Catalog {
    /// Deletes a device. It can come back, unless it was disabled outside a fleet file.
    pub(in crate::domain::catalog) fn prune_device(
        &mut self,
        at: Timestamp,
        id: DeviceId,
        events: &mut Vec<Event>,
    ) -> Changed {
        let is_kept = self.has(Gate::WRITERS) && !self.writers.is_disabled_outside(id.as_str());
        let device = self.devices.get(&id).filter(|_| is_kept);
        let pruned = device.and_then(|device| {
            let owner = Owner::Device(id.clone());
            let kept = self.with_pruned_passwords(&owner, at, |_| true)?;
            Some(PrunedOwner { device: Some(self.pruned_device(device)), ..kept })
        });
        let changed = self.delete_device(at, id, events)?;
        if let Some(pruned) = pruned {
            self.pruned.insert(Arc::new(pruned));
        }
        Ok(changed)
    }

    /// Whether a device has a twin or another stored message on its own topics.
    pub fn has_twin(&self, device: &Device) -> bool {
        self.messages.of_device(&device.registry_id, &device.id).next().is_some()
    }

    /// Keeps the passwords that a put is about to prune, and forgets those whose names it uses again.
    pub(in crate::domain::catalog) fn keep_pruned_passwords(
        &mut self,
        owner: &Owner,
        at: Timestamp,
        removed: &[PasswordId],
        is_added: impl Fn(&PasswordId) -> bool,
    ) {
        let is_reused =
            |it: &Arc<PrunedOwner>| it.passwords.iter().any(|(password, _)| is_added(&password.id));
        if !self.has(Gate::WRITERS)
            || removed.is_empty() && !self.pruned.get(owner.id()).is_some_and(is_reused)
        {
            return;
        }
        let Some(mut pruned) = self.with_pruned_passwords(owner, at, |id| removed.contains(id)) else {
            return;
        };
        pruned.passwords.retain(|(password, _)| !is_added(&password.id));
        match pruned.passwords.is_empty() {
            true => self.pruned.remove(owner.id()),
            false => self.pruned.insert(Arc::new(pruned)),
        }
    }

    /// The entry of an owner once the selected passwords are pruned too.
    fn with_pruned_passwords(
        &self,
        owner: &Owner,
        at: Timestamp,
        selects: impl Fn(&PasswordId) -> bool,
    ) -> Option<PrunedOwner> {
        let held = self.passwords_of(owner).ok()?;
        let earlier = self.pruned.get(owner.id()).into_iter().flat_map(|it| &it.passwords);
        let earlier = earlier.filter(|(password, _)| held.iter().all(|it| it.id != password.id));
        let mut passwords: Vec<_> = earlier.rev().take(PASSWORDS_MAX).cloned().collect();
        passwords.reverse();
        passwords.extend(held.iter().filter(|it| selects(&it.id)).map(|it| (it.clone(), at)));
        let folder = self.folder_of_id(owner.id())?.clone();
        Some(PrunedOwner { id: SmolStr::new(owner.id()), folder, at, passwords, device: None })
    }

    fn pruned_device(&self, device: &Arc<Device>) -> PrunedDevice {
        let held = self.certificates_of(&Owner::Device(device.id.clone())).unwrap_or_default();
        let provisioned = self.provisioned(&device.id).map(|it| it.certificate);
        let mut bytes = 0;
        let messages = self.messages.of_device(&device.registry_id, &device.id).filter(|it| {
            let size = it.topic.len() + it.payload.len() + it.properties.len();
            let fits = bytes + size <= MESSAGE_BYTES_MAX;
            bytes += if fits { size } else { 0 };
            fits
        });
        PrunedDevice {
            device: Arc::clone(device),
            writers: self.writers.parts_of(device.id.as_str()).to_vec(),
            certificates: held.iter().map(|it| it.digest).collect(),
            provisioned: held.iter().find(|it| Some(it.digest) == provisioned).cloned(),
            provisioning: self
                .provisioning
                .get(&device.registry_id)
                .map(|it| it.items_of(device))
                .unwrap_or_default(),
            messages: messages.collect(),
        }
    }

    /// Gives a device that a put has just created again what no put can state.
    pub(super) fn restore_pruned(&mut self, pruned: &PrunedOwner) {
        let Some(PrunedDevice { device, writers, provisioned, provisioning, messages, .. }) = &pruned.device
        else {
            return;
        };
        self.writers.insert(WriterItem::Parts(pruned.id.clone(), Arc::new(writers.clone())));
        if let Some(certificate) = provisioned.as_ref().filter(|it| self.by_certificate(&it.digest).is_none())
        {
            self.insert_certificate(&Owner::Device(device.id.clone()), Arc::clone(certificate));
        }
        if let Some(known) = self.provisioning.get_mut(&device.registry_id) {
            // The prune itself may have created the registry's records, in order to block this name.
            let own_name = ProvisioningItem::Name(device.name.clone(), Default::default());
            let unrecorded = (provisioning.is_empty() && !device.name.is_empty()).then_some(own_name);
            provisioning.iter().cloned().chain(unrecorded).for_each(|item| known.restore(item));
        }
        let space = SpaceId::Registry(device.registry_id.clone());
        for message in messages {
            self.change_messages(&space, |table| table.insert(&space, Arc::clone(message)));
        }
    }
}
