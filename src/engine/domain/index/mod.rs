//! The subscription index of one topic space, which finds a message's subscribers and the topic name that each
//! receives.
//!
//! Invariants:
//! * One index serves all topic forms: canonical, `$me`, and without `$`.
//! * Filters are narrowed to the subscriber's permissions before insertion, so a match needs no permission check.
//!   The exception is `private_monitoring`, which the caller applies (see [`super::topic_settings`]).
//! * Removing a subscription frees all its entries.
//! * No change blocks readers for long. The maps are therefore trees: growing a hash map of half a million devices
//!   would hold the write lock for 100 ms.
//!
//! Reading order: `subscribers` (the subscribers of one filter), `trie` (wildcard filters), `filters` (all filters of
//! one scope), `device_filters` (the packed filters of each device), `restricted` (exceptions and applications),
//! `by_filter` (rules for sessions with many subscriptions), `matches` (lookup results), and this file for the whole
//! space.

mod by_filter;
mod device_filters;
mod filters;
mod matches;
mod restricted;
mod subscribers;
mod trie;

#[cfg(test)]
mod custom_topic_tests;
#[cfg(test)]
mod model_tests;

use std::collections::BTreeMap;
use std::iter::once;

use smol_str::SmolStr;

pub use matches::{Matches, NameGroup};

use self::by_filter::ByFilterIndex;
use self::device_filters::DeviceFilters;
use self::filters::FilterIndex;
use self::restricted::RestrictedIndex;
use self::subscribers::{Subscriber, SubscriberSet};
use super::address::{CanonicalTopic, TopicClass};
use super::id::DeviceId;
use super::interest::{AliasReader, Form, Interest, Rename, Scope, alias_names};
use super::packed::Pack;
use super::permission::{Side, reads};
use super::rule_selection::{CustomSelection, RuleSelection, SessionSelection};
use super::subscription::Grant;

/// All subscriptions of one space. `K` identifies a session.
///
/// Bounded by the limit on subscriptions per session (U-M12), which the caller enforces.
#[derive(Debug)]
pub struct SubscriptionIndex<K> {
    /// Indexed by [`super::kind::Kind::is_from_device`]. Devices subscribe only to the kinds that go to them, so the
    /// table that `events` and `state` search is nearly empty.
    devices: [DeviceFilters<K>; 2],
    every_device: FilterIndex<K>,
    registry: FilterIndex<K>,
    monitoring: BTreeMap<DeviceId, SubscriberSet<K>>,
    every_monitoring: SubscriberSet<K>,
    lifecycle: FilterIndex<K>,
    custom: FilterIndex<K>,
    /// The custom topic patterns that [`Self::select_custom`] has indexed for each subscriber.
    selected: BTreeMap<K, CustomSelection>,
    /// The number of patterns in `selected`.
    selected_count: usize,
    restricted: RestrictedIndex<K>,
    by_filter: ByFilterIndex<K>,
    registry_aliases: FilterIndex<K>,
    device_aliases: DeviceFilters<K>,
    subscriptions: usize,
    /// See [`Self::compact_len`].
    compact_subscriptions: usize,
}

impl<K> Default for SubscriptionIndex<K> {
    fn default() -> Self {
        Self {
            devices: Default::default(),
            every_device: FilterIndex::default(),
            registry: FilterIndex::default(),
            monitoring: BTreeMap::new(),
            every_monitoring: SubscriberSet::default(),
            lifecycle: FilterIndex::default(),
            custom: FilterIndex::default(),
            selected: BTreeMap::new(),
            selected_count: 0,
            restricted: RestrictedIndex::default(),
            by_filter: ByFilterIndex::default(),
            registry_aliases: FilterIndex::default(),
            device_aliases: DeviceFilters::default(),
            subscriptions: 0,
            compact_subscriptions: 0,
        }
    }
}

impl<K: Copy + Ord + Pack> SubscriptionIndex<K> {
    /// An index without subscriptions.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a subscription, or replaces its grant if it exists. Returns whether the subscription is new.
    pub fn insert(&mut self, interest: &Interest, subscriber: K, granted: impl Into<Grant>) -> bool {
        let granted = granted.into();
        let own = Subscriber { key: subscriber, form: interest.form };
        let mut is_new = false;
        for (filters, is_from_device) in self.devices.iter_mut().zip([false, true]) {
            let patterns = interest.device_patterns(is_from_device);
            is_new |= patterns.is_some_and(|(id, suffixes)| filters.insert(id, suffixes, own, granted));
        }
        for pattern in &interest.patterns {
            let suffix = &pattern.suffix;
            is_new |= match &pattern.scope {
                // Inserted above, with one change of the device's row.
                Scope::Device(_) => continue,
                Scope::EveryDevice => self.every_device.insert(suffix, own, granted),
                Scope::Registry(_) => self.registry.insert(suffix, own, granted),
                Scope::Monitoring(id) => self.monitoring.entry(id.clone()).or_default().insert(own, granted),
                Scope::EveryMonitoring => self.every_monitoring.insert(own, granted),
                Scope::Lifecycle => self.lifecycle.insert(suffix, own, granted),
                Scope::Custom => self.custom.insert(suffix, own, granted),
            };
        }
        if let Some(reader) = &interest.aliases {
            let own = Subscriber { key: subscriber, form: Form::PLAIN };
            is_new |= match reader {
                AliasReader::Registry => self.registry_aliases.insert(&interest.filter, own, granted),
                AliasReader::Device(id) => {
                    self.device_aliases.insert(id, once(&interest.filter), own, granted)
                }
            };
        }
        self.subscriptions += usize::from(is_new);
        self.compact_subscriptions += usize::from(is_new && interest.is_for_one_owner());
        is_new
    }

    /// Removes a subscription. Returns whether there was one.
    pub fn remove(&mut self, interest: &Interest, subscriber: K) -> bool {
        let own = Subscriber { key: subscriber, form: interest.form };
        let mut was_there = false;
        for (filters, is_from_device) in self.devices.iter_mut().zip([false, true]) {
            let patterns = interest.device_patterns(is_from_device);
            was_there |= patterns.is_some_and(|(id, suffixes)| filters.remove(id, suffixes, own));
        }
        for pattern in &interest.patterns {
            let suffix = &pattern.suffix;
            was_there |= match &pattern.scope {
                Scope::Device(_) => continue,
                Scope::EveryDevice => self.every_device.remove(suffix, own),
                Scope::Registry(_) => self.registry.remove(suffix, own),
                Scope::Monitoring(id) => self.remove_monitoring(id, own),
                Scope::EveryMonitoring => self.every_monitoring.remove(own),
                Scope::Lifecycle => self.lifecycle.remove(suffix, own),
                Scope::Custom => self.custom.remove(suffix, own),
            };
        }
        if let Some(reader) = &interest.aliases {
            let own = Subscriber { key: subscriber, form: Form::PLAIN };
            was_there |= match reader {
                AliasReader::Registry => self.registry_aliases.remove(&interest.filter, own),
                AliasReader::Device(id) => self.device_aliases.remove(id, once(&interest.filter), own),
            };
        }
        self.subscriptions -= usize::from(was_there);
        self.compact_subscriptions -= usize::from(was_there && interest.is_for_one_owner());
        was_there
    }

    fn remove_monitoring(&mut self, device: &DeviceId, own: Subscriber<K>) -> bool {
        let Some(set) = self.monitoring.get_mut(device) else { return false };
        let was_there = set.remove(own);
        if set.is_empty() {
            self.monitoring.remove(device);
        }
        was_there
    }

    /// Replaces what a session receives because of the topic rules. Returns the patterns that were added or removed, or
    /// have another grant.
    ///
    /// Other patterns are recomputed for removal. These patterns are stored instead, because the topic rules that
    /// produced them may have changed by then.
    pub fn select(&mut self, subscriber: K, selection: impl Into<SessionSelection>) -> Vec<SmolStr> {
        let mut changed = Vec::new();
        self.by_filter.remove(subscriber, &mut changed);
        match selection.into() {
            SessionSelection::Merged(selection) => self.select_merged(subscriber, selection, &mut changed),
            SessionSelection::ByFilter(filters) => {
                self.select_merged(subscriber, RuleSelection::default(), &mut changed);
                self.by_filter.select(subscriber, filters, &mut changed);
            }
        }
        changed
    }

    /// As [`Self::select`], for some of a session's filters. Does nothing and returns `None` unless the
    /// session's selection is [`SessionSelection::ByFilter`].
    pub fn select_filters(
        &mut self,
        subscriber: K,
        filters: Vec<(SmolStr, RuleSelection)>,
    ) -> Option<Vec<SmolStr>> {
        self.by_filter.contains(subscriber).then(|| {
            let mut changed = Vec::new();
            self.by_filter.select(subscriber, filters, &mut changed);
            changed
        })
    }

    fn select_merged(&mut self, subscriber: K, selection: RuleSelection, changed: &mut Vec<SmolStr>) {
        let RuleSelection { plain, restricted, subscriptions } = selection;
        if !self.restricted.is_empty() || !restricted.is_empty() || subscriptions > 0 {
            self.restricted.select(subscriber, (restricted, subscriptions), changed);
        }
        self.select_custom(subscriber, plain, changed);
    }

    fn select_custom(&mut self, subscriber: K, selection: CustomSelection, changed: &mut Vec<SmolStr>) {
        let before = self.selected.get(&subscriber).map(AsRef::as_ref).unwrap_or_default();
        if *before == *selection {
            return;
        }
        self.selected_count = self.selected_count - before.len() + selection.len();
        let own = Subscriber { key: subscriber, form: Form::PLAIN };
        for (pattern, _) in before {
            if selection.binary_search_by_key(&pattern, |(pattern, _)| pattern).is_err() {
                self.custom.remove(pattern, own);
                changed.push(pattern.clone());
            }
        }
        for (pattern, granted) in &selection {
            let known = before.binary_search_by_key(&pattern, |(pattern, _)| pattern);
            if !known.is_ok_and(|at| before[at].1 == *granted) {
                self.custom.insert(pattern, own, *granted);
                changed.push(pattern.clone());
            }
        }
        if selection.is_empty() {
            self.selected.remove(&subscriber);
        } else {
            self.selected.insert(subscriber, selection);
        }
    }

    /// Swaps the patterns set by [`Self::select`] with those of `other`, except that the `kept` subscribers keep
    /// their current patterns. Use this only for registries, because brokers store their ordinary subscriptions in the
    /// same field.
    pub fn swap_custom(&mut self, other: &mut Self, kept: impl Iterator<Item = K>) {
        for subscriber in kept {
            let changed = &mut Vec::new();
            other.select_custom(subscriber, self.selected.remove(&subscriber).unwrap_or_default(), changed);
            other.restricted.select(subscriber, self.restricted.take(subscriber), changed);
            other.by_filter.take_from(&mut self.by_filter, subscriber, changed);
        }
        std::mem::swap(&mut self.by_filter, &mut other.by_filter);
        std::mem::swap(&mut self.custom, &mut other.custom);
        std::mem::swap(&mut self.selected, &mut other.selected);
        std::mem::swap(&mut self.selected_count, &mut other.selected_count);
        std::mem::swap(&mut self.restricted, &mut other.restricted);
    }

    /// Finds the subscribers of `topic`: one entry per distinct (subscriber, topic name), with the merged grant of its
    /// filters (U-T7). `aliases` has the (alias, target) pairs of the topic's device, if any. Clears `out` first, and
    /// reuses its memory.
    pub fn matches(&self, topic: &CanonicalTopic, aliases: &[(&str, &str)], out: &mut Matches<K>) {
        self.matches_with(topic, aliases, || false, |_| None, out);
    }

    /// Like [`Self::matches`], but omits the form without `$` if the registry `has_strict_topics`. The closure is
    /// called only if a subscriber uses that form. `label` returns the labels that conditions see on the topic's
    /// device.
    pub fn matches_with<'l>(
        &self,
        topic: &CanonicalTopic,
        aliases: &[(&str, &str)],
        has_strict_topics: impl FnOnce() -> bool,
        label: impl Fn(&str) -> Option<&'l str>,
        out: &mut Matches<K>,
    ) {
        out.clear();
        let suffix = topic.suffix();
        match topic.class() {
            TopicClass::Device { device, kind } => {
                self.devices[usize::from(kind.is_from_device())].collect(device, suffix, out);
                self.every_device.visit(suffix, &mut |set| out.collect(set));
            }
            TopicClass::Registry { .. } => self.registry.visit(suffix, &mut |set| out.collect(set)),
            TopicClass::Monitoring { device } => {
                if let Some(set) = self.monitoring.get(device) {
                    out.collect(set);
                }
                out.collect(&self.every_monitoring);
            }
            TopicClass::Lifecycle => self.lifecycle.visit(suffix, &mut |set| out.collect(set)),
            TopicClass::Custom => {
                self.custom.visit(suffix, &mut |set| out.collect(set));
                // A registry's backend may read all custom topics. Its filters without `$` are indexed as alias
                // filters.
                self.registry_aliases.visit(suffix, &mut |set| out.collect(set));
            }
        }
        if !self.restricted.is_empty() {
            self.restricted.visit(topic.as_str(), &label, |key, granted| out.collect_canonical(key, granted));
        }
        if !self.by_filter.entries.is_empty() {
            self.by_filter
                .entries
                .visit(topic.as_str(), &label, |(key, _), granted| out.collect_canonical(key, granted));
        }
        out.discard_collected_if(Rename::DollarLess, has_strict_topics);
        out.name_collected(|rename| rename.name(topic));
        if let TopicClass::Device { device, kind } = topic.class() {
            // Only one side may read each kind.
            let is_for_registry = reads(Side::Registry, *kind);
            if is_for_registry && self.registry_aliases.is_empty() {
                return;
            }
            for name in alias_names(topic, aliases) {
                match is_for_registry {
                    true => self.registry_aliases.visit(&name, &mut |set| out.collect(set)),
                    false => self.device_aliases.collect(device, &name, out),
                }
                out.name_collected(|_| name.clone());
            }
        }
    }

    /// The number of subscriptions: distinct pairs of subscriber and filter.
    pub fn len(&self) -> usize {
        self.subscriptions + self.restricted.subscriptions + self.by_filter.entries.subscriptions
    }

    /// The number of subscriptions to the built-in topics of one device or of the registry, which take least memory.
    pub fn compact_len(&self) -> usize {
        self.compact_subscriptions
    }

    /// The memory that the levels of wildcard filters take. Filters with a common beginning share those levels.
    pub fn level_bytes(&self) -> usize {
        let filters =
            [&self.every_device, &self.registry, &self.lifecycle, &self.custom, &self.registry_aliases];
        filters.map(FilterIndex::level_bytes).iter().sum::<usize>()
            + self.devices.iter().map(|filters| filters.level_bytes).sum::<usize>()
            + self.device_aliases.level_bytes
            + self.restricted.level_bytes()
            + self.by_filter.entries.level_bytes()
    }

    /// By how many the entries that topic rules cause outnumber the subscriptions. A topic list can turn one wildcard
    /// filter into many entries.
    pub fn additional_entries(&self) -> usize {
        let entries = self.selected_count + self.restricted.entry_count + self.by_filter.entries.entry_count;
        entries.saturating_sub(self.len())
    }

    /// Whether the rules give any subscriber built-in topics.
    pub fn has_built_in_entries(&self) -> bool {
        self.restricted.has_built_in_entries() || self.by_filter.entries.has_built_in_entries()
    }

    /// Whether the rules give any subscriber monitoring topics.
    pub fn has_monitoring_entries(&self) -> bool {
        self.restricted.monitoring + self.by_filter.entries.monitoring > 0
    }

    /// Whether all internal structures are empty, as they must be after the last subscription is removed.
    #[cfg(test)]
    fn holds_nothing(&self) -> bool {
        let filters =
            [&self.every_device, &self.registry, &self.lifecycle, &self.custom, &self.registry_aliases];
        self.devices.iter().all(DeviceFilters::is_empty)
            && self.level_bytes() == 0
            && self.selected.is_empty()
            && self.selected_count + self.compact_subscriptions == 0
            && self.restricted.holds_nothing()
            && self.by_filter.holds_nothing()
            && self.monitoring.is_empty()
            && self.device_aliases.is_empty()
            && self.every_monitoring.is_empty()
            && filters.iter().all(|filters| filters.is_empty())
    }

    /// Whether there are no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
