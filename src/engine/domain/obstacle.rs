//! Explains why a rule that has a pattern for a topic does not grant that topic. Nothing here decides a permission.

use std::collections::BTreeSet;
use std::fmt;

use smol_str::SmolStr;

use super::pattern::{
    CLIENT_ID, DeviceAttributes, LABEL, LISTED, LabelCondition, exception, expand, is_listed, missing_values,
    named_device, overlap, split_condition, widen,
};
use super::rights::DeviceRights;
use super::rule::{Action, Rule};

/// A pattern that would grant a topic, and what prevents that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle<'a> {
    /// The position of the rule in the list, from 0.
    pub position: usize,
    /// The pattern as written.
    pub pattern: &'a str,
    pub cause: ObstacleCause,
}

/// What keeps a pattern from granting a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObstacleCause {
    /// This expanded exception covers the topic.
    Excepted(String),
    /// The topic's device does not meet this condition.
    ConditionUnmet(LabelCondition),
    /// The topic's device has the label only as a copy of its own claim.
    LabelCopied(LabelCondition),
    /// The pattern or an exception of its list has this placeholder, for which the asking device has no value.
    MissingValue(SmolStr),
    /// The rule selects devices by this label, which the asking device lacks.
    NotSelected(LabelCondition),
    /// The registry has no device with the ID in the topic.
    UnknownDevice(SmolStr),
    /// The pattern grants only what a client lists at its login, which the question does not say.
    DependsOnList,
}

impl ObstacleCause {
    /// The stable code of the cause, and the text that it is about.
    pub fn code_and_subject(&self) -> (&'static str, String) {
        let label = |it: &LabelCondition| format!("{}={}", it.key, it.value);
        match self {
            Self::Excepted(pattern) => ("excepted", pattern.clone()),
            Self::ConditionUnmet(condition) => ("condition_unmet", label(condition)),
            Self::LabelCopied(condition) => ("label_copied", label(condition)),
            Self::MissingValue(key) => ("missing_value", format!("{{{key}}}")),
            Self::NotSelected(condition) => ("not_selected", label(condition)),
            Self::UnknownDevice(id) => ("unknown_device", id.to_string()),
            Self::DependsOnList => ("depends_on_list", LISTED.to_owned()),
        }
    }
}

impl fmt::Display for Obstacle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, subject) = self.cause.code_and_subject();
        write!(f, "rule {} has {}, but ", self.position + 1, self.pattern)?;
        match &self.cause {
            ObstacleCause::Excepted(_) => write!(f, "excepts {subject}"),
            ObstacleCause::ConditionUnmet(_) => write!(f, "the topic's device lacks the label {subject}"),
            ObstacleCause::LabelCopied(_) => {
                write!(f, "the label {subject} of the topic's device is a copy of that device's own claim")
            }
            ObstacleCause::MissingValue(key) if key == CLIENT_ID => {
                write!(f, "needs a usable client ID for {subject}")
            }
            ObstacleCause::MissingValue(_) => write!(f, "this device has no value for {subject}"),
            ObstacleCause::NotSelected(_) => write!(f, "applies only to devices with the label {subject}"),
            ObstacleCause::UnknownDevice(_) => write!(f, "the registry has no device with the ID {subject}"),
            ObstacleCause::DependsOnList => {
                write!(f, "the answer depends on the topic list of the client's login")
            }
        }
    }
}

/// The obstacle for a refused canonical topic or filter. Rules that apply to the device come first. `examine` returns
/// what is wrong with the device that the topic names, given the pattern's condition.
pub fn find<'a>(
    rights: &DeviceRights<'a>,
    action: Action,
    text: &str,
    examine: impl Fn(&str, Option<LabelCondition>) -> Option<ObstacleCause>,
) -> Option<Obstacle<'a>> {
    let device = &rights.device;
    let cause_of = |rule: &Rule, pattern: &str| {
        let (filter, condition) = split_condition(pattern);
        let widest = widen(&filter, Some(device));
        let both = action.usable_parts(text, pattern).iter().find_map(|part| overlap(part, &widest))?;
        if !rule.applies_to(device) {
            return missing_label(rule, device).map(ObstacleCause::NotSelected);
        }
        let mut exceptions = rule.entries(action).iter().filter_map(|entry| exception(entry));
        let mut texts = std::iter::once(pattern).chain(exceptions.clone());
        if let Some(key) = texts.find_map(|text| missing_values(text, device).next()) {
            return Some(ObstacleCause::MissingValue(key.into()));
        }
        let covering = |it| expand(it, device).filter(|it| overlap(it, &both).as_ref() == Some(&both));
        if let Some(excepted) = exceptions.find_map(covering) {
            return Some(ObstacleCause::Excepted(excepted.into_owned()));
        }
        if is_listed(pattern) {
            return Some(ObstacleCause::DependsOnList);
        }
        let condition = condition.and_then(|(key, value)| {
            Some(LabelCondition { key: key.into(), value: expand(value, device)?.into() })
        });
        examine(named_device(text)?, condition)
    };
    let mut found = Vec::new();
    for (position, rule) in rights.rules.list().iter().enumerate() {
        for pattern in rule.entries(action).iter().filter(|entry| exception(entry).is_none()) {
            found.extend(cause_of(rule, pattern).map(|cause| Obstacle { position, pattern, cause }));
        }
    }
    found.into_iter().min_by_key(|it| match it.cause {
        // The list may still grant what other patterns withhold.
        ObstacleCause::DependsOnList => 0,
        ObstacleCause::NotSelected(_) => 2,
        _ => 1,
    })
}

/// A pattern that grants a topic or filter to those clients of the device that list it.
pub fn listed_pattern<'a>(rights: &DeviceRights<'a>, action: Action, text: &str) -> Option<Obstacle<'a>> {
    find(rights, action, text, |_, _| None).filter(|it| it.cause == ObstacleCause::DependsOnList)
}

/// An exception in the device's rules that covers a topic or filter, even if no pattern of its list does.
pub fn covering_exception<'a>(rights: &DeviceRights<'a>, action: Action, text: &str) -> Option<Obstacle<'a>> {
    let rules = rights.rules.list().iter().enumerate();
    rules.filter(|(_, rule)| rule.applies_to(&rights.device)).find_map(|(position, rule)| {
        let (entries, widest) = (rule.entries(action), |entry: &str| widen(entry, Some(&rights.device)));
        let mut exceptions = entries.iter().filter_map(|entry| exception(entry));
        let excepted = exceptions.find(|it| overlap(&widest(it), text).is_some_and(|both| both == text))?;
        let patterns = entries.iter().filter(|entry| exception(entry).is_none());
        let pattern = patterns.min_by_key(|it| overlap(&widest(&split_condition(it).0), text).is_none())?;
        let cause = match missing_values(excepted, &rights.device).next() {
            Some(key) => ObstacleCause::MissingValue(key.into()),
            None => ObstacleCause::Excepted(widest(excepted)),
        };
        Some(Obstacle { position, pattern, cause })
    })
}

/// The first label in a rule's selector that the device lacks, if labels are all that the device lacks.
fn missing_label(rule: &Rule, device: &DeviceAttributes<'_>) -> Option<LabelCondition> {
    let others = rule.devices.iter().filter(|(key, _)| !key.starts_with(LABEL));
    let others = Rule {
        devices: others.map(|(key, value)| (key.clone(), value.clone())).collect(),
        ..Rule::default()
    };
    let mut labels = rule.devices.iter().filter_map(|(key, value)| Some((key.strip_prefix(LABEL)?, value)));
    let (key, value) = labels.find(|(key, value)| device.labels.get(key) != Some(value))?;
    others.applies_to(device).then(|| LabelCondition { key: key.into(), value: value.clone() })
}

/// The placeholders in a device's rules for which it has no value, such as `{label.site}`.
pub fn missing_placeholders(rights: &DeviceRights<'_>) -> BTreeSet<String> {
    let rules = rights.rules.list().iter().filter(|rule| rule.applies_to(&rights.device));
    let entries = rules.flat_map(|rule| rule.publish.iter().chain(&rule.subscribe));
    let keys = entries.flat_map(|entry| missing_values(exception(entry).unwrap_or(entry), &rights.device));
    keys.map(|key| format!("{{{key}}}")).collect()
}
