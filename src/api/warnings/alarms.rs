//! Warnings about alarm rules that may miss alarms.

use rookery_engine::domain::catalog::Catalog;
use rookery_outputs::Outputs;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

/// Adds one case for each problem of each rule, as a warning or a notice.
pub fn add_rule_problems<'a>(
    warnings: &mut WarningSet<'a>,
    notices: &mut WarningSet<'a>,
    catalog: &Catalog,
    outputs: &Outputs,
) {
    for rule in catalog.outputs() {
        for problem in outputs.alarm_problems(catalog, rule) {
            let detail = format!("rule {} is {}: {}", rule.name, problem.kind.as_str(), problem.message);
            let set = if problem.is_warning { &mut *warnings } else { &mut *notices };
            set.add(&WarningKind::ALARM_RULE_PROBLEM, Affected::Entity(&rule.space.owner()), 0, &detail);
        }
    }
}
