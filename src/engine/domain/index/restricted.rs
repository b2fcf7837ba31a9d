//! The rule entries that need more than a pattern match: those with exceptions, and those for built-in topics.
//!
//! Entries with a label condition are filed under its key and value. A lookup reads the labels of the topic's device,
//! and never visits the subscribers of other values.

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;

use super::filters::FilterIndex;
use super::subscribers::Subscriber;
use crate::domain::address::MONITORING;
use crate::domain::interest::Form;
use crate::domain::pattern::is_built_in;
use crate::domain::rule_selection::{EntryExceptions, RuleEntry};
use crate::domain::subscription::Grant;
use crate::domain::visits;

/// Identifies a list of exceptions. The subscribers of a pattern are sorted by this number first, so a lookup tests
/// each list once, however many subscribers share it.
type ExceptionsId = u64;

const NO_EXCEPTIONS: ExceptionsId = 0;

type Patterns<K> = FilterIndex<(ExceptionsId, K)>;

/// The entries of one subscriber, and the number of its subscriptions that only this index knows.
pub(super) type Selected = (Box<[(RuleEntry, Grant)]>, usize);

#[derive(Debug)]
pub(super) struct RestrictedIndex<K> {
    custom: Patterns<K>,
    /// The entries for built-in topics that have no condition.
    built_in: Patterns<K>,
    /// By label key, then by value.
    conditional: BTreeMap<SmolStr, BTreeMap<SmolStr, Patterns<K>>>,
    /// The memory of the levels in `conditional`.
    conditional_level_bytes: usize,
    /// The ID of each list of exceptions, and the number of entries that use the list.
    exception_ids: BTreeMap<Arc<EntryExceptions>, (ExceptionsId, usize)>,
    exceptions: BTreeMap<ExceptionsId, Arc<EntryExceptions>>,
    selected: BTreeMap<K, Selected>,
    /// The number of entries for monitoring topics.
    pub(super) monitoring: usize,
    pub(super) subscriptions: usize,
    pub(super) entry_count: usize,
}

impl<K> Default for RestrictedIndex<K> {
    fn default() -> Self {
        Self {
            custom: FilterIndex::default(),
            built_in: FilterIndex::default(),
            conditional: BTreeMap::new(),
            conditional_level_bytes: 0,
            exception_ids: BTreeMap::new(),
            exceptions: BTreeMap::new(),
            selected: BTreeMap::new(),
            monitoring: 0,
            subscriptions: 0,
            entry_count: 0,
        }
    }
}

impl<K: Copy + Ord> RestrictedIndex<K> {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.selected.is_empty()
    }

    pub(super) fn has_built_in_entries(&self) -> bool {
        !self.built_in.is_empty() || !self.conditional.is_empty()
    }

    /// The memory that the levels of wildcard patterns take.
    pub(super) fn level_bytes(&self) -> usize {
        self.custom.level_bytes() + self.built_in.level_bytes() + self.conditional_level_bytes
    }

    /// Replaces a subscriber's sorted entries. Adds the patterns of those that differ to `changed`.
    pub(super) fn select(
        &mut self,
        subscriber: K,
        (entries, subscriptions): Selected,
        changed: &mut Vec<SmolStr>,
    ) {
        let (before, counted) = self.selected.remove(&subscriber).unwrap_or_default();
        let find = |list: &[(RuleEntry, Grant)], entry| {
            list.binary_search_by(|(known, _)| known.cmp(entry)).ok().map(|at| list[at].1)
        };
        for (entry, _) in before.iter().filter(|(entry, granted)| find(&entries, entry) != Some(*granted)) {
            self.remove(subscriber, entry);
            changed.push(entry.pattern.clone());
        }
        for (entry, granted) in
            entries.iter().filter(|(entry, granted)| find(&before, entry) != Some(*granted))
        {
            self.insert(subscriber, entry, *granted);
            changed.push(entry.pattern.clone());
        }
        self.subscriptions = self.subscriptions - counted + subscriptions;
        self.entry_count = self.entry_count - before.len() + entries.len();
        if !entries.is_empty() || subscriptions > 0 {
            self.selected.insert(subscriber, (entries, subscriptions));
        }
    }

    /// Takes a subscriber's entries without unindexing them, from an index that is about to be discarded.
    pub(super) fn take(&mut self, subscriber: K) -> Selected {
        self.selected.remove(&subscriber).unwrap_or_default()
    }

    fn insert(&mut self, subscriber: K, entry: &RuleEntry, granted: Grant) {
        let id = entry.exceptions.as_ref().map_or(NO_EXCEPTIONS, |list| self.acquire(list));
        let own = Subscriber { key: (id, subscriber), form: Form::PLAIN };
        let insert = |patterns: &mut Patterns<K>| patterns.insert(&entry.pattern, own, granted);
        match &entry.condition {
            Some(it) => {
                let values = self.conditional.entry(it.key.clone()).or_default();
                values
                    .entry(it.value.clone())
                    .or_default()
                    .counted_in(&mut self.conditional_level_bytes, insert)
            }
            None if is_built_in(&entry.pattern) => insert(&mut self.built_in),
            None => insert(&mut self.custom),
        };
        self.monitoring += usize::from(entry.pattern.starts_with(MONITORING));
    }

    fn remove(&mut self, subscriber: K, entry: &RuleEntry) {
        let id = entry.exceptions.as_ref().map_or(NO_EXCEPTIONS, |list| self.release(list));
        let own = Subscriber { key: (id, subscriber), form: Form::PLAIN };
        self.monitoring -= usize::from(entry.pattern.starts_with(MONITORING));
        let Some(condition) = &entry.condition else {
            let patterns = if is_built_in(&entry.pattern) { &mut self.built_in } else { &mut self.custom };
            patterns.remove(&entry.pattern, own);
            return;
        };
        let values = self.conditional.get_mut(&condition.key).expect("selected entries are indexed");
        let patterns = values.get_mut(&condition.value).expect("selected entries are indexed");
        patterns.counted_in(&mut self.conditional_level_bytes, |it| it.remove(&entry.pattern, own));
        if patterns.is_empty() {
            values.remove(&condition.value);
        }
        if values.is_empty() {
            self.conditional.remove(&condition.key);
        }
    }

    fn acquire(&mut self, list: &Arc<EntryExceptions>) -> ExceptionsId {
        let unused = self.exceptions.last_key_value().map_or(NO_EXCEPTIONS, |(id, _)| *id) + 1;
        let (id, users) = self.exception_ids.entry(Arc::clone(list)).or_insert((unused, 0));
        *users += 1;
        self.exceptions.entry(*id).or_insert_with(|| Arc::clone(list));
        *id
    }

    fn release(&mut self, list: &Arc<EntryExceptions>) -> ExceptionsId {
        let (id, users) = self.exception_ids.get_mut(list).expect("selected entries are indexed");
        let id = *id;
        *users -= 1;
        if *users == 0 {
            self.exception_ids.remove(list);
            self.exceptions.remove(&id);
        }
        id
    }

    /// Calls `found` for each entry that covers `topic`. `label` returns a label of the topic's device by its key.
    pub(super) fn visit<'l>(
        &self,
        topic: &str,
        label: impl Fn(&str) -> Option<&'l str>,
        mut found: impl FnMut(K, Grant),
    ) {
        let mut tested = (NO_EXCEPTIONS, true);
        let mut visit = |patterns: &Patterns<K>| {
            patterns.visit(topic, &mut |set| {
                set.for_each(|Subscriber { key: (id, subscriber), .. }, granted| {
                    visits::note();
                    if id != tested.0 {
                        let spares = |list: &Arc<EntryExceptions>| !list.cover(topic);
                        tested = (id, id == NO_EXCEPTIONS || self.exceptions.get(&id).is_some_and(spares));
                    }
                    if tested.1 {
                        found(subscriber, granted);
                    }
                });
            });
        };
        if !is_built_in(topic) {
            return visit(&self.custom);
        }
        visit(&self.built_in);
        self.conditional.iter().filter_map(|(key, values)| values.get(label(key)?)).for_each(visit);
    }

    #[cfg(test)]
    pub(super) fn holds_nothing(&self) -> bool {
        self.is_empty()
            && self.custom.is_empty()
            && !self.has_built_in_entries()
            && self.exception_ids.is_empty()
            && self.exceptions.is_empty()
            && self.monitoring + self.subscriptions + self.entry_count == 0
    }
}
