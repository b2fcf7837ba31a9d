//! Changes of single labels, aliases and log options: what the whole field is afterwards.

use super::command::{AttributesPatch, Change, EntriesPatch, UpdateBroker, UpdateRegistry};
use super::entity::TopicAliases;
use super::rejection::Rejection;
use super::state::Catalog;
use crate::domain::id::FolderId;
use crate::domain::labels::Labels;
use crate::domain::log_options::LogOptions;

impl AttributesPatch {
    /// The new labels of an entity that has these; `None` if they stay.
    pub(super) fn new_labels(&self, present: &Labels) -> Result<Option<Labels>, Rejection> {
        match &self.labels {
            None if self.entries.labels.is_empty() => Ok(None),
            None => Ok(Some(present.edited(&self.entries.labels)?)),
            whole => Ok(whole.clone()),
        }
    }

    /// The new aliases of a device that has these; `None` if they stay. The rules of aliases are still to be checked.
    pub(super) fn new_aliases(
        &self,
        whole: Option<&TopicAliases>,
        present: &TopicAliases,
    ) -> Option<TopicAliases> {
        let edits = &self.entries.topic_aliases;
        if whole.is_some() || edits.is_empty() {
            return whole.cloned();
        }
        let mut aliases = present.clone();
        for (alias, target) in edits {
            match target {
                Some(target) => aliases.insert(alias.clone(), target.clone()),
                None => aliases.remove(alias),
            };
        }
        Some(aliases)
    }

    /// The new log options of a registry or broker of this folder that has these; `None` if they stay.
    pub(super) fn new_log_options(
        &self,
        whole: Option<&Option<LogOptions>>,
        present: &LogOptions,
        folder: &FolderId,
    ) -> Option<LogOptions> {
        match whole {
            Some(options) => Some(options.clone().unwrap_or_else(|| LogOptions::default_for(folder))),
            None => self.entries.log_options.as_ref().map(|edit| present.edited(edit)),
        }
    }
}

impl Catalog {
    /// The change with whole fields in the place of single entries, as they are now: for a log that knows no others.
    /// Only right if no other change comes before it.
    ///
    /// # Errors
    /// [`Rejection`], as when it is applied.
    pub fn with_whole_fields(&self, mut change: Change) -> Result<Change, Rejection> {
        let patch = match &mut change {
            Change::UpdateRegistry(UpdateRegistry { id, attributes, log_options }) => {
                let present = self.existing_registry(id)?;
                attributes.labels = attributes.new_labels(&present.attributes.labels)?;
                let folder = &present.attributes.folder_id;
                *log_options = attributes
                    .new_log_options(log_options.as_ref(), &present.attributes.log_options, folder)
                    .map(Some);
                attributes
            }
            Change::UpdateBroker(UpdateBroker { id, attributes, log_options, .. }) => {
                let present = self.existing_broker(id)?;
                attributes.labels = attributes.new_labels(&present.attributes.labels)?;
                let folder = &present.attributes.folder_id;
                *log_options = attributes
                    .new_log_options(log_options.as_ref(), &present.attributes.log_options, folder)
                    .map(Some);
                attributes
            }
            Change::UpdateDevice(input) => {
                let present = self.existing_device(&input.id)?;
                input.attributes.labels = input.attributes.new_labels(&present.labels)?;
                input.topic_aliases =
                    input.attributes.new_aliases(input.topic_aliases.as_ref(), &present.topic_aliases);
                &mut input.attributes
            }
            _ => return Ok(change),
        };
        patch.entries = EntriesPatch::default();
        Ok(change)
    }
}
