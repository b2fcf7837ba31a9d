//! Converts topic rules (ACL).

use rookery_engine::domain::rights::Right;
use rookery_engine::domain::rule::{Rule, pattern_warnings};
use rookery_proto::rookery::fleet::v1 as pb;
use smol_str::SmolStr;

/// Converts a rule for an API response.
pub fn rule(rule: &Rule) -> pb::Rule {
    let texts = |texts: &[SmolStr]| texts.iter().map(ToString::to_string).collect();
    pb::Rule {
        devices: rule.devices.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        publish: texts(&rule.publish),
        subscribe: texts(&rule.subscribe),
        note: rule.note.to_string(),
    }
}

/// Converts the rules in a request without validating them; see [`rookery_engine::domain::rule::check_rules`].
pub fn rules_of_request(rules: &[pb::Rule]) -> Vec<Rule> {
    let texts = |texts: &[String]| texts.iter().map(SmolStr::new).collect();
    let rule = |rule: &pb::Rule| Rule {
        devices: rule.devices.iter().map(|(key, value)| (key.into(), value.into())).collect(),
        publish: texts(&rule.publish),
        subscribe: texts(&rule.subscribe),
        note: SmolStr::new(&rule.note),
    };
    rules.iter().map(rule).collect()
}

/// Lists the warnings about the patterns of a registry's rules.
pub fn warnings(rules: &[Rule]) -> Vec<String> {
    const WARNINGS_MAX: usize = 100;
    let patterns = rules.iter().zip(1_usize..).flat_map(|(rule, number)| {
        rule.publish.iter().chain(&rule.subscribe).map(move |pattern| (number, pattern.as_str()))
    });
    let warnings = patterns.flat_map(|(number, pattern)| {
        pattern_warnings(pattern).map(move |advice| format!("rule {number}, {pattern:?}: {advice}"))
    });
    warnings.take(WARNINGS_MAX).collect()
}

/// Converts a permission. `note` is the note of the rule that grants it.
pub fn right(right: &Right<'_>, note: &str) -> pb::Right {
    let number = u32::try_from(right.position + 1).unwrap_or(u32::MAX);
    pb::Right { pattern: right.pattern.to_string(), rule: number, note: note.to_owned() }
}
