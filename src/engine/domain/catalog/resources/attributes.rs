//! Reads and updates the attributes that registries and brokers have in common.

use smol_str::SmolStr;

use crate::domain::catalog::command::AttributesPatch;
use crate::domain::catalog::entity::SpaceAttributes;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::queries::listing::Listing;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::resources::space_settings::{QueueClass, SpaceSettings};
use crate::domain::catalog::state::{Catalog, Indices, NameScope};
use crate::domain::device_type::DeviceType;
use crate::domain::id::FolderId;
use crate::domain::labels::Labels;
use crate::domain::log_options::LogOptions;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::queue::QueueLimits;
use crate::domain::queue::policy::QueuePolicy;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::session::SessionId;
use crate::domain::timestamp::Timestamp;
use crate::domain::topic_settings::TopicSettings;

impl SpaceAttributes {
    /// Default attributes: no name, description or labels, and the folder's log options.
    pub fn new(folder_id: FolderId, created_at: Timestamp) -> Self {
        let log_options = LogOptions::default_for(&folder_id);
        let (name, description) = (SmolStr::default(), SmolStr::default());
        let (labels, refused_publish) = (Labels::default(), RefusedPublish::default());
        let sessions = SpaceSettings::default();
        Self { folder_id, created_at, name, description, labels, log_options, refused_publish, sessions }
    }
}

impl Indices {
    /// Indexes a registry or broker by name and by folder.
    pub(super) fn add_space(&mut self, space: &SpaceId, attributes: &SpaceAttributes) {
        let (scope, listing) = self.of_space(space, &attributes.folder_id);
        listing.insert(attributes.folder_id.as_str(), attributes.created_at, space.as_str());
        self.add_name(scope, &attributes.name, space.as_str());
    }

    /// Undoes [`Self::add_space`].
    pub(in crate::domain::catalog) fn remove_space(&mut self, space: &SpaceId, attributes: &SpaceAttributes) {
        let (scope, listing) = self.of_space(space, &attributes.folder_id);
        listing.remove(attributes.folder_id.as_str(), attributes.created_at, space.as_str());
        self.remove_name(scope, &attributes.name);
    }

    fn of_space(&mut self, space: &SpaceId, folder: &FolderId) -> (NameScope, &mut Listing) {
        match space {
            SpaceId::Registry(_) => (NameScope::Registries(folder.clone()), &mut self.registries_by_folder),
            SpaceId::Broker(_) => (NameScope::Brokers(folder.clone()), &mut self.brokers_by_folder),
        }
    }
}

impl Catalog {
    /// The space's policy for rejected publishes; `None` if the space does not exist.
    pub fn refused_publish(&self, space: &SpaceId) -> Option<RefusedPublish> {
        match space {
            SpaceId::Registry(id) => self.registries.get(id).map(|it| it.attributes.refused_publish),
            SpaceId::Broker(id) => self.brokers.get(id).map(|it| it.attributes.refused_publish),
        }
    }

    /// Updates the attributes of the registry or broker `id`, and the name index. Changes nothing on error.
    pub(super) fn patch_attributes(
        &mut self,
        id: &str,
        scope: NameScope,
        attributes: &mut SpaceAttributes,
        patch: AttributesPatch,
        log_options: Option<&Option<LogOptions>>,
    ) -> Result<(), Rejection> {
        let labels = patch.new_labels(&attributes.labels)?;
        let log_options = patch.new_log_options(log_options, &attributes.log_options, &attributes.folder_id);
        if let Some(name) = patch.name {
            self.check_name_is_free(scope.clone(), &name, id)?;
            self.index.remove_name(scope.clone(), &attributes.name);
            self.index.add_name(scope, &name, id);
            attributes.name = name;
        }
        if let Some(description) = patch.description {
            attributes.description = description;
        }
        if let Some(labels) = labels {
            attributes.labels = labels;
        }
        if let Some(log_options) = log_options {
            attributes.log_options = log_options;
        }
        if let Some(refused_publish) = patch.refused_publish {
            attributes.refused_publish = refused_publish;
        }
        attributes.sessions = attributes.sessions.patched(&patch.sessions);
        Ok(())
    }

    /// The settings of a registry or broker; `None` if it does not exist.
    pub fn session_settings(&self, space: &SpaceId) -> Option<&SpaceSettings> {
        match space {
            SpaceId::Registry(id) => self.registries.get(id).map(|it| &it.attributes.sessions),
            SpaceId::Broker(id) => self.brokers.get(id).map(|it| &it.attributes.sessions),
        }
    }

    /// The topic settings of a registry; the defaults for a broker, or if the registry does not exist.
    pub fn topic_settings_of(&self, space: &SpaceId) -> TopicSettings {
        self.session_settings(space).map(|settings| settings.topics).unwrap_or_default()
    }

    /// The space of a persistent session or a shared subscription, and the setting that limits its queues. `None` if
    /// the session has ended.
    pub fn queue_class(&self, session: SessionId) -> Option<(SpaceId, QueueClass)> {
        let (principal, device_type) = self.session_row(session).filter(|_| session.node == 0)?.owner();
        let class = match *principal {
            Principal::Registry(_) => QueueClass::Backend,
            Principal::Device { .. } if device_type == DeviceType::Service => QueueClass::Backend,
            Principal::Broker(_) if session.is_shared_subscription() => QueueClass::Backend,
            Principal::Device { .. } | Principal::Broker(_) => QueueClass::Device,
        };
        Some((principal.space(), class))
    }

    /// The space and the queue policy of a persistent session, or of all queues of a shared subscription together.
    pub fn queue_policy(&self, session: SessionId) -> Option<(SpaceId, QueuePolicy)> {
        let (space, class) = self.queue_class(session)?;
        let policy = self.session_settings(&space)?.queue_policy(class, self.has(Gate::AUTO_QUEUES));
        Some((space, policy))
    }

    /// The limits up to which a queue keeps its messages even if the disk is short.
    pub fn queue_limits(&self, session: SessionId) -> Option<QueueLimits> {
        self.queue_policy(session).map(|(_, policy)| policy.floor)
    }

    /// The requested session expiry `asked_s`, capped by the space's setting.
    pub fn granted_expiry_s(&self, space: &SpaceId, asked_s: u32) -> u32 {
        self.session_settings(space).map_or(0, |settings| settings.expiry_s.min(asked_s))
    }

    /// If the settings differ from `before`, caps the expiry of existing sessions and emits an event.
    pub(super) fn settings_changed(
        &mut self,
        space: SpaceId,
        before: &SpaceSettings,
        events: &mut Vec<Event>,
    ) {
        let Some(after) = self.session_settings(&space).filter(|after| *after != before) else { return };
        let expiry_s = after.expiry_s;
        if expiry_s < before.expiry_s {
            self.cap_expiry(&space, expiry_s);
        }
        events.push(Event::SessionSettingsChanged { space });
    }
}
