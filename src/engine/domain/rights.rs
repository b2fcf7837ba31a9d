//! The rules of a registry as a whole, and what they give one identity.
//!
//! A registry without rules has no free topics. With rules its own login may use all of them, and each device those
//! that some rule gives it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Bound;

use smol_str::SmolStr;

use super::rule::{Rule, Traits, expand, literal_beginning};
use crate::mqtt::topic::{levels, levels_match};

/// The rules of one registry, of a form that was checked, in the order in which they were given.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules {
    list: Vec<Rule>,
    /// Positions in the list: rules that name an id; others that name a name; all others. So a device is compared with
    /// those few that can concern it.
    by_id: BTreeMap<SmolStr, Vec<usize>>,
    by_name: BTreeMap<SmolStr, Vec<usize>>,
    general: Vec<usize>,
    /// Literal beginnings of all patterns, each with one pattern that has it.
    beginnings: BTreeMap<SmolStr, SmolStr>,
}

impl Rules {
    /// Of rules that [`super::rule::check_rules`] has found to be in order.
    pub fn new(list: Vec<Rule>) -> Self {
        let mut rules = Self::default();
        for (position, rule) in list.iter().enumerate() {
            let positions = match rule.asked_for() {
                (Some(id), _) => rules.by_id.entry(id.clone()).or_default(),
                (None, Some(name)) => rules.by_name.entry(name.clone()).or_default(),
                (None, None) => &mut rules.general,
            };
            positions.push(position);
            for pattern in rule.publish.iter().chain(&rule.subscribe) {
                rules.beginnings.insert(SmolStr::new(literal_beginning(pattern)), pattern.clone());
            }
        }
        rules.list = list;
        rules
    }

    /// All, in order.
    pub fn list(&self) -> &[Rule] {
        &self.list
    }

    /// Whether there are none, and so no free topics.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The rules that concern a device, in order, with their positions.
    fn concerning(&self, device: &Traits<'_>) -> impl Iterator<Item = (usize, &Rule)> {
        let named = [self.by_id.get(device.id), self.by_name.get(device.name)];
        let mut positions: Vec<usize> =
            named.into_iter().flatten().chain([&self.general]).flatten().copied().collect();
        positions.sort_unstable();
        let rules = positions.into_iter().map(|position| (position, &self.list[position]));
        rules.filter(|(_, rule)| rule.concerns(device))
    }

    /// A pattern that selects nothing beside what an alias takes away: each topic that begins with the alias is one of
    /// its device. `plant/#` counts as hidden by `plant/`, though `plant` alone is not.
    pub fn hidden_by(&self, alias: &str) -> Option<&SmolStr> {
        let mut behind = self.beginnings.range::<str, _>((Bound::Included(alias), Bound::Unbounded));
        behind.next().filter(|(beginning, _)| beginning.starts_with(alias)).map(|(_, pattern)| pattern)
    }

    /// The literal beginnings of all patterns, each with one pattern that has it.
    pub fn beginnings(&self) -> impl Iterator<Item = (&str, &SmolStr)> {
        self.beginnings.iter().map(|(beginning, pattern)| (beginning.as_str(), pattern))
    }
}

/// What a principal wants to do with a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// Send a message to it.
    Publish,
    /// Receive its messages.
    Subscribe,
}

/// What an identity may do with the free topics of its space.
#[derive(Debug, Clone, Copy)]
pub enum Rights<'a> {
    /// Nothing: there are no free topics, or no such device.
    Nothing,
    /// Everything.
    Everything,
    /// What rules give a device.
    Device(DeviceRights<'a>),
}

/// What the rules of its registry give a device.
#[derive(Debug, Clone, Copy)]
pub struct DeviceRights<'a> {
    /// The rules.
    pub rules: &'a Rules,
    /// The device.
    pub device: Traits<'a>,
}

/// A pattern that a rule gives a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Right<'a> {
    /// With the device's own values in it: a topic filter.
    pub pattern: Cow<'a, str>,
    /// The position of the rule in the list, from 0.
    pub position: usize,
}

impl Rights<'_> {
    /// Whether a free topic may be used for this action.
    pub fn allow(&self, action: Action, topic: &str) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Device(rights) => rights.allow(action, topic),
        }
    }
}

impl<'a> DeviceRights<'a> {
    /// The patterns of all rules that concern the device, in the order of the rules, as they were written.
    fn patterns(&self, action: Action) -> impl Iterator<Item = (usize, &'a SmolStr)> {
        let rules = self.rules.concerning(&self.device);
        rules.flat_map(move |(position, rule)| {
            let patterns = if action == Action::Publish { &rule.publish } else { &rule.subscribe };
            patterns.iter().map(move |pattern| (position, pattern))
        })
    }

    /// What the device is given, in the order of the rules.
    pub fn list(&self, action: Action) -> impl Iterator<Item = Right<'a>> {
        let patterns = self.patterns(action);
        patterns.filter_map(|(position, text)| Some(Right { pattern: expand(text, &self.device)?, position }))
    }

    fn allow(&self, action: Action, topic: &str) -> bool {
        self.patterns(action).any(|(_, pattern)| {
            // Most patterns differ at once. `dt/#` selects `dt` too.
            topic.starts_with(literal_beginning(pattern).trim_end_matches('/'))
                && expand(pattern, &self.device).is_some_and(|pattern| levels_match(&pattern, topic))
        })
    }
}

/// The right that comes closest to a topic or filter that none covers: the one that agrees with it in most levels, the
/// first if there are several.
pub fn closest<'r, 'a>(rights: &'r [Right<'a>], text: &str) -> Option<&'r Right<'a>> {
    let common = |right: &Right<'_>| {
        let pairs = levels(&right.pattern).zip(levels(text));
        pairs.take_while(|(left, right)| left == right || [*left, *right].contains(&"+")).count()
    };
    rights.iter().rev().max_by_key(|right| common(right))
}
