//! A registry's indexed topic rules (ACL), and the permissions that they grant to an identity.
//!
//! A registry without rules has no custom topics. With rules, the registry's backend may use all custom topics, and a
//! device may use those that a rule allows.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Bound;

use smol_str::SmolStr;

use super::rule::{DeviceAttributes, Rule, expand, literal_prefix};
use crate::mqtt::topic::{levels, levels_match};

/// The validated rules of one registry, in their original order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules {
    list: Vec<Rule>,
    /// Positions in `list`: rules that select a device ID, other rules that select a device name, and the rest. A
    /// device is checked only against the few rules that can apply to it.
    by_id: BTreeMap<SmolStr, Vec<usize>>,
    by_name: BTreeMap<SmolStr, Vec<usize>>,
    general: Vec<usize>,
    /// Maps each literal prefix of a pattern to one pattern with that prefix.
    prefixes: BTreeMap<SmolStr, SmolStr>,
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
            for pattern in rule.publish.iter().chain(&rule.subscribe) {
                rules.prefixes.insert(SmolStr::new(literal_prefix(pattern)), pattern.clone());
            }
        }
        rules.list = list;
        rules
    }

    pub fn list(&self) -> &[Rule] {
        &self.list
    }

    /// Whether there are no rules, and therefore no custom topics.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The rules that apply to a device, in order, with their positions.
    fn applying_to(&self, device: &DeviceAttributes<'_>) -> impl Iterator<Item = (usize, &Rule)> {
        let named = [self.by_id.get(device.id), self.by_name.get(device.name)];
        let mut positions: Vec<usize> =
            named.into_iter().flatten().chain([&self.general]).flatten().copied().collect();
        positions.sort_unstable();
        let rules = positions.into_iter().map(|position| (position, &self.list[position]));
        rules.filter(|(_, rule)| rule.applies_to(device))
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

/// The action to authorize on a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    Publish,
    Subscribe,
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
    /// The topic filter, with the placeholders replaced by the device's values.
    pub pattern: Cow<'a, str>,
    /// The position of the rule in the list, from 0.
    pub position: usize,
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

impl<'a> DeviceRights<'a> {
    /// The unexpanded patterns of all rules that apply to the device, in rule order.
    fn patterns(&self, action: Action) -> impl Iterator<Item = (usize, &'a SmolStr)> {
        let rules = self.rules.applying_to(&self.device);
        rules.flat_map(move |(position, rule)| {
            let patterns = if action == Action::Publish { &rule.publish } else { &rule.subscribe };
            patterns.iter().map(move |pattern| (position, pattern))
        })
    }

    /// The device's expanded patterns for an action, in rule order.
    pub fn list(&self, action: Action) -> impl Iterator<Item = Right<'a>> {
        let patterns = self.patterns(action);
        patterns.filter_map(|(position, text)| Some(Right { pattern: expand(text, &self.device)?, position }))
    }

    fn allow(&self, action: Action, topic: &str) -> bool {
        self.patterns(action).any(|(_, pattern)| {
            // The prefix check rules out most patterns cheaply. The slash is trimmed because `dt/#` matches `dt`.
            topic.starts_with(literal_prefix(pattern).trim_end_matches('/'))
                && expand(pattern, &self.device).is_some_and(|pattern| levels_match(&pattern, topic))
        })
    }
}

/// The permission that is closest to a rejected topic or filter: the first one with the most matching leading levels.
pub fn closest<'r, 'a>(rights: &'r [Right<'a>], text: &str) -> Option<&'r Right<'a>> {
    let common = |right: &Right<'_>| {
        let pairs = levels(&right.pattern).zip(levels(text));
        pairs.take_while(|(left, right)| left == right || [*left, *right].contains(&"+")).count()
    };
    rights.iter().rev().max_by_key(|right| common(right))
}
