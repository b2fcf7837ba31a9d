//! Finds the labels that decide access: those that rules for applications read, and those that assign children to
//! gateways. A backend usually manages them, so they count as changed outside unless a file is known to have set
//! them.

use std::collections::BTreeSet;

use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::names::Names as _;
use rookery_outputs::gateways::GatewayBinding;
use smol_str::SmolStr;

/// The keys that decide access for any device of a registry, sorted.
pub(super) fn keys_of(catalog: &Catalog, registry: &RegistryId) -> Vec<String> {
    let bindings = GatewayBinding::all_of(catalog, registry);
    let mut keys: BTreeSet<&str> =
        bindings.iter().flat_map(|it| [it.child_label(), it.gateway_label()]).flatten().collect();
    if let Some(rules) = catalog.all_rules_of(registry) {
        keys.extend(rules.condition_keys().iter().map(SmolStr::as_str));
        keys.extend(rules.list().iter().flat_map(|rule| rule.application_label_keys()));
    }
    keys.into_iter().map(str::to_owned).collect()
}

/// What a label of a device decides, if anything.
pub(super) fn effect(catalog: &Catalog, device: &Device, key: &str) -> Option<&'static str> {
    effect_on_rules(catalog, device, key)
        .or_else(|| effect_on_gateways(&GatewayBinding::all_of(catalog, &device.registry_id), device, key))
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
