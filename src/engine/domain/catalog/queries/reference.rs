//! Resolves text that may be an ID or a name.
//!
//! Editors choose both IDs and names, and names are unique only within a folder or registry. An ID therefore wins over
//! a name only within that scope. Across folders, an ambiguous reference keeps its current target, unless its fleet
//! file lists a match in another folder instead. Any other ambiguity is an error.

use crate::domain::catalog::entity::{Device, Resource, SpaceAttributes};
use crate::domain::catalog::state::Catalog;
use crate::domain::id::{BrokerId, RegistryId};
use crate::domain::principal::SpaceId;

/// A reference to a registry or broker in any folder.
#[derive(Debug, Clone, Copy)]
pub struct SpaceReference<'a> {
    /// An ID or a name, optionally after `FOLDER/`.
    pub text: &'a str,
    /// What the setting refers to now.
    pub current: Option<&'a SpaceId>,
    /// The registries and brokers of the same fleet file.
    pub preferred: &'a [SpaceId],
}

/// Why a reference has no target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpaceReferenceError {
    /// Nothing matches.
    #[error("no {resource} has the ID or name {text:?}")]
    NotFound { resource: Resource, text: String },
    /// `first` and `second` are two of the folders with a match.
    #[error(
        "several folders have a {resource} with the ID or name {text:?}: write {first}/{text} or {second}/{text}"
    )]
    Ambiguous { resource: Resource, text: String, first: String, second: String },
}

impl Catalog {
    /// The device of a registry with this ID, or else with this name.
    pub fn resolve_device(&self, registry: &RegistryId, text: &str) -> Option<&Device> {
        self.device_of_registry(registry, text)
            .or_else(|| self.device_by_name(registry, text).map(|it| &**it))
    }

    /// The registry that a reference means.
    ///
    /// # Errors
    /// [`SpaceReferenceError`].
    pub fn resolve_registry(&self, reference: SpaceReference<'_>) -> Result<RegistryId, SpaceReferenceError> {
        let all = self.all_registries().map(|it| (it.id.as_str(), &it.attributes));
        reference.choose(Resource::Registry, all).map(RegistryId::new)
    }

    /// The broker that a reference means.
    ///
    /// # Errors
    /// [`SpaceReferenceError`].
    pub fn resolve_broker(&self, reference: SpaceReference<'_>) -> Result<BrokerId, SpaceReferenceError> {
        let all = self.all_brokers().map(|it| (it.id.as_str(), &it.attributes));
        reference.choose(Resource::Broker, all).map(BrokerId::new)
    }
}

impl SpaceReference<'_> {
    fn choose<'a>(
        self,
        resource: Resource,
        all: impl Iterator<Item = (&'a str, &'a SpaceAttributes)>,
    ) -> Result<&'a str, SpaceReferenceError> {
        let (folder, name) =
            self.text.rsplit_once('/').map_or((None, self.text), |(folder, name)| (Some(folder), name));
        let mut matches: Vec<(&str, &str)> = all
            .filter(|(id, attributes)| *id == name || !name.is_empty() && attributes.name == name)
            .map(|(id, attributes)| (id, attributes.folder_id.as_str()))
            .collect();
        if let Some(folder) = folder {
            matches.retain(|(_, other)| *other == folder);
        } else {
            let is_current = |(id, _): &(&str, &str)| self.current.is_some_and(|it| it.as_str() == *id);
            let is_listed = |(id, _): &(&str, &str)| self.preferred.iter().any(|it| it.as_str() == *id);
            match matches.iter().copied().find(is_current) {
                // The current target comes first, because a fleet file may also list the registries of other teams.
                Some(current) if is_listed(&current) => matches = vec![current],
                // A file that lists only a namesake may mean either, which is reported below.
                Some((_, own)) => matches.retain(|it| is_current(it) || is_listed(it) && it.1 != own),
                None if matches.iter().any(is_listed) => matches.retain(is_listed),
                None => {}
            }
        }
        let text = self.text.to_owned();
        let Some(&(id, first)) = matches.iter().find(|(id, _)| *id == name).or(matches.first()) else {
            return Err(SpaceReferenceError::NotFound { resource, text });
        };
        match matches.iter().find(|(_, other)| *other != first) {
            Some(&(_, second)) => Err(SpaceReferenceError::Ambiguous {
                resource,
                text,
                first: first.into(),
                second: second.into(),
            }),
            None => Ok(id),
        }
    }
}
