//! What registries and brokers have in common, and how it changes.

use smol_str::SmolStr;

use super::command::AttributesPatch;
use super::entity::SpaceAttributes;
use super::rejection::Rejection;
use super::session_settings::SessionSettings;
use super::state::{Catalog, NameScope};
use crate::domain::id::FolderId;
use crate::domain::labels::Labels;
use crate::domain::log_options::LogOptions;
use crate::domain::principal::SpaceId;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::timestamp::Timestamp;

impl SpaceAttributes {
    /// Without name, description and labels, and with the log options of the folder.
    pub fn new(folder_id: FolderId, created_at: Timestamp) -> Self {
        let log_options = LogOptions::default_for(&folder_id);
        let (name, description) = (SmolStr::default(), SmolStr::default());
        let (labels, refused_publish) = (Labels::default(), RefusedPublish::default());
        let sessions = SessionSettings::default();
        Self { folder_id, created_at, name, description, labels, log_options, refused_publish, sessions }
    }
}

impl Catalog {
    /// What becomes of refused messages in a space; `None` if it does not exist.
    pub fn refused_publish(&self, space: &SpaceId) -> Option<RefusedPublish> {
        match space {
            SpaceId::Registry(id) => self.registries.get(id).map(|it| it.attributes.refused_publish),
            SpaceId::Broker(id) => self.brokers.get(id).map(|it| it.attributes.refused_publish),
        }
    }

    /// Changes the attributes of the registry or broker `id`, and the index of names with them. After an error nothing
    /// has changed.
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
}
