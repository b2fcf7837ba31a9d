//! Tells the user which resource a change affects, and detects changes that leave the selected folder.
//!
//! IDs work in every folder, so such a change causes only a warning, unless the user passed `--strict-folder`. This
//! protects against mistakes. Access control is the server's job.

use std::collections::{HashMap, HashSet};

use rookery_proto::rookery::admin::v1::ResourceMatch;

use super::Client;
use crate::error::CliError;
use crate::output::{note, terminal};

/// The state of one command's folder checks. The collections grow only with the command's arguments.
#[derive(Clone, Default)]
pub(crate) struct FolderGuard {
    /// Whether the command changes the resources that it resolves.
    pub is_change: bool,
    /// Whether the user passed `--strict-folder`.
    pub is_strict: bool,
    /// Whether a protected context needs descriptions of resources even without a terminal.
    pub always_describes: bool,
    /// The resources that the command has resolved, by ID.
    pub resolved: HashMap<String, ResourceMatch>,
    /// The subjects of earlier warnings, because a command may resolve a reference several times.
    warned: HashSet<String>,
}

impl FolderGuard {
    pub fn remember(&mut self, matches: &[ResourceMatch]) {
        self.resolved.extend(matches.iter().map(|found| (found.id.clone(), found.clone())));
    }

    /// Whether a user will see the names and folders of the resources that a change affects.
    pub fn describes(&self) -> bool {
        self.always_describes || terminal::can_answer() || terminal::is_watched()
    }

    /// Ignores the server's refusal of a lookup that only a message needs, so that the change itself is still tried.
    pub fn best_effort<T: Default>(&self, lookup: Result<T, CliError>) -> Result<T, CliError> {
        match lookup {
            Err(CliError::Refused { .. }) if !self.is_strict => Ok(T::default()),
            lookup => lookup,
        }
    }
}

impl Client {
    /// Whether the command is a change that the user expects to stay in one folder.
    pub(crate) fn guards_folder(&self) -> bool {
        self.guard.is_change && (self.has_explicit_folder() || self.guard.is_strict)
    }

    /// Whether `--folder-id` is given but empty, which usually comes from an unset variable.
    pub(crate) fn has_empty_folder(&self) -> bool {
        self.given_folder.as_ref().is_some_and(|folder| folder.trim().is_empty())
    }

    /// Warns if `--folder-id` is empty, or fails with `--strict-folder`.
    pub(crate) fn check_empty_folder(&self) -> Result<(), CliError> {
        if self.has_empty_folder() {
            if self.guard.is_strict {
                return Err(CliError::EmptyFolder("--folder-id or ROOKERY_FOLDER_ID"));
            }
            note(
                "warning: --folder-id or ROOKERY_FOLDER_ID is empty, so IDs and output names select resources in \
                 all folders",
            );
        }
        Ok(())
    }

    /// Warns if `subject` is outside the selected folder, or fails with `--strict-folder`.
    pub(crate) async fn check_folder(&mut self, subject: &str, folder: &str) -> Result<(), CliError> {
        let Some(selected) = self.selected_instead_of(folder).await? else { return Ok(()) };
        let error =
            CliError::OutsideFolder { subject: subject.to_owned(), folder: folder.to_owned(), selected };
        if self.guard.is_strict {
            return Err(error);
        }
        if self.guard.warned.insert(subject.to_owned()) {
            note(&format!("warning: {error}"));
        }
        Ok(())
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
