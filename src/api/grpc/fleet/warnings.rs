//! Warns about effects of a fleet file on permissions that its author may not intend.

use std::cell::LazyCell;
use std::collections::HashSet;

use rookery_engine::domain::catalog::{
    Catalog, Command, Device, Difference, PutChange, PutEntity, PutResult,
};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::names::Names as _;
use rookery_outputs::gateways::GatewayBinding;

use crate::api::convert::rule::{missing_name, name_warning, selector_warnings};

/// The warnings of one call.
#[derive(Default)]
pub(super) struct PermissionWarnings {
    /// The registries whose rules were found to read a missing name. An import can have a million such devices.
    warned_of_names: HashSet<RegistryId>,
}

impl PermissionWarnings {
    /// The warnings about an object that was applied to `catalog`.
    pub fn of_put(&mut self, catalog: &Catalog, command: &Command, result: &PutResult) -> Vec<String> {
        let Command::Put(put) = command else { return Vec::new() };
        let mut warnings = Vec::new();
        match &put.entity {
            PutEntity::Registry { rules: Some(rules), .. } => {
                let registry = RegistryId::new(result.id.as_str());
                warnings.extend(selector_warnings(catalog, &registry, rules));
                warnings.extend(self.once(&registry, || name_warning(catalog, &registry, rules)));
            }
            PutEntity::Device { .. } => {
                if result.change == PutChange::Updated {
                    warnings.extend(of_labels(catalog, result));
                    warnings.extend(of_renamed_child(catalog, result));
                }
                warnings.extend(self.of_unnamed_device(catalog, result));
            }
            PutEntity::Registry { .. } | PutEntity::Broker { .. } => {}
        }
        warnings
    }

    fn of_unnamed_device(&mut self, catalog: &Catalog, result: &PutResult) -> Option<String> {
        let device = catalog.device(&result.id).filter(|it| it.name.is_empty())?;
        let rules = catalog.all_rules_of(&device.registry_id)?;
        self.once(&device.registry_id, || missing_name(rules.candidates(&device.traits()), device))
    }

    fn once(&mut self, registry: &RegistryId, find: impl FnOnce() -> Option<String>) -> Option<String> {
        if self.warned_of_names.contains(registry) {
            return None;
        }
        let warning = find()?;
        self.warned_of_names.insert(registry.clone());
        Some(warning)
    }
}

/// A file replaces all labels, so an outdated file can return a sold device to its former owner, or a removed user to
/// a home. The warning has the old value, so that the operator can restore it.
fn of_labels(catalog: &Catalog, result: &PutResult) -> Vec<String> {
    let Some(device) = catalog.device(&result.id) else { return Vec::new() };
    let bindings = LazyCell::new(|| GatewayBinding::all_of(catalog, &device.registry_id));
    let warning = |difference: &Difference| {
        let Difference::Entry { word: "label", key, before, after } = difference else { return None };
        let effect =
            effect_on_rules(catalog, device, key).or_else(|| effect_on_gateways(&bindings, device, key))?;
        let old_value = match (before, after) {
            (None, _) => " (was not set)".to_owned(),
            (Some(before), None) => format!(" (was {before:?})"),
            (Some(_), Some(_)) => String::new(),
        };
        Some(format!("{difference}{old_value}: this changes {effect} (--keep-labels {key} prevents that)"))
    };
    result.differences.iter().filter_map(warning).collect()
}

/// Outputs find a child by its name. The warning must also be true of a rename that restores the gateway's name.
fn of_renamed_child(catalog: &Catalog, result: &PutResult) -> Option<String> {
    let name = result.differences.iter().find_map(|difference| match difference {
        Difference::Value { field: "name", after, .. } => Some(after),
        _ => None,
    })?;
    catalog.reports_via_gateway(catalog.device(&result.id)?).then(|| {
        format!(
            "the device reports through a gateway; its reports will stop unless the gateway identifies it as {name:?}"
        )
    })
}

fn effect_on_rules(catalog: &Catalog, device: &Device, key: &str) -> Option<&'static str> {
    let rules = catalog.all_rules_of(&device.registry_id)?;
    if device.device_type.is_application() {
        let is_read = rules.list().iter().any(|rule| rule.reads_label_of(&device.traits(), key));
        is_read.then_some("what the application has access to")
    } else {
        rules.condition_keys().contains(key).then_some("which applications have access to the device")
    }
}

fn effect_on_gateways(bindings: &[GatewayBinding], device: &Device, key: &str) -> Option<&'static str> {
    bindings.iter().find_map(|binding| match device.device_type {
        DeviceType::Device if binding.child_label() == Some(key) => {
            Some("which gateway may report for the device")
        }
        DeviceType::Device | DeviceType::Service if binding.gateway_label() == Some(key) => {
            Some("which devices the gateway may report for")
        }
        _ => None,
    })
}
