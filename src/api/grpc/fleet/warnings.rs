//! Warns about effects of a fleet file on permissions that its author may not intend.

use rookery_engine::domain::catalog::{Catalog, Command, Difference, PutChange, PutEntity, PutResult};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::names::Names as _;

use crate::api::convert::rule::selector_warnings;

/// The warnings about an object that was applied to `catalog`.
pub(super) fn of_put(catalog: &Catalog, command: &Command, result: &PutResult) -> Vec<String> {
    let Command::Put(put) = command else { return Vec::new() };
    match &put.entity {
        PutEntity::Registry { rules: Some(rules), .. } => {
            selector_warnings(catalog, &RegistryId::new(result.id.as_str()), rules).collect()
        }
        PutEntity::Device { .. } if result.change == PutChange::Updated => of_labels(catalog, result),
        PutEntity::Device { .. } | PutEntity::Registry { .. } | PutEntity::Broker { .. } => Vec::new(),
    }
}

/// A file replaces all labels, so an outdated file can return a sold device to its former owner.
fn of_labels(catalog: &Catalog, result: &PutResult) -> Vec<String> {
    let device = || catalog.device(&result.id).filter(|it| !it.device_type.is_application());
    let warning = |difference: &Difference| {
        let Difference::Entry { word: "label", key, .. } = difference else { return None };
        let is_used = catalog.all_rules_of(&device()?.registry_id)?.condition_keys().contains(key);
        is_used.then(|| format!("{difference}: this changes which applications have access to the device"))
    };
    result.differences.iter().filter_map(warning).collect()
}
