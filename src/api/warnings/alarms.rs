//! Warnings about alarm rules that may miss alarms.

use rookery_engine::domain::catalog::Catalog;
use rookery_outputs::Outputs;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

/// Adds one case for each problem of each rule.
pub fn add_rule_problems(warnings: &mut WarningSet<'_>, catalog: &Catalog, outputs: &Outputs) {
    for rule in catalog.outputs() {
        for problem in outputs.alarm_problems(catalog, rule) {
            let detail = format!("rule {} is {}: {}", rule.name, problem.kind.as_str(), problem.message);
            warnings.add(&WarningKind::ALARM_RULE_PROBLEM, Affected::Entity(&rule.space.owner()), 0, &detail);
        }
    }
}
