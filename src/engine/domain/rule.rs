//! Topic rules (ACL), which let the devices of a registry use custom topics.
//!
//! There are no deny rules. A pattern is a topic filter with the optional placeholders `{id}`, `{name}` and
//! `{label.KEY}`. It grants nothing to a device that lacks one of these values. [`check_rules`] validates syntax and
//! limits, and [`super::rights`] evaluates the rules for a device.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use smol_str::SmolStr;

use super::labels::Labels;
use super::name::{NameError, check_description};
use super::topic_settings::TopicSettings;
use crate::mqtt::topic::{TopicFilterError, validate_topic_filter};

/// Maximum number of rules of one registry.
pub const RULES_MAX: usize = 1_000;

/// Maximum number of rules per registry that select neither a device ID nor a name. Such rules are evaluated for every
/// device.
pub const GENERAL_RULES_MAX: usize = 100;

/// Maximum number of patterns of one rule.
pub const PATTERNS_PER_RULE_MAX: usize = 32;

/// Maximum bytes of all texts in the rules of one registry.
pub const RULES_BYTES_MAX: usize = 256 * 1024;

/// Maximum pattern length in characters, the same as for a custom topic.
pub const PATTERN_CHARACTERS_MAX: usize = 1024;

/// Pattern prefixes that match only built-in topics written without `$`, unless the registry has `strict_topics`.
const BUILT_IN: [&str; 5] = [
    "registries",
    "devices/{id}/events",
    "devices/{id}/state",
    "devices/{id}/commands",
    "devices/{id}/config",
];

const ID: &str = "id";
const NAME: &str = "name";
const LABEL: &str = "label.";

/// A device selector, and the topics that the selected devices may use.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rule {
    /// The required values of `id`, `name` or `label.KEY`. An empty map selects every device of the registry.
    pub devices: BTreeMap<SmolStr, SmolStr>,
    /// The patterns that the devices may publish to.
    pub publish: Vec<SmolStr>,
    /// The patterns that the devices may subscribe to.
    pub subscribe: Vec<SmolStr>,
    /// A free-text note, displayed with the rule.
    pub note: SmolStr,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let devices = self.devices.iter().map(|(key, value)| format!("{key}={value}"));
        let patterns = [("publish", &self.publish), ("subscribe", &self.subscribe)];
        let patterns = patterns
            .into_iter()
            .flat_map(|(word, patterns)| patterns.iter().map(move |pattern| format!("{word} {pattern}")));
        let note = Some(&self.note).filter(|note| !note.is_empty()).map(|note| format!("({note})"));
        f.write_str(&devices.chain(patterns).chain(note).collect::<Vec<_>>().join(" "))
    }
}

/// The device attributes that rules can refer to.
#[derive(Debug, Clone, Copy)]
pub struct DeviceAttributes<'a> {
    pub id: &'a str,
    /// May be empty.
    pub name: &'a str,
    pub labels: &'a Labels,
}

impl<'a> DeviceAttributes<'a> {
    /// The value that `id`, `name` or `label.KEY` stands for.
    fn value(&self, key: &str) -> Option<&'a str> {
        match key {
            ID => Some(self.id),
            NAME => Some(self.name),
            _ => self.labels.get(key.strip_prefix(LABEL)?),
        }
    }
}

impl Rule {
    /// Whether the rule applies to this device.
    pub fn applies_to(&self, device: &DeviceAttributes<'_>) -> bool {
        self.devices.iter().all(|(key, value)| device.value(key) == Some(value))
    }

    /// The device ID and the device name in the rule's selector.
    pub(super) fn selected_id_and_name(&self) -> (Option<&SmolStr>, Option<&SmolStr>) {
        (self.devices.get(ID), self.devices.get(NAME))
    }

    fn bytes(&self) -> usize {
        let values = self.devices.iter().map(|(key, value)| key.len() + value.len());
        let patterns = self.publish.iter().chain(&self.subscribe).map(|pattern| pattern.len());
        values.chain(patterns).sum::<usize>() + self.note.len()
    }
}

/// Replaces the placeholders in a pattern with a device's values. Returns `None` if the device lacks a value.
///
/// A value that could contain a wildcard or a level separator counts as missing, even if names and labels allow such
/// characters in the future: a device named `#` must not get access to every topic.
pub(super) fn expand<'a>(pattern: &'a str, device: &DeviceAttributes<'_>) -> Option<Cow<'a, str>> {
    let Some((mut before, mut rest)) = pattern.split_once('{') else { return Some(Cow::Borrowed(pattern)) };
    let mut text = String::with_capacity(pattern.len() + 32);
    loop {
        let (key, behind) = rest.split_once('}')?;
        text.push_str(before);
        text.push_str(device.value(key).filter(|value| is_plain(value))?);
        match behind.split_once('{') {
            Some((next_before, next_rest)) => (before, rest) = (next_before, next_rest),
            None => {
                text.push_str(behind);
                return Some(Cow::Owned(text));
            }
        }
    }
}

fn is_plain(value: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._:@-".contains(&byte);
    !value.is_empty() && value.bytes().all(is_allowed)
}

/// The literal prefix of a pattern, before any placeholder or wildcard. Ignores that `dt/#` also matches `dt`.
pub(super) fn literal_prefix(pattern: &str) -> &str {
    pattern.split(['{', '+', '#']).next().unwrap_or_default()
}

/// Why a rule is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// More than [`RULES_MAX`].
    #[error("a registry must have at most {RULES_MAX} rules (got {rules})")]
    TooMany { rules: usize },
    /// More than [`GENERAL_RULES_MAX`].
    #[error(
        "at most {GENERAL_RULES_MAX} rules may name neither the id nor the name of a device (got {rules})"
    )]
    TooManyGeneral { rules: usize },
    /// More than [`RULES_BYTES_MAX`].
    #[error("the rules of a registry must have at most {RULES_BYTES_MAX} bytes of text (got {bytes})")]
    TooLong { bytes: usize },
    /// More than [`PATTERNS_PER_RULE_MAX`].
    #[error("a rule must have at most {PATTERNS_PER_RULE_MAX} patterns (got {patterns})")]
    TooManyPatterns { patterns: usize },
    /// The rule allows nothing.
    #[error("a rule must have at least one publish or subscribe pattern")]
    AllowsNothing,
    /// The device selector has an unknown key.
    #[error("devices are selected by id, name or label.KEY (got {key:?})")]
    UnknownKey { key: String },
    /// The selector has an empty ID or name. Unnamed devices cannot be selected by name.
    #[error("{key} must not be empty")]
    EmptyValue { key: String },
    /// The pattern has an unknown placeholder.
    #[error("{{…}} in a pattern must be {{id}}, {{name}} or {{label.KEY}} (got {found:?})")]
    UnknownPlaceholder {
        /// The rest of the pattern, starting at the brace.
        found: String,
    },
    /// The expanded pattern is not a valid topic filter.
    #[error(transparent)]
    NoFilter(#[from] TopicFilterError),
    /// The pattern is longer than any topic.
    #[error("a pattern must have at most {PATTERN_CHARACTERS_MAX} characters (got {characters})")]
    PatternTooLong { characters: usize },
    /// The pattern matches built-in topics.
    #[error("{beginning} names built-in topics, for which there are no rules")]
    BuiltIn {
        /// The reserved prefix.
        beginning: &'static str,
    },
    /// The pattern matches built-in topics written without `$`.
    #[error(
        "{beginning} names built-in topics, for which there are no rules; with strict_topics, it names custom topics"
    )]
    NeedsStrictTopics {
        /// The reserved prefix.
        beginning: &'static str,
    },
    /// The note is too long.
    #[error(transparent)]
    Note(#[from] NameError),
}

/// A validation error in a list of rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleViolation {
    /// The path of the invalid field, such as `rules[2].publish[0]`.
    pub position: String,
    pub error: RuleError,
}

/// Validates the rules of a registry that has these topic settings, and returns all errors.
pub fn check_rules(rules: &[Rule], settings: TopicSettings) -> Vec<RuleViolation> {
    let mut violations = Vec::new();
    let mut add = |position: String, error| violations.push(RuleViolation { position, error });
    if rules.len() > RULES_MAX {
        // Report only the count, rather than errors for thousands of rules.
        return vec![RuleViolation {
            position: "rules".to_owned(),
            error: RuleError::TooMany { rules: rules.len() },
        }];
    }
    let general = rules.iter().filter(|rule| rule.selected_id_and_name() == (None, None)).count();
    if general > GENERAL_RULES_MAX {
        add("rules".to_owned(), RuleError::TooManyGeneral { rules: general });
    }
    let bytes = rules.iter().map(Rule::bytes).sum();
    if bytes > RULES_BYTES_MAX {
        add("rules".to_owned(), RuleError::TooLong { bytes });
    }
    for (number, rule) in rules.iter().enumerate() {
        let patterns = rule.publish.len() + rule.subscribe.len();
        match patterns {
            0 => add(format!("rules[{number}]"), RuleError::AllowsNothing),
            1..=PATTERNS_PER_RULE_MAX => {}
            _ => add(format!("rules[{number}]"), RuleError::TooManyPatterns { patterns }),
        }
        for (key, value) in &rule.devices {
            if let Err(error) = check_selector(key, value) {
                add(format!("rules[{number}].devices"), error);
            }
        }
        for (field, patterns) in [("publish", &rule.publish), ("subscribe", &rule.subscribe)] {
            for (position, pattern) in patterns.iter().enumerate() {
                if let Err(error) = check_pattern(pattern, settings) {
                    add(format!("rules[{number}].{field}[{position}]"), error);
                }
            }
        }
        if let Err(error) = check_description(&rule.note) {
            add(format!("rules[{number}].note"), error.into());
        }
    }
    violations
}

/// Syntax of other brokers that is literal text in a pattern, with advice for each.
const FOREIGN_SYNTAX: [(&str, &str); 4] = [
    ("%u", "%u is literal text; use {id} for the username"),
    ("%c", "%c is literal text; the client ID has no placeholder, so use {id} or {name}"),
    ("${", "the $ before a placeholder is literal text; write {name}, not ${name}"),
    ("*", "* is literal text; use + for one topic level or # for all remaining levels"),
];

/// Warns about syntax of other brokers in a pattern. Such a pattern is valid, because topics may contain this text.
pub fn pattern_warnings(pattern: &str) -> impl Iterator<Item = &'static str> {
    FOREIGN_SYNTAX.into_iter().filter(move |(syntax, _)| pattern.contains(syntax)).map(|(_, advice)| advice)
}

fn check_selector(key: &str, value: &str) -> Result<(), RuleError> {
    match key {
        ID | NAME if value.is_empty() => Err(RuleError::EmptyValue { key: key.to_owned() }),
        _ if is_key(key) => Ok(()),
        _ => Err(RuleError::UnknownKey { key: excerpt(key) }),
    }
}

fn is_key(key: &str) -> bool {
    matches!(key, ID | NAME) || key.strip_prefix(LABEL).is_some_and(|label| !label.is_empty())
}

fn check_pattern(pattern: &str, settings: TopicSettings) -> Result<(), RuleError> {
    let characters = pattern.chars().count();
    if characters > PATTERN_CHARACTERS_MAX {
        return Err(RuleError::PatternTooLong { characters });
    }
    let mut text = String::new();
    let mut rest = pattern;
    while let Some(at) = rest.find(['{', '}']) {
        let unknown = || RuleError::UnknownPlaceholder { found: excerpt(&rest[at..]) };
        let (key, behind) =
            rest[at..].strip_prefix('{').and_then(|rest| rest.split_once('}')).ok_or_else(unknown)?;
        if !is_key(key) {
            return Err(unknown());
        }
        text.push_str(&rest[..at]);
        // Any sample value works, because real values never contain separators or wildcards.
        text.push('x');
        rest = behind;
    }
    text.push_str(rest);
    validate_topic_filter(&text)?;
    if let Some(beginning) = built_in_prefix(pattern).filter(|_| !settings.strict_topics) {
        return Err(RuleError::NeedsStrictTopics { beginning });
    }
    if pattern.starts_with('$') { Err(RuleError::BuiltIn { beginning: "$" }) } else { Ok(()) }
}

/// The prefix that makes a pattern valid only in a registry with `strict_topics`, if the pattern has one.
pub fn built_in_prefix(pattern: &str) -> Option<&'static str> {
    BUILT_IN.into_iter().find(|prefix| {
        pattern.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// Truncates user input for an error message.
fn excerpt(text: &str) -> String {
    const EXCERPT_CHARACTERS: usize = 100;
    text.chars().take(EXCERPT_CHARACTERS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn publish(pattern: &str) -> Rule {
        Rule { publish: vec![pattern.into()], ..Rule::default() }
    }

    fn violations(rules: &[Rule]) -> Vec<String> {
        check_rules(rules, TopicSettings::default())
            .iter()
            .map(|violation| format!("{}: {}", violation.position, violation.error))
            .collect()
    }

    #[test]
    fn valid_patterns_are_accepted() {
        for pattern in [
            "dt/{name}/#",
            "#",
            "+/{label.site}/x",
            "a-{id}-b",
            "/{id}",
            "devices/+/x",
            "devices/{id}/#",
            "devices/{id}/statement",
            "registriesx/a",
            "ж/#",
        ] {
            assert_eq!(violations(&[publish(pattern)]), [""; 0], "{pattern}");
        }
    }

    #[test]
    fn errors_name_the_field_and_the_violated_rule() {
        for (pattern, rule) in [
            ("", "topic filter is empty"),
            ("dt/{name", "{…} in a pattern must be {id}, {name} or {label.KEY} (got \"{name\")"),
            ("dt/{serial}", "{…} in a pattern must be {id}, {name} or {label.KEY} (got \"{serial}\")"),
            ("a}", "{…} in a pattern must be {id}, {name} or {label.KEY} (got \"}\")"),
            ("{label.}", "{…} in a pattern must be {id}, {name} or {label.KEY} (got \"{label.}\")"),
            ("+{name}", "wildcard + does not fill its level"),
            ("{name}#", "wildcard # does not fill its level"),
            ("#/{id}", "wildcard # is not the last level"),
            ("$devices/{id}/events", "$ names built-in topics, for which there are no rules"),
            (
                "registries/+/x",
                "registries names built-in topics, for which there are no rules; with strict_topics, it names \
                 custom topics",
            ),
            (
                "devices/{id}/events",
                "devices/{id}/events names built-in topics, for which there are no rules; with strict_topics, it \
                 names custom topics",
            ),
        ] {
            assert_eq!(
                violations(&[publish("a"), publish(pattern)]),
                [format!("rules[1].publish[0]: {rule}")]
            );
        }
        let devices = [("id", ""), ("label.", "x"), ("serial", "7")];
        let devices = devices.map(|(key, value)| (key.into(), value.into())).into();
        assert_eq!(violations(&[Rule { devices, ..Rule::default() }]).len(), 4, "all at once");
    }

    #[test]
    fn limits_of_a_registry() {
        let named = |count: usize| {
            let devices = |number: usize| [("name".into(), format!("n{number}").into())].into();
            (0..count).map(|number| Rule { devices: devices(number), ..publish("a") }).collect::<Vec<_>>()
        };
        assert!(violations(&named(RULES_MAX)).is_empty());
        assert_eq!(
            violations(&named(RULES_MAX + 1)),
            ["rules: a registry must have at most 1000 rules (got 1001)"]
        );
        assert!(violations(&vec![publish("a"); GENERAL_RULES_MAX]).is_empty());
        assert_eq!(violations(&vec![publish("a"); GENERAL_RULES_MAX + 1]).len(), 1);
        let many = Rule { subscribe: vec!["a".into(); PATTERNS_PER_RULE_MAX], ..Rule::default() };
        assert!(violations(std::slice::from_ref(&many)).is_empty());
        assert_eq!(violations(&[Rule { publish: vec!["a".into()], ..many }]).len(), 1);
        let long = Rule { publish: vec!["x".repeat(PATTERN_CHARACTERS_MAX).into(); 4], ..Rule::default() };
        assert!(violations(&vec![long.clone(); 64]).is_empty());
        assert_eq!(violations(&vec![long; 65]).len(), 1);
    }

    #[test]
    fn values_with_wildcards_or_separators_grant_nothing() {
        let labels = Labels::from_checked([("site".into(), "riga".into()), ("empty".into(), "".into())]);
        let expanded = |pattern, name| {
            let device = DeviceAttributes { id: "d1", name, labels: &labels };
            expand(pattern, &device).map(Cow::into_owned)
        };
        assert_eq!(expanded("a/{name}/{label.site}-{id}/#", "p_1").as_deref(), Some("a/p_1/riga-d1/#"));
        assert_eq!(expanded("a/#", "#").as_deref(), Some("a/#"));
        for name in ["", "+", "#", "a/b", "$x", "a b", "{id}", "\0", "ж"] {
            assert_eq!(expanded("{name}/#", name), None, "{name}");
        }
        for pattern in ["{label.empty}", "{label.other}"] {
            assert_eq!(expanded(pattern, "p_1"), None, "{pattern}");
        }
    }
}
