//! Narrows a session's subscriptions to what the topic rules let it read.
//!
//! The result is computed per session, because different filters, such as `#` and `cmd/#`, can narrow to the same
//! pattern. The index therefore need not track which filter produced a pattern, and unsubscribing from one filter keeps
//! the patterns of the others. The result does not depend on the labels of other devices, so a change of owner changes
//! no selection.
//!
//! A session with many subscriptions has one selection per filter instead, so that a change need not visit the others.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;

use super::address::{LIFECYCLE, ME};
use super::id::{DeviceId, RegistryId};
use super::names::Names;
use super::narrow::{TopicOptions, narrow_for_application};
use super::pattern::{LabelCondition, is_built_in, named_device, overlap};
use super::permission::{Action, granted_rights};
use super::principal::Principal;
use super::rights::Right;
use super::subscription::Grant;
use crate::mqtt::qos::QoS;
use crate::mqtt::topic::{has_wildcard, levels_match};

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
    pub exceptions: Option<Arc<[SmolStr]>>,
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
        !self.exceptions().iter().any(|excepted| levels_match(excepted, topic))
            && self.condition.as_ref().is_none_or(meets)
    }

    pub fn exceptions(&self) -> &[SmolStr] {
        self.exceptions.as_deref().unwrap_or_default()
    }

    /// `None` if one exception covers the whole pattern.
    fn new(pattern: &str, right: &Right<'_>) -> Option<Self> {
        let mut exceptions = Vec::new();
        for excepted in &right.exceptions {
            match overlap(excepted, pattern) {
                Some(both) if both == pattern => return None,
                Some(_) => exceptions.push(excepted.clone()),
                None => {}
            }
        }
        let exceptions = (!exceptions.is_empty()).then(|| exceptions.into());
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
    let readable: Vec<Right<'_>> = rights.list(Action::Subscribe).collect();
    narrow(subscriptions, &readable, is_application.then_some(registry), options)
}

/// As [`select`], for each subscription separately.
pub fn select_each<'a>(
    principal: &Principal,
    subscriptions: impl Iterator<Item = (&'a str, Grant)>,
    names: &impl Names,
    options: TopicOptions,
) -> Vec<(SmolStr, RuleSelection)> {
    let Principal::Device { device, registry } = principal else { return Vec::new() };
    let rights = granted_rights(registry, device, names);
    let is_application = rights.as_ref().is_some_and(|it| it.device.device_type.is_application());
    let readable: Vec<Right<'_>> = rights.iter().flat_map(|it| it.list(Action::Subscribe)).collect();
    let select = |one| narrow(std::iter::once(one), &readable, is_application.then_some(registry), options);
    subscriptions.map(|(filter, granted)| (filter.into(), select((filter, granted)))).collect()
}

/// `application_of` is the subscriber's registry if the subscriber is an application.
fn narrow<'a, G: Into<Grant>>(
    subscriptions: impl Iterator<Item = (&'a str, G)>,
    readable: &[Right<'_>],
    application_of: Option<&RegistryId>,
    options: TopicOptions,
) -> RuleSelection {
    let (mut plain, mut restricted, mut count) = (BTreeMap::new(), BTreeMap::new(), 0);
    let mut add = |filter: &str, granted: Grant| {
        for (both, right) in readable.iter().filter_map(|it| Some((it.part_of(filter)?, it))) {
            let all = match RuleEntry::new(&both, right) {
                None => continue,
                Some(RuleEntry { pattern, exceptions: None, .. }) if !is_built_in(&both) => {
                    plain.entry(pattern).or_insert(granted)
                }
                Some(entry) => restricted.entry(entry).or_insert(granted),
            };
            *all = all.and(granted);
        }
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
