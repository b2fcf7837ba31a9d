//! Creates, updates and deletes registries and their data stream exports.

use std::collections::BTreeSet;
use std::sync::Arc;

use smol_str::SmolStr;

use super::operation::{OperationMetadata, OperationResponse};
use super::space_settings::SpaceSettingsPatch;
use crate::domain::catalog::command::{CreateRegistry, NewExport, UpdateRegistry};
use crate::domain::catalog::entity::{Export, Owner, Registry, RegistryStatus, Resource, SpaceAttributes};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::resources::space_settings::SpaceSettings;
use crate::domain::catalog::state::{Catalog, NameScope, not_found};
use crate::domain::id::{ExportId, RegistryId};
use crate::domain::log_options::LogOptions;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::timestamp::Timestamp;

/// The result of an API change, from which its operation record is built.
pub(in crate::domain::catalog) type Changed = Result<(OperationMetadata, OperationResponse), Rejection>;

impl Catalog {
    pub(in crate::domain::catalog) fn create_registry(
        &mut self,
        at: Timestamp,
        input: CreateRegistry,
        events: &mut Vec<Event>,
    ) -> Changed {
        let id = input.id;
        self.check_id_is_free(id.as_str())?;
        check_count(self.registries.len(), self.limits.registries_max, Limit::Registries)?;
        self.check_name_is_free(NameScope::Registries(input.folder_id.clone()), &input.name, id.as_str())?;
        self.check_new_credentials(&input.credentials)?;

        let log_options = input.log_options.unwrap_or_else(|| LogOptions::default_for(&input.folder_id));
        let registry = Arc::new(Registry {
            id: id.clone(),
            attributes: SpaceAttributes {
                name: input.name,
                description: input.description,
                labels: input.labels,
                log_options,
                sessions: SpaceSettings::with_expiry(input.session_expiry_s).patched(&input.settings),
                ..SpaceAttributes::new(input.folder_id, at)
            },
            status: RegistryStatus::Active,
        });
        self.insert_registry(&registry);
        self.insert_new_credentials(&Owner::Registry(id.clone()), at, input.credentials);
        events.push(Event::SpaceCreated { space: SpaceId::Registry(id.clone()) });
        Ok((OperationMetadata::CreateRegistry { id }, OperationResponse::Registry(registry)))
    }

    /// Inserts a new registry into the table and its indices.
    pub(in crate::domain::catalog) fn insert_registry(&mut self, registry: &Arc<Registry>) {
        self.index.add_space(&SpaceId::Registry(registry.id.clone()), &registry.attributes);
        self.registries.insert(registry.id.clone(), Arc::clone(registry));
    }

    /// Undoes [`Self::insert_registry`].
    pub(super) fn take_out_registry(&mut self, registry: &Registry) {
        self.index.remove_space(&SpaceId::Registry(registry.id.clone()), &registry.attributes);
        self.registries.remove(&registry.id);
    }

    pub(in crate::domain::catalog) fn update_registry(
        &mut self,
        at: Timestamp,
        input: UpdateRegistry,
        events: &mut Vec<Event>,
    ) -> Changed {
        let mut registry = Registry::clone(self.existing_registry(&input.id)?);
        let scope = NameScope::Registries(registry.attributes.folder_id.clone());
        let (id, log_options) = (input.id.as_str(), input.log_options.as_ref());
        let sessions = registry.attributes.sessions.clone();
        self.check_strict_topics(&input.id, input.attributes.sessions.strict_topics, None)?;
        self.check_expiry_settings(&input.id, &input.attributes.sessions)?;
        self.patch_attributes(id, scope, &mut registry.attributes, input.attributes, log_options)?;
        registry.attributes.sessions.recent_messages.note_change(sessions.recent_messages.kept, at);
        let registry = Arc::new(registry);
        self.replace_registry_record(&registry);
        self.settings_changed(SpaceId::Registry(input.id.clone()), &sessions, events);
        Ok((OperationMetadata::UpdateRegistry { id: input.id }, OperationResponse::Registry(registry)))
    }

    /// Checks the certificate expiry settings that a new or existing registry would have after `patch`.
    pub(super) fn check_expiry_settings(
        &self,
        id: &RegistryId,
        patch: &SpaceSettingsPatch,
    ) -> Result<(), Rejection> {
        let present = self.registries.get(id).map(|it| it.attributes.sessions.clone()).unwrap_or_default();
        match present.patched(patch).disconnects_without_rejecting() {
            true => Err(Rejection::DisconnectNeedsRejection),
            false => Ok(()),
        }
    }

    pub(in crate::domain::catalog) fn delete_registry(
        &mut self,
        id: RegistryId,
        events: &mut Vec<Event>,
    ) -> Changed {
        let registry = Arc::clone(self.existing_registry(&id)?);
        if let Some(devices) = self.index.device_counts.get(&id).copied().filter(|count| *count > 0) {
            return Err(Rejection::RegistryNotEmpty { id, devices });
        }
        self.check_has_no_output(&SpaceId::Registry(id.clone()))?;
        self.check_has_no_identity_source(&SpaceId::Registry(id.clone()))?;
        self.remove_credentials(&Owner::Registry(id.clone()));
        if let Some(export_id) = self.index.export_of_registry.get(&id).cloned() {
            self.remove_export(&export_id);
        }
        self.remove_messages_of(&SpaceId::Registry(id.clone()));
        self.rules.remove(&id);
        self.index.labels.set_keys(&id, &BTreeSet::new());
        self.change_rollouts_of(&id, Vec::clear);
        self.forget_writers_of_registry(&id);
        self.provisioning.remove(&id);
        self.silence.watching.remove(&id);
        self.take_out_registry(&registry);
        let principal = Principal::Registry(id.clone());
        self.end_sessions_of(&principal, events);
        events.push(Event::EntityDeleted { principal });
        Ok((OperationMetadata::DeleteRegistry { id }, OperationResponse::Empty))
    }

    pub(in crate::domain::catalog) fn disable_registry(
        &mut self,
        id: RegistryId,
        events: &mut Vec<Event>,
    ) -> Changed {
        let (registry, changed) = self.set_registry_status(&id, RegistryStatus::Disabled)?;
        if changed {
            self.end_sessions_of_space(&SpaceId::Registry(id.clone()), events);
            events.push(Event::RegistryDisabled { id: id.clone() });
        }
        Ok((OperationMetadata::DisableRegistry { id }, OperationResponse::Registry(registry)))
    }

    pub(in crate::domain::catalog) fn enable_registry(&mut self, id: RegistryId) -> Changed {
        let (registry, _) = self.set_registry_status(&id, RegistryStatus::Active)?;
        Ok((OperationMetadata::EnableRegistry { id }, OperationResponse::Registry(registry)))
    }

    fn set_registry_status(
        &mut self,
        id: &RegistryId,
        status: RegistryStatus,
    ) -> Result<(Arc<Registry>, bool), Rejection> {
        let registry = self.existing_registry(id)?;
        if registry.status == status {
            return Ok((Arc::clone(registry), false));
        }
        let registry = Arc::new(Registry { status, ..Registry::clone(registry) });
        self.replace_registry_record(&registry);
        Ok((registry, true))
    }

    /// Stores a new version of a registry whose indices are up to date.
    pub(in crate::domain::catalog) fn replace_registry_record(&mut self, registry: &Arc<Registry>) {
        let before = self.registries.insert(registry.id.clone(), Arc::clone(registry));
        self.update_registry_timers(before.as_deref(), registry);
    }

    pub(in crate::domain::catalog) fn existing_registry(
        &self,
        id: &RegistryId,
    ) -> Result<&Arc<Registry>, Rejection> {
        self.registries.get(id).ok_or_else(|| not_found(Resource::Registry, id.as_str()))
    }

    pub(in crate::domain::catalog) fn add_export(
        &mut self,
        at: Timestamp,
        input: NewExport,
        events: &mut Vec<Event>,
    ) -> Changed {
        let folder_id = self.existing_registry(&input.registry_id)?.attributes.folder_id.clone();
        if self.index.export_of_registry.contains_key(&input.registry_id) {
            return Err(Rejection::ExportExists { registry: input.registry_id });
        }
        if self.exports.contains_key(&input.id) {
            let id = SmolStr::new(input.id.as_str());
            return Err(Rejection::IdTaken { resource: Resource::Export, id });
        }
        self.check_name_is_free(NameScope::Exports(folder_id), &input.name, input.id.as_str())?;
        let export = Arc::new(Export {
            id: input.id,
            name: input.name,
            registry_id: input.registry_id,
            mqtt_topic_filter: input.mqtt_topic_filter,
            database: input.database,
            stream: input.stream,
            service_account_id: input.service_account_id,
            created_at: at,
        });
        self.insert_export(&export);
        self.export_changed(&SpaceId::Registry(export.registry_id.clone()), events);
        let metadata = OperationMetadata::AddExport {
            registry_id: Box::new(export.registry_id.clone()),
            id: export.id.clone(),
        };
        Ok((metadata, OperationResponse::Export(export)))
    }

    /// Inserts a new export into the table and its indices. The registry must exist.
    pub(in crate::domain::catalog) fn insert_export(&mut self, export: &Arc<Export>) {
        if let Some(registry) = self.registries.get(&export.registry_id) {
            let scope = NameScope::Exports(registry.attributes.folder_id.clone());
            self.index.add_name(scope, &export.name, export.id.as_str());
        }
        self.index.export_of_registry.insert(export.registry_id.clone(), export.id.clone());
        self.exports.insert(export.id.clone(), Arc::clone(export));
    }

    pub(in crate::domain::catalog) fn delete_export(
        &mut self,
        registry_id: RegistryId,
        id: ExportId,
        events: &mut Vec<Event>,
    ) -> Changed {
        self.existing_registry(&registry_id)?;
        if self.index.export_of_registry.get(&registry_id) != Some(&id) {
            return Err(not_found(Resource::Export, id.as_str()));
        }
        self.remove_export(&id);
        self.export_changed(&SpaceId::Registry(registry_id.clone()), events);
        Ok((
            OperationMetadata::DeleteExport { registry_id: Box::new(registry_id), id },
            OperationResponse::Empty,
        ))
    }

    fn remove_export(&mut self, id: &ExportId) {
        let Some(export) = self.exports.remove(id) else { return };
        if let Some(registry) = self.registries.get(&export.registry_id) {
            self.index.remove_name(NameScope::Exports(registry.attributes.folder_id.clone()), &export.name);
        }
        self.index.export_of_registry.remove(&export.registry_id);
    }
}

/// Rejects an addition if `count` has reached `max`.
pub(in crate::domain::catalog) fn check_count(
    count: usize,
    max: Option<u64>,
    limit: Limit,
) -> Result<(), Rejection> {
    match max {
        Some(max) if count as u64 >= max => Err(Rejection::TooMany { limit, max }),
        _ => Ok(()),
    }
}
