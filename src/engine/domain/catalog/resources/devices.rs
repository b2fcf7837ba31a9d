//! Creates, updates and deletes devices.

use std::sync::Arc;

use super::operation::{OperationMetadata, OperationResponse};
use super::registries::{Changed, check_count};
use crate::domain::alarm::event::AlarmClearReason;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::command::{AttributesPatch, CreateDevice, UpdateDevice};
use crate::domain::catalog::entity::{Device, Owner, Resource, TopicAliases};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::fleet_files::file_id::FileId;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::id::DeviceId;
use crate::domain::lifecycle::LifecycleKind;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::CloseCause;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    pub(in crate::domain::catalog) fn create_device(
        &mut self,
        at: Timestamp,
        input: CreateDevice,
        events: &mut Vec<Event>,
    ) -> Changed {
        let id = input.id;
        self.existing_registry(&input.registry_id)?;
        self.check_id_is_free(id.as_str())?;
        check_count(self.devices.len(), self.limits.devices_max, Limit::Devices)?;
        self.check_device_name_is_free(&input.registry_id, &input.name, id.as_str())?;
        let topic_aliases = self.check_aliases(&input.registry_id, &id, &input.topic_aliases)?;
        self.check_new_credentials(&input.credentials)?;

        let device = Arc::new(Device {
            id: id.clone(),
            registry_id: input.registry_id,
            created_at: at,
            name: input.name,
            description: input.description.as_str().into(),
            labels: input.labels,
            topic_aliases,
            is_disabled: false,
            device_type: input.device_type,
            file: FileId::NONE,
        });
        device.check_may_have_its_aliases()?;
        self.insert_device(&device);
        self.forget_predecessor(&device);
        self.pruned.remove_namesakes(&device);
        self.insert_new_credentials(&Owner::Device(id.clone()), at, input.credentials);
        events.push(Event::NamesChanged { registry: device.registry_id.clone() });
        self.note_lifecycle((&device.registry_id, &id), LifecycleKind::Created, Some(at), None, events);
        Ok((OperationMetadata::CreateDevice { id }, OperationResponse::Device(device.into())))
    }

    pub(in crate::domain::catalog) fn create_disabled_device(
        &mut self,
        at: Timestamp,
        input: CreateDevice,
        events: &mut Vec<Event>,
    ) -> Changed {
        let id = input.id.clone();
        let (metadata, _) = self.create_device(at, input, events)?;
        let disabling = UpdateDevice {
            id,
            attributes: AttributesPatch::default(),
            topic_aliases: None,
            disabled: Some(true),
        };
        Ok((metadata, self.update_device(disabling, events)?.1))
    }

    /// Inserts a device into the table and its indices. The registry must exist. An earlier version of the device must
    /// have gone through [`Self::unindex_device`], and passes on its credentials and activity.
    pub(in crate::domain::catalog) fn insert_device(&mut self, device: &Arc<Device>) {
        let registry_id = &device.registry_id;
        self.replace_aliases(registry_id, &device.id, &TopicAliases::new(), &device.topic_aliases);
        self.count_device(device);
        self.store_device(None, device);
    }

    /// Stores a device, or a new version of a device whose old name was removed from the index.
    fn store_device(&mut self, before: Option<&Device>, device: &Arc<Device>) {
        self.index.devices_by_name.insert(device);
        self.index.devices_by_registry.insert(device);
        self.devices.store(device);
        self.index.labels.replace(before, Some(device));
        self.recount_expiry(before, device);
    }

    /// Removes a device from all indices and counts, but not from the table.
    pub(super) fn unindex_device(&mut self, device: &Device) {
        let registry_id = &device.registry_id;
        self.replace_aliases(registry_id, &device.id, &device.topic_aliases, &TopicAliases::new());
        self.index.devices_by_name.remove_record(device);
        self.index.devices_by_registry.remove_record(device);
        self.uncount_device(device);
        self.uncount_expiry(device);
        self.index.labels.replace(Some(device), None);
    }

    /// As [`Self::update_device`]. The labels that the update writes stop being copies of claims.
    pub(in crate::domain::catalog) fn update_device_by_operator(
        &mut self,
        input: UpdateDevice,
        events: &mut Vec<Event>,
    ) -> Changed {
        let before = Arc::clone(self.existing_device(&input.id)?);
        let patch = &input.attributes;
        let is_written = |key: &str| patch.labels.is_some() || patch.entries.labels.contains_key(key);
        // The update below reports an error in the order of its own checks.
        let labels = patch.new_labels(&before.labels).ok().flatten();
        let ending = labels.map(|after| self.ending_copies(&before, &after, is_written)).unwrap_or_default();
        let changed = self.update_device(input, events)?;
        self.end_copies(&before, &ending, events);
        Ok(changed)
    }

    pub(in crate::domain::catalog) fn update_device(
        &mut self,
        input: UpdateDevice,
        events: &mut Vec<Event>,
    ) -> Changed {
        let before = Arc::clone(self.existing_device(&input.id)?);
        let mut device = Device::clone(&before);
        let registry_id = device.registry_id.clone();
        let patch = input.attributes;
        if let Some(name) = &patch.name {
            self.check_device_name_is_free(&registry_id, name, input.id.as_str())?;
        }
        let labels = patch.new_labels(&device.labels)?;
        let topic_aliases = match patch.new_aliases(input.topic_aliases.as_ref(), &device.topic_aliases) {
            Some(aliases) => Some(self.check_aliases(&registry_id, &input.id, &aliases)?),
            None => None,
        };

        if topic_aliases.as_ref().is_some_and(|aliases| !aliases.is_empty()) {
            device.require_own_topics("topic aliases")?;
        }
        if let Some(name) = patch.name {
            self.index.devices_by_name.remove_record(&before);
            device.name = name;
        }
        if let Some(description) = patch.description {
            device.description = description.as_str().into();
        }
        if let Some(labels) = labels {
            device.labels = labels;
        }
        if let Some(topic_aliases) = topic_aliases.filter(|new| *new != device.topic_aliases) {
            self.replace_aliases(&registry_id, &input.id, &device.topic_aliases, &topic_aliases);
            device.topic_aliases = topic_aliases;
            events.push(Event::NamesChanged { registry: registry_id });
        }
        device.is_disabled = input.disabled.unwrap_or(device.is_disabled);
        self.traits_changed(&before, &device, events);
        self.update_device_timer(&before, &device);
        let device = Arc::new(device);
        self.store_device(Some(&before), &device);
        if device != before {
            self.note_lifecycle(
                (&device.registry_id, &device.id),
                LifecycleKind::Updated,
                None,
                None,
                events,
            );
        }
        self.device_access_changed(&before, &device, events);
        Ok((OperationMetadata::UpdateDevice { id: input.id }, OperationResponse::Device(device.into())))
    }

    /// Disconnects a disabled device, and clears its alarms. Otherwise requests a review of its alarms and, if its
    /// aliases changed, retries the assignment of waiting commands.
    pub(super) fn device_access_changed(
        &mut self,
        before: &Device,
        device: &Device,
        events: &mut Vec<Event>,
    ) {
        self.review_changed_device(before, device);
        if device.is_disabled {
            self.retire_certificates(device);
            self.clear_alarms_of(device, AlarmClearReason::DeviceDisabled, events);
            let principal =
                Principal::Device { device: device.id.clone(), registry: device.registry_id.clone() };
            for id in self.sessions.of_entity(&principal) {
                self.end_session(id, CloseCause::Revoked, None, events);
            }
        } else if before.topic_aliases != device.topic_aliases {
            self.hand_over(&device.id, None, events);
        }
    }

    pub(in crate::domain::catalog) fn delete_device(
        &mut self,
        at: Timestamp,
        id: DeviceId,
        events: &mut Vec<Event>,
    ) -> Changed {
        let device = Arc::clone(self.existing_device(&id)?);
        let registry_id = device.registry_id.clone();
        self.block_device(&device);
        self.end_bulk_commands_of(&device, at);
        self.change_commands_of(&id, |mailboxes| mailboxes.remove_device(&id));
        self.remove_credentials(&Owner::Device(id.clone()));
        let space = SpaceId::Registry(registry_id.clone());
        self.change_messages(&space, |messages| messages.remove_device(&registry_id, &id));
        self.silence.remove_mark(&registry_id, &id);
        self.clear_alarms_of(&device, AlarmClearReason::DeviceDeleted, events);
        self.remove_mutes_of(&registry_id, &id);
        let principal = Principal::Device { device: id.clone(), registry: registry_id.clone() };
        self.end_sessions_of(&principal, events);
        self.note_lifecycle((&registry_id, &id), LifecycleKind::Deleted, None, None, events);
        self.unindex_device(&device);
        self.devices.remove(&id);
        self.writers.remove(id.as_str());
        self.pruned.remove_namesakes(&device);
        events.push(Event::EntityDeleted { principal });
        events.push(Event::NamesChanged { registry: registry_id });
        Ok((OperationMetadata::DeleteDevice { id }, OperationResponse::Empty))
    }

    pub(in crate::domain::catalog) fn existing_device(
        &self,
        id: &DeviceId,
    ) -> Result<&Arc<Device>, Rejection> {
        self.devices.get(id).ok_or_else(|| not_found(Resource::Device, id.as_str()))
    }
}
