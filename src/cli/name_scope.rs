//! Decides which resource a name or ID refers to. Every command resolves references by these rules.
//!
//! Users choose both names and IDs, so an ID in one folder can equal a name in another. Creating such a resource must
//! never redirect a command: an explicitly selected folder takes precedence, and any other conflict is an error.

use std::collections::BTreeSet;

use rookery_engine::domain::id::{GENERATED_ID_CHARACTERS, GENERATED_ID_PREFIX, check};
use rookery_proto::rookery::admin::v1::ResourceMatch;

use super::arguments::target::{NameSearch, Reference};
use super::error::CliError;

/// Where a command looks for a name.
pub struct LookupScope {
    /// The spellings of the selected folder's ID, the preferred one first.
    pub selected: Vec<String>,
    /// Whether the user selected the folder.
    pub is_explicit: bool,
    /// Whether a flag for names must not match an ID that a user chose in another folder.
    pub confines_names: bool,
    pub search: NameSearch,
}

impl LookupScope {
    /// Keeps the matches of the one folder that `reference` refers to. `kind` is the noun for error messages.
    ///
    /// # Errors
    /// [`CliError::NotFound`] or [`CliError::SeveralFolders`].
    pub fn narrow(
        &self,
        kind: &'static str,
        reference: &Reference,
        matches: &[ResourceMatch],
    ) -> Result<Vec<ResourceMatch>, CliError> {
        let text = reference.text();
        let folders: BTreeSet<&String> = matches.iter().map(|found| &found.folder_id).collect();
        let selected = self.selected.iter().find(|folder| folders.contains(folder));
        let is_only_name =
            self.confines_names && matches!(reference, Reference::Name(_)) && !is_generated_id(text);
        let of_id =
            matches.iter().find(|found| found.id == text && !is_only_name).map(|found| &found.folder_id);
        let searches_everywhere = match self.search {
            NameSearch::SelectedFolder => false,
            NameSearch::UnlessSelected => !self.is_explicit,
            NameSearch::AllFolders => true,
        };
        let (name, listed) = (text.to_owned(), folders.iter().copied().cloned().collect::<Vec<_>>());
        let folder = match (selected, of_id) {
            (Some(folder), _) if self.is_explicit || matches!(reference, Reference::Name(_)) => folder,
            (Some(folder), _) if of_id.is_none_or(|other| other == folder) => folder,
            (_, Some(folder)) if is_generated_id(text) => folder,
            // IDs are global, and this command could not have meant a name in another folder.
            (None, Some(folder)) if !searches_everywhere => folder,
            (None, None) if !searches_everywhere || matches.is_empty() => {
                return Err(CliError::NotFound { kind, name, other_folders: listed });
            }
            _ if folders.len() == 1 => &matches[0].folder_id,
            _ => return Err(CliError::SeveralFolders { kind, name, folders: listed }),
        };
        Ok(matches.iter().filter(|found| found.folder_id == *folder).cloned().collect())
    }
}

/// Chooses among the matches of one folder. An ID takes precedence, unless the user passed a flag for names.
///
/// # Errors
/// [`CliError::Ambiguous`] if several resources have the name.
pub fn choose(reference: &Reference, mut matches: Vec<ResourceMatch>) -> Result<ResourceMatch, CliError> {
    let is_preferred = |found: &ResourceMatch| match reference {
        Reference::Name(name) => found.name == *name,
        Reference::Id(id) | Reference::Either(id) => found.id == *id,
    };
    if matches.iter().any(is_preferred) {
        matches.retain(is_preferred);
    }
    if matches.len() == 1 {
        return Ok(matches.remove(0));
    }
    // Only devices can share a name with another resource of their kind in one folder.
    let (kind, ids) = match matches.iter().all(|found| found.kind == "device") {
        true => ("device", matches.into_iter().map(|found| found.id).collect()),
        false => ("resource", matches.iter().map(|found| format!("{} {}", found.kind, found.id)).collect()),
    };
    Err(CliError::Ambiguous { kind, name: reference.text().to_owned(), ids })
}

/// Whether the text has the form of an ID that the server generates.
pub fn is_generated_id(text: &str) -> bool {
    text.len() == GENERATED_ID_CHARACTERS && text.starts_with(GENERATED_ID_PREFIX) && check(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resolves `text` among devices given as folder, ID and name. The selected folder is `own`.
    fn resolve(text: &str, devices: &[[&str; 3]], is_explicit: bool, is_read_only: bool) -> Option<String> {
        let matches = devices.iter().map(|device| {
            let [folder_id, id, name] = device.map(str::to_owned);
            ResourceMatch { kind: "device".to_owned(), id, name, folder_id }
        });
        let search = if is_read_only { NameSearch::UnlessSelected } else { NameSearch::SelectedFolder };
        let scope =
            LookupScope { selected: vec!["own".to_owned()], is_explicit, confines_names: false, search };
        let reference = Reference::Either(text.to_owned());
        let matches = scope.narrow("device", &reference, &matches.collect::<Vec<_>>()).ok()?;
        choose(&reference, matches).ok().map(|found| found.id)
    }

    #[test]
    fn a_resource_in_another_folder_never_redirects_a_reference() {
        // Regression: an ID took precedence over a name, even if another folder's editor had chosen that ID.
        let devices = [["own", "1", "x"], ["own", "x", ""], ["b", "2", "x"], ["b", "x", ""]];
        for (is_explicit, is_read_only) in [(false, false), (false, true), (true, false), (true, true)] {
            for first in devices {
                let Some(before) = resolve("x", &[first], is_explicit, is_read_only) else { continue };
                for added in [["c", "3", "x"], ["c", "x", ""], ["c", "x", "x"]]
                    .into_iter()
                    .filter(|added| added[1] != first[1])
                {
                    match resolve("x", &[added, first], is_explicit, is_read_only) {
                        Some(after) => assert_eq!(after, before, "{first:?} {added:?}"),
                        None => assert!(!is_explicit, "{first:?} {added:?}"),
                    }
                }
            }
        }
    }

    #[test]
    fn a_name_in_the_default_folder_does_not_capture_an_id() {
        assert_eq!(resolve("x", &[["b", "x", ""], ["own", "1", "x"]], false, false), None);
        let id = format!("{GENERATED_ID_PREFIX:0<GENERATED_ID_CHARACTERS$}");
        assert_eq!(resolve(&id, &[["b", &id, ""], ["own", "1", &id]], false, false).as_ref(), Some(&id));
    }
}
