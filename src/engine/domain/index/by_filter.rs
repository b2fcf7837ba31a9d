//! What the topic rules grant to sessions with many subscriptions.
//!
//! Other sessions have one merged selection, which is compact but must be recomputed at each change. Here, each
//! subscription is a subscriber of its own, and a lookup merges their grants.

use std::collections::BTreeMap;

use smol_str::SmolStr;

use super::restricted::{RestrictedIndex, Selected};
use crate::domain::rule_selection::RuleSelection;

#[derive(Debug)]
pub(super) struct ByFilterIndex<K> {
    /// The subscribers are pairs of a session and the number of one of its filters.
    pub(super) entries: RestrictedIndex<(K, u64)>,
    numbers: BTreeMap<K, BTreeMap<SmolStr, u64>>,
    last_number: u64,
}

impl<K> Default for ByFilterIndex<K> {
    fn default() -> Self {
        Self { entries: RestrictedIndex::default(), numbers: BTreeMap::new(), last_number: 0 }
    }
}

impl<K: Copy + Ord> ByFilterIndex<K> {
    pub(super) fn contains(&self, session: K) -> bool {
        self.numbers.contains_key(&session)
    }

    /// Replaces what a session receives through each of these filters. Like the other changes, this adds the affected
    /// patterns to `changed`.
    pub(super) fn select(
        &mut self,
        session: K,
        filters: Vec<(SmolStr, RuleSelection)>,
        changed: &mut Vec<SmolStr>,
    ) {
        for (filter, selection) in filters {
            let subscriptions = selection.subscriptions;
            self.set(session, filter, (selection.into_sorted_grants(), subscriptions), changed);
        }
    }

    fn set(&mut self, session: K, filter: SmolStr, selected: Selected, changed: &mut Vec<SmolStr>) {
        let numbers = self.numbers.entry(session).or_default();
        if let Some(number) = numbers.remove(&filter) {
            self.entries.select((session, number), Selected::default(), changed);
        }
        if selected != Selected::default() {
            self.last_number += 1;
            numbers.insert(filter, self.last_number);
            self.entries.select((session, self.last_number), selected, changed);
        }
    }

    pub(super) fn remove(&mut self, session: K, changed: &mut Vec<SmolStr>) {
        let Some(numbers) = self.numbers.remove(&session) else { return };
        for number in numbers.into_values() {
            self.entries.select((session, number), Selected::default(), changed);
        }
    }

    /// Replaces a session's entries with those of an index that is about to be discarded.
    pub(super) fn take_from(&mut self, other: &mut Self, session: K, changed: &mut Vec<SmolStr>) {
        self.remove(session, changed);
        for (filter, number) in other.numbers.remove(&session).unwrap_or_default() {
            self.set(session, filter, other.entries.take((session, number)), changed);
        }
    }

    #[cfg(test)]
    pub(super) fn holds_nothing(&self) -> bool {
        self.numbers.is_empty() && self.entries.holds_nothing()
    }
}
