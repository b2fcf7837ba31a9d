//! Rewords catalog rejections for the author of a fleet file. Generated IDs are replaced by names, because they appear
//! in no file, and after a failed dry run they will never exist.

use rookery_engine::domain::alias::{AliasError, ID_PLACEHOLDER};
use rookery_engine::domain::catalog::{Catalog, Rejection, Resource};
use rookery_engine::domain::id::{DeviceId, RegistryId};

/// The ID of the other resource in a conflict.
pub(super) fn conflicting_id(rejection: &Rejection) -> Option<&str> {
    match rejection {
        Rejection::AliasConflict { device, .. } | Rejection::RuleHidden { device, .. } => {
            Some(device.as_str())
        }
        Rejection::AuthorityTaken { registry, .. } => Some(registry.as_str()),
        Rejection::NameTaken { id, .. } | Rejection::IdTaken { id, .. } => Some(id.as_str()),
        _ => None,
    }
}

/// The error message, with names in place of IDs that may be generated.
pub(super) fn message(rejection: &Rejection, catalog: &Catalog, is_new: impl Fn(&str) -> bool) -> String {
    let label = |id: &str| match catalog.principal(id) {
        // The rejected device conflicts with itself.
        None => ID_PLACEHOLDER.to_owned(),
        Some(other) if is_new(id) && !catalog.name_of(&other).is_empty() => {
            catalog.name_of(&other).to_owned()
        }
        Some(_) => id.to_owned(),
    };
    let mut shown = rejection.clone();
    match &mut shown {
        Rejection::AliasConflict { device, .. } | Rejection::RuleHidden { device, .. } => {
            *device = DeviceId::new(label(device.as_str()));
        }
        Rejection::AuthorityTaken { registry, .. } => *registry = RegistryId::new(label(registry.as_str())),
        Rejection::InvalidAlias(AliasError::ForeignTarget { device, .. }) => {
            *device = DeviceId::new(ID_PLACEHOLDER)
        }
        Rejection::NameTaken {
            resource: resource @ (Resource::Registry | Resource::Device | Resource::Broker),
            ..
        } => {
            return format!("{rejection}; an ID cannot be changed, so remove `id` to update that {resource}");
        }
        _ => {}
    }
    shown.to_string()
}
