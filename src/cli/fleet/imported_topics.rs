//! Applies `source.new_registry`: the source's settings, for a registry that does not exist yet.
//!
//! An existing registry keeps its settings, and the user is told where they affect the imported devices.

use pb::fleet_object::Object as Message;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::pattern::exception;
use rookery_engine::domain::rule::built_in_prefix;
use rookery_engine::mqtt::topic::intersect;
use rookery_proto::rookery::fleet::v1 as pb;

use super::read::{Object, PackedMessage};
use crate::output::note;
use crate::registry_settings::RegistrySettings;

/// Gives a new registry the settings that its file does not state.
pub(super) fn assume(object: &mut Object, chosen: &RegistrySettings) {
    let Some(registry) = registry_of(object) else { return };
    // Disconnecting depends on rejecting, so a file that states the latter overrides both.
    if registry.reject_expired_certificates.is_none()
        && registry.disconnect_expired_certificates != Some(true)
    {
        registry.reject_expired_certificates = chosen.reject_expired_certificates;
        registry.disconnect_expired_certificates =
            registry.disconnect_expired_certificates.or(chosen.disconnect_expired_certificates);
    }
    registry.private_monitoring = registry.private_monitoring.or(chosen.private_monitoring);
    registry.strict_topics = registry.strict_topics.or(chosen.strict_topics);
    registry.sessions_per_device = registry.sessions_per_device.or(chosen.sessions_per_device);
}

/// Fits an imported registry to the settings of `held`, the registry on the server, and prints the differences.
pub(super) fn keep(object: &mut Object, chosen: &RegistrySettings, held: &pb::Registry) {
    let Some(registry) = registry_of(object) else { return };
    for text in fit(registry, chosen, held) {
        note(&text);
    }
}

fn registry_of(object: &mut Object) -> Option<&mut pb::Registry> {
    let PackedMessage::Other(message) = &mut object.message else { return None };
    let Message::Registry(registry) = &mut **message else { return None };
    Some(registry)
}

/// Returns the warnings for the user.
fn fit(registry: &mut pb::Registry, chosen: &RegistrySettings, held: &pb::Registry) -> Vec<String> {
    let name = if registry.name.is_empty() { registry.id.clone() } else { registry.name.clone() };
    let mut warnings = Vec::new();
    let is_unstated = registry.reject_expired_certificates.is_none();
    if chosen.reject_expired_certificates == Some(true) && is_unstated && !held.reject_expired_certificates()
    {
        warnings.push(format!(
            "warning: registry {name} accepts expired certificates, which the source rejected; to reject them, run \
             `rookery registry update {name} --reject-expired-certificates`"
        ));
    }
    if let (Some(count @ 1..), None, 0) =
        (chosen.sessions_per_device, registry.sessions_per_device, held.sessions_per_device())
    {
        warnings.push(format!(
            "warning: in registry {name}, clients that share a username get the session quota of one device; to raise \
             it, run `rookery registry update {name} --sessions-per-device {count}`"
        ));
    }
    if chosen.strict_topics != Some(true) || registry.strict_topics.is_some() || held.strict_topics() {
        return warnings;
    }
    let Some(pb::RuleList { rules }) = &mut registry.rules else { return warnings };
    let mut patterns = rules.iter().flat_map(|rule| rule.publish.iter().chain(&rule.subscribe));
    if let Some(pattern) = patterns.find(|it| exception(it).is_none() && covers_built_in_topics(it)) {
        warnings.push(format!(
            "warning: in registry {name}, devices/ID/events, state, commands and config, and registries/..., are \
             built-in topics, so imported rules such as {pattern:?} do not apply to them; to make them custom \
             topics, run `rookery registry update {name} --strict-topics` and apply the file again"
        ));
    }
    for list in rules.iter_mut().flat_map(|rule| [&mut rule.publish, &mut rule.subscribe]) {
        list.retain(|pattern| built_in_prefix(pattern).is_none());
        if list.iter().all(|entry| exception(entry).is_some()) {
            list.clear();
        }
    }
    rules.retain(|rule| !rule.publish.is_empty() || !rule.subscribe.is_empty());
    warnings
}

/// Whether a pattern can match a built-in topic that is written without `$`.
fn covers_built_in_topics(pattern: &str) -> bool {
    let levels: Vec<&str> = pattern
        .split('/')
        .enumerate()
        .map(|(position, level)| if position == 1 && level.contains('{') { "+" } else { level })
        .collect();
    let filter = levels.join("/");
    let of_devices = Kind::ALL.iter().map(|kind| format!("devices/+/{kind}/#"));
    of_devices.chain(["registries/#".to_owned()]).any(|built_in| intersect(&filter, &built_in).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source() -> RegistrySettings {
        let (reject_expired_certificates, strict_topics) = (Some(true), Some(true));
        RegistrySettings { reject_expired_certificates, strict_topics, ..RegistrySettings::default() }
    }

    fn with_rules(rules: &[&[&str]]) -> pb::Registry {
        let rule = |patterns: &&[&str]| pb::Rule {
            publish: patterns.iter().map(|pattern| (*pattern).to_owned()).collect(),
            ..pb::Rule::default()
        };
        let rules = Some(pb::RuleList { rules: rules.iter().map(rule).collect() });
        pb::Registry { name: "plant".to_owned(), rules, ..pb::Registry::default() }
    }

    #[test]
    fn an_existing_registry_keeps_its_settings_and_gets_only_the_rules_that_it_accepts() {
        let mut registry = with_rules(&[&["dt/{id}", "devices/{id}/events"], &["registries/#"]]);
        let warnings = fit(&mut registry, &source(), &pb::Registry::default());
        assert_eq!(registry, with_rules(&[&["dt/{id}"]]));
        assert!(warnings[0].contains("update plant --reject-expired-certificates"), "{warnings:?}");
        assert!(warnings[1].contains("\"devices/{id}/events\" do not apply"), "{warnings:?}");

        let mut registry = with_rules(&[&["dt/{id}/#", "{id}/x", "devices/{id}/position"]]);
        assert_eq!(fit(&mut registry, &source(), &pb::Registry::default()).len(), 1);
    }

    #[test]
    fn a_registry_with_both_settings_gets_all_rules_and_no_warning() {
        let held = pb::Registry {
            reject_expired_certificates: Some(true),
            strict_topics: Some(true),
            ..pb::Registry::default()
        };
        let mut registry = with_rules(&[&["devices/{id}/events"]]);
        assert_eq!(fit(&mut registry, &source(), &held), [""; 0]);
        assert_eq!(registry, with_rules(&[&["devices/{id}/events"]]));
    }
}
