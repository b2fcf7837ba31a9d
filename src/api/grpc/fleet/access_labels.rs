//! Finds the labels that decide access: those that rules for applications read, and those that assign children to
//! gateways. A backend usually manages them, so an outdated file would return a sold device to its former owner.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use rookery_engine::domain::catalog::{Catalog, Device, Difference, Put};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::names::Names as _;
use rookery_outputs::gateways::GatewayBinding;
use smol_str::SmolStr;

use super::superseded::existing_device;

/// A change of a label that was not made.
pub(super) struct SkippedLabel {
    pub key: SmolStr,
    pub warning: String,
}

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

/// Makes an existing device keep the labels that decide access, and returns the changes that this prevents.
pub(super) fn keep(put: &mut Put, catalog: &Catalog) -> Vec<SkippedLabel> {
    let (Some(wanted), Some(device)) = (&put.attributes.labels, existing_device(put, catalog)) else {
        return Vec::new();
    };
    let bindings = LazyCell::new(|| GatewayBinding::all_of(catalog, &device.registry_id));
    let keys: BTreeSet<&str> = device.labels.iter().chain(wanted.iter()).map(|(key, _)| key).collect();
    let (mut kept, mut skipped) = (Vec::new(), Vec::new());
    for key in keys {
        let (before, after) = (device.labels.get(key), wanted.get(key));
        // Writing a copy of a claim would make it outlast the claim.
        if before == after && !before.is_some_and(|value| catalog.may_be_copied_label(device, key, value)) {
            continue;
        }
        let effect =
            effect_on_rules(catalog, device, key).or_else(|| effect_on_gateways(&bindings, device, key));
        let Some(effect) = effect else { continue };
        kept.push(SmolStr::new(key));
        if before != after {
            let (before, after) = (before.map(SmolStr::new), after.map(SmolStr::new));
            let change = Difference::Entry { word: "label", key: key.into(), before, after };
            let warning = format!("skipping \"{change}\", because it would change {effect}");
            skipped.push(SkippedLabel { key: key.into(), warning });
        }
    }
    // The backend may change an owner between this check and the command.
    let owners = catalog.all_rules_of(&device.registry_id).filter(|_| !device.device_type.is_application());
    kept.extend(owners.into_iter().flat_map(|rules| rules.condition_keys()).cloned());
    kept.sort_unstable();
    kept.dedup();
    put.attributes.kept_labels = kept;
    skipped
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
