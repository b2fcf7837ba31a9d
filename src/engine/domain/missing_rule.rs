//! Suggests a topic rule that would allow a device's rejected publish.

use std::collections::BTreeMap;

use super::device_type::DeviceType;
use super::id::{DeviceId, RegistryId};
use super::names::Names;
use super::pattern::{CLIENT_ID_PLACEHOLDER, DeviceAttributes, exception};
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
/// Returns `None` if the publish is already allowed, or if no rule can allow it, as for a device's built-in topics.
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
    let pattern = if topic.starts_with('$') { topic.to_owned() } else { generalized(topic, &attributes) };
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
