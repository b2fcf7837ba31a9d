//! Warns about effects of a fleet file on permissions that its author may not intend.

use std::cell::LazyCell;

use rookery_engine::domain::catalog::{
    Catalog, Command, Device, Difference, PutChange, PutEntity, PutResult,
};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::names::Names as _;
use rookery_outputs::gateways::GatewayBinding;

use crate::api::convert::rule::selector_warnings;

/// The warnings about an object that was applied to `catalog`.
pub(super) fn of_put(catalog: &Catalog, command: &Command, result: &PutResult) -> Vec<String> {
    let Command::Put(put) = command else { return Vec::new() };
    match &put.entity {
        PutEntity::Registry { rules: Some(rules), .. } => {
            selector_warnings(catalog, &RegistryId::new(result.id.as_str()), rules).collect()
        }
        PutEntity::Device { .. } if result.change == PutChange::Updated => {
            of_labels(catalog, result).into_iter().chain(of_renamed_child(catalog, result)).collect()
        }
        PutEntity::Device { .. } | PutEntity::Registry { .. } | PutEntity::Broker { .. } => Vec::new(),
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

/// Outputs find a child by its name.
fn of_renamed_child(catalog: &Catalog, result: &PutResult) -> Option<String> {
    let before = result.differences.iter().find_map(|difference| match difference {
        Difference::Value { field: "name", before, .. } => Some(before),
        _ => None,
    })?;
    catalog.reports_via_gateway(catalog.device(&result.id)?).then(|| {
        format!(
            "the device reports through a gateway, which identifies it as {before:?}; its reports will stop until the \
             gateway sends the new name"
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
