//! A registry's indexed topic rules (ACL), and the permissions that they grant to an identity.
//!
//! A registry has custom topics once a rule has a pattern for them. The registry's backend may then use all custom
//! topics, and a device may use those that a rule allows. Rules also grant built-in topics to applications.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use smol_str::SmolStr;

use super::pattern::{
    DeviceAttributes, LISTED, LabelCondition, exception, expand, is_built_in, is_listed, literal_prefix,
    names_config, overlap, split_condition, unnamed_replies, without_listed,
};
use super::rule::{Action, Rule};
use super::topic_list::TopicList;
use crate::mqtt::topic::{levels, levels_match, matches};

/// The validated rules of one registry, in their original order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules {
    list: Vec<Rule>,
    /// Positions in `list`: rules that select a device ID, other rules that select a device name, and the rest. A
    /// device is checked only against the few rules that can apply to it.
    by_id: BTreeMap<SmolStr, Vec<usize>>,
    by_name: BTreeMap<SmolStr, Vec<usize>>,
    general: Vec<usize>,
    /// Maps each literal prefix of a custom pattern to one pattern with that prefix.
    prefixes: BTreeMap<SmolStr, SmolStr>,
    condition_keys: BTreeSet<SmolStr>,
    has_built_in_patterns: bool,
}

impl Rules {
    /// Indexes rules that have passed [`super::rule::check_rules`].
    pub fn new(list: Vec<Rule>) -> Self {
        let mut rules = Self::default();
        for (position, rule) in list.iter().enumerate() {
            let positions = match rule.selected_id_and_name() {
                (Some(id), _) => rules.by_id.entry(id.clone()).or_default(),
                (None, Some(name)) => rules.by_name.entry(name.clone()).or_default(),
                (None, None) => &mut rules.general,
            };
            positions.push(position);
            for pattern in rule.patterns() {
                if is_built_in(pattern) {
                    rules.has_built_in_patterns = true;
                } else {
                    rules.prefixes.insert(SmolStr::new(literal_prefix(pattern)), pattern.clone());
                }
            }
            rules.condition_keys.extend(rule.condition_keys().map(SmolStr::new));
        }
        rules.list = list;
        rules
    }

    pub fn list(&self) -> &[Rule] {
        &self.list
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Whether the registry has custom topics. Built-in patterns alone must not turn them on, because that changes how
    /// names resolve and what the backend may publish.
    #[inline]
    pub fn has_custom_topics(&self) -> bool {
        !self.prefixes.is_empty()
    }

    /// Whether any rule grants built-in topics to applications.
    pub fn has_built_in_patterns(&self) -> bool {
        self.has_built_in_patterns
    }

    /// The label keys that conditions use.
    pub fn condition_keys(&self) -> &BTreeSet<SmolStr> {
        &self.condition_keys
    }

    /// The rules that apply to a device, in order, with their positions.
    fn applying_to(&self, device: &DeviceAttributes<'_>) -> impl Iterator<Item = (usize, &Rule)> {
        self.candidates(device).filter(|(_, rule)| rule.applies_to(device))
    }

    /// The rules that may apply to a device, in order, with their positions. The type and the labels are not checked.
    pub fn candidates(&self, device: &DeviceAttributes<'_>) -> impl Iterator<Item = (usize, &Rule)> {
        let named = [self.by_id.get(device.id), self.by_name.get(device.name)];
        let mut positions: Vec<usize> =
            named.into_iter().flatten().chain([&self.general]).flatten().copied().collect();
        positions.sort_unstable();
        positions.into_iter().map(|position| (position, &self.list[position]))
    }

    /// A pattern that `alias` would shadow completely, because every topic with that prefix resolves to the alias's
    /// device. `plant/` counts as shadowing `plant/#`, although it does not shadow the topic `plant`.
    pub fn hidden_by(&self, alias: &str) -> Option<&SmolStr> {
        let mut behind = self.prefixes.range::<str, _>((Bound::Included(alias), Bound::Unbounded));
        behind.next().filter(|(beginning, _)| beginning.starts_with(alias)).map(|(_, pattern)| pattern)
    }

    /// The literal prefixes of all patterns, each with one pattern that has the prefix.
    pub fn prefixes(&self) -> impl Iterator<Item = (&str, &SmolStr)> {
        self.prefixes.iter().map(|(beginning, pattern)| (beginning.as_str(), pattern))
    }
}

/// An identity's permissions on the custom topics of its space.
#[derive(Debug, Clone, Copy)]
pub enum Rights<'a> {
    /// No access: the space has no custom topics, or the device does not exist.
    Nothing,
    /// Access to all custom topics.
    Everything,
    /// Access according to the topic rules.
    Device(DeviceRights<'a>),
}

/// The permissions that a registry's rules grant to one device.
#[derive(Debug, Clone, Copy)]
pub struct DeviceRights<'a> {
    pub rules: &'a Rules,
    pub device: DeviceAttributes<'a>,
}

/// A pattern that a rule gives a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Right<'a> {
    /// The topic filter, with the placeholders replaced by the device's values, and `+` in place of a condition.
    pub pattern: Cow<'a, str>,
    /// The label that the topic's device must have.
    pub condition: Option<LabelCondition>,
    /// The expanded exceptions of the pattern's list that overlap the pattern, and the replies that it does not name.
    pub exceptions: Vec<SmolStr>,
    /// The position of the rule in the list, from 0.
    pub position: usize,
    /// Whether the right excludes `config` topics, because its subscribe pattern does not name them.
    excludes_config: bool,
}

/// A pattern that a rule gives a device, before the session's topic list is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ceiling<'a> {
    /// The pattern is granted as it is.
    Granted(Right<'a>),
    /// Only the part that the list covers is granted.
    Listed(Right<'a>),
}

impl<'a> Ceiling<'a> {
    /// The most that can be granted.
    pub fn widest(&self) -> &Right<'a> {
        let (Self::Granted(right) | Self::Listed(right)) = self;
        right
    }

    /// The pattern as a rule would have it, with the device's values.
    pub fn text(&self) -> String {
        match self {
            Self::Granted(right) => right.text(),
            Self::Listed(right) => format!("{LISTED}{}", right.text()),
        }
    }

    fn into_rights(self, topics: &TopicList, action: Action) -> impl Iterator<Item = Right<'a>> + use<'a> {
        let (granted, parts) = match self {
            Self::Granted(right) => (Some(right), Vec::new()),
            Self::Listed(right) => (None, topics.filters(action).filter_map(|it| right.within(it)).collect()),
        };
        granted.into_iter().chain(parts)
    }
}

impl Rights<'_> {
    /// Whether a custom topic may be used for this action.
    pub fn allow(&self, action: Action, topic: &str) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Device(rights) => rights.allow(action, topic),
        }
    }
}

impl<'a> Right<'a> {
    /// The part of the right that a listed filter covers.
    fn within(&self, filter: &str) -> Option<Right<'a>> {
        let pattern = overlap(filter, &self.pattern)?;
        let exceptions = self.exceptions.iter().filter(|excepted| overlap(excepted, &pattern).is_some());
        let exceptions = exceptions.cloned().collect();
        Some(Right { pattern: pattern.into(), condition: self.condition.clone(), exceptions, ..*self })
    }

    /// The pattern with its label condition.
    pub fn text(&self) -> String {
        self.condition.as_ref().map_or_else(|| self.pattern.to_string(), |it| it.written_into(&self.pattern))
    }

    /// The part of a narrowed filter that the pattern grants, regardless of its condition and exceptions.
    pub fn part_of(&self, filter: &str) -> Option<String> {
        overlap(filter, &self.pattern).filter(|both| self.grants_kind_of(both))
    }

    fn grants_kind_of(&self, text: &str) -> bool {
        !(self.excludes_config && names_config(text))
    }

    /// Whether the right covers a topic. `meets` tests a condition on the topic's device.
    pub fn covers(&self, topic: &str, meets: impl FnOnce(&LabelCondition) -> bool) -> bool {
        matches(&self.pattern, topic)
            && self.grants_kind_of(topic)
            && !self.exceptions.iter().any(|excepted| matches(excepted, topic))
            && self.condition.as_ref().is_none_or(meets)
    }
}

impl<'a> DeviceRights<'a> {
    /// The device's expanded patterns for an action, in rule order. A [`LISTED`] pattern yields one right for each
    /// listed filter that it overlaps.
    pub fn list(&self, action: Action) -> impl Iterator<Item = Right<'a>> {
        self.ceilings(action).flat_map(move |ceiling| ceiling.into_rights(self.device.topics, action))
    }

    /// As [`Self::list`], without applying the session's topic list.
    pub fn ceilings(&self, action: Action) -> impl Iterator<Item = Ceiling<'a>> {
        let lists = self.rules.applying_to(&self.device).filter_map(move |(position, rule)| {
            let entries = rule.entries(action);
            Some((position, entries, self.exceptions(entries)?))
        });
        lists.flat_map(move |(position, entries, exceptions)| {
            entries.iter().filter_map(move |entry| {
                let right = self.right(action, without_listed(entry), &exceptions, position)?;
                Some(if is_listed(entry) { Ceiling::Listed(right) } else { Ceiling::Granted(right) })
            })
        })
    }

    /// The expanded exceptions of a list. `None` if one lacks a value. The list then grants nothing, because a missing
    /// label must never grant more.
    fn exceptions(&self, entries: &'a [SmolStr]) -> Option<Vec<Cow<'a, str>>> {
        entries.iter().filter_map(|entry| exception(entry)).map(|it| expand(it, &self.device)).collect()
    }

    fn right(
        &self,
        action: Action,
        entry: &'a str,
        exceptions: &[Cow<'a, str>],
        position: usize,
    ) -> Option<Right<'a>> {
        let (pattern, condition) = match is_built_in(entry).then(|| split_condition(entry)) {
            Some((pattern, Some((key, value)))) => {
                let condition =
                    LabelCondition { key: key.into(), value: expand(value, &self.device)?.into() };
                (Cow::Owned(expand(&pattern, &self.device)?.into_owned()), Some(condition))
            }
            _ => (expand(entry, &self.device)?, None),
        };
        let is_stated = |replies: &&str| exceptions.iter().any(|excepted| excepted == replies);
        let replies = unnamed_replies(entry).filter(|it| action == Action::Subscribe && !is_stated(it));
        let all = exceptions.iter().map(|excepted| &**excepted).chain(replies);
        let overlapping = all.filter(|excepted| overlap(excepted, &pattern).is_some());
        let excludes_config = action == Action::Subscribe && !names_config(entry);
        Some(Right {
            exceptions: overlapping.map(SmolStr::new).collect(),
            pattern,
            condition,
            position,
            excludes_config,
        })
    }

    /// Like [`Right::covers`] for all of [`Self::list`], but expands only the patterns that may match. Only for custom
    /// topics.
    fn allow(&self, action: Action, topic: &str) -> bool {
        let covers = |entry: &SmolStr| {
            may_cover(entry, topic)
                && expand(without_listed(entry), &self.device).is_some_and(|it| levels_match(&it, topic))
                && (!is_listed(entry) || self.device.topics.covers(action, topic))
        };
        let spares = |excepted| expand(excepted, &self.device).is_some_and(|it| !levels_match(&it, topic));
        !is_built_in(topic)
            && self.rules.candidates(&self.device).any(|(_, rule)| {
                let entries = rule.entries(action);
                entries.iter().any(|pattern| may_cover(pattern, topic))
                    && rule.applies_to(&self.device)
                    && entries.iter().any(covers)
                    && entries.iter().filter_map(|entry| exception(entry)).all(spares)
            })
    }
}

/// Rules out most patterns cheaply, by their text before the first wildcard or placeholder.
fn may_cover(pattern: &str, topic: &str) -> bool {
    let literal = without_listed(pattern).bytes().take_while(|byte| !matches!(byte, b'{' | b'+' | b'#'));
    literal.zip(topic.bytes()).all(|(own, other)| own == other)
}

/// The permission that is closest to a rejected topic or filter: the first one with the most matching leading levels.
pub fn closest<'r, 'a>(rights: &'r [Right<'a>], text: &str) -> Option<&'r Right<'a>> {
    let common = |right: &Right<'_>| {
        let pairs = levels(&right.pattern).zip(levels(text));
        pairs.take_while(|(left, right)| left == right || [*left, *right].contains(&"+")).count()
    };
    rights.iter().rev().max_by_key(|right| common(right))
}
