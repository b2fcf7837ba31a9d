//! Narrows a session's subscriptions to what the topic rules let it read.
//!
//! The result is computed per session, because different filters, such as `#` and `cmd/#`, can narrow to the same
//! pattern. The index therefore need not track which filter produced a pattern, and unsubscribing from one filter keeps
//! the patterns of the others. The result does not depend on the labels of other devices, so a change of owner changes
//! no selection.
//!
//! A session with many subscriptions has one selection per filter instead, so that a change need not visit the others.
//!
//! A filter has one entry for each listed filter that it overlaps, so that a lookup visits only the sessions that may
//! read the topic. Beyond [`LISTED_ENTRIES_MAX`], it has one entry for the rule's whole pattern instead, and each
//! lookup tests the list. Both forms cover the same topics.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::address::{LIFECYCLE, ME};
use super::id::{DeviceId, RegistryId};
use super::names::Names;
use super::narrow::{TopicOptions, narrow_for_application};
use super::pattern::{LabelCondition, is_built_in, named_device, overlap};
use super::permission::{Action, granted_rights};
use super::principal::Principal;
use super::rights::{Ceiling, DeviceRights, Right};
use super::subscription::Grant;
use super::topic_list::TopicList;
use crate::mqtt::qos::QoS;
use crate::mqtt::topic::{has_wildcard, levels_match};

/// The index entries that a session's topic list may cause, divided equally among its subscriptions. A session with one
/// selection per filter keeps the larger shares of its earlier subscriptions, which adds a logarithmic factor.
pub(super) const LISTED_ENTRIES_MAX: Threshold = Threshold::new(2048, 8);

/// Patterns of custom topics without exceptions, sorted and unique, each with its merged grant.
pub type CustomSelection = Box<[(SmolStr, Grant)]>;

/// A part of a subscription that a rule allows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleEntry {
    /// A filter over canonical topics.
    pub pattern: SmolStr,
    /// The label that the topic's device must have.
    pub condition: Option<LabelCondition>,
    /// The exceptions that overlap the pattern; `None` if there are none.
    pub exceptions: Option<Arc<EntryExceptions>>,
}

/// The topics that a [`RuleEntry`] does not cover, although its pattern matches them.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryExceptions {
    patterns: Box<[SmolStr]>,
    /// If set, every topic outside this list is excepted too.
    outside: Option<TopicList>,
}

impl EntryExceptions {
    pub fn cover(&self, topic: &str) -> bool {
        self.patterns.iter().any(|excepted| levels_match(excepted, topic))
            || self.outside.as_ref().is_some_and(|list| !list.covers(Action::Subscribe, topic))
    }
}

/// Everything that a session receives because of the topic rules.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RuleSelection {
    /// The common case, in its compact form.
    pub plain: CustomSelection,
    /// The entries that have exceptions or are about built-in topics, sorted and unique.
    pub restricted: Box<[(RuleEntry, Grant)]>,
    /// The number of an application's subscriptions, which the index does not see otherwise.
    pub subscriptions: usize,
}

/// The [`RuleSelection`] of a whole session.
#[derive(Debug)]
pub enum SessionSelection {
    Merged(RuleSelection),
    ByFilter(Vec<(SmolStr, RuleSelection)>),
}

impl From<RuleSelection> for SessionSelection {
    fn from(selection: RuleSelection) -> Self {
        Self::Merged(selection)
    }
}

impl RuleEntry {
    /// Whether the entry covers a topic that its pattern matches.
    pub fn admits(&self, topic: &str, registry: &RegistryId, names: &impl Names) -> bool {
        let meets = |condition| named_device(topic).is_some_and(|it| names.meets(registry, it, condition));
        !self.is_excepted(topic) && self.condition.as_ref().is_none_or(meets)
    }

    pub(super) fn is_excepted(&self, topic: &str) -> bool {
        self.exceptions.as_ref().is_some_and(|exceptions| exceptions.cover(topic))
    }

    /// `None` if one exception covers the whole pattern.
    fn new(pattern: &str, right: &Right<'_>, outside: Option<&TopicList>) -> Option<Self> {
        let mut exceptions = Vec::new();
        for excepted in &right.exceptions {
            match overlap(excepted, pattern) {
                Some(both) if both == pattern => return None,
                Some(_) => exceptions.push(excepted.clone()),
                None => {}
            }
        }
        let exceptions = (!exceptions.is_empty() || outside.is_some())
            .then(|| Arc::new(EntryExceptions { patterns: exceptions.into(), outside: outside.cloned() }));
        Some(Self { pattern: pattern.into(), condition: right.condition.clone(), exceptions })
    }
}

impl RuleSelection {
    pub fn is_empty(&self) -> bool {
        self.plain.is_empty() && self.restricted.is_empty()
    }

    /// All entries with their grants.
    pub(super) fn into_sorted_grants(self) -> Box<[(RuleEntry, Grant)]> {
        let plain = self.plain.into_iter();
        let plain = plain
            .map(|(pattern, granted)| (RuleEntry { pattern, condition: None, exceptions: None }, granted));
        let mut all: Box<[_]> = plain.chain(self.restricted).collect();
        all.sort_unstable();
        all
    }

    /// All entries, without their grants.
    pub fn into_entries(self) -> impl Iterator<Item = RuleEntry> {
        let plain = self.plain.into_iter();
        let plain = plain.map(|(pattern, _)| RuleEntry { pattern, condition: None, exceptions: None });
        plain.chain(self.restricted.into_iter().map(|(entry, _)| entry))
    }
}

/// Narrows the subscriptions of a device or application. The result is empty for other subscribers.
pub fn select<'a, G: Into<Grant>>(
    principal: &Principal,
    subscriptions: impl Iterator<Item = (&'a str, G)>,
    names: &impl Names,
    options: TopicOptions,
) -> RuleSelection {
    let Principal::Device { device, registry } = principal else { return RuleSelection::default() };
    let Some(rights) = granted_rights(registry, device, names) else { return RuleSelection::default() };
    let is_application = rights.device.device_type.is_application();
    let application_of = is_application.then_some(registry);
    if rights.device.topics.is_empty() {
        return narrow(subscriptions, &ReadableTopics::new(&rights, 1), application_of, options);
    }
    let subscriptions: Vec<_> = subscriptions.collect();
    let readable = ReadableTopics::new(&rights, subscriptions.len());
    narrow(subscriptions.into_iter(), &readable, application_of, options)
}

/// As [`select`], separately for some of the `subscription_count` subscriptions of a session.
pub fn select_each<'a>(
    principal: &Principal,
    subscriptions: impl Iterator<Item = (&'a str, Grant)>,
    subscription_count: usize,
    names: &impl Names,
    options: TopicOptions,
) -> Vec<(SmolStr, RuleSelection)> {
    let Principal::Device { device, registry } = principal else { return Vec::new() };
    let rights = granted_rights(registry, device, names);
    let is_application = rights.as_ref().is_some_and(|it| it.device.device_type.is_application());
    let readable = rights.map(|it| ReadableTopics::new(&it, subscription_count)).unwrap_or_default();
    let select = |one| narrow(std::iter::once(one), &readable, is_application.then_some(registry), options);
    subscriptions.map(|(filter, granted)| (filter.into(), select((filter, granted)))).collect()
}

/// What the rules let one session read.
#[derive(Default)]
struct ReadableTopics<'a> {
    ceilings: Vec<Ceiling<'a>>,
    topics: TopicList,
    /// How many entries one filter may have for one listed pattern.
    parts_max: usize,
}

impl<'a> ReadableTopics<'a> {
    fn new(rights: &DeviceRights<'a>, subscription_count: usize) -> Self {
        let ceilings: Vec<_> = rights.ceilings(Action::Subscribe).collect();
        let listed = ceilings.iter().filter(|it| matches!(it, Ceiling::Listed(_))).count();
        let parts_max = (LISTED_ENTRIES_MAX.get() / (subscription_count * listed).max(1)).max(1);
        Self { ceilings, topics: rights.device.topics.clone(), parts_max }
    }

    /// Calls `found` with each entry of a narrowed filter.
    fn visit_entries(&self, filter: &str, mut found: impl FnMut(RuleEntry)) {
        for ceiling in &self.ceilings {
            let right = ceiling.widest();
            let Some(both) = right.part_of(filter) else { continue };
            let add = |pattern: &str, outside| RuleEntry::new(pattern, right, outside).into_iter();
            match ceiling {
                Ceiling::Granted(_) => add(&both, None).for_each(&mut found),
                Ceiling::Listed(_) => match self.listed_parts(&both) {
                    Some(parts) => parts.iter().flat_map(|part| add(part, None)).for_each(&mut found),
                    None => add(&both, Some(&self.topics)).for_each(&mut found),
                },
            }
        }
    }

    /// The parts of a filter that the list covers; `None` if there are too many.
    fn listed_parts(&self, filter: &str) -> Option<BTreeSet<String>> {
        let mut parts = BTreeSet::new();
        for part in self.topics.filters(Action::Subscribe).filter_map(|listed| overlap(listed, filter)) {
            if part == filter {
                return Some([part].into());
            }
            parts.insert(part);
        }
        (parts.len() <= self.parts_max).then_some(parts)
    }
}

/// The entries of a device's filters for custom topics.
#[cfg(test)]
pub(super) fn select_custom(rights: &DeviceRights<'_>, filters: &[String]) -> Vec<RuleEntry> {
    let subscriptions = filters.iter().map(|filter| (filter.as_str(), QoS::AtMostOnce));
    let readable = ReadableTopics::new(rights, filters.len());
    narrow(subscriptions, &readable, None, TopicOptions::default()).into_entries().collect()
}

/// `application_of` is the subscriber's registry if the subscriber is an application.
fn narrow<'a, G: Into<Grant>>(
    subscriptions: impl Iterator<Item = (&'a str, G)>,
    readable: &ReadableTopics<'_>,
    application_of: Option<&RegistryId>,
    options: TopicOptions,
) -> RuleSelection {
    let (mut plain, mut restricted, mut count) = (BTreeMap::new(), BTreeMap::new(), 0);
    let mut add = |filter: &str, granted: Grant| {
        readable.visit_entries(filter, |entry| {
            let all: &mut Grant = match entry.exceptions.is_none() && !is_built_in(&entry.pattern) {
                true => plain.entry(entry.pattern).or_insert(granted),
                false => restricted.entry(entry).or_insert(granted),
            };
            *all = all.and(granted);
        });
    };
    for (filter, granted) in subscriptions {
        if let Some(registry) = application_of {
            let (parts, granted) = (grantable_filters(registry, filter, options), granted.into());
            count += usize::from(!parts.is_empty());
            parts.iter().for_each(|part| add(part, granted));
        } else if !is_built_in(filter) {
            add(filter, granted.into());
        }
    }
    RuleSelection {
        plain: plain.into_iter().collect(),
        restricted: restricted.into_iter().collect(),
        subscriptions: count,
    }
}

/// [`select`] for one filter.
pub fn select_filter(
    principal: &Principal,
    filter: &str,
    names: &impl Names,
    options: TopicOptions,
) -> RuleSelection {
    select(principal, std::iter::once((filter, QoS::AtMostOnce)), names, options)
}

/// The canonical filters of what rules can grant to an application through `filter`, under the filter's own names.
fn grantable_filters<'a>(registry: &RegistryId, filter: &'a str, options: TopicOptions) -> Vec<Cow<'a, str>> {
    if !is_built_in(filter) {
        return vec![Cow::Borrowed(filter)];
    }
    let interest = narrow_for_application(registry, filter, options).ok();
    let interest = interest.filter(|_| !filter.starts_with(ME));
    interest.iter().flat_map(|interest| interest.canonical_filters()).map(Cow::Owned).collect()
}

/// Whether an application's SUBSCRIBE is granted. An exact topic must be readable, and a wildcard filter must overlap a
/// pattern. A device that the filter names must exist and meet that pattern's condition.
pub(super) fn admits(
    registry: &RegistryId,
    application: &DeviceId,
    filter: &str,
    names: &impl Names,
    options: TopicOptions,
) -> bool {
    let Some(rights) = granted_rights(registry, application, names) else { return false };
    let target = named_device(filter);
    let exists = |target: &str| match names.device_type(registry, target) {
        Some(device_type) => !device_type.is_application() || filter.starts_with(LIFECYCLE),
        None => false,
    };
    let meets = |condition: &LabelCondition| target.is_none_or(|it| names.meets(registry, it, condition));
    let parts = grantable_filters(registry, filter, options);
    let grants = |right: Right<'_>| {
        parts.iter().any(|part| right.part_of(part).is_some())
            && right.condition.as_ref().is_none_or(meets)
            && (has_wildcard(filter) || right.covers(filter, |_| true))
    };
    target.is_none_or(exists) && rights.list(Action::Subscribe).any(grants)
}
