//! Encodes and decodes topic rules (ACLs).

use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::resource::{pair, pair_from_wire};
use crate::domain::id::RegistryId;
use crate::domain::rule::Rule;

pub(super) fn rules_to_wire(registry: &RegistryId, rules: &[Rule], revision: u64) -> pb::RegistryRules {
    pb::RegistryRules { registry_id: registry.to_string(), rules: list_to_wire(rules), revision }
}

pub(super) fn list_to_wire(rules: &[Rule]) -> Vec<pb::Rule> {
    let texts = |texts: &[SmolStr]| texts.iter().map(ToString::to_string).collect();
    let rule = |rule: &Rule| pb::Rule {
        devices: rule.devices.iter().map(|(key, value)| pair(key, value)).collect(),
        publish: texts(&rule.publish),
        subscribe: texts(&rule.subscribe),
        note: rule.note.to_string(),
    };
    rules.iter().map(rule).collect()
}

pub(super) fn rules_from_wire(rules: Vec<pb::Rule>) -> Vec<Rule> {
    let texts = |texts: Vec<String>| texts.into_iter().map(SmolStr::from).collect();
    let rule = |rule: pb::Rule| Rule {
        devices: rule.devices.into_iter().map(pair_from_wire).collect(),
        publish: texts(rule.publish),
        subscribe: texts(rule.subscribe),
        note: rule.note.into(),
    };
    rules.into_iter().map(rule).collect()
}
