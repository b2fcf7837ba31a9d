//! Tells the user which resource a change affects, and detects changes that leave the selected folder.
//!
//! IDs are global, so without this check an ID would reach another folder. The check protects against mistakes. Access
//! control is the server's job.

use std::collections::HashMap;

use rookery_proto::rookery::admin::v1::ResourceMatch;

use super::Client;
use crate::arguments::FolderStrictness;
use crate::error::CliError;
use crate::output::terminal;

/// The state of one command's folder checks. The collections grow only with the command's arguments.
#[derive(Clone, Default)]
pub(crate) struct FolderGuard {
    /// Whether the command changes the resources that it resolves.
    pub is_change: bool,
    pub strictness: FolderStrictness,
    /// Whether a protected context needs descriptions of resources even without a terminal.
    pub always_describes: bool,
    /// The resources that the command has resolved, by ID.
    pub resolved: HashMap<String, ResourceMatch>,
}

impl FolderGuard {
    pub fn remember(&mut self, matches: &[ResourceMatch]) {
        self.resolved.extend(matches.iter().map(|found| (found.id.clone(), found.clone())));
    }

    /// Whether a user will see the names and folders of the resources that a change affects.
    pub fn describes(&self) -> bool {
        self.always_describes || terminal::can_answer() || terminal::is_watched()
    }
}

impl Client {
    /// Whether the command is a change that must stay in the selected folder.
    pub(crate) fn guards_folder(&self) -> bool {
        self.guard.is_change
            && match self.guard.strictness {
                FolderStrictness::IfSelected => self.has_explicit_folder(),
                FolderStrictness::Always => true,
                FolderStrictness::Never => false,
            }
    }

    /// Ignores the server's refusal of a lookup that only a message needs, so that the change itself is still tried.
    pub(crate) fn best_effort<T: Default>(&self, lookup: Result<T, CliError>) -> Result<T, CliError> {
        match lookup {
            Err(CliError::Refused { .. }) if !self.guards_folder() => Ok(T::default()),
            lookup => lookup,
        }
    }

    /// Fails if `subject` is outside the folder that the command must stay in.
    pub(crate) async fn check_folder(&mut self, subject: &str, folder: &str) -> Result<(), CliError> {
        if !self.guards_folder() {
            return Ok(());
        }
        let Some(selected) = self.selected_instead_of(folder).await? else { return Ok(()) };
        Err(CliError::OutsideFolder { subject: subject.to_owned(), folder: folder.to_owned(), selected })
    }

    /// The selected folder, unless that is `folder`.
    pub(crate) async fn selected_instead_of(&mut self, folder: &str) -> Result<Option<String>, CliError> {
        let spellings = self.folder_spellings().await?;
        let is_selected = spellings.iter().any(|spelling| spelling == folder);
        Ok(spellings.into_iter().next().filter(|_| !is_selected))
    }
}

/// Formats a resource for a message: `device "pump-1" (ID are1)`.
pub(crate) fn title(found: &ResourceMatch) -> String {
    match found.name.as_str() {
        "" => format!("unnamed {} (ID {})", found.kind, found.id),
        name => format!("{} {name:?} (ID {})", found.kind, found.id),
    }
}
