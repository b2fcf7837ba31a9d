//! Applies changes to individual labels, aliases and log options, and computes the resulting fields.

use crate::domain::catalog::command::AttributesPatch;
use crate::domain::catalog::entity::TopicAliases;
use crate::domain::catalog::rejection::Rejection;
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
