//! Suggests a topic rule that would allow a device's rejected publish.

use std::collections::BTreeMap;

use super::device_type::DeviceType;
use super::id::{DeviceId, RegistryId};
use super::names::Names;
use super::obstacle::{covering_exception, listed_pattern};
use super::pattern::{CLIENT_ID_PLACEHOLDER, DeviceAttributes, exception, is_built_in, overlap, widen};
use super::permission::{Action, granted_rights};
use super::principal::Principal;
use super::resolve;
use super::rights::Rules;
use super::rule::{Rule, TYPE, check_rules};
use super::topic_settings::TopicSettings;
use crate::mqtt::topic::levels;

/// A view of a registry with different topic rules.
struct WithRules<'a, N> {
    names: &'a N,
    rules: Rules,
}

impl<N: Names> Names for WithRules<'_, N> {
    fn alias_covering(&self, registry: &RegistryId, topic: &str) -> Option<(&str, &str)> {
        self.names.alias_covering(registry, topic)
    }

    fn device_type(&self, registry: &RegistryId, device: &str) -> Option<DeviceType> {
        self.names.device_type(registry, device)
    }

    fn target_label(&self, registry: &RegistryId, device: &str, key: &str) -> Option<&str> {
        self.names.target_label(registry, device, key)
    }

    fn aliases_of(&self, device: &DeviceId) -> Vec<(&str, &str)> {
        self.names.aliases_of(device)
    }

    fn all_rules_of(&self, _registry: &RegistryId) -> Option<&Rules> {
        Some(&self.rules)
    }

    fn topic_settings(&self, registry: &RegistryId) -> TopicSettings {
        self.names.topic_settings(registry)
    }

    fn attributes_of(&self, registry: &RegistryId, device: &DeviceId) -> Option<DeviceAttributes<'_>> {
        self.names.attributes_of(registry, device)
    }
}

/// The narrowest rule that would let a device publish to `topic`. If the topic contains the device's ID, name or a
/// label value, the rule uses placeholders and applies to all devices; otherwise it applies only to this device.
/// Returns `None` if the publish is already allowed, or if no rule can allow it.
///
/// A suggestion never overrides a restriction. There is none for a topic that is excepted or left to the client's
/// topic list. Nor is there one for a built-in topic, because a rule with a device's ID would outlast every change of
/// its owner.
pub fn missing_rule(principal: &Principal, topic: &str, names: &impl Names) -> Option<Rule> {
    let Principal::Device { device, registry } = principal else { return None };
    if resolve::publish(principal, topic, names).is_ok() {
        return None;
    }
    let attributes = names.attributes_of(registry, device)?;
    // A topic that contains rule syntax cannot be written as a pattern.
    if exception(topic).is_some() || topic.contains(CLIENT_ID_PLACEHOLDER) {
        return None;
    }
    let rights = granted_rights(registry, device, names);
    if is_built_in(topic)
        || rights.is_some_and(|it| covering_exception(&it, Action::Publish, topic).is_some())
        || rights.is_some_and(|it| listed_pattern(&it, Action::Publish, topic).is_some())
    {
        return None;
    }
    let pattern = Some(generalized(topic, &attributes))
        .filter(|general| !rights.is_some_and(|it| overlaps_exception(it.rules, general)))
        .unwrap_or_else(|| topic.to_owned());
    let mut devices = match pattern == topic {
        true => BTreeMap::from([("id".into(), device.as_str().into())]),
        false => BTreeMap::new(),
    };
    if attributes.device_type.is_application() {
        devices.insert(TYPE.into(), attributes.device_type.as_str().into());
    }
    let rule = Rule { devices, publish: vec![pattern.into()], ..Rule::default() };
    if !check_rules(std::slice::from_ref(&rule), names.topic_settings(registry)).is_empty() {
        return None;
    }
    // Run the real publish check, because an alias or a built-in name may shadow the topic for all rules.
    let with_rule = WithRules { names, rules: Rules::new(vec![rule.clone()]) };
    resolve::publish(principal, topic, &with_rule).ok().map(|_| rule)
}

/// Whether a publish pattern for all devices could grant what a rule excepts for some of them.
fn overlaps_exception(rules: &Rules, pattern: &str) -> bool {
    let widest = widen(pattern, None);
    let mut exceptions =
        rules.list().iter().flat_map(|rule| &rule.publish).filter_map(|entry| exception(entry));
    exceptions.any(|excepted| overlap(&widen(excepted, None), &widest).is_some())
}

/// Replaces each level that equals the device's ID, name or a label value with a placeholder.
fn generalized(topic: &str, device: &DeviceAttributes<'_>) -> String {
    let placeholder = |level: &str| {
        if level.is_empty() {
            return None;
        }
        let label = || device.labels.iter().find(|(_, value)| *value == level);
        match level {
            _ if level == device.id => Some("{id}".to_owned()),
            _ if level == device.name => Some("{name}".to_owned()),
            _ => label().map(|(key, _)| format!("{{label.{key}}}")),
        }
    };
    let levels = levels(topic).map(|level| placeholder(level).unwrap_or_else(|| level.to_owned()));
    levels.collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::fixture::{Fixture, principal};
    use crate::domain::labels::Labels;

    #[test]
    fn a_rule_is_general_where_the_topic_has_values_of_the_device() {
        let labels = Labels::from_checked([("site".into(), "riga".into()), ("empty".into(), "".into())]);
        let device = DeviceAttributes::new("d1", "pump-1", &labels);
        assert_eq!(generalized("dt/riga//pump-1/d1/temp", &device), "dt/{label.site}//{name}/{id}/temp");
        let unnamed = DeviceAttributes { name: "", ..device };
        assert_eq!(generalized("dt//pump-1", &unnamed), "dt//pump-1");
    }

    /// `device why` advised rules that overrode exceptions.
    #[test]
    fn no_suggestion_overrides_an_exception() {
        let fixture = Fixture::with_rules(&["dt/{id}/#", "{except}dt/+/key", "{except}log/d2"], &[]);
        let missing = |topic| missing_rule(&principal("d1"), topic, &fixture);
        assert_eq!([missing("dt/d1/key"), missing("dt/d2/key")], [None, None]);
        assert_eq!(missing("log/d1").unwrap().to_string(), "id=d1 publish log/d1");
        assert_eq!(missing("other/d1").unwrap().to_string(), "publish other/{id}");
    }

    #[test]
    fn a_rule_allows_the_topic_and_is_missing_only_where_one_can_help() {
        let fixture = Fixture::with_rules(&["dt/{id}/#"], &[]);
        let missing = |topic| missing_rule(&principal("d1"), topic, &fixture);
        let rule = missing("plant/d1/temp").expect("a rule can allow it");
        assert_eq!((rule.publish[0].as_str(), rule.devices.len()), ("plant/{id}/temp", 0));
        let rule = missing("dt/d2/temp").expect("a rule can allow it");
        assert_eq!((rule.publish[0].as_str(), rule.devices["id"].as_str()), ("dt/d2/temp", "d1"));
        for topic in ["dt/d1/temp", "$devices/d1/commands", "cmd/x", "a/{b}", "$other"] {
            assert_eq!(missing(topic), None, "{topic}");
        }
        let without_rules = Fixture::new();
        assert!(missing_rule(&principal("d3"), "first", &without_rules).is_some());
        assert_eq!(missing_rule(&principal("r"), "first", &without_rules), None);
    }
}
