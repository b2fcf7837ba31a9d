//! Topic rules (ACL), which let devices use custom topics, and applications use built-in topics too.
//!
//! Rules only allow, and their order does not matter. Each has two lists of entries, whose syntax is in
//! [`super::pattern`]. [`check_rules`] validates syntax and limits, and [`super::rights`] evaluates the rules for a
//! device.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use smol_str::SmolStr;

pub use super::action::Action;
use super::address::{DEVICES, LIFECYCLE, MONITORING, REGISTRIES};
use super::device_type::DeviceType;
use super::labels::Labels;
use super::name::{NameError, check_description};
use super::pattern::{
    CLIENT_ID, CLIENT_ID_PLACEHOLDER, DeviceAttributes, ID, LABEL, LISTED, NAME, exception, is_built_in,
    is_listed, names_config, overlap, split_condition, widen, without_listed,
};
use super::topic_settings::TopicSettings;
use crate::domain::plain_text::excerpt;
use crate::mqtt::topic::{TopicFilterError, levels, validate_topic_filter};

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

/// Maximum number of label keys in the conditions of one registry. Each key has an index.
pub const CONDITION_KEYS_MAX: usize = 8;

/// The selector key for the [`DeviceType`].
pub const TYPE: &str = "type";

impl Action {
    /// The parts of a filter that a rule's `pattern` can grant for this action. This serves validation and
    /// explanations; [`super::permission::decide`] enforces the direction.
    pub(super) fn usable_parts(self, filter: &str, pattern: &str) -> Vec<String> {
        let usable: &[&str] = match self {
            Self::Publish => &[
                "#",
                "$devices/+/commands/#",
                "$devices/+/config/#",
                "$registries/+/commands/#",
                "$registries/+/config/#",
            ],
            Self::Subscribe if names_config(pattern) => &["$devices/+/config/#", "$registries/+/config/#"],
            Self::Subscribe => &[
                "#",
                "$devices/+/events/#",
                "$devices/+/state/#",
                "$registries/+/events/#",
                "$registries/+/state/#",
                "$lifecycle/+/+",
                "$monitoring/+/json",
            ],
        };
        usable.iter().filter_map(|part| overlap(part, filter)).collect()
    }
}

/// A device selector, and the topics that the selected devices may use.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rule {
    /// The required values of `type`, `id`, `name` or `label.KEY`. Without `type`, the rule selects no application.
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

impl Rule {
    /// Whether the rule applies to this device.
    pub fn applies_to(&self, device: &DeviceAttributes<'_>) -> bool {
        (!device.device_type.is_application() || self.devices.contains_key(TYPE))
            && self.devices.iter().all(|(key, value)| match key.as_str() {
                TYPE => device.device_type.as_str() == value,
                _ => device.value(key) == Some(value),
            })
    }

    /// The patterns and exceptions for an action.
    #[inline]
    pub fn entries(&self, action: Action) -> &[SmolStr] {
        if action == Action::Publish { &self.publish } else { &self.subscribe }
    }

    /// The entries of both lists that are not exceptions.
    pub fn patterns(&self) -> impl Iterator<Item = &SmolStr> {
        self.publish.iter().chain(&self.subscribe).filter(|entry| exception(entry).is_none())
    }

    /// Whether the selector has `type: user` or `type: service`.
    pub fn selects_applications(&self) -> bool {
        self.devices.get(TYPE).is_some_and(|name| name.parse().is_ok_and(DeviceType::is_application))
    }

    /// Whether a pattern depends on the session's topic list.
    pub fn has_listed_pattern(&self) -> bool {
        self.patterns().any(|pattern| is_listed(pattern))
    }

    /// Whether a pattern or an exception contains the device's name.
    pub fn reads_name(&self) -> bool {
        self.publish.iter().chain(&self.subscribe).any(|entry| entry.contains("{name}"))
    }

    /// The label keys of the rule's conditions.
    pub(super) fn condition_keys(&self) -> impl Iterator<Item = &str> {
        self.patterns().filter_map(|pattern| Some(split_condition(pattern).1?.0))
    }

    /// The keys of its own labels that decide what the rule grants to an application.
    pub fn application_label_keys(&self) -> impl Iterator<Item = &str> {
        let is_for_applications =
            self.devices.get(TYPE).is_some_and(|it| it.parse().is_ok_and(DeviceType::is_application));
        let of_selector = self.devices.keys().filter_map(|key| key.strip_prefix(LABEL));
        let placeholders = self.publish.iter().chain(&self.subscribe).flat_map(|it| it.split('{').skip(1));
        let of_entries = placeholders.filter_map(|it| Some(it.strip_prefix(LABEL)?.split_once('}')?.0));
        of_selector.chain(of_entries).filter(move |_| is_for_applications)
    }

    /// Whether the rule can apply to a device of this type.
    pub fn selects_type(&self, device_type: DeviceType) -> bool {
        self.devices.get(TYPE).map_or(!device_type.is_application(), |it| it == device_type.as_str())
    }

    /// Whether the value of a device's own label can change what the rule grants to that device.
    pub fn reads_label_of(&self, device: &DeviceAttributes<'_>, key: &str) -> bool {
        let could_apply = (!device.device_type.is_application() || self.devices.contains_key(TYPE))
            && self.devices.iter().all(|(selector, value)| match selector.as_str() {
                TYPE => device.device_type.as_str() == value,
                _ => selector.starts_with(LABEL) || device.value(selector) == Some(value),
            });
        if !could_apply {
            return false;
        }
        let placeholder = format!("{{{LABEL}{key}}}");
        self.devices.keys().any(|selector| selector.strip_prefix(LABEL) == Some(key))
            || self.publish.iter().chain(&self.subscribe).any(|entry| entry.contains(&placeholder))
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
    #[error("devices are selected by type, id, name or label.KEY (got {key:?})")]
    UnknownKey { key: String },
    /// The device selector has an unknown type.
    #[error("type must be device, user or service (got {value:?})")]
    UnknownType { value: String },
    /// A list has exceptions, but no pattern.
    #[error("a list must have a pattern besides its exceptions, which apply only to their own list")]
    OnlyExceptions,
    /// A client could avoid the exception by choosing another client ID, or grant itself built-in topics.
    #[error("{{client_id}} is allowed only in patterns for custom topics, and not in exceptions")]
    MisplacedClientId,
    /// A shorter list must never grant more, and lists have only custom topics.
    #[error("{{listed}} is allowed only at the start of a pattern for custom topics, and not in exceptions")]
    MisplacedListed,
    /// Removing a label from a device would grant its topics.
    #[error("an exception cannot have a label condition")]
    ConditionInException,
    /// The device level has brackets, but is not a valid condition.
    #[error(
        "a label condition must be [KEY=VALUE] in place of the device ID, where VALUE is a label value, {{id}}, \
         {{name}} or {{label.KEY}} (got {found:?})"
    )]
    BadCondition { found: String },
    /// More than [`CONDITION_KEYS_MAX`].
    #[error("the label conditions of a registry must use at most {CONDITION_KEYS_MAX} keys (got {keys})")]
    TooManyConditionKeys { keys: usize },
    /// The first level starts with `$`, but is not one of the four families.
    #[error(
        "a pattern for built-in topics must start with $devices/, $registries/, $lifecycle/ or $monitoring/"
    )]
    UnknownFamily,
    /// The pattern matches only topics that flow in the other direction, or that do not exist.
    #[error("applications can publish only to the commands and config topics of devices and registries")]
    NothingWritable,
    /// As `NothingWritable`.
    #[error(
        "applications can read only events, state, config, $lifecycle/DEVICE/EVENT and $monitoring/DEVICE/json"
    )]
    NothingReadable,
    /// The selector has an empty ID or name. Unnamed devices cannot be selected by name.
    #[error("{key} must not be empty")]
    EmptyValue { key: String },
    /// The pattern has an unknown placeholder.
    #[error("{{…}} in a pattern must be {{id}}, {{name}}, {{label.KEY}} or {{client_id}} (got {found:?})")]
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
    /// The pattern matches built-in topics, but the rule selects no applications.
    #[error("{beginning} names built-in topics, which only rules for the type user or service can grant")]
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
    let keys = rules.iter().flat_map(Rule::condition_keys).collect::<BTreeSet<_>>().len();
    if keys > CONDITION_KEYS_MAX {
        add("rules".to_owned(), RuleError::TooManyConditionKeys { keys });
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
        for action in Action::ALL {
            let (field, entries) = (action.as_str(), rule.entries(action));
            if !entries.is_empty() && entries.iter().all(|entry| exception(entry).is_some()) {
                add(format!("rules[{number}].{field}[0]"), RuleError::OnlyExceptions);
            }
            for (position, entry) in entries.iter().enumerate() {
                if let Err(error) = check_entry(entry, rule, action, settings) {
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

fn check_selector(key: &str, value: &str) -> Result<(), RuleError> {
    match key {
        ID | NAME if value.is_empty() => Err(RuleError::EmptyValue { key: key.to_owned() }),
        TYPE => value
            .parse::<DeviceType>()
            .map(drop)
            .map_err(|_| RuleError::UnknownType { value: excerpt(value) }),
        _ if is_key(key) => Ok(()),
        _ => Err(RuleError::UnknownKey { key: excerpt(key) }),
    }
}

fn is_key(key: &str) -> bool {
    matches!(key, ID | NAME) || key.strip_prefix(LABEL).is_some_and(|label| !label.is_empty())
}

fn check_entry(entry: &str, rule: &Rule, action: Action, settings: TopicSettings) -> Result<(), RuleError> {
    let (pattern, is_exception) =
        exception(entry).map_or((without_listed(entry), false), |pattern| (pattern, true));
    if pattern.contains(LISTED) || is_listed(entry) && (is_built_in(pattern) || exception(pattern).is_some())
    {
        return Err(RuleError::MisplacedListed);
    }
    check_syntax(pattern)?;
    if (is_exception || is_built_in(pattern)) && pattern.contains(CLIENT_ID_PLACEHOLDER) {
        return Err(RuleError::MisplacedClientId);
    }
    if !is_built_in(pattern) {
        let reserved = built_in_prefix(entry).filter(|_| !settings.strict_topics);
        return reserved.map_or(Ok(()), |beginning| Err(RuleError::NeedsStrictTopics { beginning }));
    }
    if !rule.selects_applications() {
        return Err(RuleError::BuiltIn { beginning: "$" });
    }
    let (family, rest) = pattern.split_once('/').ok_or(RuleError::UnknownFamily)?;
    if ![DEVICES, REGISTRIES, LIFECYCLE, MONITORING].contains(&family) {
        return Err(RuleError::UnknownFamily);
    }
    let (filter, condition) = split_condition(pattern);
    let second = levels(rest).next().unwrap_or_default();
    if second.contains(['[', ']']) && !condition.is_some_and(is_valid_condition) {
        return Err(RuleError::BadCondition { found: excerpt(second) });
    }
    match action {
        _ if is_exception => condition.map_or(Ok(()), |_| Err(RuleError::ConditionInException)),
        _ if !action.usable_parts(&widen(&filter, None), pattern).is_empty() => Ok(()),
        Action::Publish => Err(RuleError::NothingWritable),
        Action::Subscribe => Err(RuleError::NothingReadable),
    }
}

fn is_valid_condition((key, value): (&str, &str)) -> bool {
    let placeholder = value.strip_circumfix('{', '}');
    let is_placeholder = placeholder.is_some_and(|key| is_key(key) && !key.contains('}'));
    !value.is_empty() && Labels::parse([(key, if is_placeholder { "" } else { value })]).is_ok()
}

/// Checks that a pattern is a topic filter once its placeholders are replaced.
fn check_syntax(pattern: &str) -> Result<(), RuleError> {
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
        if key.contains(['{', '/']) && is_built_in(pattern) || !is_key(key) && key != CLIENT_ID {
            return Err(unknown());
        }
        text.push_str(&rest[..at]);
        // Any sample value works, because real values never contain separators or wildcards.
        text.push('x');
        rest = behind;
    }
    text.push_str(rest);
    Ok(validate_topic_filter(&text)?)
}

/// The prefix that makes a pattern valid only in a registry with `strict_topics`, if the pattern has one.
pub fn built_in_prefix(pattern: &str) -> Option<&'static str> {
    BUILT_IN.into_iter().find(|prefix| {
        without_listed(pattern)
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

#[cfg(test)]
#[path = "rule_tests.rs"]
mod tests;
