//! Applies changes to individual labels, aliases and log options, and computes the resulting fields.

use crate::domain::catalog::command::{AttributesPatch, Change, EntriesPatch, UpdateBroker, UpdateRegistry};
use crate::domain::catalog::entity::TopicAliases;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::FolderId;
use crate::domain::labels::Labels;
use crate::domain::log_options::LogOptions;

impl AttributesPatch {
    /// The result of patching the `present` labels; `None` if the patch does not affect them.
    pub(super) fn new_labels(&self, present: &Labels) -> Result<Option<Labels>, Rejection> {
        match &self.labels {
            None if self.entries.labels.is_empty() => Ok(None),
            None => Ok(Some(present.edited(&self.entries.labels)?)),
            whole => Ok(whole.clone()),
        }
    }

    /// The result of patching the `present` aliases, not yet validated; `None` if the patch does not affect them.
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

    /// The result of patching the `present` log options; `None` if the patch does not affect them.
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
    /// Converts per-entry edits into whole-field replacements, for data formats without per-entry edits. The result is
    /// based on the current state, so it is correct only if no other change is applied first.
    ///
    /// # Errors
    /// [`Rejection`], the same as if the command were applied.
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
