//! Plans and applies a [`Put`] for each kind of entity.

use std::sync::Arc;

use smol_str::SmolStr;

use super::credentials::CredentialsPlan;
use crate::domain::authority::Authority;
use crate::domain::catalog::entity::{
    Broker, Device, Owner, Registry, RegistryStatus, Resource, SpaceAttributes, TopicAliases,
};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::fleet_files::file_id::FileId;
use crate::domain::catalog::fleet_files::stated_settings::log_text;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::operation::{OperationMetadata, OperationResponse};
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::resources::put_command::{Put, PutAttributes, PutEntity, RegistryReference};
use crate::domain::catalog::resources::put_result::{Difference, PutChange, PutResult};
use crate::domain::catalog::resources::registries::check_count;
use crate::domain::catalog::resources::space_settings::{SpaceSettings, SpaceSettingsPatch};
use crate::domain::catalog::state::{Catalog, NameScope, not_found};
use crate::domain::device_type::DeviceType;
use crate::domain::id::{BrokerId, DeviceId, FolderId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::lifecycle::LifecycleKind;
use crate::domain::log_options::LogOptions;
use crate::domain::principal::SpaceId;
use crate::domain::queue::WEEK_S;
use crate::domain::rights::Rules;
use crate::domain::rule::Rule;
use crate::domain::timestamp::Timestamp;

/// An entity before the change (`None` if it is new) and after the change.
#[derive(Debug)]
enum Entity {
    Registry(Option<Arc<Registry>>, Arc<Registry>),
    Device(Option<Arc<Device>>, Arc<Device>),
    Broker(Option<Arc<Broker>>, Arc<Broker>),
}

/// The validated changes of a [`Put`].
#[derive(Debug)]
pub struct PutPlan {
    entity: Entity,
    credentials: CredentialsPlan,
    /// A registry's new topic rules, if they differ.
    rules: Option<Rules>,
    /// A registry's new CAs, if they differ.
    authorities: Option<Vec<Authority>>,
    /// The keys of a device's labels that stop being copies of claims.
    ending_copies: Vec<SmolStr>,
    result: PutResult,
}

impl PutPlan {
    /// Whether the entity already matches the fleet file.
    pub fn is_unchanged(&self) -> bool {
        self.result.change == PutChange::Unchanged
    }

    pub fn into_result(self) -> PutResult {
        self.result
    }
}

impl Entity {
    fn owner(&self) -> Owner {
        match self {
            Self::Registry(_, registry) => Owner::Registry(registry.id.clone()),
            Self::Device(_, device) => Owner::Device(device.id.clone()),
            Self::Broker(_, broker) => Owner::Broker(broker.id.clone()),
        }
    }

    fn is_new(&self) -> bool {
        matches!(self, Self::Registry(None, _) | Self::Device(None, _) | Self::Broker(None, _))
    }
}

impl Catalog {
    /// Computes the changes that a [`Put`] would make to the current state.
    ///
    /// # Errors
    /// [`Rejection`], the same as if the command were applied.
    pub fn plan_put(&self, put: &Put) -> Result<PutPlan, Rejection> {
        let mut found = Vec::new();
        let attributes = &put.attributes;
        let entity = match &put.entity {
            PutEntity::Registry { folder_id, disabled, log_options, .. } => {
                self.plan_registry(put.at, attributes, folder_id, *disabled, log_options.as_ref(), &mut found)
            }
            PutEntity::Device { registry, device_type, topic_aliases, disabled } => {
                let settings = (*device_type, topic_aliases.as_ref(), *disabled);
                self.plan_device(put.at, attributes, registry, settings, &mut found)
            }
            PutEntity::Broker { folder_id, log_options, retained } => {
                self.plan_broker(put.at, attributes, folder_id, log_options.as_ref(), *retained, &mut found)
            }
        }?;
        let owner = entity.owner();
        let credentials = self.plan_credentials(&owner, &put.credentials, &mut found)?;
        let rules = match (&put.entity, &owner) {
            (PutEntity::Registry { rules: Some(rules), .. }, Owner::Registry(id)) => {
                self.plan_rules(id, rules, &mut found)?
            }
            _ => None,
        };
        if let Owner::Registry(id) = &owner {
            self.check_strict_topics(id, attributes.sessions.strict_topics, rules.as_ref())?;
            self.check_expiry_settings(id, &attributes.sessions)?;
        }
        let authorities = match (&put.entity, &owner) {
            (PutEntity::Registry { authorities: Some(wanted), .. }, Owner::Registry(id)) => {
                self.plan_authorities(id, wanted, &mut found)?
            }
            _ => None,
        };
        let ending_copies = match (&entity, &attributes.labels) {
            (Entity::Device(Some(before), after), Some(_)) => {
                self.plan_copies(before, &after.labels, &attributes.kept_labels, &mut found)
            }
            _ => Vec::new(),
        };
        let change = match (entity.is_new(), found.is_empty()) {
            (true, _) => PutChange::Created,
            (false, true) => PutChange::Unchanged,
            (false, false) => PutChange::Updated,
        };
        let result = PutResult { id: owner.id().into(), change, differences: found };
        Ok(PutPlan { entity, credentials, rules, authorities, ending_copies, result })
    }

    /// Plans a [`Put`], applies the changes, and records an operation.
    pub(in crate::domain::catalog) fn put(
        &mut self,
        put: Put,
        events: &mut Vec<Event>,
    ) -> Result<PutResult, Rejection> {
        let PutPlan { entity, credentials, rules, authorities, ending_copies, result } =
            self.plan_put(&put)?;
        if result.change == PutChange::Unchanged {
            return Ok(result);
        }
        if self.operation(&put.operation_id).is_some() {
            let id = put.operation_id.as_str().into();
            return Err(Rejection::IdTaken { resource: Resource::Operation, id });
        }
        let owner = entity.owner();
        let removal = self.removal_by_put(&owner, &result);
        let (metadata, response) = match entity {
            Entity::Registry(before, registry) => self.replace_registry(before.as_deref(), registry, events),
            Entity::Device(before, device) => {
                self.end_copies(&device, &ending_copies, events);
                self.replace_device(before.as_deref(), device, put.at, events)
            }
            Entity::Broker(before, broker) => self.replace_broker(before.as_deref(), broker, events),
        };
        self.put_planned_credentials(&owner, put.at, credentials, events);
        if let (Some(rules), Owner::Registry(id)) = (rules, &owner) {
            self.replace_rules(id, rules, events);
        }
        if let (Some(authorities), Owner::Registry(id)) = (authorities, &owner) {
            self.provisioning.replace(id, authorities);
        }
        let response = response.with_removal(removal);
        self.record_operation(put.at, put.operation_id, put.subject, None, metadata, response);
        Ok(result)
    }

    fn plan_registry(
        &self,
        at: Timestamp,
        attributes: &PutAttributes,
        folder_id: &FolderId,
        disabled: Option<bool>,
        log_options: Option<&LogOptions>,
        found: &mut Vec<Difference>,
    ) -> Result<Entity, Rejection> {
        let before = match &attributes.id {
            Some(id) => self.registry(id),
            None => self.registry_by_name(folder_id, attributes.name.as_deref().unwrap_or_default()),
        };
        let id = attributes.id_of(before.map(|before| before.id.as_str()));
        match before {
            // The folder of a registry never changes.
            Some(before) if before.attributes.folder_id != *folder_id => {
                return Err(Rejection::IdTaken { resource: Resource::Registry, id });
            }
            Some(_) => {}
            None => {
                self.check_id_is_free(&id)?;
                check_count(self.registries.len(), self.limits.registries_max, Limit::Registries)?;
            }
        }
        let mut registry =
            before.map_or_else(|| new_registry(at, &id, folder_id), |before| Registry::clone(before));
        let SpaceAttributes { name, description, labels, created_at, .. } = &mut registry.attributes;
        attributes.put(name, description, labels, created_at, before.is_some(), found);
        self.check_name_is_free(NameScope::Registries(folder_id.clone()), &registry.attributes.name, &id)?;
        if let Some(disabled) = disabled {
            let status = if disabled { RegistryStatus::Disabled } else { RegistryStatus::Active };
            Difference::of_value(
                found,
                "status",
                status_word(registry.status == RegistryStatus::Disabled),
                status_word(disabled),
            );
            registry.status = status;
        }
        put_log_options(&mut registry.attributes.log_options, log_options, found);
        attributes.put_refused_publish(&mut registry.attributes, found);
        let has_recent_messages = self.has(Gate::RECENT_MESSAGES);
        if before.is_none() && self.has(Gate::PUT_DEFAULTS) {
            let initial = attributes.sessions.clone().for_new_registry(has_recent_messages);
            registry.attributes.sessions = registry.attributes.sessions.patched(&initial);
        }
        let defaults = SpaceSettingsPatch::default().for_new_registry(has_recent_messages);
        attributes.put_settings(
            &mut registry.attributes.sessions,
            before.is_none().then_some(&defaults),
            found,
        );
        if let Some(before) = before.map(|it| it.attributes.sessions.recent_messages.kept) {
            registry.attributes.sessions.recent_messages.note_change(before, at);
        }
        Ok(Entity::Registry(before.cloned(), Arc::new(registry)))
    }

    fn plan_device(
        &self,
        at: Timestamp,
        attributes: &PutAttributes,
        registry: &RegistryReference,
        (device_type, topic_aliases, disabled): (Option<DeviceType>, Option<&TopicAliases>, Option<bool>),
        found: &mut Vec<Difference>,
    ) -> Result<Entity, Rejection> {
        let registry_id = self.referred_registry(registry)?;
        let before = match &attributes.id {
            Some(id) => self.device(id),
            None => self.device_by_name(registry_id, attributes.name.as_deref().unwrap_or_default()),
        };
        let id = attributes.id_of(before.map(|before| before.id.as_str()));
        match before {
            // The registry of a device never changes.
            Some(before) if before.registry_id != *registry_id => {
                return Err(Rejection::IdTaken { resource: Resource::Device, id });
            }
            Some(_) => {}
            None => {
                self.check_id_is_free(&id)?;
                check_count(self.devices.len(), self.limits.devices_max, Limit::Devices)?;
            }
        }
        let mut device = before.map_or_else(
            || new_device(at, &id, registry_id, attributes.file),
            |before| Device::clone(before),
        );
        // Anyone may sign up under the name of a future device, and must not get that device's labels and credentials.
        let is_user_by_name = attributes.id.is_none() && device.device_type == DeviceType::User;
        let device_type = device_type.or(is_user_by_name.then_some(DeviceType::Device));
        if let Some(wanted) = device_type.filter(|wanted| *wanted != device.device_type) {
            if before.is_some() {
                return Err(Rejection::OtherType { id: device.id, device_type: device.device_type });
            }
            Difference::of_value(found, "type", "", wanted.as_str());
            device.device_type = wanted;
        }
        let mut description = SmolStr::new(&device.description);
        attributes.with_kept_labels(before.map(|it| &it.labels))?.put(
            &mut device.name,
            &mut description,
            &mut device.labels,
            &mut device.created_at,
            before.is_some(),
            found,
        );
        device.description = description.as_str().into();
        self.check_device_name_is_free(registry_id, &device.name, &id)?;
        if let Some(aliases) = topic_aliases {
            let aliases = self.check_aliases(registry_id, &device.id, aliases)?;
            Difference::of_entries(found, "alias", texts(&device.topic_aliases), texts(&aliases));
            device.topic_aliases = aliases;
            device.check_may_have_its_aliases()?;
        }
        if let Some(disabled) = disabled {
            Difference::of_value(found, "status", status_word(device.is_disabled), status_word(disabled));
            device.is_disabled = disabled;
        }
        Ok(Entity::Device(before.cloned(), Arc::new(device)))
    }

    fn plan_broker(
        &self,
        at: Timestamp,
        attributes: &PutAttributes,
        folder_id: &FolderId,
        log_options: Option<&LogOptions>,
        retained: Option<bool>,
        found: &mut Vec<Difference>,
    ) -> Result<Entity, Rejection> {
        let before = match &attributes.id {
            Some(id) => self.broker(id),
            None => self.broker_by_name(folder_id, attributes.name.as_deref().unwrap_or_default()),
        };
        let id = attributes.id_of(before.map(|before| before.id.as_str()));
        match before {
            // The folder of a broker never changes.
            Some(before) if before.attributes.folder_id != *folder_id => {
                return Err(Rejection::IdTaken { resource: Resource::Broker, id });
            }
            Some(_) => {}
            None => {
                self.check_id_is_free(&id)?;
                check_count(self.brokers.len(), self.limits.brokers_max, Limit::Brokers)?;
            }
        }
        let mut broker =
            before.map_or_else(|| new_broker(at, &id, folder_id), |before| Broker::clone(before));
        let SpaceAttributes { name, description, labels, created_at, .. } = &mut broker.attributes;
        attributes.put(name, description, labels, created_at, before.is_some(), found);
        self.check_name_is_free(NameScope::Brokers(folder_id.clone()), &broker.attributes.name, &id)?;
        put_log_options(&mut broker.attributes.log_options, log_options, found);
        attributes.put_refused_publish(&mut broker.attributes, found);
        let defaults = SpaceSettingsPatch::default();
        attributes.put_settings(
            &mut broker.attributes.sessions,
            before.is_none().then_some(&defaults),
            found,
        );
        if let Some(retained) = retained {
            Difference::of_value(found, "retained", broker.retained.to_string(), retained.to_string());
            broker.retained = retained;
        }
        Ok(Entity::Broker(before.cloned(), Arc::new(broker)))
    }

    /// The registry's new topic rules; `None` if they equal the current rules, in any order.
    fn plan_rules(
        &self,
        registry: &RegistryId,
        wanted: &[Rule],
        found: &mut Vec<Difference>,
    ) -> Result<Option<Rules>, Rejection> {
        let texts = |rules: &[Rule]| rules.iter().map(ToString::to_string).collect::<Vec<_>>();
        let before = self.rules(registry).map_or_else(Vec::new, |known| texts(known.rules.list()));
        let (after, known) = (texts(wanted), found.len());
        Difference::of_entries(found, "rule", entries(&before), entries(&after));
        if found.len() == known {
            return Ok(None);
        }
        let rules = Rules::new(wanted.to_vec());
        self.check_not_hidden(registry, &rules)?;
        Ok(Some(rules))
    }

    fn referred_registry<'a>(&'a self, registry: &'a RegistryReference) -> Result<&'a RegistryId, Rejection> {
        match registry {
            RegistryReference::Id(id) => self.existing_registry(id).map(|registry| &registry.id),
            RegistryReference::Name(folder, name) => {
                let registry = self.registry_by_name(folder, name);
                registry.map(|registry| &registry.id).ok_or_else(|| not_found(Resource::Registry, name))
            }
        }
    }

    fn replace_registry(
        &mut self,
        before: Option<&Registry>,
        registry: Arc<Registry>,
        events: &mut Vec<Event>,
    ) -> (OperationMetadata, OperationResponse) {
        let id = registry.id.clone();
        let is_closed = registry.status == RegistryStatus::Disabled
            && before.is_some_and(|before| before.status == RegistryStatus::Active);
        if let Some(before) = before {
            self.take_out_registry(before);
        }
        self.insert_registry(&registry);
        self.update_registry_timers(before, &registry);
        if is_closed {
            self.end_sessions_of_space(&SpaceId::Registry(id.clone()), events);
            events.push(Event::RegistryDisabled { id: id.clone() });
        }
        let metadata = match before {
            Some(before) => {
                self.settings_changed(SpaceId::Registry(id.clone()), &before.attributes.sessions, events);
                OperationMetadata::UpdateRegistry { id }
            }
            None => {
                events.push(Event::SpaceCreated { space: SpaceId::Registry(id.clone()) });
                OperationMetadata::CreateRegistry { id }
            }
        };
        (metadata, OperationResponse::Registry(registry))
    }

    fn replace_device(
        &mut self,
        before: Option<&Device>,
        device: Arc<Device>,
        at: Timestamp,
        events: &mut Vec<Event>,
    ) -> (OperationMetadata, OperationResponse) {
        match before {
            Some(before) => self.unindex_device(before),
            None => {
                self.forget_predecessor(&device);
                self.pruned.remove_namesakes(&device);
            }
        }
        self.insert_device(&device);
        if before.is_none_or(|before| before.topic_aliases != device.topic_aliases) {
            events.push(Event::NamesChanged { registry: device.registry_id.clone() });
        }
        if let Some(before) = before {
            self.traits_changed(before, &device, events);
            self.update_device_timer(before, &device);
            self.device_access_changed(before, &device, events);
        }
        if before != Some(&device) {
            let kind = if before.is_some() { LifecycleKind::Updated } else { LifecycleKind::Created };
            let at = self.has(Gate::PUT_EVENT_TIMES).then_some(at);
            self.note_lifecycle((&device.registry_id, &device.id), kind, at, None, events);
        }
        let id = device.id.clone();
        let metadata = match before {
            Some(_) => OperationMetadata::UpdateDevice { id },
            None => OperationMetadata::CreateDevice { id },
        };
        (metadata, OperationResponse::Device(device.into()))
    }

    fn replace_broker(
        &mut self,
        before: Option<&Broker>,
        broker: Arc<Broker>,
        events: &mut Vec<Event>,
    ) -> (OperationMetadata, OperationResponse) {
        if let Some(before) = before {
            self.retained_changed(before, &broker, events);
            self.take_out_broker(before);
        }
        self.insert_broker(&broker);
        let id = broker.id.clone();
        let metadata = match before {
            Some(before) => {
                self.settings_changed(SpaceId::Broker(id.clone()), &before.attributes.sessions, events);
                OperationMetadata::UpdateBroker { id }
            }
            None => {
                events.push(Event::SpaceCreated { space: SpaceId::Broker(id.clone()) });
                OperationMetadata::CreateBroker { id }
            }
        };
        (metadata, OperationResponse::Broker(broker))
    }
}

impl PutAttributes {
    fn id_of(&self, known: Option<&str>) -> SmolStr {
        known.map(SmolStr::new).or_else(|| self.id.clone()).unwrap_or_else(|| self.fresh_id.clone())
    }

    fn put_refused_publish(&self, present: &mut SpaceAttributes, found: &mut Vec<Difference>) {
        if let Some(wanted) = self.refused_publish {
            Difference::of_value(found, "refused_publish", present.refused_publish.as_str(), wanted.as_str());
            present.refused_publish = wanted;
        }
    }

    /// `defaults` is given for a new entity, and the reported differences are then relative to them.
    fn put_settings(
        &self,
        present: &mut SpaceSettings,
        defaults: Option<&SpaceSettingsPatch>,
        found: &mut Vec<Difference>,
    ) {
        let usual = match defaults {
            Some(defaults) => SpaceSettings::with_expiry(WEEK_S).patched(defaults),
            None => present.clone(),
        };
        for (setting, before, after) in usual.changes(&self.sessions) {
            Difference::of_value(found, setting.key(), before, after);
        }
        if defaults.is_some() {
            present.expiry_s = self.new_session_expiry_s;
        }
        *present = present.patched(&self.sessions);
    }

    /// Applies the common fields to an entity. For a new entity, name and description are not reported as differences.
    fn put(
        &self,
        name: &mut SmolStr,
        description: &mut SmolStr,
        labels: &mut Labels,
        created_at: &mut Timestamp,
        is_known: bool,
        found: &mut Vec<Difference>,
    ) {
        for (field, present, wanted) in
            [("name", name, &self.name), ("description", description, &self.description)]
        {
            let Some(wanted) = wanted else { continue };
            if is_known {
                Difference::of_value(found, field, &*present, wanted);
            }
            *present = wanted.clone();
        }
        if let Some(wanted) = &self.labels {
            Difference::of_entries(found, "label", labels.iter(), wanted.iter());
            *labels = wanted.clone();
        }
        if let Some(wanted) = self.created_at {
            if is_known {
                Difference::of_value(found, "created_at", created_at.rfc3339(), wanted.rfc3339());
            }
            *created_at = wanted;
        }
    }
}

fn put_log_options(present: &mut LogOptions, wanted: Option<&LogOptions>, found: &mut Vec<Difference>) {
    if let Some(wanted) = wanted {
        Difference::of_value(found, "log", log_text(present), log_text(wanted));
        *present = wanted.clone();
    }
}

fn status_word(is_disabled: bool) -> &'static str {
    if is_disabled { "disabled" } else { "active" }
}

fn entries(texts: &[String]) -> impl Iterator<Item = (&str, &str)> {
    texts.iter().map(|text| (text.as_str(), ""))
}

fn texts(aliases: &TopicAliases) -> impl Iterator<Item = (&str, &str)> {
    aliases.iter().map(|(alias, target)| (alias.as_str(), target.as_str()))
}

fn new_registry(at: Timestamp, id: &str, folder_id: &FolderId) -> Registry {
    Registry {
        id: RegistryId::new(id),
        attributes: SpaceAttributes::new(folder_id.clone(), at),
        status: RegistryStatus::Active,
    }
}

fn new_device(at: Timestamp, id: &str, registry_id: &RegistryId, file: FileId) -> Device {
    Device {
        id: DeviceId::new(id),
        registry_id: registry_id.clone(),
        created_at: at,
        name: SmolStr::default(),
        description: Box::default(),
        labels: Labels::default(),
        topic_aliases: TopicAliases::new(),
        is_disabled: false,
        device_type: DeviceType::Device,
        file,
    }
}

fn new_broker(at: Timestamp, id: &str, folder_id: &FolderId) -> Broker {
    Broker { id: BrokerId::new(id), attributes: SpaceAttributes::new(folder_id.clone(), at), retained: true }
}
